"""TCP's backoff: the wait for a retransmission doubles, so a connection may stay silent for as long as it was cut."""

from __future__ import annotations

from collections.abc import Iterable

from raftmon.adapters.raft_traits import RaftTraits

_FIRST_WAIT_S = 0.2
_LONGEST_WAIT_S = 120.0
_LATE_TIMER = 1.125
"""Linux rounds a long timer up by as much as an eighth."""
_NEW_CONNECTION_S = 1.0
"""A lost SYN is first repeated after this time."""
_OUTLASTED_TIMEOUTS = 5
_MARGIN = 1.25
_MAX_DOUBLINGS = 7
"""A cut ends after the retransmission at 25 s at the latest. The next would make a test wait for two minutes."""


def find_end_of_backoff_s(cuts: Iterable[tuple[float, float]], silent_connection_s: float | None = None) -> float:
    """Return the time from which TCP can deliver again after these ``cuts``, each with its start and its end.

    A server that replaces a connection after ``silent_connection_s`` need not wait for a later retransmission.
    """
    longest_s = min(silent_connection_s or _LONGEST_WAIT_S, _LONGEST_WAIT_S)
    since_s = healed_s = end_s = -float("inf")
    for start_s, stop_s in sorted(cuts):
        if start_s > end_s:  # or else the backoff of the earlier cut goes on
            since_s = start_s
        healed_s = max(healed_s, stop_s)
        end_s = healed_s + _LATE_TIMER * min(healed_s - since_s, longest_s) + _NEW_CONNECTION_S
    return end_s


def choose_long_cut_s(traits: RaftTraits) -> float:
    """Return the length of a cut that outlasts a server's timeouts, and ends just after one of TCP's retransmissions.

    The next retransmission is then so far away that a node which waits for it exceeds the bound on catching up.
    """
    allowed_s = (traits.catch_up_timeouts or _OUTLASTED_TIMEOUTS) * traits.election_timeout_s[1]
    allowed_s += traits.silent_connection_s or 0
    retransmissions_s = [_FIRST_WAIT_S * (2.0**doublings - 1) for doublings in range(1, _MAX_DOUBLINGS + 1)]
    last_s = next((time_s for time_s in retransmissions_s if time_s > _MARGIN * allowed_s), retransmissions_s[-1])
    return _LATE_TIMER * last_s + _FIRST_WAIT_S
