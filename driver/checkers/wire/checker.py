"""Compares the clients' history with the committed puts in the recorded Raft messages.

Operations: ``f="write"``, ``key``, ``value``; ``f="cas"``, ``value`` [expected, new]; ``f="read"``, ``value`` what was
found, or null. A (key, value) pair should be written once. Other pairs are left out if it matters which entry belongs
to which operation.

With a known log, linearizability needs no search. A write takes effect at the index of its entry, and a read at some
index at which the log has its value. In the order of their calls, each read takes the lowest such index that is not
below those of the operations that had returned before. If the value was overwritten earlier, or is written by an
operation that is called later, no order explains the read.

The recorded log is not always the whole log. A clause that accuses a server of a *missing* entry is therefore left out
for each write that may be in a gap of it. The comment at each clause says what else it assumes.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from heapq import heappop, heappush
from itertools import accumulate
from typing import Any, NamedTuple

from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.histories.byte_text import RECORDED_BYTES
from raftmon.driver.histories.history import History, is_pair
from raftmon.driver.histories.operation import LAST_READS, Operation, Outcome
from raftmon.driver.quantities import counted
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.grouping import group_pairs

_PLACES_PER_INDEX = 1 << 20


@dataclass(frozen=True, slots=True)
class Committed:
    """A committed put in a Raft group's log (``value`` None: a delete). Messages show this from ``time_ns`` on.

    ``part`` orders the puts at one index, such as those of a transaction. ``is_truncated``: only the beginning and the
    size of the value are recorded, and ``value`` stands for these.
    """

    term: int
    index: int
    key: Any
    value: Any
    time_ns: int
    group: str = ""
    part: int = 0
    is_truncated: bool = False

    @property
    def place(self) -> int:
        """The place in the log: a number that increases with the index, and with the part."""
        return self.index * _PLACES_PER_INDEX + self.part


def _index(place: int) -> int:
    return place // _PLACES_PER_INDEX


def same_text(value: Any) -> Any:
    """Return a value as text, because clients write numbers and messages contain bytes. None remains None."""
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, (bytes, bytearray)):
        return bytes(value).decode("utf-8", "surrogateescape")
    return str(value)


def written_value(operation: Operation) -> Any:
    """Return the value that a write or cas sets its key to, or None if a cas has no [expected, new]."""
    if operation.f != "cas":
        return operation.value
    pair = operation.value
    return pair[1] if is_pair(pair) else None


END = 2**90


class _Located(NamedTuple):
    """An operation with the first and the last place in the log at which its key has its value."""

    operation: Operation
    first: int
    last: int


def _locate(
    operations: Iterable[Operation], entries: Mapping[int, Committed], repeated: set[tuple[Any, Any]], initial: Any
) -> list[_Located]:
    """Find each operation's value in the log, in order of call. Failed ones and ``repeated`` values are left out."""
    spans = _spans(entries, initial)
    changed_keys = {key for key, _ in spans}
    located = []
    for operation in operations:
        key, value = _key_and_value(operation)
        span = spans.get((key, value))
        if operation.f == "read" and value == initial and key not in changed_keys:
            span = (0, END)
        if span is not None and (key, value) not in repeated and not operation.failed:
            located.append(_Located(operation, *span))
    return sorted(located, key=lambda row: row.operation.call_ns)


class _LaterWrites:
    """Finds, among the writes that were called after some time, the one that is first in the log."""

    def __init__(self, located: list[_Located]) -> None:
        writes = [row for row in located if row.operation.f != "read"]
        self._calls_ns = [write.operation.call_ns for write in writes]

        def choose_lower(lowest: _Located, write: _Located) -> _Located:
            return write if write.first < lowest.first else lowest

        # _lowest[i] is the write in writes[i:] with the lowest place in the log.
        self._lowest = list(accumulate(reversed(writes), choose_lower))[::-1]

    def lowest_after(self, time_ns: int) -> _Located | None:
        position = bisect_right(self._calls_ns, time_ns)
        return self._lowest[position] if position < len(self._lowest) else None


def check_order(
    entries: Mapping[int, Committed],
    writes: Iterable[Operation],
    reads: Iterable[Operation],
    repeated: set[tuple[Any, Any]],
    initial: Any,
    findings: Findings,
) -> None:
    """Report operations whose order in real time contradicts the order of the log.

    A write takes effect at the place of its entry. A read takes effect at the lowest place that has its value and is
    not below any operation that had returned before. Pairs in ``repeated`` are skipped, as their entry is unclear.

    No linearizable server that applies its log in order can contradict this. Could a gap in the log make it seem so?
    No: an unseen entry only lets the value before it appear to last longer, which excuses reads and accuses none, and
    operations on its own value have no place. A recording that has lost messages is different, because it may show an
    entry that was replaced later. The caller does not check the order then.
    """
    located = _locate((*writes, *reads), entries, repeated, initial)
    later_writes = _LaterWrites(located)

    floor = 0  # the highest place of all operations that had returned before the current one was called
    cause = None  # the operation at that place
    in_flight: list[tuple[int, int, int, Operation]] = []  # a heap of (return time, number, place, operation)
    for number, (operation, first, last) in enumerate(located):
        while in_flight and in_flight[0][0] < operation.call_ns:
            _, _, place, other = heappop(in_flight)
            if place > floor:
                floor = place
                cause = other

        key = operation.key
        effect_place = first
        if operation.f == "read":
            effect_place = max(first, floor)
            value = f"{key} was read as {operation.value!r}"
            if cause is not None and effect_place > last:
                ended = f"after {_describe(cause)} (at least index {_index(floor)}) had returned"
                sentence = f"{value}, which index {_index(last + 1)} overwrote, {ended}"
                findings.add("stale-read", sentence, [cause, operation], key=key)
                continue

            later = later_writes.lowest_after(operation.end_ns)
            if later is not None and effect_place >= later.first:
                ahead = f"{_describe(later.operation)}, which is at {_index(later.first)}, was called"
                sentence = f"{value} (at least index {_index(effect_place)}) before {ahead}"
                findings.add("future-read", sentence, [operation, later.operation], key=key)
                continue
        elif cause is not None and first < floor:
            sentence = (
                f"{_describe(operation)} is at index {_index(first)}, though {_describe(cause)}, "
                f"which is at {_index(floor)}, had returned before it was called"
            )
            findings.add("order-contradicted", sentence, [cause, operation], key=key)

        if operation.ok and operation.return_ns is not None:
            heappush(in_flight, (operation.return_ns, number, effect_place, operation))


def _key_and_value(operation: Operation) -> tuple[Any, Any]:
    """Return the key and the value of a read, write or cas, as in the log."""
    return same_text(operation.key), same_text(written_value(operation))


def _describe(operation: Operation) -> str:
    return f"{operation.f} of {operation.value!r} to {operation.key}"


def _spans(entries: Mapping[int, Committed], initial: Any) -> dict[tuple[Any, Any], tuple[int, int]]:
    """Return the first and the last place at which the log has each (key, value). ``initial`` begins at 0."""
    spans: dict[tuple[Any, Any], tuple[int, int]] = {}
    current_value: dict[Any, Any] = {}
    for place in sorted(entries):
        entry = entries[place]
        old = (entry.key, current_value.get(entry.key, initial))
        old_since, _ = spans.get(old, (0, END))
        spans[old] = (old_since, place - 1)

        new = (entry.key, entry.value)
        new_since, _ = spans.get(new, (place, END))  # a repeated value keeps its first place
        spans[new] = (new_since, END)
        current_value[entry.key] = entry.value
    return spans


@dataclass(slots=True)
class CommittedPuts:
    """The committed puts by ``Committed.place``, and the places of each (key, value) and of each key's changes.

    ``unseen`` are the (key, value) pairs that lack an entry, which may be in a gap.
    """

    group: str = ""
    entries: dict[int, Committed] = field(default_factory=dict)
    places: dict[tuple[Any, Any], list[int]] = field(default_factory=dict)
    of_key: dict[Any, list[int]] = field(default_factory=dict)
    unseen: set[tuple[Any, Any]] = field(default_factory=set)


class Wire:
    """Compares the clients' reads and writes with the committed log of the Raft group that has their key.

    Anomalies: *acked-not-committed*, *failed-but-committed*, *read-never-committed*, *committed-before-call*,
    *phantom-commit* (no client wrote it), *index-contradicted* (two entries were committed at one index: State Machine
    Safety, Ongaro 2014, section 3.6), *cas-contradicted* (the entry before an acknowledged cas does not have the
    expected value), *stale-read*, *future-read*, *order-contradicted* (successive writes are in the opposite order).

    ``complete`` is false if the monitor missed messages. The verdict is then never valid. ``foreign``: no codec reads
    some connections. In both cases, a missing entry makes the verdict unknown, and order and times are not checked.
    ``initial`` is the value of keys before the first entry. ``unsaid`` are operations in the log whose effect is not
    defined. They may have changed any key, so only writes are then compared. ``not_understood`` describes the first
    unreadable message. ``details``: ``entries``, ``writes``, ``reads``, ``repeated`` (pairs left out), ``unsaid``,
    ``truncated`` (entries whose values were compared only as far as they are recorded), ``unseen`` (writes that may
    be in a gap). ``gaps`` has for each group the index at which each gap ends, and a time by which it had ended.
    With ``local_reads``, only the final reads must be up to date.
    """

    name = "wire"
    stops_by_itself = False  # the log may be longer than the history
    functions = frozenset(("read", "write", "cas"))
    """Other operations are skipped, because they have no entries to compare with."""

    def __init__(
        self,
        committed: Iterable[Committed],
        *,
        complete: bool = True,
        foreign: bool = False,
        initial: Any = None,
        unsaid: Sequence[str] = (),
        not_understood: str = "",
        gaps: Mapping[str, Mapping[int, int]] | None = None,
        local_reads: bool = False,
    ) -> None:
        """Keep the recorded log, and prepare the reason to give if gaps in it make the verdict unknown.

        ``foreign``: no codec reads some connections. ``unsaid``: the kinds of entries whose effect is not defined.
        """
        self._committed = committed
        self._gaps = gaps or {}
        self._local_reads = local_reads
        self._complete = complete
        self._fully_decoded = complete and not foreign
        self._initial = same_text(initial)
        self._unknown_effects = sorted(unsaid)
        self._gap_reason = "the wire was not seen completely"
        if complete and foreign:
            self._gap_reason = "no codec reads all connections between the nodes"
        self._advice = ""
        if not_understood:
            self._gap_reason += f" (a codec did not understand a message: {not_understood})"
            self._advice = "fix the codec, with raftmon decode and raftmon test codec"

    def check(self, history: History) -> Result:
        """Compare every read and write of the history with the log."""
        findings = Findings()
        logs = _build_logs(self._committed, findings)
        # Entries of unknown effect may have changed any key, so reads and cas cannot be compared then.
        kinds = ("write",) if self._unknown_effects else ("write", "cas")
        writes = [operation for operation in history.operations if operation.f in kinds]
        reads = [
            operation
            for operation in history.operations
            if operation.f == "read" and operation.ok and not self._unknown_effects
        ]

        # Each Raft group has its own log. Keys that are in none are checked against the longest.
        longest = max(logs, key=lambda log: len(log.entries))
        log_of_key = {key: log for log in logs for key in log.of_key}
        by_log: dict[int, list[Operation]] = {id(log): [] for log in logs}
        for operation in (*writes, *reads):
            log = log_of_key.get(same_text(operation.key), longest)
            by_log[id(log)].append(operation)

        repeated = 0
        for log in logs:
            log_writes = [operation for operation in by_log[id(log)] if operation.f != "read"]
            log_reads = [operation for operation in by_log[id(log)] if operation.f == "read"]
            repeated += self._compare(log, log_writes, log_reads, findings, local_reads=self._local_reads)

        return self._build_result(findings, logs, writes, reads, repeated)

    def _build_result(
        self,
        findings: Findings,
        logs: list[CommittedPuts],
        writes: list[Operation],
        reads: list[Operation],
        repeated: int,
    ) -> Result:
        """Return the verdict. If the recording has gaps, a missing entry makes it only unknown."""
        entries = sum(len(log.entries) for log in logs)
        truncated = sum(entry.is_truncated for log in logs for entry in log.entries.values())
        unseen = sum(len(log.unseen) for log in logs)
        missing = ("acked-not-committed", "read-never-committed", "failed-but-committed")
        doubtful = [] if self._fully_decoded else [name for name in missing if name in findings.counts]
        unknown = None
        if not entries:
            unknown = "no committed entry was seen on the wire"
            doubtful = list(missing)
        elif doubtful:
            unknown = f"{self._gap_reason}, and {findings.examples[doubtful[0]][0].sentence}"
        elif not self._complete:
            unknown = f"{self._gap_reason}; what was seen agrees with the clients"
        sizes = {"entries": entries, "writes": len(writes), "reads": len(reads), "repeated": repeated}
        agreement = _describe_agreement(entries, writes, len(reads), self._unknown_effects)
        if truncated:
            agreement += (
                f"; of {counted(truncated, 'long value')}, the bytes after the first {RECORDED_BYTES} are not recorded "
                "and were not compared"
            )
        if unseen:
            agreement += f"; {describe_unseen(unseen)}"
        result = findings.result(
            self.name,
            good=agreement,
            details={**sizes, "unsaid": self._unknown_effects, "truncated": truncated, "unseen": unseen},
            harmless=doubtful,
            unknown=unknown,
        )
        if result.valid is Valid.UNKNOWN and entries and self._advice:
            return result.with_advice(self._advice)
        return result

    def _compare(
        self,
        log: CommittedPuts,
        writes: list[Operation],
        reads: list[Operation],
        findings: Findings,
        *,
        local_reads: bool,
    ) -> int:
        """Check the operations on the keys of one log. Return the number of (key, value) pairs that were left out.

        A pair that was written or committed more than once is left out, because its entry is unclear.
        """
        writers = group_pairs((_key_and_value(operation), operation) for operation in writes)
        repeated = {pair for pair, attempts in writers.items() if len(attempts) > 1}
        repeated |= {pair for pair, places in log.places.items() if len(places) > 1}
        log.unseen = set(_find_unseen_writes(writers, log, self._gaps.get(log.group, {})))
        _check_writes(writers, log, repeated, findings, complete=self._fully_decoded)
        if self._unknown_effects:
            return len(repeated)

        # A server applies only committed entries, so each value that it returns has one. That assumes that no entry
        # of unknown effect has made the value, and that the value's entry is not in a gap.
        for read in reads:
            key, value = _key_and_value(read)
            if value != self._initial and (key, value) not in log.places and (key, value) not in log.unseen:
                sentence = f"{read.key} was read as {read.value!r}, and the final committed log has no such entry"
                findings.add("read-never-committed", sentence, [read], key=read.key)

        # A server invents no values. Could another client have written this one? Not to a key of the history: every
        # checker assumes that the history has all writes of its keys. Other keys, such as the server's own, are free.
        keys = {key for key, _ in (*writers, *map(_key_and_value, reads))}
        for (key, value), places in log.places.items():
            if key in keys and value is not None and (key, value) not in writers:
                entry = log.entries[places[0]]
                sentence = f"{key} = {value} was committed at index {entry.index}, and no client wrote it"
                findings.add("phantom-commit", sentence, key=key, at_ns=entry.time_ns)

        if local_reads:
            # The system allows stale reads, so only the run's final reads must be up to date.
            reads = [read for read in reads if int(read.process) in LAST_READS]
        if self._fully_decoded:
            check_order(log.entries, writes, reads, repeated, self._initial, findings)
        return len(repeated)


def _find_unseen_writes(
    writers: dict[tuple[Any, Any], list[Operation]], log: CommittedPuts, gaps: Mapping[int, int]
) -> Iterator[tuple[Any, Any]]:
    """Yield the (key, value) of each write that lacks an entry, and that was in progress during one of the gaps.

    A gap begins when the write before it was called. The time at which that write was sent would be too late, because
    a sole voter may send it to a new member long after it has committed the next ones.
    """
    entries = [log.entries[place] for place in sorted(log.entries)]
    periods = []
    for index, stop_ns in gaps.items():
        position = bisect_left(entries, index, key=lambda entry: entry.index)
        before = writers.get((entries[position - 1].key, entries[position - 1].value), []) if position else []
        periods.append((min((write.call_ns for write in before), default=0), stop_ns))

    for pair, operations in writers.items():
        attempts = [operation for operation in operations if not operation.failed]
        if len(attempts) > len(log.places.get(pair, ())) and any(
            write.call_ns <= stop_ns and start_ns <= write.end_ns for write in attempts for start_ns, stop_ns in periods
        ):
            yield pair


def describe_unseen(count: int) -> str:
    """Return the caveat for writes that may be in a gap of the log."""
    return f"{counted(count, 'write')} not compared: the messages lack a part of the log, as with a sole voter"


def _describe_agreement(entries: int, writes: list[Operation], reads: int, unsaid: Sequence[str]) -> str:
    """Return the message for a log that agrees with the clients. A refused cas needs no entry."""
    counts = Counter(operation.outcome for operation in writes)
    attempts = (
        f"{counts[Outcome.OK]:,} acknowledged writes, {counts[Outcome.FAIL]:,} refused, "
        f"{counts[Outcome.INFO]:,} without an answer"
    )
    agrees = f"the log on the wire ({entries:,} committed writes) agrees with the clients: {attempts}"
    if unsaid:
        names = ", ".join(unsaid)
        why = f"the codec does not say what {names} entries do ({locate('docs/reference/raft.md')})"
        return f"{agrees}; nothing else was compared, as {why}"
    return f"{agrees}, {reads:,} reads"


def _build_logs(committed: Iterable[Committed], findings: Findings) -> list[CommittedPuts]:
    """Return one log per Raft group, and at least one. Report different entries that were committed at one index."""
    logs: dict[str, CommittedPuts] = {}
    for given in committed:
        log = logs.setdefault(given.group, CommittedPuts(given.group))
        entry = replace(given, key=same_text(given.key), value=same_text(given.value))
        other = log.entries.setdefault(entry.place, entry)
        # State Machine Safety. It assumes one log per group's name, so the caller leaves out a log that was replaced.
        if (other.term, other.key, other.value) != (entry.term, entry.key, entry.value):
            sentence = (
                f"two entries were committed at index {entry.index}: {other.key} = {other.value} of term {other.term} "
                f"and {entry.key} = {entry.value} of term {entry.term}"
            )
            findings.add("index-contradicted", sentence, key=entry.key, at_ns=max(entry.time_ns, other.time_ns))
        elif entry.time_ns < other.time_ns:
            log.entries[entry.place] = entry  # keep the earliest report

    for log in logs.values():
        for place, entry in sorted(log.entries.items()):
            log.places.setdefault((entry.key, entry.value), []).append(place)
            log.of_key.setdefault(entry.key, []).append(place)
    return list(logs.values()) or [CommittedPuts()]


def _check_writes(
    writers: dict[tuple[Any, Any], list[Operation]],
    log: CommittedPuts,
    repeated: set[tuple[Any, Any]],
    findings: Findings,
    *,
    complete: bool,
) -> None:
    """Check that acknowledged writes are in the log, that failed ones are not, and that none is there before its call.

    ``writers`` has the operations that wrote each (key, value). ``repeated`` are the pairs whose entry is unclear.
    """
    for pair, operations in writers.items():
        key, value = pair
        places = log.places.get(pair, [])
        write = operations[0]
        acknowledged = [operation for operation in operations if operation.ok]
        # A server acknowledges a write only once it is committed, and every later leader has it (Leader Completeness).
        # Must the recording have it too? Only if it crossed a link as an entry that the codec understands.
        if len(acknowledged) > len(places) and pair not in log.unseen:
            sentence = (
                f"{acknowledged[-1].f} of {value} to {key} was acknowledged, and the final committed log lacks it"
            )
            findings.add("acked-not-committed", sentence, acknowledged[-1:], key=write.key)
        # A write has failed only if it certainly has no effect; a timeout is not a failure. But may a server not commit
        # an entry, and refuse it when it applies it? Yes, so the caller leaves out such conditional entries. If
        # messages were lost, so may be those that replaced this entry, and the finding makes the verdict unknown.
        if places and all(operation.failed for operation in operations):
            sentence = f"{write.f} of {value} to {key} failed, yet index {_index(places[0])} commits it"
            findings.add("failed-but-committed", sentence, [write], key=write.key)

        if pair in repeated or not places or not complete:
            continue  # order and times need a complete recording
        entry = log.entries[places[0]]
        # No server knows a value before a client sends it. Clients and the monitor read the same clock, that of their
        # one host, which no fault on a node's clock changes.
        if entry.time_ns < write.call_ns:
            sentence = f"{key} = {value} was committed at index {entry.index} before its {write.f} was called"
            findings.add("committed-before-call", sentence, [write], key=write.key, at_ns=entry.time_ns)
        if write.f == "cas" and write.ok:
            _check_cas(write, entry, log, findings)


def _check_cas(cas: Operation, entry: Committed, log: CommittedPuts, findings: Findings) -> None:
    """Check that the key's entry before that of an acknowledged cas has the value that the cas expected.

    A server applies entries in order, so that is the value that it compared, unless another entry is in a gap between.
    """
    places_of_key = log.of_key[entry.key]
    position = places_of_key.index(entry.place)
    if position == 0:
        return  # the value before the first entry is unknown

    before = log.entries[places_of_key[position - 1]]
    expected = same_text(cas.value[0])
    if before.value != expected and (entry.key, expected) not in log.unseen:
        sentence = (
            f"cas of {cas.key} from {expected} to {entry.value} was acknowledged, but index {before.index} had set "
            f"it to {before.value}, and index {entry.index} follows"
        )
        findings.add("cas-contradicted", sentence, [cas], key=cas.key)
