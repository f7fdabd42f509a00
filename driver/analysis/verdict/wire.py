"""Checks that the entries which the messages show as committed agree with the clients' operations."""

from __future__ import annotations

import bisect
import contextlib
import sqlite3
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import orjson

from raftmon.adapters.hooks import LOCAL_READS
from raftmon.driver.analysis.verdict.final_log import find_final_terms
from raftmon.driver.analysis.verdict.history import get_workload, select_recorded_keys
from raftmon.driver.analysis.verdict.log_gaps import find_log_gaps
from raftmon.driver.analysis.verdict.spellings import LongValues, RespelledKeys
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.revision_reads import RevisionReads
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.wire.checker import Committed, Wire, same_text, written_value
from raftmon.driver.histories.byte_text import RECORDED_BYTES, recorded_text, without_unrecorded
from raftmon.driver.histories.history import History, is_pair
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.storage.recording import Recording
from raftmon.driver.workloads.base import hooks
from raftmon.driver.workloads.registry import parameters_of
from raftmon.driver.workloads.registry import workload as make_workload
from raftmon.driver.workloads.values import UniformWorkload
from raftmon.monitor.fidelity import has_gaps
from raftmon.monitor.raft.codecs.table import find_built_in
from raftmon.monitor.raft.database.contents import (
    count_senders,
    list_entry_operations,
    list_replicating_groups,
    list_systems,
)
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.inferences import list_doubted
from raftmon.monitor.raft.message import CONDITIONAL, WRITE, effect_of
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.raft_wire import NAME
from raftmon.setup.util.file_names import has_suffix

CLIENTS_CAPTURE = "clients.pcapng"
"""The traffic of a user's program, which was the clients of the run."""


_COMPARED_WORKLOADS = ("register", "uniform", "reads")
_MISSED = ("unparsed_bytes", "hole_bytes", "lost_at_join")
_KEY_IN_SEVERAL_LOGS = """
    SELECT key FROM distinct_entries JOIN messages ON messages.id = message
    WHERE key != '' AND operation != 'conf_change' GROUP BY key HAVING count(DISTINCT grp) > 1
"""


def check_log(recording: Recording) -> list[Result]:
    """Return whether the committed entries agree with the clients' operations.

    That is checked for registers, reads and reckon's uniform workload, if the codec defines which entries write a key.
    """
    if get_workload(recording) not in _COMPARED_WORKLOADS or not has_decoded_messages(recording):
        return []
    return [] if why_log_is_not_comparable(recording) else _compare_with_log(recording)


def operation_effects(connection: sqlite3.Connection) -> Mapping[str, str]:
    """Return the effect of each operation in the recorded entries, by name. "" if the codec does not define it."""
    effects = read_meta(connection).get("effects") or {}
    return {name: effect_of(name, effects) for name in list_entry_operations(connection)}


def unsaid_operations(connection: sqlite3.Connection, *, any_client: bool = False) -> list[str]:
    """Return the operations in the recorded entries that may change a key although the codec does not define this.

    Built-in codecs define those of raftmon's own clients. With ``any_client``, others may have used more.
    """
    if not any_client and all(map(find_built_in, list_systems(connection))):
        return []
    return [name for name, effect in operation_effects(connection).items() if not effect]


def _commit_times(
    connection: sqlite3.Connection, group: str, sent: Mapping[tuple[int, int], int]
) -> tuple[list[int], list[int]]:
    """Return the commit indexes and when each was first known, both ascending.

    Leaders announce a commit index with their next message, which they may never send. The last
    ones are therefore also what a majority has acknowledged.
    """
    indexes = [0]
    times = [0]
    query = (
        "SELECT time_ns, commit_index FROM messages WHERE kind IN ('MsgApp', 'MsgHeartbeat') AND grp = ? ORDER BY id"
    )
    for time_ns, commit in connection.execute(query, (group,)):
        if commit > indexes[-1]:
            indexes.append(commit)
            times.append(time_ns)

    if max(sent, default=(0, 0))[0] > indexes[-1]:
        for index, term, time_ns in _list_majority_acks(connection, group):
            # Counting copies commits only an entry of the leader's own term (Ongaro 2014, section 3.6.2).
            if index > indexes[-1] and (index, term) in sent:
                indexes.append(index)
                times.append(max(time_ns, times[-1]))
    return indexes, times


def _list_majority_acks(connection: sqlite3.Connection, group: str) -> Iterator[tuple[int, int, int]]:
    """For each term in turn, yield the highest index that a majority acknowledged, the term, and the time."""
    followers_needed = count_senders(connection, group) // 2

    query = """
        SELECT max(log_index), term, max(time_ns) FROM messages WHERE kind = 'MsgAppResp' AND NOT reject AND grp = ?
        GROUP BY term, source ORDER BY term, max(log_index) DESC
    """
    followers_by_term: Counter[int] = Counter()
    for index, term, time_ns in connection.execute(query, (group,)):
        followers_by_term[term] += 1
        if followers_by_term[term] == followers_needed:
            yield index, term, time_ns


def committed_puts(
    connection: sqlite3.Connection,
    history: History,
    unpack: Callable[[Any], Any] = lambda value: value,
    *,
    captured: bool = False,
    long_values: LongValues | None = None,
) -> Iterator[Committed]:
    """Yield every write whose entry was committed according to the messages, in the order of each Raft group's log.

    Two terms may have proposed an entry with the same index. The last leader's counts, as it has all committed
    entries (Leader Completeness). A conditional entry, or one that only a cas explains, only counts if the clients'
    history confirms it, because it looks the same if its condition failed. So does a write of unknown outcome, which a
    server may commit and then refuse to apply, as etcd does during an alarm. Once authentication is on, that also holds
    for a failed write, because etcd checks permissions when it applies an entry.

    If the history was ``captured`` from a user's program, values are compared as bytes. Every write is conditional
    then, because it may have an option that fails when it is applied, such as a lease that has ended. Otherwise
    ``long_values`` names the values of which only the beginning is recorded.
    """
    effects = operation_effects(connection)
    names = {name: effect for name, effect in effects.items() if effect in (WRITE, CONDITIONAL)}
    effective, need_proof = _effective_writes(history)
    keys = RespelledKeys(history)
    (auth_index,) = connection.execute("SELECT min(log_index) FROM entries WHERE operation = 'auth_enable'").fetchone()

    groups = list_replicating_groups(connection)
    first_sent = """
        SELECT e.log_index, e.term, min(time_ns) FROM distinct_entries e JOIN messages ON messages.id = message
        WHERE grp = ? GROUP BY e.log_index, e.term
    """
    for group in groups:
        sent = {(index, term): time_ns for index, term, time_ns in connection.execute(first_sent, (group,))}
        indexes, times = _commit_times(connection, group, sent)
        final_terms = find_final_terms(connection, group, sent)
        rows = _query_log_writes(connection, group, list(names), len(groups))
        for log_index, part, term, operation, recorded_key, value, size in rows:
            commit = bisect.bisect_left(indexes, log_index)
            if commit == len(indexes) or term != final_terms.get(log_index):
                continue
            key = keys.find(recorded_key, workload_text(value, unpack)) if recorded_key in keys else recorded_key
            is_truncated = value is not None and len(value) != size
            if captured or (is_truncated and long_values is None):
                text = recorded_text(value or b"", size)
            elif long_values is None:
                text = workload_text(value, unpack)
            elif is_truncated:
                text = long_values.name_entry(key, value, size)
            else:  # a value may be long in only some of its spellings
                text = long_values.name_written(key, workload_text(value, unpack))

            unconditional = (
                not captured and names[operation] == WRITE and (auth_index is None or log_index < auth_index)
            )
            if (key, text) in effective or (unconditional and (key, text) not in need_proof):
                at_ns = max(times[commit], sent[log_index, term])
                yield Committed(term, log_index, key, text, at_ns, group, part, is_truncated)


def workload_text(value: bytes | None, unpack: Callable[[Any], Any]) -> Any:
    """Return the text of a value that raftmon's own clients wrote. They store JSON, in the workload's encoding."""
    try:
        return same_text(None if value is None else unpack(orjson.loads(value)))
    except orjson.JSONDecodeError:
        return same_text(value)


def _as_recorded(history: History) -> History:
    """Return the clients' own operations of a captured history, with long values as the message database has them.

    Results of an absent key are left out, as the log does not show each deletion and expiry of a key.
    """

    def shorten(value: Any) -> Any:
        if isinstance(value, list | tuple):
            return type(value)(map(shorten, value))
        return without_unrecorded(value) if isinstance(value, str) else value

    sent = []
    for operation in history:
        if operation.f == "cas" and operation.value[0] is None:
            sent.append(replace(operation, f="write", value=operation.value[1]))
        elif operation.node is not None and operation.value is not None:
            sent.append(operation)
    return history.with_operations([replace(operation, value=shorten(operation.value)) for operation in sent])


def _has_refused_copy(history: History) -> bool:
    """Whether one write of a value failed and another one did not. Their entries cannot be distinguished."""
    writes = [operation for operation in history if operation.f in ("write", "cas")]
    refused = {(write.key, written_value(write)) for write in writes if write.failed}
    return any((write.key, written_value(write)) in refused for write in writes if not write.failed)


def _has_copy_during_alarm(connection: sqlite3.Connection, history: History) -> bool:
    """Whether a write of unknown outcome was repeated in a log with an alarm. One of its entries may be void."""
    if "alarm" not in list_entry_operations(connection):
        return False
    writes = [operation for operation in history if operation.f == "write" and not operation.failed]
    attempts = Counter((write.key, same_text(write.value)) for write in writes)
    return any(write.indefinite and attempts[write.key, same_text(write.value)] > 1 for write in writes)


def _query_log_writes(
    connection: sqlite3.Connection, group: str, names: Sequence[str], groups: int
) -> Iterator[tuple[Any, ...]]:
    """Yield the writes of all entries that were sent in a group, in the order of their indexes.

    An index may have several: those of a transaction, or of entries that were sent together.
    """
    of_group = "AND message IN (SELECT id FROM messages WHERE grp = ?)" if groups > 1 else ""
    query = f"""
        WITH first_sent AS (
            SELECT log_index, term, min(message) AS message FROM distinct_entries
            WHERE log_index > 0 {of_group} GROUP BY log_index, term
        )
        SELECT e.log_index, row_number() OVER (PARTITION BY e.log_index, e.term ORDER BY position, part), e.term,
            operation, key, value, value_size
        FROM first_sent JOIN entries e USING (log_index, message, term)
        WHERE operation IN ({", ".join("?" * len(names))}) ORDER BY e.log_index, position, part
    """
    yield from connection.execute(query, (*((group,) if of_group else ()), *names))


def _effective_writes(history: History) -> tuple[set[tuple[Any, Any]], set[tuple[Any, Any]]]:
    """Return (key, new value) of all writes and cas that took effect, and of those whose entry does not prove that.

    One with an unknown outcome took effect if its value was read, or was replaced by a cas.
    """
    unknown, acknowledged, seen, written, swapped = (set[tuple[Any, Any]]() for _ in range(5))
    for operation in history:
        pair = same_text(operation.key), same_text(written_value(operation))
        if operation.f in ("write", "cas"):
            (swapped if operation.f == "cas" else written).add(pair)
            if operation.outcome is not Outcome.FAIL:
                (acknowledged if operation.outcome is Outcome.OK else unknown).add(pair)
            if operation.has_seen:
                seen.add((same_text(operation.key), same_text(operation.seen)))
            if operation.f == "cas" and operation.ok and is_pair(operation.value):
                seen.add((same_text(operation.key), same_text(operation.value[0])))
        elif operation.f in ("read", "read-at", "read-local") and operation.outcome is Outcome.OK:
            seen.add(pair)
    return acknowledged | (unknown & seen), unknown | (swapped - written)


def has_decoded_messages(recording: Recording) -> bool:
    """Whether there is a message to check. The monitor of a live run has not reported yet what it decoded."""
    return recording.database.exists() and bool(recording.is_live or recording.counters.decoded.get("messages"))


def is_lossy(counters: Counters) -> bool:
    """Whether packets are missing or out of order, so that a missing message may have been sent."""
    return has_gaps(counters) or not counters.finished


def why_log_is_not_comparable(recording: Recording) -> str:
    """Return why the recorded log cannot be compared with the clients' writes. Empty if it can, or is not meant to."""
    if get_workload(recording) not in _COMPARED_WORKLOADS:
        return ""
    connection = recording.messages
    if "state_machine_safety" in list_doubted(read_meta(connection)):
        return "the messages do not show which entries are committed"
    if WRITE not in operation_effects(connection).values():
        return "no entry was recognized as a plain write"
    # Indexes order the writes of a key only within one log. A restore, for example, begins another under a new name.
    if len(list_replicating_groups(connection)) > 1 and connection.execute(_KEY_IN_SEVERAL_LOGS).fetchone():
        return "a key was written in several logs, as after a restore"
    return ""


def _compare_with_log(recording: Recording) -> list[Result]:
    """Compare the clients' operations with the committed entries."""
    connection, history, workload = recording.messages, select_recorded_keys(recording), get_workload(recording)
    decoder_counts = {} if recording.is_live else recording.counters.decoded
    complete = not (recording.is_live or is_lossy(recording.counters) or any(map(decoder_counts.get, _MISSED)))
    captured = (recording.folder.path / CLIENTS_CAPTURE).exists()
    unpack = hooks(make_workload(workload)).unpacked
    long_values = None
    if captured:
        history = _as_recorded(history)
    elif connection.execute("SELECT 1 FROM distinct_entries WHERE length(value) != value_size LIMIT 1").fetchone():
        long_values = LongValues(history, _find_packing(workload, recording.settings.workload_options), unpack)
        history = long_values.rename(history)
    puts = list(committed_puts(connection, history, unpack, captured=captured, long_values=long_values))

    # The clients of a TOML file mark their values, so no other entry changes their keys.
    is_marked = not captured and is_described(recording.settings.system)
    unsaid = [] if is_marked else unsaid_operations(connection, any_client=captured)
    has_void_copy = (captured and _has_refused_copy(history)) or _has_copy_during_alarm(connection, history)
    if has_void_copy or (long_values is not None and long_values.has_indistinct_failure):
        unsaid.append("refused put")
    # A user's codec may ignore connections that have entries. Built-in codecs ignore only others.
    foreign = bool(decoder_counts.get("foreign_bytes")) and _has_own_codec(connection)
    codec_error = str(decoder_counts.get("unparsed_first") or "")
    last_write_ns = max((write.end_ns for write in history if write.f in ("write", "cas") and write.ok), default=0)
    gaps = {group: find_log_gaps(connection, group, last_write_ns) for group in {put.group for put in puts}}
    local_reads = recording.config.promises.get("register") == LOCAL_READS
    wire = Wire(
        puts,
        complete=complete,
        foreign=foreign,
        unsaid=unsaid,
        not_understood=codec_error,
        gaps=gaps,
        local_reads=local_reads,
    )
    results = [check_safely(wire, history)]
    # RevisionReads derives each value from the log, so it needs all writes. The workload's own checker needs no log.
    if workload == "reads" and not results[0].details.get("unseen"):
        results.append(check_safely(RevisionReads(puts, complete=complete), history))

    if long_values is not None and long_values.has_unmatched_spelling and results[0].valid is Valid.NO:
        why = (
            f"the log was not compared: only {RECORDED_BYTES} bytes of a long value are recorded, and those of an "
            "entry match no write in a known spelling of JSON"
        )
        return [Result(Valid.UNKNOWN, Wire.name, f"unknown: {why}").with_advice("write shorter values, or plain texts")]
    return results


def is_described(system: str) -> bool:
    """Whether a TOML file describes the system."""
    return has_suffix(system, ".toml")


def _has_own_codec(connection: sqlite3.Connection) -> bool:
    """Whether a user's codec has read a connection."""
    return any(name != NAME and find_built_in(name) is None for name in list_systems(connection))


def _find_packing(workload: str, options: Sequence[str]) -> Callable[[Any], Any]:
    """Return the function that gives what the run's workload wrote for a value of the history."""
    if workload == UniformWorkload.name:
        with contextlib.suppress(InputError):  # the options of an older run
            return UniformWorkload(**parameters_of(workload, options)).payload
    return lambda value: value
