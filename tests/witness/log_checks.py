"""Checks that raftmon's log states what the nodes sent and received, and that the monitor left the streams intact."""

from __future__ import annotations

import re
from collections.abc import Iterator
from statistics import median

from tests.witness.messages import MS, NEVER, S
from tests.witness.mismatches import LATE_NS, MEDIAN_ERROR_NS, STALL_NS, Flaw, Mismatch
from tests.witness.pairing import Message, Pairing
from tests.witness.plans import FAULT_START_S
from tests.witness.rules import PacketRule

_LAST_WORDS_NS = 300 * MS  # the acknowledgement of a later reception may miss the recording
_ORDERLY_END = re.compile(r"EOF|reset|cancel|timeout|closed")


def check_log(run: Pairing) -> Iterator[Mismatch]:
    for row in run.stray_rows:
        yield Mismatch(Flaw.STRAY_ROW, row, f"{row.source}->{row.route.target} {row.header}")
    for reception in run.stray_receptions:
        if run.begin_ns < reception.time_ns < run.end_ns - _LAST_WORDS_NS:
            yield Mismatch(Flaw.STRAY_RECEPTION, reception)

    watched = run.list_watched()
    for message in watched + run.forged:
        yield from _check_fate(run, message)
    yield from _check_times(run, watched + run.forged)
    yield from _check_stream_ends(run)
    yield from _check_transit(run, watched)


def may_be_interrupted(run: Pairing, time_ns: int) -> bool:
    """Whether the end, a fault or a snapshot may close connections by this time. A snapshot's receiver reopens all."""
    if time_ns > run.work_end_ns or run.plan.sends_snapshots:
        return True
    return run.plan.fault not in (None, "move-leader") and time_ns > run.recording.zero_ns + FAULT_START_S * S


def _check_fate(run: Pairing, message: Message) -> Iterator[Mismatch]:
    row = message.row
    was_received = message.received_ns < run.end_ns - _LAST_WORDS_NS
    if row is None:
        if was_received:
            yield Mismatch(Flaw.MISSING_ROW, message)
        return

    if len(message.copies) < len(row.copies_ns):
        yield Mismatch(Flaw.NOT_RECEIVED, message, f"{len(message.copies)} of {len(row.copies_ns)} copies arrived")
    if row.arrival in ("lost", "unknown"):
        if was_received:
            yield Mismatch(Flaw.NOT_LOST, message)
    elif message.received is None:
        # Otherwise it may have reached a socket that its receiver did not read any more.
        was_skipped = message.passed_ns < NEVER
        if was_skipped or row.leaves_stream or row.action == "forge":
            yield Mismatch(Flaw.NOT_RECEIVED, message)


def _check_times(run: Pairing, messages: list[Message]) -> Iterator[Mismatch]:
    """Compare the logged times of late messages and of copies with those of their receptions."""
    errors_ns = []
    for message in messages:
        row = message.row
        if row is None:
            continue
        arrivals = list(zip(sorted(row.copies_ns), message.copies, strict=False))
        if message.received is not None and (row.arrival == "late" or row.action == "forge"):
            arrivals.append((row.arrival_ns, message.received))

        for logged_ns, reception in arrivals:
            error_ns = run.nodes.measure_running_ns(*sorted((logged_ns, reception.time_ns)))
            errors_ns.append(error_ns)
            if error_ns > LATE_NS:
                yield Mismatch(Flaw.WRONG_TIME, message, f"by {(logged_ns - reception.time_ns) / MS:+.0f} ms")

    if len(errors_ns) >= 10 and median(errors_ns) > MEDIAN_ERROR_NS:
        yield Mismatch(Flaw.WRONG_TIME, f"the median error of {len(errors_ns)} is {median(errors_ns) / MS:.0f} ms")


def _check_stream_ends(run: Pairing) -> Iterator[Mismatch]:
    for end in run.nodes.stream_ends:
        stream = f"{end.route.source}->{end.route.target} {end.route.channel}"
        if not _ORDERLY_END.search(end.error):
            yield Mismatch(Flaw.DAMAGED_STREAM, stream, end.error)
        elif end.time_ns > run.recording.zero_ns and not may_be_interrupted(run, end.time_ns):
            yield Mismatch(Flaw.BROKEN_STREAM, stream, end.error)


def _check_transit(run: Pairing, messages: list[Message]) -> Iterator[Mismatch]:
    """A message that stays in its stream arrives soon, unless it queues for a rate limit."""
    if any(rule.action.startswith("rate") for rule in run.plan.select(PacketRule)):
        return
    for message in messages:
        sent = message.sent
        if not sent.route.is_stream or (message.row is not None and message.row.leaves_stream):
            continue
        if sent.time_ns < run.recording.zero_ns or may_be_interrupted(run, sent.time_ns + STALL_NS):
            continue
        transit_ns = run.nodes.measure_running_ns(sent.time_ns, min(message.passed_ns, run.end_ns))
        if transit_ns > STALL_NS:
            yield Mismatch(Flaw.STALLED_STREAM, message, f"for {transit_ns / MS:.0f} ms")
