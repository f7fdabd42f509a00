"""The signatures of the known bugs that an order of messages shows."""

from __future__ import annotations

import re
from collections.abc import Sequence

from raftmon.driver.analysis.diagnosis.known_bugs import Signature, Symptoms, versions_of
from raftmon.driver.search.messages.executor import STALE_READ, ScheduleResult
from raftmon.driver.search.messages.steps import WAIT

_COPIED_READ = re.compile(r"again \S+ \S+ MsgReadIndex ")
_LEADER_MESSAGE = re.compile(r"(?:give|again) (\S+ \S+) (?:MsgHeartbeat|MsgApp) t(-?\d+)(?: i(-?\d+))?(?: e(\d+))?")


def _has_copied_read(steps: Sequence[str]) -> bool:
    return any(_COPIED_READ.match(step) for step in steps)


def _has_wait(steps: Sequence[str]) -> bool:
    return WAIT in steps


def _has_overtaken_message(steps: Sequence[str]) -> bool:
    """Whether a node received a leader's message of an older term or a shorter log after a newer one."""
    newest_on_link: dict[str, tuple[int, int]] = {}
    for step in steps:
        match = _LEADER_MESSAGE.match(step)
        if match is None:
            continue

        link, term, index, entries = match.groups(default="0")
        position = (int(term), int(index) + int(entries))
        if position < newest_on_link.get(link, position):
            return True
        newest_on_link[link] = position
    return False


_WRONG_READS = (STALE_READ, "read_index")  # the rule is broken by a read that no majority confirmed, with any result
KNOWN = (
    Signature("etcd-copied-read", "etcd", (("3.4", "3.7"),), anomalies=_WRONG_READS, needs=_has_copied_read),
    Signature("etcd-21399", "etcd", (("3.4", "3.4.42"), ("3.5", "3.5.28")), anomalies=_WRONG_READS, needs=_has_wait),
    Signature(
        "nats-late-heartbeat",
        "nats",
        (("2.9.25", ""),),
        anomalies=(STALE_READ, "leader_completeness"),
        needs=_has_overtaken_message,
    ),
)
"""The first match counts."""


def symptoms_of_schedule(system: str, server: str, result: ScheduleResult) -> Symptoms:
    """Return the symptoms of a failed schedule. ``server`` is a specification or a path."""
    return Symptoms(system, versions=versions_of({"server": server}), rule=result.anomaly, case=result.steps)
