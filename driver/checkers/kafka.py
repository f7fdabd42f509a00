"""Checks logs like Kafka's: every acknowledged record is polled in order, at a single offset (Jepsen's ``kafka``).

Operations, as recorded by Jepsen and Maelstrom: ``send``, ``poll`` and ``txn``, with ``value`` a list of
``["send", key, value]`` (invoked, or indefinite), ``["send", key, [offset, value]]`` (acknowledged; a null offset is
unknown) and ``["poll", {key: [[offset, value], …]}]``. ``assign`` and ``subscribe`` choose what a process polls next,
and may jump. ``crash`` ends a client. Values are unique per key.

A process continues to poll after its last record, so there is no known record between two offsets that it polled in
succession. Offsets may have gaps (Kafka's transactions leave markers in the log). After ``assign``, a process may start
anywhere. After ``subscribe``, partitions move between processes, so only the records within one poll are checked, and
polls do not show where a log ends. Either all sends of a transaction are in the logs, or none.

A poll may return nothing although there are more records. So the end of a log is known only if consumers searched for
it. An acknowledged record is *lost* if neither it nor any later record was polled, and if one of these happened
afterwards:

- A process was assigned the log from its beginning (Jepsen's ``seek-to-beginning?``), and polled until it got no more
  records (three empty polls, if it got none at all).
- At least two processes each read the log from offset 0 on, with at least ten records, and their last polls ended at
  the same offset. A poll may be limited by the number of records that it returns. So it does not count if it returned
  as many records as another poll that was followed by more, or at least 500, Kafka's default limit.

Otherwise it is unknown whether the record exists.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.formatting import value_text
from raftmon.driver.histories.history import History, freeze, is_pair
from raftmon.driver.histories.operation import Operation
from raftmon.setup.errors import InputError

_MIN_EMPTY_POLLS = 3  # a new consumer may not have received any records yet
_MIN_RECORDS = 10
_MAX_RECORDS = 500


@dataclass(frozen=True, slots=True)
class LogPoll:
    """One poll that should have returned the next records of a log.

    ``offsets`` are those that it returned from this log, and ``records`` the number of records from all logs.
    ``previous`` is the same process's previous poll of this log since it was assigned. ``rewind`` is the operation that
    moved the process to the beginning of the log. If the process is ``subscribed``, partitions move, and the poll may
    begin anywhere.
    """

    operation: Operation
    offsets: tuple[int, ...]
    records: int
    previous: LogPoll | None
    rewind: Operation | None
    subscribed: bool

    @property
    def is_at_end(self) -> bool:
        """Whether the log seems to end here: this poll was empty, after records or several empty polls."""
        if self.offsets:
            return False
        earlier = self.previous
        empty_polls = 1
        while earlier is not None and not earlier.offsets:
            earlier = earlier.previous
            empty_polls = empty_polls + 1
        had_records = earlier is not None
        return had_records or empty_polls >= _MIN_EMPTY_POLLS


def log_name(key: Any) -> Any:
    """Return a log's name in one form: the keys of a map are always strings, and other names may be numbers."""
    return str(key) if isinstance(key, int | str) else freeze(key)


def _micro_operations(operation: Operation, f: str) -> Iterator[Sequence[Any]]:
    for part in operation.value if isinstance(operation.value, list | tuple) else ():
        if isinstance(part, list | tuple) and part and part[0] == f:
            yield part


def _sends(operation: Operation) -> Iterator[tuple[Any, int | None, Any]]:
    """Yield (log, offset or None if it is unknown, value) of each send."""
    for part in _micro_operations(operation, "send"):
        if len(part) == 3:
            _, key, record = part  # an acknowledged record is [offset, value], any other only the value
            has_offset = is_pair(record) and isinstance(record[0], int | None)
            offset, value = record if has_offset else (None, record)
            yield log_name(key), offset, freeze(value)


def _polled_records(operation: Operation) -> dict[Any, list[tuple[int, Any]]] | None:
    """Return the records (offset, value) that an operation's polls returned, by log. None if it did not poll.

    A poll has the form ``["poll", {log: [[offset, value], …]}]``. Malformed parts are skipped.
    """
    polls = [
        part[1] if is_pair(part) and isinstance(part[1], Mapping) else {}
        for part in _micro_operations(operation, "poll")
    ]
    by_log: dict[Any, list[tuple[int, Any]]] = {}
    for logs in polls:
        for log, records in logs.items():
            pairs = filter(is_pair, records or ())
            parsed = [(offset, freeze(value)) for offset, value in pairs if isinstance(offset, int)]
            by_log.setdefault(log_name(log), []).extend(parsed)
    return by_log if polls else None


def polls_by_log(operations: Iterable[Operation]) -> dict[Any, list[LogPoll]]:
    """Return the polls of each log, each linked to the previous poll of its process. ``operations`` are by call."""
    by_log: dict[Any, list[LogPoll]] = {}
    latest: dict[Any, dict[Any, LogPoll | None]] = {}  # process -> log -> its last poll
    rewound_by: dict[Any, Operation | None] = {}
    subscribed: set[Any] = set()
    for operation in operations:
        process = operation.process
        if operation.f in ("assign", "subscribe", "crash"):
            # The process starts afresh, so its next polls do not continue the earlier ones.
            seeks = operation.f == "assign" and (operation.extra or {}).get("seek-to-beginning?")
            logs = operation.value if seeks and isinstance(operation.value, list | tuple) else ()
            latest[process] = {log_name(log): None for log in logs}
            rewound_by[process] = operation if seeks else None
            if operation.f == "subscribe":
                subscribed.add(process)
            else:
                subscribed.discard(process)

        polled = _polled_records(operation) if operation.ok else None
        if polled is None:
            continue

        is_subscribed = process in subscribed
        previous = {} if is_subscribed else latest.setdefault(process, {})
        records = sum(map(len, polled.values()))
        # A log that the process was reading counts even if this poll returned nothing from it.
        for log in (*previous, *(polled.keys() - previous.keys())):
            offsets = tuple(offset for offset, _ in polled.get(log, ()))
            poll = LogPoll(operation, offsets, records, previous.get(log), rewound_by.get(process), is_subscribed)
            previous[log] = poll
            by_log.setdefault(log, []).append(poll)
    return by_log


def _find_complete_read(polls: Iterable[LogPoll], after_ns: int) -> LogPoll | None:
    """Return the last poll of a consumer that went to a log's beginning after ``after_ns``, and read to its end."""
    for poll in polls:
        if poll.rewind is not None and poll.rewind.call_ns > after_ns and poll.is_at_end:
            return poll
    return None


def find_proof_of_loss(polls: Iterable[LogPoll], acknowledged_ns: int) -> list[Operation]:
    """Return operations that read a complete log after a record was acknowledged, or an empty list.

    If they did not return the record, it is lost. Subscribed consumers do not count, because their partitions move.
    """
    polls = [poll for poll in polls if not poll.subscribed]
    final = _find_complete_read(polls, acknowledged_ns)
    if final is None:
        return _find_agreeing_reads(polls, acknowledged_ns)

    assert final.rewind is not None
    if final.previous is not None and final.previous.offsets:
        return [final.rewind, final.previous.operation, final.operation]
    return [final.rewind, final.operation]


def _find_agreeing_reads(polls: list[LogPoll], after_ns: int) -> list[Operation]:
    """Return the consumers' last polls if several read the log after ``after_ns``, all from 0 to the same offset."""
    last_by_process = {poll.operation.process: poll for poll in polls if poll.operation.call_ns > after_ns}
    last_polls = list(last_by_process.values())
    end_offsets = {max(poll.offsets, default=-1) for poll in last_polls}
    if len(last_polls) < 2 or len(end_offsets) != 1:
        return []

    # The size of a poll that was followed by more records may be a limit on all polls.
    batch_limits = {poll.previous.records for poll in polls if poll.previous is not None and poll.offsets}
    for last in last_polls:
        may_be_truncated = last.records in batch_limits or last.records >= _MAX_RECORDS
        if may_be_truncated or not _has_read_from_start(last, after_ns):
            return []
    return [poll.operation for poll in last_polls]


def _has_read_from_start(last: LogPoll, after_ns: int) -> bool:
    """Whether a consumer's polls up to ``last`` began at offset 0 after ``after_ns``, and returned enough records."""
    first = last
    records = len(last.offsets)
    while first.previous is not None and 0 not in first.offsets:
        first = first.previous
        records += len(first.offsets)
    return 0 in first.offsets and first.operation.call_ns > after_ns and records >= _MIN_RECORDS


@dataclass(slots=True)
class _Log:
    """The log of one key: which operations reported each offset, and where each value was seen."""

    values_at: dict[int, dict[Any, Operation]] = field(default_factory=dict)  # offset -> value -> first report
    offsets: dict[Any, dict[int, Operation]] = field(default_factory=dict)  # value -> offset -> the first report
    acknowledged: dict[int, Operation] = field(default_factory=dict)
    polled: set[int] = field(default_factory=set)
    first_poll: dict[Any, Operation] = field(default_factory=dict)  # value -> the first poll that returned it
    failed: dict[Any, Operation] = field(default_factory=dict)
    send_counts: Counter[Any] = field(default_factory=Counter)  # value -> number of sends that may have succeeded

    def note(self, offset: int, value: Any, operation: Operation) -> None:
        self.values_at.setdefault(offset, {}).setdefault(value, operation)
        self.offsets.setdefault(value, {}).setdefault(offset, operation)

    @property
    def unpolled_tail(self) -> list[int]:
        """The offsets of acknowledged records after the last polled one."""
        last = max(self.polled, default=-1)
        return sorted(offset for offset in self.acknowledged if offset > last)


class Kafka:
    """Checks logs like Kafka's.

    With ``duplicates=allowed``, a record may be appended twice, as by producers that are not idempotent.

    Anomalies: *lost-write*, *inconsistent-offsets*, *duplicate*, *poll-skip*, *nonmonotonic-poll*, *nonmonotonic-send*,
    *aborted-read*, *garbage-read*, *torn-transaction*. ``details``: ``records``, ``polled``, ``indefinite``, ``unseen``
    (acknowledged records after the last polled one: lost if ``log_ends`` finds so, otherwise unknown).
    """

    name = "kafka"

    def __init__(self, duplicates: str = "") -> None:
        """Raises InputError if ``duplicates`` is neither empty nor ``allowed``."""
        if duplicates not in ("", "allowed"):
            raise InputError(f"records are appended twice with duplicates=allowed or not at all, not {duplicates!r}")
        self._allows_duplicates = bool(duplicates)

    def check(self, history: History) -> Result:
        """Check the logs of all keys."""
        findings = Findings()
        operations = sorted(history.operations, key=lambda operation: operation.call_ns)
        logs = _build_logs(operations, findings)
        polls = polls_by_log(operations)
        unread_tails: list[str] = []
        for key, log in logs.items():
            _check_records(key, log, findings, allow_duplicates=self._allows_duplicates)
            _check_polls(key, log, polls.get(key, ()), findings)
            unread_tails += _check_end(key, log, polls.get(key, ()), findings)
        _check_transactions(operations, logs, polls, findings)

        # Records that were never polled, without those behind the last polled one.
        missing = sum(len(log.acknowledged.keys() - log.polled) - len(log.unpolled_tail) for log in logs.values())
        records = sum(len(log.acknowledged) for log in logs.values())
        polled = sum(len(log.polled) for log in logs.values())
        unknown = None
        if missing:
            unknown = f"{missing:,} acknowledged records were never polled, though later ones were: lost or left out"
        elif not records and not polled:
            unknown = "no record was acknowledged or polled"
        elif not polled:
            unknown = f"{records:,} records were acknowledged and none was polled, so the log is unknown"
        elif unread_tails:
            unknown = (
                f"{'; '.join(unread_tails[:3])}{'; …' if len(unread_tails) > 3 else ''}: lost, "
                "or no client read the end after "
                "they were acknowledged. Read each log from its beginning until a poll brings nothing more"
            )

        return findings.result(
            self.name,
            good=f"valid: {records:,} records acknowledged on {len(logs):,} logs, {polled:,} records polled, none lost"
            f"{'' if self._allows_duplicates else ', twice'} or out of order",
            details={
                "records": records,
                "polled": polled,
                "indefinite": sum(operation.indefinite for operation in operations),
                "unseen": {str(key): len(log.unpolled_tail) for key, log in logs.items() if log.unpolled_tail},
            },
            unknown=unknown and f"unknown: {unknown}",
        )


def _build_logs(operations: Iterable[Operation], findings: Findings) -> dict[Any, _Log]:
    """Return the logs, by name. Report sends of one process to one log that are not in the order of their offsets."""
    logs: dict[Any, _Log] = defaultdict(_Log)
    sent: dict[tuple[Any, Any], tuple[int, Operation]] = {}  # (process, log) -> its last (offset, operation)
    for operation in operations:
        for key, offset, value in _sends(operation):
            log = logs[key]
            if operation.failed:
                log.failed[value] = operation
                continue
            log.send_counts[value] += 1
            if not operation.ok or offset is None:
                continue

            log.note(offset, value, operation)
            log.acknowledged.setdefault(offset, operation)
            before, earlier = sent.get((operation.process, key), (-1, operation))
            if offset <= before:
                sentence = f"a process sent to {value_text(key)} at offset {offset} after its send at offset {before}"
                findings.add("nonmonotonic-send", sentence, _distinct(earlier, operation), key=key)
            sent[operation.process, key] = offset, operation

        polled = _polled_records(operation) if operation.ok else None
        for key, records in (polled or {}).items():
            for offset, value in records:
                logs[key].note(offset, value, operation)
                logs[key].polled.add(offset)
                logs[key].first_poll.setdefault(value, operation)
    return logs


def _check_records(key: Any, log: _Log, findings: Findings, *, allow_duplicates: bool) -> None:
    """Check that each offset has one value, that each value has one offset, and that a client sent it."""
    name = value_text(key)
    for offset, values in log.values_at.items():
        if len(values) > 1:
            both = " and ".join(map(value_text, list(values)[:2]))
            findings.add(
                "inconsistent-offsets", f"offset {offset} of {name} holds both {both}", values.values(), key=key
            )

    for value, offsets in log.offsets.items():
        if len(offsets) > 1 and log.send_counts[value] < 2 and not allow_duplicates:
            places = " and ".join(map(str, list(offsets)[:2]))
            findings.add(
                "duplicate", f"{value_text(value)} is in {name} at offsets {places}", offsets.values(), key=key
            )
        offset, reader = next(iter(offsets.items()))
        if value not in log.send_counts:
            aborted = log.failed.get(value)
            sentence = f"offset {offset} of {name} was polled as {value_text(value)}, "
            if aborted is not None:
                findings.add("aborted-read", f"{sentence}whose send certainly failed", [aborted, reader], key=key)
            else:
                findings.add("garbage-read", f"{sentence}which no client sent", [reader], key=key)


def _check_polls(key: Any, log: _Log, polls: Iterable[LogPoll], findings: Findings) -> None:
    """Check that each process polls in order and skips no known record, since it was assigned the log."""
    known_offsets = sorted(log.values_at)
    name = value_text(key)
    last: dict[Any, tuple[int, Operation]] = {}  # process -> its last record: the offset, and the poll
    for poll in polls:
        process = poll.operation.process
        if poll.previous is None:
            last.pop(process, None)  # it was assigned again, and may continue anywhere
        for offset in poll.offsets:
            last_offset, last_poll = last.get(process, (offset - 1, poll.operation))
            is_first = process not in last
            last[process] = offset, poll.operation
            position = bisect_right(known_offsets, last_offset)  # of the record that should come next
            if offset <= last_offset:
                sentence = f"a process polled offset {offset} of {name} after offset {last_offset}"
                findings.add("nonmonotonic-poll", sentence, _distinct(last_poll, poll.operation), key=key)
            elif not is_first and known_offsets[position] < offset:
                missed = known_offsets[position]
                sentence = (
                    f"a process polled offset {offset} of {name} right after {last_offset}, "
                    f"and not {missed}, which was "
                )
                seen = missed in log.polled
                sentence += "polled otherwise" if seen else "acknowledged and never polled"
                witness = next(iter(log.values_at[missed].values()))
                involved = _distinct(witness, last_poll, poll.operation)
                findings.add("poll-skip" if seen else "lost-write", sentence, involved, key=key)


def _check_end(key: Any, log: _Log, polls: Iterable[LogPoll], findings: Findings) -> Iterator[str]:
    """Report lost records after the last polled one. Yield a description of those that were perhaps only not polled."""
    tail = log.unpolled_tail
    name = value_text(key)
    if not tail:
        return

    send = min((log.acknowledged[offset] for offset in tail), key=lambda operation: operation.end_ns)
    proof = find_proof_of_loss(polls, send.end_ns)
    if proof:
        end = f"ended at offset {max(log.polled)}" if log.polled else "was empty"
        sentence = (
            f"{len(tail):,} records of {name}, the first at offset {tail[0]}, were acknowledged; after that it {end}"
        )
        findings.add("lost-write", sentence, _distinct(send, *proof[:3]), key=key)
    else:
        yield f"{len(tail):,} acknowledged records of {name} from offset {tail[0]} on were never polled"


def _check_transactions(
    operations: Iterable[Operation], logs: dict[Any, _Log], polls: dict[Any, list[LogPoll]], findings: Findings
) -> None:
    """Check that transactions are complete: if a record of one was polled, its other sends must be in their logs."""
    for operation in operations:
        if operation.f != "txn" or operation.failed:
            continue
        sent = [(key, value) for key, _, value in _sends(operation)]
        sightings = [logs[key].first_poll[value] for key, value in sent if value in logs[key].first_poll]
        unseen = [(key, value) for key, value in sent if value not in logs[key].first_poll]
        if not sightings:
            continue

        # The transaction had committed by its first sighting, so a later read of a complete log must show the rest.
        first = min(sightings, key=lambda poll: poll.end_ns)
        for key, value in unseen:
            complete_read = _find_complete_read(polls.get(key, ()), after_ns=first.end_ns)
            if complete_read is not None:
                sentence = (
                    f"{value_text(value)} is not in {value_text(key)}, though a record of its transaction was polled"
                )
                findings.add(
                    "torn-transaction", sentence, _distinct(operation, first, complete_read.operation), key=key
                )


def _distinct(*operations: Operation) -> list[Operation]:
    return list({id(operation): operation for operation in operations}.values())
