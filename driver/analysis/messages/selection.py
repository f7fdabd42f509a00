"""Selects recorded messages for ``raftmon messages``: a list, a trace, or statistics."""

from __future__ import annotations

import dataclasses
import sqlite3
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from itertools import islice
from typing import TYPE_CHECKING, Any

from raftmon.driver.analysis.messages.arrivals import find_arrival
from raftmon.driver.analysis.messages.csv_lines import format_csv_lines
from raftmon.driver.analysis.messages.extent import EVERYTHING, Extent, find_extent
from raftmon.driver.analysis.messages.query import MessageQuery
from raftmon.driver.analysis.messages.reader import MessageReader, read_member_ids
from raftmon.driver.analysis.messages.recorded_names import RecordedNames
from raftmon.driver.analysis.messages.trace import WriteTrace
from raftmon.driver.analysis.messages.unanswered import find_unanswered
from raftmon.driver.analysis.messages.whole_entries import WholeEntries, describe_undecided
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import (
    count_messages,
    is_finished,
    is_from_capture,
    list_systems,
    read_member_names,
)
from raftmon.monitor.raft.database.query import (
    Filter,
    merge_by_time,
    read_meta,
    select_forged,
    select_messages,
    statistics,
)
from raftmon.monitor.raft.database.where import parse_where
from raftmon.monitor.raft.message import kinds_asked
from raftmon.monitor.raft.treatment import Fate
from raftmon.setup.errors import InputError

if TYPE_CHECKING:
    from raftmon.driver.analysis.messages.operations.record import OperationTrace

_AROUND_NS = 5_000_000
_POLL_S = 0.2
_UNDECIDED = "SELECT 1 FROM messages WHERE arrival = 'unknown' OR action NOT IN ('drop', 'delay packet', 'drop packet')"


@dataclass(frozen=True)
class MessageListing:
    """The selected messages, which are read on demand, and lines about the rules of a dry run.

    ``csv_lines`` is a faster way to read them as CSV, in place of ``messages``. A dry run and ``follow`` lack it.
    """

    messages: Iterator[dict[str, Any]]
    rule_summary: list[str]
    csv_lines: Iterator[str] | None = None


@dataclass(frozen=True)
class TracedWrite:
    """The trace of a write, the message of each step, and the operations of the write's entry."""

    trace: WriteTrace
    messages: list[dict[str, Any]]
    operations: list[dict[str, Any]]


def list_messages(
    recording: Recording,
    query: MessageQuery,
    note: Callable[[str], None],
    before_wait: Callable[[], object] = lambda: None,
) -> MessageListing:
    """Return the messages that a query selects. Raises InputError for an invalid query, before any message is read.

    ``note`` receives remarks for the user. ``before_wait`` is called whenever ``follow`` has to wait for messages.
    """
    wanted = _validate_query(query, recording, note)
    reader = MessageReader(recording)
    preview = None
    if query.preview is not None:
        from raftmon.driver.analysis.messages.rule_preview import RulePreview  # imports the rule engine

        preview = RulePreview(query.preview, recording, note)
        wanted = dataclasses.replace(wanted, ids=preview.message_ids)

    limit = query.limit if query.limit is not None and query.limit >= 0 else None
    note_once = cache(note)  # each poll of ``follow`` meets the same messages again
    decide = partial(_decide, WholeEntries(recording), recording, note_once, limit=None if query.lost else limit)
    rows = _select_rows(recording, wanted, decide, before_wait, follow=query.follow)
    if query.lost:
        rows = _keep_lost(rows, note)
    rows = _note_if_empty(islice(rows, limit), note, is_dry_run=preview is not None)
    if preview is not None:
        messages = (reader.read(row) | {"would": preview.get_actions(row["id"])} for row in rows)
        return MessageListing(messages, list(preview.summarize()))
    return MessageListing(map(reader.read, rows), [], None if query.follow else format_csv_lines(rows, reader))


def has_final_listing(recording: Recording, query: MessageQuery) -> bool:
    """Whether the beginning of a capture has all messages up to a query's ``limit``, as the whole would list them.

    Its nodes must have their final names. The rest could still bring a name that the query has, the end of a snapshot's
    transfer, or the fate of a message that a rule has stopped.
    """
    if recording.messages.execute(_UNDECIDED).fetchone():
        return False
    doubts: list[str] = []
    try:
        wanted = _validate_query(query, recording, doubts.append, is_complete=True)
    except InputError:
        return False

    wanted = _decide(WholeEntries(recording), recording, doubts.append, wanted, query.limit)
    rows = islice(select_messages(recording.messages, wanted, recording.zero_ns), query.limit)
    messages = list(map(MessageReader(recording).read, rows))
    changes = [operation for message in messages for operation in message["operations"] if operation["member"]]
    has_unnamed_member = any(change["member"] == change["key"] for change in changes)
    has_snapshot = any(message["snapshot"] for message in messages)
    return len(messages) == query.limit and not (doubts or has_unnamed_member or has_snapshot)


def trace_write(recording: Recording, name: str, query: MessageQuery, note: Callable[[str], None]) -> TracedWrite:
    """Follow the first write with this name within the query's times and term. Raises InputError if there is none.

    ``name`` is KEY, KEY=VALUE, or index:N of the log.
    """
    from raftmon.driver.analysis.messages.writes import find_write  # imports numpy

    wanted = _validate_query(query, recording, note)
    reader = MessageReader(recording)
    write = find_write(recording, name, wanted, note)

    trace = WriteTrace(recording.messages, write, reader.arrivals)
    trace.add_proposals()
    messages = [reader.read_step(*step) for step in trace.steps]
    return TracedWrite(trace, messages, reader.read_operations(write.message, write.position))


def trace_operation(
    recording: Recording, name: str, query: MessageQuery, note: Callable[[str], None]
) -> tuple[OperationTrace, list[dict[str, Any]]] | None:
    """Return the trace of an operation such as ``op:17``, and its messages with the client's call and response.

    Return None if ``name`` does not have the form of an operation. Raises InputError if there is no such operation.
    """
    from raftmon.driver.analysis.messages.operations import calls, listing, tracer  # imports numpy

    call = calls.find_call(recording, name, _validate_query(query, recording, note), note)
    if call is None:
        return None
    reader = MessageReader(recording)
    trace = tracer.OperationTracer(recording, to_all_nodes=True).trace(call)
    return trace, listing.list_steps(trace, reader)


def compute_statistics(
    recording: Recording, query: MessageQuery, note: Callable[[str], None]
) -> tuple[dict[str, Any], Extent]:
    """Return the statistics of a query's messages, as ``--stats --format json`` prints them, and their extent."""
    from raftmon.driver.analysis.messages.lag import measure_lag

    wanted = _validate_query(query, recording, note)
    is_selection = wanted != Filter()
    wanted = _decide(WholeEntries(recording), recording, note, wanted)
    selected = wanted.condition_on_ids(recording.zero_ns)
    extent = find_extent(recording.messages, selected) if is_selection else EVERYTHING
    results = statistics(recording.messages, recording.zero_ns, selected) | {
        "selected_from": count_messages(recording.messages) if is_selection else None,
        "lag": measure_lag(recording.messages, recording.zero_ns, extent),
        "unanswered": find_unanswered(recording.messages, recording.zero_ns, extent),
        "losses": _count_losses(recording, wanted),
        "doubts": read_meta(recording.messages).get("doubts", []),
        "systems": sorted(list_systems(recording.messages)),
        "zero_ns": recording.zero_ns,
        "zero": recording.zero.name,
        "member_ids": read_member_ids(recording.messages),
    }
    return results, extent


def _count_losses(recording: Recording, wanted: Filter) -> dict[str, Any] | None:
    """Return how many messages were lost or late. None for a capture, which does not show what was dropped."""
    if is_from_capture(recording.messages):
        return None
    rows = select_messages(recording.messages, wanted, zero_ns=recording.zero_ns)
    stopped = list(filter(None, map(find_arrival, rows)))
    fates = Counter(arrival.fate for arrival in stopped)
    longest_ns = max((arrival.late_ns for arrival in stopped), default=0)
    selected = wanted.condition_on_ids(recording.zero_ns)
    (copies,) = recording.messages.execute(
        f"SELECT TOTAL(json_array_length(copies_ns)) FROM messages WHERE {selected.sql}", selected.parameters
    ).fetchone()
    forged = select_forged(recording.messages, wanted, recording.zero_ns)
    return {
        **{fate.value: fates[fate] for fate in Fate},
        "longest_late_ms": round(longest_ns / 1e6, 3),
        "copies": int(copies),
        "forged": sum(bool(row["delivered"]) for row in forged),
    }


def _validate_query(
    query: MessageQuery, recording: Recording, note: Callable[[str], None], *, is_complete: bool = False
) -> Filter:
    """Return the database filter of a query. Raises InputError if the query does not suit the recording."""
    names = RecordedNames(recording, note, is_complete=is_complete)
    for field, node in (("from", query.sender), ("to", query.receiver)):
        if node is not None:
            names.check(field, node)
    if query.where is not None:
        parse_where(query.where, check_name=names.check)
    if query.lost and is_from_capture(recording.messages):
        raise InputError("--lost needs the monitor's own recording: name a run's folder, without --port or --codec")
    return _make_filter(query, recording)


def _make_filter(query: MessageQuery, recording: Recording) -> Filter:
    since_ns = None if query.since_s is None else recording.zero_ns + int(query.since_s * 1e9)
    until_ns = None if query.until_s is None else recording.zero_ns + int(query.until_s * 1e9)
    if query.around is not None:
        from raftmon.driver.analysis.messages.operations.calls import read_call  # imports numpy

        call = read_call(recording, query.around, "--around")
        since_ns = max(call.call_ns - _AROUND_NS, since_ns or 0)
        until_ns = min(call.end_ns + _AROUND_NS, until_ns if until_ns is not None else call.end_ns + _AROUND_NS)
    kinds = kinds_asked(query.kinds)
    names_by_id = read_member_names(recording.messages)
    sender, receiver = (node and names_by_id.get(node, node) for node in (query.sender, query.receiver))
    return Filter(query.where, kinds, sender, receiver, query.term, since_ns, until_ns)


def _decide(
    entries: WholeEntries, recording: Recording, note: Callable[[str], None], wanted: Filter, limit: int | None = None
) -> Filter:
    """Return a filter for the messages that are known to match, and note how many others may."""
    decision = entries.decide(wanted, recording.zero_ns or None, limit)
    if decision.undecided:
        note(f"warning: {describe_undecided(len(decision.undecided))}")
    return decision.filter


def _note_if_empty(
    rows: Iterator[sqlite3.Row], note: Callable[[str], None], *, is_dry_run: bool
) -> Iterator[sqlite3.Row]:
    """Yield the rows. If there are none, say so."""
    first = next(rows, None)
    if first is None:
        note("the rules would act on no selected message" if is_dry_run else "no recorded message matches")
        return
    yield first
    yield from rows


def _select_rows(
    recording: Recording,
    wanted: Filter,
    decide: Callable[[Filter], Filter],
    before_wait: Callable[[], object],
    *,
    follow: bool,
) -> Iterator[sqlite3.Row]:
    """Yield the rows that match. With ``follow``, wait for new ones until the recording is finished."""
    forged_shown = 0
    while True:
        finished = is_finished(recording.messages)
        last_id = wanted.after_id
        decided = decide(wanted)
        forged = select_forged(recording.messages, decided, recording.zero_ns or None)[forged_shown:]
        forged_shown += len(forged)
        for row in merge_by_time(
            select_messages(recording.messages, decided, zero_ns=recording.zero_ns or None), forged
        ):
            if follow:
                last_id = max(last_id, row["id"])
            yield row
        if finished or not follow:
            return

        before_wait()
        wanted = dataclasses.replace(wanted, after_id=last_id)
        time.sleep(_POLL_S)


def _keep_lost(rows: Iterable[sqlite3.Row], note: Callable[[str], None]) -> Iterator[sqlite3.Row]:
    """Yield the rows of lost messages, then note how many others were held up."""
    fates: Counter[Fate] = Counter()
    for row in rows:
        if arrival := find_arrival(row):
            fates[arrival.fate] += 1
            if arrival.fate is Fate.LOST:
                yield row

    note(f"{fates[Fate.LOST]:,} lost, {fates[Fate.LATE]:,} delivered later")
    if fates[Fate.UNKNOWN]:
        note(
            f"the recording does not show whether {fates[Fate.UNKNOWN]:,} more arrived: they were still "
            "held or under way at its end, or an older raftmon made it"
        )
