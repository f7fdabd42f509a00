"""reckon's experiments in raftmon's terms. docs/reference/reckon.md lists the differences.

The arguments follow commit df17d81 of https://github.com/Cjen1/reckon. Pre-vote and the intermittent failures follow
its commit 4c53078 of March 2021, because df17d81's source lacks working versions of them.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator

_MIDDLE_THIRD = "@33.3333%..66.6667%"
FAILURES = {
    "none": "none",
    "leader": "leader",
    "leader-recovery": "leader-recovery",
    "partial-partition": f"partial-partition(how=drop-at-sender){_MIDDLE_THIRD}",
    "intermittent-partial": f"intermittent-partial(how=drop-at-sender){_MIDDLE_THIRD}",
    "intermittent-full": f"intermittent-full(how=drop-at-sender){_MIDDLE_THIRD}",
    "kill-n": "kill-n(n={count})@50%..",
    "stat": "none",
}
"""reckon's failures as raftmon's faults. It cuts links in their senders' firewalls.

It spreads a failure's steps evenly over the run: a single one comes at one half, and two at one and two thirds.
"""

_HOPS = 6  # from a client to a follower, to the leader, to the followers, and back
_SERVICE_S = 0.03
_HEADROOM = 2
_MAX_CLIENTS = 1000


def count_clients(rate: float, latency_ms: float, stall_s: float) -> int:
    """Return how many clients keep up ``rate``, if a fault may hold each operation for ``stall_s`` (Little's law)."""
    usual_s = _HOPS * latency_ms / 1000 + _SERVICE_S
    return math.ceil(min(_MAX_CLIENTS, rate * (_HEADROOM * usual_s + stall_s)))


COMPARED = {
    "leader-recovery": "leader failure",
    "partial-partition": "partial partition",
    "intermittent-partial": "intermittent partial partition",
}
"""The failures that ``raftmon compare`` runs by default, with their titles."""
_RUN_OPTIONS = {"--duration": "30s", "--mtbf": "1s", "--link-latency": "20ms", "--rate": "100", "--clients": "231"}
_WORKLOAD_OPTIONS = ("max_key=1", "payload_size=10", "write_ratio=1")
TIMERS_OF_2021 = ("--system-option", "election_ms=500", "--system-option", "heartbeat_ms=100")
"""reckon's timers for etcd at the time of its paper. With them, a cut of 1 s outlasts every election timeout."""


def list_compared_options(given: Collection[str] = ()) -> Iterator[str]:
    """Yield the options of ``raftmon run`` that equal ``raftmon reckon --duration 30``, except the ``given`` ones."""
    for option, value in _RUN_OPTIONS.items():
        if option not in given:
            yield from (option, value)
    if "--workload" not in given:
        for setting in _WORKLOAD_OPTIONS:
            yield from ("--workload-option", setting)
