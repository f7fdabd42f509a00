"""Finds the requests that led to an anomaly: a lease's revocation, an aborted transaction, or maintenance."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.anomalies.evidence import Revocation
from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.conditional_txn import all_steps
from raftmon.driver.checkers.lease import Lease
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import NEVER, Operation
from raftmon.monitor.raft.database.contents import list_leaders
from raftmon.setup.util.events import FaultStarted
from raftmon.setup.util.run_log import RunLog

HAS_COMPACTION = "id IN (SELECT message FROM entries WHERE operation = 'compaction')"
"""The SQL condition for a message that carries the request for a compaction."""
LEASE_FUNCTIONS = ("grant", "keepalive", "left", "revoke")
"""The operations whose key is a lease."""
_UNREADABLE_REVISION = "required revision"  # etcd's error goes on with "has been compacted" or "is a future revision"
_WRITES = ("put", "delete", "delete-range")
_REVOCATIONS = """
    SELECT m.source, m.time_ns, e.log_index, e.request_id FROM entries e JOIN messages m ON m.id = e.message
    WHERE e.operation = 'lease_revoke' AND e.detail = ? AND m.kind = ? AND m.time_ns <= ?
    ORDER BY m.term DESC, m.id
"""


def find_revocation(result: Result, wire: sqlite3.Connection | None, log: RunLog) -> Revocation | None:
    """Return the log entry that ended a lease before its time, if that is the anomaly. No client had asked for it."""
    example = result.counterexample
    if wire is None or example is None or result.checker != Lease.name:
        return None
    lease = next((each.key for each in example.operations if each.f in LEASE_FUNCTIONS), None)
    if not isinstance(lease, int) or not any(map(_found_nothing, example.operations)):
        return None

    detail = f"lease {lease % 2**64:x}"
    until_ns = max(operation.last_ns for operation in example.operations)
    entry = wire.execute(_REVOCATIONS, (detail, "MsgApp", until_ns)).fetchone()
    if entry is None:
        return None
    leader, appended_ns, index, request = entry
    forwarded = (row for row in wire.execute(_REVOCATIONS, (detail, "MsgProp", appended_ns)) if row[3] == request)
    proposer, proposed_ns, *_ = next(forwarded, entry)

    resumed_ns = None
    for pause in log.pauses:
        is_earlier = pause.node == proposer != leader and (pause.stop_ns or NEVER) <= appended_ns
        leaders = list_leaders(wire, until_ns=pause.start_ns) if is_earlier else []
        if leaders and leaders[-1].node == proposer:
            resumed_ns = pause.stop_ns
    return Revocation(lease, index, proposer, proposed_ns, leader, resumed_ns)


def find_clock_faults(result: Result, log: RunLog) -> tuple[FaultStarted, ...]:
    """Return the faults of clocks that were in force after a lease's last renewal, if its early end is the anomaly."""
    example = result.counterexample
    if example is None or result.checker != Lease.name or not any(map(_found_nothing, example.operations)):
        return ()
    renewals = [each for each in example.operations if each.f in ("grant", "keepalive") and each.value]
    renewed_ns = max((renewal.call_ns for renewal in renewals), default=None)
    if renewed_ns is None:
        return ()
    until_ns = max(operation.last_ns for operation in example.operations)
    in_force = (fault for fault in log.faults if fault.start_ns < until_ns and renewed_ns < (fault.stop_ns or NEVER))
    return tuple(fault.started for fault in in_force if fault.started.fault.startswith("clock-"))


def _found_nothing(operation: Operation) -> bool:
    if operation.f == "left":
        return bool(operation.ok and operation.value < 0)
    return operation.ok and (operation.f, operation.value) in (("read", None), ("keepalive", 0))


def find_aborted_transaction(history: History, named: Sequence[Operation]) -> Operation | None:
    """Return the first transaction with writes that failed at a read, if it began before the ``named`` ones ended."""
    until_ns = max((operation.last_ns for operation in named), default=NEVER)
    candidates = []
    for operation in history if "transact" in history.functions() else ():
        is_aborted = operation.f == "transact" and operation.failed and _UNREADABLE_REVISION in (operation.error or "")
        if is_aborted and operation.call_ns <= until_ns and any(writes := list(_branches_with_past_reads(operation))):
            if all(writes):
                return operation
            candidates.append(operation)  # it may have failed in its branch without writes
    return next(iter(candidates), None)


def _branches_with_past_reads(transaction: Operation) -> Iterator[bool]:
    """Yield for each branch that reads at a revision whether it also writes."""
    for branch in ("then", "else"):
        functions = {step[0] for step in all_steps({"then": transaction.value[branch], "else": ()})}
        if "get-at" in functions:
            yield not functions.isdisjoint(_WRITES)


def find_first_message_ns(wire: sqlite3.Connection | None, condition: str) -> int:
    """Return when the first message was sent that meets a condition in SQL, or NEVER."""
    if wire is None:
        return NEVER
    return int(wire.execute(f"SELECT min(time_ns) FROM messages WHERE {condition}").fetchone()[0] or NEVER)


def find_first_defragmentation_ns(log: RunLog) -> int:
    """Return when the first fault that defragments a node began, or NEVER."""
    return min((fault.start_ns for fault in log.faults if fault.started.fault.startswith("defragment")), default=NEVER)
