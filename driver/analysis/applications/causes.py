"""Explains an application's failure by the faults and the ended leases that preceded it."""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.driver.analysis.applications.holders import HolderConflict, LockTenure, collect_tenures, find_conflicts
from raftmon.driver.analysis.applications.timeline import read_leases
from raftmon.driver.analysis.messages.milestones import LeaseSpan
from raftmon.driver.checkers.base import APPLICATION_NAME, HOLDERS_NAME, Result, Valid
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.storage.applications import EventKind
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Explanation
from raftmon.setup.shipped_files import locate

_SHOWN_LEASES = 5


def explain_applications(recording: Recording, results: Sequence[Result], zero_ns: int) -> list[Explanation]:
    """Return an explanation for each *invalid* result about applications. Times count from ``zero_ns``."""
    explainers = {APPLICATION_NAME: _explain_failure, HOLDERS_NAME: _explain_conflict}
    return [explainers[result.checker](recording, result, zero_ns) for result in results if result.valid is Valid.NO]


def _format_time(time_ns: int, zero_ns: int) -> str:
    return f"{(time_ns - zero_ns) / 1e9:.2f} s"


def _describe_last_fault(recording: Recording, until_ns: int, zero_ns: int) -> str:
    """Return a clause about the last fault before a time, or an empty text."""
    earlier = [fault for fault in recording.log.faults if fault.start_ns <= until_ns]
    return f", after {earlier[-1].started.fault} at {_format_time(earlier[-1].start_ns, zero_ns)}" if earlier else ""


def _explain_failure(recording: Recording, result: Result, zero_ns: int) -> Explanation:
    """Explain when the first instance of the user's program failed, and after which fault."""
    failures = [event for event in recording.applications if event.kind is EventKind.FAILED]
    first = failures[0]
    if first.ending == EventKind.STOPPED:
        occasion = ", when raftmon stopped it with SIGTERM"
    else:
        occasion = _describe_last_fault(recording, first.time_ns, zero_ns)
    blame = (
        f"your program on {first.instance} ended at {_format_time(first.time_ns, zero_ns)}{occasion}; "
        f"its output is in clients/{first.instance}/stdout.log of the run's folder"
    )
    clients = tuple(f"{failure.instance} {failure.text}" for failure in failures)
    return Explanation(result.checker, result.sentence, blame, clients, (), (), finding=result.finding)


def _explain_conflict(recording: Recording, result: Result, zero_ns: int) -> Explanation:
    """Explain the first time that a stale holder of a lock acted after its successor had taken over."""
    tenures = collect_tenures(recording.applications)
    leases = read_leases(recording)
    conflict = find_conflicts(tenures)[0]
    stale = conflict.stale
    successor = conflict.successor

    fault = _describe_last_fault(recording, successor.start_ns, zero_ns)
    lost = _find_lease_lost_in_queue(conflict, tenures, leases)
    advice = _advise(conflict) if lost is None else _describe_lost_lease(conflict, lost, zero_ns)
    blame = f"{successor.instance} took over at {_format_time(successor.start_ns, zero_ns)}{fault}. {advice}"
    clients = tuple(
        f"{conflict.name_holder(tenure)} acted from {_format_time(tenure.start_ns, zero_ns)} "
        f"to {_format_time(tenure.stop_ns, zero_ns)}"
        for tenure in (stale, successor)
    )
    # The leases that were alive when the stale holder began, and were revoked before the takeover.
    wire = tuple(
        f"{lease.text}: revoked at {_format_time(lease.stop_ns, zero_ns)}"
        for lease in leases
        if lease.stop_ns is not None
        and (lease is lost or lease.start_ns <= stale.start_ns <= lease.stop_ns <= successor.start_ns)
    )
    return Explanation(
        result.checker, result.sentence, blame, clients, wire[:_SHOWN_LEASES], (), finding=result.finding
    )


def _find_lease_lost_in_queue(
    conflict: HolderConflict, tenures: Sequence[LockTenure], leases: Sequence[LeaseSpan]
) -> LeaseSpan | None:
    """Return the lease that one of two holders lost while it still waited for the lock, or None.

    The messages do not show whose a lease is. But in a queue of candidates, as in etcd's locks and elections, each has
    its own key and lease, and the oldest one wins. A holder for which no living lease is left has won with a dead one.
    """
    lock = conflict.stale.lock
    queue = [lease for lease in leases if lock in lease.key] or list(leases)
    if len({lease.key for lease in queue}) < len(queue):  # candidates compete for one key, in any order
        return None

    owners: dict[LeaseSpan, str] = {}
    for tenure in (tenure for tenure in tenures if tenure.lock == lock):
        available = (lease for lease in queue if owners.get(lease, tenure.instance) == tenure.instance)
        living = (lease for lease in available if lease.start_ns <= tenure.start_ns < (lease.stop_ns or NEVER))
        if (own := next(living, None)) is not None:
            owners[own] = tenure.instance
        elif tenure is conflict.stale or tenure is conflict.successor:
            dead = [lease for lease in queue if lease not in owners and (lease.stop_ns or NEVER) <= tenure.start_ns]
            return dead[-1] if dead else None
    return None


def _describe_lost_lease(conflict: HolderConflict, lease: LeaseSpan, zero_ns: int) -> str:
    revoked_ns = lease.stop_ns or 0
    later = [tenure for tenure in (conflict.stale, conflict.successor) if tenure.start_ns >= revoked_ns]
    who = " or ".join(tenure.instance for tenure in later)
    after_s = (min(tenure.start_ns for tenure in later) - revoked_ns) / 1e9
    return (
        f"{who} began to act {after_s:.2f} s after its {lease.name} was revoked at "
        f"{_format_time(revoked_ns, zero_ns)}: a candidate that wins has to check that its key still exists"
    )


def _advise(conflict: HolderConflict) -> str:
    """Return what the application's author can do about two holders of one lock."""
    stale = conflict.stale
    if conflict.anomaly == "duplicate-token":
        return "A fencing token must rise with every new holder"

    if conflict.is_within_instance:
        return f"Both holders ran on {stale.instance}: it has to end its earlier work before it acquires the lock again"

    advice = f"Nothing stopped {stale.instance}: the protected resource has to check a fencing token"
    if stale.token is None and not stale.hold_id:
        advice += (
            f". If {stale.instance} had acquired the lock again, print token= or id= ({locate('docs/applications.md')})"
        )
    return advice
