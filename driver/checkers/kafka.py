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
_LEAST_RECORDS = 10
_MOST_RECORDS = 500


@dataclass(frozen=True, slots=True)
class LogPoll:
    """One poll that should have returned the next records of a log.

    ``offsets`` are those that it returned from this log, and ``records`` the number of records from all logs.
    ``before`` is the same process's previous look at this log since it was assigned. ``sought`` is the operation that
    moved the process to the beginning of the log. If the process is ``subscribed``, partitions move, and the poll may
    begin anywhere.
    """

    poll: Operation
    offsets: tuple[int, ...]
    records: int
    before: LogPoll | None
    sought: Operation | None
    subscribed: bool

    @property
    def ended(self) -> bool:
        """Whether the consumer had reached the apparent end of the log."""
        if self.offsets:
            return False
        look = self.before
        empty_polls = 1
        while look is not None and not look.offsets:
            look = look.before
            empty_polls = empty_polls + 1
        return look is not None or empty_polls >= _MIN_EMPTY_POLLS


def log_name(key: Any) -> Any:
    """Return a log's name in one form: the keys of a map are always strings, and other names may be numbers."""
    return str(key) if isinstance(key, int | str) else freeze(key)


def _parts(operation: Operation, f: str) -> Iterator[Sequence[Any]]:
    for part in operation.value if isinstance(operation.value, list | tuple) else ():
        if isinstance(part, list | tuple) and part and part[0] == f:
            yield part


def _sends(operation: Operation) -> Iterator[tuple[Any, int | None, Any]]:
    """Yield (log, offset or None if it is unknown, value) of each send."""
    for part in _parts(operation, "send"):
        if len(part) == 3:
            has_offset = is_pair(part[2]) and isinstance(part[2][0], int | None)
            offset, value = part[2] if has_offset else (None, part[2])
            yield log_name(part[1]), offset, freeze(value)


def _polled_records(operation: Operation) -> dict[Any, list[tuple[int, Any]]] | None:
    """Return the records (offset, value) that an operation's polls returned, by log. None if it did not poll."""
    polls = [part[1] if is_pair(part) and isinstance(part[1], Mapping) else {} for part in _parts(operation, "poll")]
    by_log: dict[Any, list[tuple[int, Any]]] = {}
    for logs in polls:
        for log, records in logs.items():
            parsed = [
                (record[0], freeze(record[1]))
                for record in records or ()
                if is_pair(record) and isinstance(record[0], int)
            ]
            by_log.setdefault(log_name(log), []).extend(parsed)
    return by_log if polls else None


def polls_by_log(operations: Iterable[Operation]) -> dict[Any, list[LogPoll]]:
    """Return the looks at each log, by its name. ``operations`` are in order of call."""
    by_log: dict[Any, list[LogPoll]] = {}
    latest: dict[Any, dict[Any, LogPoll | None]] = {}  # process -> log -> its last look
    sought: dict[Any, Operation | None] = {}
    subscribed: set[Any] = set()
    for operation in operations:
        process = operation.process
        if operation.f in ("assign", "subscribe", "crash"):
            seeks = operation.f == "assign" and (operation.extra or {}).get("seek-to-beginning?")
            logs = operation.value if seeks and isinstance(operation.value, list | tuple) else ()
            latest[process] = {log_name(log): None for log in logs}
            sought[process] = operation if seeks else None
            (subscribed.add if operation.f == "subscribe" else subscribed.discard)(process)

        polled = _polled_records(operation) if operation.ok else None
        if polled is None:
            continue

        is_subscribed = process in subscribed
        previous = {} if is_subscribed else latest.setdefault(process, {})
        records = sum(map(len, polled.values()))
        for log in (*previous, *(polled.keys() - previous.keys())):
            offsets = tuple(offset for offset, _ in polled.get(log, ()))
            previous[log] = look = LogPoll(
                operation, offsets, records, previous.get(log), sought.get(process), is_subscribed
            )
            by_log.setdefault(log, []).append(look)
    return by_log


def find_proof_of_loss(looks: Iterable[LogPoll], acknowledged_ns: int) -> list[Operation]:
    """Return the polls that prove that an acknowledged record is lost. Empty if no client read to the log's end."""
    looks = [look for look in looks if not look.subscribed]
    for look in looks:
        if look.sought is not None and look.sought.call_ns > acknowledged_ns and look.ended:
            last = look.before if look.before is not None and look.before.offsets else None
            return [look.sought, *([last.poll] if last else []), look.poll]

    # A poll that was followed by more records may have been limited by its size.
    batch_limits = {look.before.records for look in looks if look.before is not None and look.offsets}
    last_of = {look.poll.process: look for look in looks if look.poll.call_ns > acknowledged_ns}
    ends = {max(look.offsets, default=-1) for look in last_of.values()}
    reached_end = len(last_of) > 1 and len(ends) == 1
    for last in last_of.values():  # whether it read the complete log, from offset 0 to the end, after that time
        look = last
        records = len(last.offsets)
        while look.before is not None and 0 not in look.offsets:
            look = look.before
            records += len(look.offsets)
        reached_end &= 0 in look.offsets and look.poll.call_ns > acknowledged_ns and records >= _LEAST_RECORDS
        reached_end &= last.records not in batch_limits and last.records < _MOST_RECORDS
    return [look.poll for look in last_of.values()] if reached_end else []


@dataclass(slots=True)
class _Log:
    """The log of one key: which operations reported each offset, and where each value was seen."""

    at: dict[int, dict[Any, Operation]] = field(default_factory=dict)  # offset -> value -> the first report
    offsets: dict[Any, dict[int, Operation]] = field(default_factory=dict)  # value -> offset -> the first report
    acknowledged: dict[int, Operation] = field(default_factory=dict)
    polled: set[int] = field(default_factory=set)
    seen: dict[Any, Operation] = field(default_factory=dict)  # value -> the first poll that returned it
    failed: dict[Any, Operation] = field(default_factory=dict)
    tried: Counter[Any] = field(default_factory=Counter)  # value -> the number of its sends that may have succeeded

    def note(self, offset: int, value: Any, operation: Operation) -> None:
        self.at.setdefault(offset, {}).setdefault(value, operation)
        self.offsets.setdefault(value, {}).setdefault(offset, operation)

    @property
    def tail(self) -> list[int]:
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
        looks = polls_by_log(operations)
        unread_tails: list[str] = []
        for key, log in logs.items():
            _check_records(key, log, findings, twice=self._allows_duplicates)
            _check_polls(key, log, looks.get(key, ()), findings)
            unread_tails += _check_end(key, log, looks.get(key, ()), findings)
        _check_transactions(operations, logs, looks, findings)

        missing = sum(len(log.acknowledged.keys() - log.polled) - len(log.tail) for log in logs.values())
        records = sum(len(log.acknowledged) for log in logs.values())
        polled = sum(len(log.polled) for log in logs.values())
        unknown = None
        if missing:
            unknown = f"{missing} acknowledged records were never polled, though later ones were: lost or left out"
        elif not records and not polled:
            unknown = "no record was acknowledged or polled"
        elif not polled:
            unknown = f"{records} records were acknowledged and none was polled, so the log is unknown"
        elif unread_tails:
            unknown = (
                f"{'; '.join(unread_tails[:3])}{'; …' if len(unread_tails) > 3 else ''}: lost, "
                "or no client read the end after "
                "they were acknowledged. Read each log from its beginning until a poll brings nothing more"
            )

        return findings.result(
            self.name,
            good=f"valid: {records} records acknowledged on {len(logs)} logs, {polled} records polled, none lost"
            f"{'' if self._allows_duplicates else ', twice'} or out of order",
            details={
                "records": records,
                "polled": polled,
                "indefinite": sum(operation.indefinite for operation in operations),
                "unseen": {str(key): len(log.tail) for key, log in logs.items() if log.tail},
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
            log.tried[value] += 1
            if not operation.ok or offset is None:
                continue

            log.note(offset, value, operation)
            log.acknowledged.setdefault(offset, operation)
            before, earlier = sent.get((operation.process, key), (-1, operation))
            if offset <= before:
                sentence = f"a process sent to {value_text(key)} at offset {offset} after its send at offset {before}"
                findings.add("nonmonotonic-send", sentence, _distinct(earlier, operation), key=key)
            sent[operation.process, key] = offset, operation

        for key, records in (_polled_records(operation) or {}).items() if operation.ok else ():
            for offset, value in records:
                logs[key].note(offset, value, operation)
                logs[key].polled.add(offset)
                logs[key].seen.setdefault(value, operation)
    return logs


def _check_records(key: Any, log: _Log, findings: Findings, *, twice: bool) -> None:
    """Check that each offset has one value, that each value has one offset, and that a client sent it."""
    name = value_text(key)
    for offset, values in log.at.items():
        if len(values) > 1:
            both = " and ".join(map(value_text, list(values)[:2]))
            findings.add(
                "inconsistent-offsets", f"offset {offset} of {name} holds both {both}", values.values(), key=key
            )

    for value, offsets in log.offsets.items():
        if len(offsets) > 1 and log.tried[value] < 2 and not twice:
            places = " and ".join(map(str, list(offsets)[:2]))
            findings.add(
                "duplicate", f"{value_text(value)} is in {name} at offsets {places}", offsets.values(), key=key
            )
        offset, reader = next(iter(offsets.items()))
        if value not in log.tried:
            aborted = log.failed.get(value)
            sentence = f"offset {offset} of {name} was polled as {value_text(value)}, "
            if aborted is not None:
                findings.add("aborted-read", f"{sentence}whose send certainly failed", [aborted, reader], key=key)
            else:
                findings.add("garbage-read", f"{sentence}which no client sent", [reader], key=key)


def _check_polls(key: Any, log: _Log, looks: Iterable[LogPoll], findings: Findings) -> None:
    """Check that each process polls in order and skips no known record, since it was assigned the log."""
    known_offsets = sorted(log.at)
    name = value_text(key)
    last: dict[Any, tuple[int, Operation]] = {}  # process -> its last record: the offset, and the poll
    for look in looks:
        process = look.poll.process
        if look.before is None:
            last.pop(process, None)
        for offset in look.offsets:
            before, earlier = last.get(process, (offset - 1, look.poll))
            is_first = process not in last
            last[process] = offset, look.poll
            position = bisect_right(known_offsets, before)
            if offset <= before:
                sentence = f"a process polled offset {offset} of {name} after offset {before}"
                findings.add("nonmonotonic-poll", sentence, _distinct(earlier, look.poll), key=key)
            elif not is_first and known_offsets[position] < offset:
                missed = known_offsets[position]
                sentence = (
                    f"a process polled offset {offset} of {name} right after {before}, and not {missed}, which was "
                )
                seen = missed in log.polled
                sentence += "polled otherwise" if seen else "acknowledged and never polled"
                involved = _distinct(next(iter(log.at[missed].values())), earlier, look.poll)
                findings.add("poll-skip" if seen else "lost-write", sentence, involved, key=key)


def _check_end(key: Any, log: _Log, looks: Iterable[LogPoll], findings: Findings) -> Iterator[str]:
    """Report lost records after the last polled one. Yield a description of those that were perhaps only not polled."""
    tail = log.tail
    name = value_text(key)
    if not tail:
        return

    send = min((log.acknowledged[offset] for offset in tail), key=lambda operation: operation.end_ns)
    proof = find_proof_of_loss(looks, send.end_ns)
    if proof:
        end = f"ended at offset {max(log.polled)}" if log.polled else "was empty"
        sentence = (
            f"{len(tail)} records of {name}, the first at offset {tail[0]}, were acknowledged; after that it {end}"
        )
        findings.add("lost-write", sentence, _distinct(send, *proof[:3]), key=key)
    else:
        yield f"{len(tail)} acknowledged records of {name} from offset {tail[0]} on were never polled"


def _check_transactions(
    operations: Iterable[Operation], logs: dict[Any, _Log], looks: dict[Any, list[LogPoll]], findings: Findings
) -> None:
    """Check that transactions are complete: if a record of one was polled, its other sends must be in their logs."""
    for operation in operations:
        if operation.f != "txn" or operation.failed:
            continue
        sent = [(key, value) for key, _, value in _sends(operation)]
        polls = [logs[key].seen[value] for key, value in sent if value in logs[key].seen]
        if not polls or len(polls) == len(sent):
            continue

        first = min(polls, key=lambda poll: poll.end_ns)
        for key, value in sent:
            later = (look for look in looks.get(key, ()) if look.sought and look.sought.call_ns > first.end_ns)
            complete_read = next(
                (look for look in later if look.ended), None
            )  # a consumer that began later reached the end
            if value not in logs[key].seen and complete_read is not None:
                sentence = (
                    f"{value_text(value)} is not in {value_text(key)}, though a record of its transaction was polled"
                )
                findings.add("torn-transaction", sentence, _distinct(operation, first, complete_read.poll), key=key)


def _distinct(*operations: Operation) -> list[Operation]:
    return list({id(operation): operation for operation in operations}.values())
