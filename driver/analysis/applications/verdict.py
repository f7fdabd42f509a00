"""The verdict on applications: no program failed, and no lock had two holders. The cluster has its own verdict."""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.driver.analysis.applications.holders import (
    HolderConflict,
    LockTenure,
    collect_tenures,
    find_conflicts,
    measure_overlap_ms,
    measure_vacancy_ms,
)
from raftmon.driver.analysis.results.statistics import work_ended_ns
from raftmon.driver.checkers.base import APPLICATION_NAME, HOLDERS_NAME, Result, Valid
from raftmon.driver.quantities import counted, format_duration
from raftmon.driver.storage.applications import ApplicationEvent, EventKind
from raftmon.driver.storage.recording import Recording

_SHOWN = 3
_ENDS = (EventKind.EXITED, EventKind.FAILED, EventKind.KILLED, EventKind.STOPPED, EventKind.TIMED_OUT)


def check_application_exits(recording: Recording) -> list[Result]:
    """Return whether the programs of a run ended well, or nothing if it had no application."""
    if not recording.applications:
        return []
    result = check_exits(recording.applications)
    if result.valid is Valid.YES and not _reports_holders(recording.applications):
        result.text += "; it reported no holder, so its locks and elections were not checked"
    return [result]


def check_application_holders(recording: Recording) -> list[Result]:
    """Return whether each lock had one holder at a time, or nothing if no program reported a holder."""
    if not _reports_holders(recording.applications):
        return []
    # A service should act until it is stopped. Other programs may have finished their work long before.
    is_service = recording.settings.programs and recording.settings.client_timeout_s is None
    end_ns = work_ended_ns(recording.settings, recording.facts) if is_service else None
    return [check_holders(recording.applications, end_ns)]


def _reports_holders(events: Sequence[ApplicationEvent]) -> bool:
    return any(event.kind in (EventKind.HOLDER, EventKind.RELEASED, EventKind.UNREAD) for event in events)


def check_exits(events: Sequence[ApplicationEvent]) -> Result:
    """Return *invalid* if a program failed, and *unknown* if one did not end in time."""
    starts = [event for event in events if event.kind is EventKind.STARTED]
    ends = [event for event in events if event.kind in _ENDS]
    details = {"ends": [{"instance": end.instance, "how": end.kind.value, "status": end.status} for end in ends]}

    if failures := _describe(events, EventKind.FAILED):
        return Result(Valid.NO, APPLICATION_NAME, f"invalid: the application failed: {failures}", details)
    if timeouts := _describe(events, EventKind.TIMED_OUT):
        advice = "raise --client-timeout; for a service that never ends, give --instances N without --client-timeout"
        sentence = f"unknown: the application did not finish: {timeouts}"
        return Result(Valid.UNKNOWN, APPLICATION_NAME, sentence, details).with_advice(advice)
    if len(ends) < len(starts):
        return Result(Valid.UNKNOWN, APPLICATION_NAME, "unknown: the end of the application was not recorded", details)

    instances = counted(len({start.instance for start in starts}), "instance")
    return Result(Valid.YES, APPLICATION_NAME, f"{instances} of the application ran without a crash", details)


def check_holders(events: Sequence[ApplicationEvent], end_ns: int | None = None) -> Result:
    """Return *invalid* if two instances certainly acted as the holder of one lock at once.

    The result also says for how long that was, and for how long nobody acted before ``end_ns``.
    """
    tenures = collect_tenures(events)
    unread = _describe(events, EventKind.UNREAD)
    conflicts = find_conflicts(tenures)
    if unread:  # such a line may have been a release
        conflicts = [conflict for conflict in conflicts if conflict.stale.token is not None]

    action_count = sum(len(tenure.actions) for tenure in tenures)
    handovers = _count_handovers(tenures)
    overlap_ms = measure_overlap_ms(tenures) if conflicts else 0.0
    vacancy_ms = measure_vacancy_ms(tenures, end_ns)
    details = {
        "actions": action_count,
        "handovers": handovers,
        "conflicts": list(map(_conflict_to_json, conflicts)),
        "overlap_ms": overlap_ms,
        "vacancy_ms": vacancy_ms,
    }
    vacancy = f"; no holder acted for up to {format_duration(vacancy_ms)}" if vacancy_ms >= 1 else ""

    if conflicts:
        length = f" for {format_duration(overlap_ms)}" if overlap_ms >= 1 else ""
        sentence = f"invalid: the application had two holders at once{length}: {conflicts[0].describe()}{vacancy}"
        return Result(Valid.NO, HOLDERS_NAME, sentence, details)
    if unread:
        return Result(Valid.UNKNOWN, HOLDERS_NAME, f"unknown: not all holders are known: {unread}", details)
    if all(len(tenure.actions) == 1 and tenure.token is None for tenure in tenures):
        reason = "no holder reported a second action, so two holders could not be seen"
        advice = "print `raftmon: holder NAME` at every action"
        return Result(Valid.UNKNOWN, HOLDERS_NAME, f"unknown: {reason}", details).with_advice(advice)

    sentence = f"the application never had two holders at once in {counted(action_count, 'action')}"
    sentence += f" and {counted(handovers, 'handover')}" if handovers else ", but no lock ever changed its holder"
    return Result(Valid.YES, HOLDERS_NAME, sentence + vacancy, details)


def _count_handovers(tenures: Sequence[LockTenure]) -> int:
    """Count how often a lock passed from one instance to another."""
    holders: dict[str, str] = {}
    handovers = 0
    for tenure in tenures:
        if tenure.lock in holders and holders[tenure.lock] != tenure.instance:
            handovers += 1
        holders[tenure.lock] = tenure.instance
    return handovers


def _conflict_to_json(conflict: HolderConflict) -> dict[str, object]:
    return {
        "anomaly": conflict.anomaly,
        "lock": conflict.stale.lock,
        "stale": conflict.stale.instance,
        "successor": conflict.successor.instance,
        "time_ns": conflict.time_ns,
        "sentence": conflict.describe(),
    }


def _describe(events: Sequence[ApplicationEvent], kind: EventKind) -> str:
    texts = [f"{event.instance} {event.text}" for event in events if event.kind is kind]
    if len(texts) > _SHOWN:
        texts[_SHOWN:] = [f"and {len(texts) - _SHOWN:,} more"]
    return "; ".join(texts)
