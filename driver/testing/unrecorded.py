"""Accounts for the writes of a test that did not go through a recorded client.

A value that no recorded client wrote is also what a faulty server returns. So a key is left out only on other evidence:
the plain client's call, a backup, or an entry of the log while a program of the test could send one.
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections import defaultdict
from collections.abc import Iterator

from raftmon.driver.analysis.verdict.spellings import RespelledKeys
from raftmon.driver.analysis.verdict.wire import is_described, operation_effects, unsaid_operations, workload_text
from raftmon.driver.checkers.wire.checker import Wire, same_text, written_value
from raftmon.driver.histories.history import History, is_pair
from raftmon.driver.histories.operation import Operation
from raftmon.driver.histories.readers.recorded import read_recorded
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.cluster_fixture import Activity
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.message import CONDITIONAL, WRITE, is_in_range
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import RaftmonError

_FIRST_SENT = """
    SELECT operation, key, value, value_size, detail, min(time_ns)
    FROM distinct_entries e JOIN messages ON messages.id = message
    WHERE key != '' GROUP BY grp, e.log_index, e.term, part, operation, key
"""


def account_for_unrecorded(folder: RunFolder, activity: Activity, facts: RunFacts, *, live: bool = False) -> None:
    """Add the plain clients' writes of recorded keys to the history, and the keys that still lack writes to ``facts``.

    ``live`` is whether the cluster still runs.
    """
    if not folder.history.exists():
        return
    history = read_recorded(folder.path)
    keys = {same_text(operation.key) for operation in history} - {None}
    has_registers = history.functions() <= Wire.functions and activity.workload in ("", "register")
    if has_registers and activity.plain_writes.record(folder.history, keys):
        history = read_recorded(folder.path)

    certain = keys & activity.plain_writes.list_keys()
    doubtful = set[str]()
    if has_registers and activity.has_outside_backup:
        certain.update(_find_restored_keys(history))
    if keys and activity.program_since_ns is not None:
        if live:
            caught_up(folder.path)
        logged_keys, is_log_read = _find_logged_keys(folder, history, activity.program_since_ns)
        certain |= logged_keys
        if has_registers and not is_log_read:
            doubtful = {same_text(operation.key) for operation in _find_unexplained(history)} - certain

    facts.unrecorded_keys = sorted(certain)
    facts.doubtful_keys = sorted(doubtful)


def _find_unexplained(history: History) -> Iterator[Operation]:
    """Yield the operations that found a value which no recorded client has tried to write."""
    written = {(same_text(write.key), same_text(written_value(write))) for write in history if write.f != "read"}
    for operation in history:
        found = operation.seen if operation.has_seen else None
        if operation.ok and operation.f == "read":
            found = operation.value
        elif operation.ok and operation.f == "cas" and is_pair(operation.value):
            found = operation.value[0]
        if found is not None and (same_text(operation.key), same_text(found)) not in written:
            yield operation


def _find_restored_keys(history: History) -> Iterator[str]:
    """Yield the keys that had a value before their first recorded write, which can come from a backup."""
    written_ns: dict[str, int] = {}
    for write in history:
        if write.f != "read" and write.ok:
            written_ns.setdefault(same_text(write.key), write.end_ns)
    for operation in _find_unexplained(history):
        key = same_text(operation.key)
        if operation.call_ns <= written_ns.get(key, operation.call_ns):
            yield key


def _find_logged_keys(folder: RunFolder, history: History, since_ns: int) -> tuple[set[str], bool]:
    """Return the keys that an entry of another client has changed since a time, and whether the log would show one."""
    logged: defaultdict[str, set[str | None]] = defaultdict(set)
    recent: defaultdict[str, set[str | None]] = defaultdict(set)
    deleted_ranges: set[tuple[str, str]] = set()
    is_read = False
    with contextlib.suppress(RaftmonError, sqlite3.Error), open_messages(folder.messages) as recording:
        effects = operation_effects(recording)
        spellings = RespelledKeys(history)
        for name, recorded_key, value, size, detail, sent_ns in recording.execute(_FIRST_SENT):
            is_deletion = "delete" in name
            if not is_deletion and effects[name] not in (WRITE, CONDITIONAL):
                continue
            text = None if is_deletion else workload_text(value, lambda unpacked: unpacked)
            key = spellings.find(recorded_key, text) if recorded_key in spellings else same_text(recorded_key)
            logged[key].add(text)
            if sent_ns >= since_ns and (value is None or len(value) == size):  # a long value cannot be compared
                recent[key].add(text)
                if is_deletion and detail:
                    deleted_ranges.add((recorded_key, detail))
        is_read = bool(logged) and not unsaid_operations(recording)
    # The codec of a TOML file knows only the writes of raftmon's own clients.
    is_read = is_read and not is_described(Recording(folder).settings.system)

    keys = set()
    for operations in history.by_key().values():
        key = same_text(operations[0].key)
        if key is not None and any(is_in_range(key.encode(errors="surrogateescape"), *each) for each in deleted_ranges):
            recent[key].add(None)
        writes = [operation for operation in operations if operation.f in ("write", "cas")]
        attempted = {same_text(written_value(write)) for write in writes}
        acknowledged = {same_text(written_value(write)) for write in writes if write.ok}
        # If an acknowledged value is missing, the other one may be what the server has made of it.
        is_register = all(operation.f in Wire.functions for operation in operations)
        if is_register and recent[key] - attempted and acknowledged <= logged[key]:
            keys.add(key)
    return keys, is_read
