"""Recognizes anomalies that the documentation of a system allows, and crashes that its catalog of bugs has."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from raftmon.adapters.declarations import Documented
from raftmon.adapters.registry import SYSTEMS
from raftmon.driver.analysis.anomalies.known_bugs import known_bugs_of, versions_of
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.local_reads import LocalReads
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.config import Config, StoredSettings
from raftmon.driver.storage.crashes import KNOWN_CRASH
from raftmon.driver.storage.results import Explanation, NoteRow

DOCUMENTED = "documented"
"""The topic of the note about such an anomaly."""
_STALE_READS = {"wire": {"stale-read"}, "set-full": {"stale", "never-read"}}
"""The anomalies of each checker that a node causes if it answers from its own store."""


def _find_promise(system: str) -> Documented | None:
    return SYSTEMS[system].promised if system in SYSTEMS else None


def _read_instead_of_mismatch(operation: Operation) -> Operation:
    """Return a cas that failed because it saw another value as a read of that value, and others unchanged."""
    if operation.failed and operation.has_seen:
        return replace(operation, f="read", value=operation.seen, outcome=Outcome.OK, seen=None, has_seen=False)
    return operation


def has_stale_reads(system: str) -> bool:
    """Whether a system documents that reads may miss writes."""
    promised = _find_promise(system)
    return promised is not None and promised.stale_reads


def describe_stale_reads(system: str) -> str:
    """Return where a system that ``has_stale_reads`` documents them."""
    promised = _find_promise(system)
    assert promised is not None
    return f"stale reads are documented behaviour: {promised.source}"


def allows_reads(system: str, history: History) -> bool:
    """Whether a system documents stale reads, and nothing else is wrong with this history of registers."""
    if not has_stale_reads(system):
        return False
    operations = [_read_instead_of_mismatch(operation) for operation in history]
    return check_safely(LocalReads(), history.with_operations(operations)).valid is Valid.YES


def is_due_to_local_reads(result: Result, history: History, config: Config) -> bool:
    """Whether an invalid result has only stale reads, and the system's options asked for reads without a quorum."""
    if config.reads != "local" or has_stale_reads(config.settings.system):  # these get ``note_documented``
        return False
    if result.checker == RegisterChecker().name:
        # The final reads may be stale too, because nothing makes a node catch up first. Their process marks them.
        operations = [replace(operation, process=0) if operation.f == "read" else operation for operation in history]
        return check_safely(LocalReads(), history.with_operations(operations)).valid is Valid.YES
    return result.checker in _STALE_READS and _STALE_READS[result.checker].issuperset(result.details["anomalies"])


def note_documented(system: str, history: History, explanations: Sequence[Explanation]) -> Iterator[NoteRow]:
    """Yield a note for each kind of the explained anomalies that the system documents."""
    promised = _find_promise(system)
    if promised is None:
        return

    if any(row.checker == RegisterChecker().name for row in explanations) and allows_reads(system, history):
        yield NoteRow(topic=DOCUMENTED, text=describe_stale_reads(system))
    titles = {bug.name: bug.title for row in explanations for bug in row.known_bugs}
    for name in promised.known_bugs:
        if name in titles:
            yield NoteRow(topic=DOCUMENTED, text=f"it is documented behaviour that {titles[name]}: {promised.source}")


def note_known_crashes(settings: StoredSettings, deaths: Sequence[str]) -> Iterator[NoteRow]:
    """Yield a note for each known bug of a run's servers whose message one of the ``deaths`` quotes."""
    if not deaths:
        return
    versions = versions_of([settings.server, *settings.servers.values()])
    for bug in known_bugs_of(settings.system):
        if any(map(bug.exempts_crash, deaths)) and any(map(bug.may_affect, versions)):
            yield NoteRow(topic=KNOWN_CRASH, text=f"the crash looks like {bug.name} ({bug.describe_fix(versions)})")
