"""Decides when the monitor sends its own segments, how large they are, and which of them it repeats. Sans-I/O.

It follows TCP, so that inserted bytes are about as fast as their sender's: a congestion window (RFC 5681), losses that
show by the arrival of later segments, a probe for a lost tail (both RFC 8985), and smaller segments on a path that
loses the large ones (RFC 4821). Offsets are those of the edited stream.
"""

from __future__ import annotations

import bisect
import heapq
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

_MIN_RTO_NS = 200_000_000  # as in Linux
_MAX_BACKOFF_NS = 2_000_000_000
_PROBE_MARGIN_NS = 10_000_000
_FIRST_WINDOW = 64 << 10
_MIN_WINDOW = 6 << 10
_MAX_WINDOW = 6 << 20  # as in Linux
_WINDOW_AFTER_LOSS = 0.7  # as in CUBIC
_DUPLICATES_FOR_LOSS = 3
_SEGMENTS_PER_ACK = 16  # of a burst; an acknowledgement costs more than a segment
_BURST_NS = _PROBE_MARGIN_NS // 2
_ANY_SIZE = 65_535
_SMALLER_SIZES = (1428, 1208, 524)  # payloads that fit Ethernet, any path of IPv6, and any of IPv4
_SIZE_LIMIT_NS = 60_000_000_000  # an outage also loses the large segments, so they are tried again

Span = tuple[int, int]
"""The offsets at which some bytes begin and end."""
HasReadUntil = Callable[[int], bool]
"""Whether all packets that were queued before a time have been read. Until then, silence proves nothing."""
RECHECK_NS = 2_000_000
"""The time after which a timer asks that again."""


def is_up_to_date(_time_ns: int) -> bool:
    """The ``HasReadUntil`` of a caller without a queue."""
    return True


@dataclass(slots=True)
class PathEstimate:
    """What is known about the way to a receiver. It may outlive a splicer. Sizes are bytes of payload."""

    round_trip_ns: int | None = None
    window: int = _FIRST_WINDOW
    slow_start_until: int = _MAX_WINDOW
    largest_arrived: int = 0
    size_limit: int = _ANY_SIZE
    size_limited_ns: int = 0

    def add_round_trip(self, sample_ns: int) -> None:
        """Smooth the round trip as RFC 6298 does."""
        known_ns = sample_ns if self.round_trip_ns is None else self.round_trip_ns
        self.round_trip_ns = (7 * known_ns + sample_ns) // 8

    def widen(self, size: int) -> None:
        """Grow the window, because a segment of this size has arrived."""
        growth = size if self.window < self.slow_start_until else size * size // self.window + 1
        self.window = min(self.window + growth, _MAX_WINDOW)

    def narrow(self) -> None:
        """Shrink the window, because segments were lost."""
        share = 0.5 if self.window < self.slow_start_until else _WINDOW_AFTER_LOSS  # slow start has just doubled it
        self.window = self.slow_start_until = max(int(self.window * share), _MIN_WINDOW)

    def note_lost(self, size: int, now_ns: int) -> None:
        """Use smaller segments if none of this size has ever arrived. ICMP would tell only the original sender."""
        if max(self.largest_arrived, _SMALLER_SIZES[-1]) < size <= self.size_limit:
            next_smaller = next(smaller for smaller in _SMALLER_SIZES if smaller < size)
            self.size_limit = max(next_smaller, self.largest_arrived)
            self.size_limited_ns = now_ns

    def note_arrived(self, size: int, now_ns: int) -> None:
        """Remember that segments of this size fit the path."""
        self.largest_arrived = max(self.largest_arrived, size)
        if size > self.size_limit or now_ns - self.size_limited_ns > _SIZE_LIMIT_NS:
            self.size_limit = _ANY_SIZE


class _Sent(NamedTuple):
    end: int
    serial: int
    sent_ns: int
    is_repeated: bool


class Flight:
    """The monitor's segments in one direction that are not known to have arrived.

    The receiver has all before ``acked``, and nothing behind ``sent_end`` was sent. Ask ``is_overdue`` at ``due_ns``.
    """

    def __init__(self, path: PathEstimate) -> None:
        self.path = path
        self.acked = 0
        self.sent_end = 0
        self.has_sack = True  # unless the handshake shows otherwise
        self.due_ns: int | None = None
        self._deadline_ns = 0
        self._sent: OrderedDict[int, _Sent] = OrderedDict()  # by start, in the order of sending
        self._starts: list[int] = []  # their keys, sorted
        self._size = 0  # their bytes
        self._lost: list[Span] = []  # a heap
        self._serial = 0
        self._newest_arrived = 0  # a serial number
        self._newest_sacked = 0  # the same, of the segments that arrived behind a gap
        self._narrowed_at = 0  # losses up to this serial number have narrowed the window already
        self._sacked_end = 0
        self._skipped_end = 0  # of the last acknowledgement that was skipped
        self._progress_ns = 0  # when one last confirmed something
        self._duplicates = 0
        self._timeouts = 0  # since the last progress
        self._has_probed = False  # likewise
        self._is_probe_due = False  # whether ``due_ns`` is for a probe
        self._must_repeat = False  # whether one lost segment may exceed the window

    @property
    def room(self) -> int:
        """The number of bytes that the congestion window still allows."""
        return self.path.window - self._size

    def add(self, start: int, end: int, now_ns: int) -> None:
        """Note a segment that is being sent."""
        self._serial += 1
        self._sent[start] = _Sent(end, self._serial, now_ns, is_repeated=start < self.sent_end)
        bisect.insort(self._starts, start)
        self._size += end - start
        self.sent_end = max(self.sent_end, end)

    def take_lost(self, max_size: int) -> Span | None:
        """Return the first bytes to send again, or None if there are none or the window is full."""
        while self._lost and (self.room > 0 or self._must_repeat):
            start, end = heapq.heappop(self._lost)
            start = max(start, self.acked)
            if start + max_size < end:
                heapq.heappush(self._lost, (start + max_size, end))
                end = start + max_size
            if start < end:
                self._must_repeat = False
                return start, end
        return None

    def acknowledge(self, acked: int, blocks: Sequence[Span], now_ns: int, *, is_bare: bool) -> None:
        """Take the receiver's acknowledgement with its SACK blocks. ``is_bare`` is whether it came without data."""
        size_before = self._size
        self._confirm(0, acked, now_ns)
        for start, end in blocks:
            if end > acked:
                self._newest_sacked = max(self._newest_sacked, self._confirm(start, end, now_ns))
                self._sacked_end = max(self._sacked_end, end)

        if acked > self.acked or self._size < size_before:
            self.acked = acked
            self._progress_ns = now_ns
            self.sent_end = max(self.sent_end, acked)
            self._duplicates = self._timeouts = 0
            self._has_probed = False
            self.due_ns = None
        elif is_bare and not self.has_sack and self._lacks_own_segment:  # answers to probes look the same
            self._duplicates += 1
        self._detect_losses(now_ns)

    def skip_ack(self, acked: int, segment_size: int, now_ns: int) -> bool:
        """Return whether an acknowledgement can be ignored, because it is one of a burst and more will follow."""
        is_recovering = self._lost or self._sacked_end > self.acked or self._narrowed_at > self._newest_arrived
        if is_recovering or now_ns - self._progress_ns > _BURST_NS:
            return False
        # At least as many segments stay under way as are skipped, and two of them draw another acknowledgement.
        limit = min(self.acked + _SEGMENTS_PER_ACK * segment_size, (self.acked + self.sent_end) // 2 - segment_size)
        if not max(self.acked, self._skipped_end) < acked < limit:
            return False
        self._skipped_end = acked
        return True

    def start_timer(self, now_ns: int) -> None:
        """Set ``due_ns``, unless an earlier timer runs."""
        round_trips_ns = 2 * (self.path.round_trip_ns or 0)
        if self.due_ns is None:
            timeout_ns = round_trips_ns + min(_MIN_RTO_NS << self._timeouts, _MAX_BACKOFF_NS)
            self.due_ns = self._deadline_ns = now_ns + timeout_ns
            self._is_probe_due = False

        # A receiver may take its time to acknowledge a single segment, but not several, nor one that fills a gap.
        has_gap = self._lacks_own_segment and self._sacked_end > self.acked
        expects_answer = has_gap or (len(self._sent) > 1 and self.path.round_trip_ns is not None)
        probe_ns = now_ns + round_trips_ns + _PROBE_MARGIN_NS
        if expects_answer and not self._has_probed and probe_ns < self.due_ns:
            self.due_ns = self._deadline_ns = probe_ns
            self._is_probe_due = True

    def is_overdue(self, now_ns: int, has_read_until: HasReadUntil) -> bool:
        """Whether no answer has come in time, so that ``expire`` must be called."""
        if self.due_ns is None or now_ns < self.due_ns:
            return False
        self.due_ns = now_ns + RECHECK_NS
        return has_read_until(self._deadline_ns)

    def expire(self, now_ns: int) -> None:
        """Have a segment sent again, because no answer has come. Its answer shows which others are lost."""
        self.due_ns = None
        self._has_probed = self._must_repeat = True
        if not self._is_probe_due:
            self._timeouts += 1
            if self._lacks_own_segment:
                self._mark_lost(self._starts[0], now_ns)
        elif self._sent:
            self._schedule_repeat(next(reversed(self._sent)), now_ns)

    @property
    def _lacks_own_segment(self) -> bool:
        """Whether the receiver's next byte is in one of these segments, and not in one of the original sender."""
        return bool(self._starts) and self._starts[0] <= self.acked

    def _confirm(self, left: int, right: int, now_ns: int) -> int:
        """Forget the segments between two offsets, which have arrived. Return their highest serial number, or 0."""
        newest = 0
        index = bisect.bisect_left(self._starts, left)
        was_limited = 2 * self._size >= self.path.window
        segment = None
        while index < len(self._starts) and self._sent[self._starts[index]].end <= right:
            start = self._starts[index]
            segment = self._remove(start)
            newest = max(newest, segment.serial)
            self.path.note_arrived(segment.end - start, now_ns)
            if was_limited:
                self.path.widen(segment.end - start)

        self._newest_arrived = max(self._newest_arrived, newest)
        if segment is not None and not segment.is_repeated and segment.serial == self._newest_arrived:
            self.path.add_round_trip(now_ns - segment.sent_ns)
        return newest

    def _detect_losses(self, now_ns: int) -> None:
        while self._sent:
            start, oldest = next(iter(self._sent.items()))
            if oldest.serial > self._newest_sacked:
                break
            self._mark_lost(start, now_ns)
        if not self._lacks_own_segment:
            return

        # A plain acknowledgement may be that of an earlier transmission, so it shows one loss at most (RFC 6582).
        first = self._sent[self._starts[0]]
        is_partial = first.serial <= self._narrowed_at < self._newest_arrived
        is_overtaken = self._duplicates >= _DUPLICATES_FOR_LOSS and len(self._sent) > 1 and not first.is_repeated
        if is_partial or is_overtaken:
            self._mark_lost(self._starts[0], now_ns)

    def _mark_lost(self, start: int, now_ns: int) -> None:
        if self._sent[start].serial > self._narrowed_at:
            self._narrowed_at = self._serial
            self.path.narrow()
        self._must_repeat |= start <= self.acked
        self._schedule_repeat(start, now_ns)

    def _schedule_repeat(self, start: int, now_ns: int) -> None:
        end = self._remove(start).end
        heapq.heappush(self._lost, (start, end))
        self.path.note_lost(end - start, now_ns)

    def _remove(self, start: int) -> _Sent:
        del self._starts[bisect.bisect_left(self._starts, start)]
        segment = self._sent.pop(start)
        self._size -= segment.end - start
        return segment
