"""Checks that no leader acknowledged a write while it was cut off from all other nodes."""

from __future__ import annotations

import contextlib
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any, NamedTuple

from msgspec import to_builtins

from raftmon.driver.analysis.anomalies.evidence import MAJORITY
from raftmon.driver.analysis.verdict.exits import find_first_removal_ns
from raftmon.driver.checkers.base import Counterexample, Result, Valid
from raftmon.driver.histories.history import NEVER, OUTCOME_OK, History
from raftmon.driver.histories.operation import Operation
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import RaftmonError
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.events import MemberChanged

_WRITES = ("write", "cas", "add", "append", "enqueue", "delete")
_REPORT_DELAY_NS = 1_500_000_000
"""Nodes report the leader every half second, so a report soon after a response is valid for the response, too."""
_SHOWN = 5


class Isolation(NamedTuple):
    """A time in which every packet between a node and each other one was lost (CLOCK_MONOTONIC)."""

    node: str
    start_ns: int
    stop_ns: int


def check_majority(recording: Recording) -> list[Result]:
    """Return a result if a leader acknowledged writes while it was cut off from all other nodes.

    A write counts if it was called and acknowledged during the cut, and the node reported all that time that it leads.
    The result is *unknown* if the nodes replicate no log by Raft messages, and if the adapter does not define whether
    the system needs a majority (``AdapterHooks.needs_majority``).

    No correct leader can do this: the write's entry did not exist before the cut, and no other node got it before the
    response. But is the leader alone never a majority? It is if the others were removed, and a new member may be a node
    that the cut spares. So only writes before the first change of members count, and later ones get a caveat.
    Could a client have turned to another node? The history then names that node, and the write does not count.
    """
    nodes, needs_majority = list(recording.config.nodes), recording.config.needs_majority
    if len(nodes) < 2 or needs_majority is False:
        return []

    log = recording.log
    changed_ns = min([find_first_removal_ns(recording), *(change.time_ns for change in log.select(MemberChanged))])
    if any(fault.started.changes_members for fault in log.faults):
        changed_ns = 0  # a user's fault may have changed them long before it reported that

    cuts = [*to_builtins(recording.counters.rule_windows), *map(asdict, log.sender_cuts)]
    caveats = []
    for isolation in find_isolations(nodes, cuts):
        # A follower may forward writes, so only those count after which the node still claimed to lead.
        leadership = log.find_leadership(isolation.node, isolation.start_ns)
        if leadership is None:
            continue
        until_ns = leadership.stop_ns or NEVER
        acknowledged = [
            write
            for write in _acknowledged_writes(recording.history, isolation)
            if (write.return_ns or NEVER) + _REPORT_DELAY_NS < until_ns
        ]
        if certain := [write for write in acknowledged if write.end_ns < changed_ns]:
            is_bug = needs_majority or _replicates_by_raft(recording)
            return [_report_isolated_leader(isolation, certain, recording.facts.began_ns or 0, is_bug=is_bug)]
        if acknowledged:
            why = f"whether {isolation.node} had a majority during a cut was not checked, because the members changed"
            caveats = [Result(Valid.YES, MAJORITY, f"valid: {why}")]
    return caveats


def _replicates_by_raft(recording: Recording) -> bool:
    with contextlib.suppress(RaftmonError, sqlite3.Error):
        entries = "SELECT 1 FROM messages WHERE kind = 'MsgApp' AND entries > 0 LIMIT 1"
        return recording.messages.execute(entries).fetchone() is not None
    return False


def _report_isolated_leader(isolation: Isolation, writes: list[Operation], began_ns: int, *, is_bug: bool) -> Result:
    """Return the result for writes that an isolated leader acknowledged: *invalid* if ``is_bug``, else *unknown*."""
    start_s = (isolation.start_ns - began_ns) / 1e9
    stop_s = (isolation.stop_ns - began_ns) / 1e9
    count = "a write" if len(writes) == 1 else f"{len(writes):,} writes"
    reason = (
        f"{isolation.node} led, reached no other node from {start_s:.1f} s to {stop_s:.1f} s, and acknowledged {count}"
    )
    if is_bug:
        valid = Valid.NO
        why = "a leader needs a majority"
        advice = "make sure that every node votes before it counts as ready, and that writes wait for a majority"
    else:
        valid = Valid.UNKNOWN
        why = "whether it needs a majority is not known"
        advice = f"give the adapter needs_majority = True or False ({locate('docs/adapters.md')})"

    counterexample = Counterexample(tuple(writes[:_SHOWN]), reason, writes[0].key, writes[0].return_ns)
    details = {**isolation._asdict(), "writes": len(writes)}
    return Result(valid, MAJORITY, f"{valid.value}: {reason}; {why}", details, counterexample).with_advice(advice)


def find_isolations(nodes: Sequence[str], windows: Iterable[Mapping[str, Any]]) -> Iterator[Isolation]:
    """Yield the times in which a node was cut off from all others, from ``rule_windows`` of monitor.json.

    One direction is enough, because TCP needs acknowledgements. A cut that packets could pass does not count.
    """
    changes: defaultdict[int, Counter[frozenset[str]]] = defaultdict(Counter)
    for window in windows:
        if not window.get("leaky"):
            pairs = {frozenset(str(link).split("->")) for link in window["links"]}
            changes[int(window["start_ns"])].update(pairs)
            changes[int(window["stop_ns"] or NEVER)].subtract(pairs)

    for node in nodes:
        cuts: Counter[frozenset[str]] = Counter()
        since_ns = None
        for time_ns in sorted(changes):
            cuts.update(changes[time_ns])
            is_isolated = all(cuts[frozenset((node, other))] > 0 for other in nodes if other != node)
            if is_isolated and since_ns is None:
                since_ns = time_ns
            elif not is_isolated and since_ns is not None:
                yield Isolation(node, since_ns, time_ns)
                since_ns = None


def _acknowledged_writes(history: History, isolation: Isolation) -> Iterator[Operation]:
    """Yield the writes through a node that were called and acknowledged while it was cut off."""
    columns = history.columns
    inside = (columns.call_ns >= isolation.start_ns) & (columns.return_ns <= isolation.stop_ns)
    succeeded = columns.outcome == OUTCOME_OK
    (rows,) = (inside & succeeded).nonzero()
    for row in rows.tolist():
        operation = columns.operation(row)
        if operation.node == isolation.node and operation.f in _WRITES:
            yield operation
