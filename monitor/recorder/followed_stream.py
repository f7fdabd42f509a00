"""One direction of a TCP connection on which rules act: its recent messages, and the bytes that were dropped."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from operator import attrgetter

from raftmon.monitor.raft.treatment import Fate, Treatment, TreatmentStep
from raftmon.monitor.splice.segments import distance

_MAX_MESSAGES = 50_000  # more than a window of TCP holds
_MAX_EARLY_STEPS = 1024
_MAX_GAPS = 4096
_END = attrgetter("end")


@dataclass(slots=True, eq=False)
class LoggedMessage:
    """A row of ``messages`` that may still change. ``end`` is the stream offset after the message's frame."""

    time_ns: int
    kind: str
    index: int
    has_entries: bool
    end: int
    treatment: Treatment | None
    delivered: bool | None
    id: int = 0
    fate: Fate | None = None
    late_ns: int | None = None
    copies_ns: list[int] = field(default_factory=list)
    is_removed: bool = False  # from its stream, so that acknowledgements say nothing about it
    awaits_delivery: bool = False  # by the monitor

    def agrees_with(self, step: TreatmentStep) -> bool:
        """Whether a step describes this message. If not, the decoder has skipped the step's own message."""
        if step.index is None:
            return step.kind == self.kind and not self.has_entries
        return step.kind == self.kind and step.index == self.index


class FollowedStream:
    """Offsets are the sender's sequence numbers, continued beyond 2^32."""

    def __init__(self) -> None:
        self.reverse = self
        self.messages: list[LoggedMessage] = []  # in the order of the stream
        self.stopped: deque[LoggedMessage] = deque(maxlen=_MAX_MESSAGES)  # these wait for an acknowledgement
        self.early_steps: deque[tuple[int, TreatmentStep]] = deque(
            maxlen=_MAX_EARLY_STEPS
        )  # on incomplete messages, by offset
        self.undecoded_end: int | None = None  # of the last message that has no row, because the stream was joined
        self.last_drop: tuple[int, Treatment] = (-1, Treatment())  # the packet's number and treatment
        self.last_packet_ns = self.last_action_ns = 0
        self.is_reset = False
        self.is_spliced = False
        self.is_shifted = False  # whether the receiver's sequence numbers may differ from the sender's
        self._gaps: list[tuple[int, int]] = []  # (start, end) of the bytes that have never passed, in order
        self._latest: int | None = None
        self._acknowledged: int | None = None

    def find_offset(self, seq: int) -> int:
        """Return the offset of a sequence number, which is the one nearest to the previous result."""
        if self._latest is None:
            self._latest = seq
        self._latest += distance(seq, self._latest)
        return self._latest

    def add_gap(self, start: int, end: int) -> None:
        """Note that new bytes were dropped."""
        if self._gaps and (self._gaps[-1][1] == start or len(self._gaps) >= _MAX_GAPS):
            start, _ = self._gaps.pop()
        self._gaps.append((start, end))

    def fill_gaps(self, start: int, end: int) -> None:
        """Note that these bytes have passed."""
        remaining = []
        for gap_start, gap_end in self._gaps:
            if gap_start < start:
                remaining.append((gap_start, min(gap_end, start)))
            if gap_end > end:
                remaining.append((max(gap_start, end), gap_end))
        self._gaps = remaining

    def has_gap_before(self, offset: int) -> bool:
        """Whether the receiver lacks a dropped byte before this offset."""
        return bool(self._gaps) and self._gaps[0][0] < offset

    def acknowledge(self, ack: int) -> Iterator[LoggedMessage]:
        """Yield the stopped messages that an acknowledgement shows to have arrived.

        In a shifted stream, that is any progress of the receiver after all bytes up to the message's end have passed.
        """
        offset = self.find_offset(ack)
        has_advanced = self._acknowledged is None or offset > self._acknowledged
        if has_advanced:
            self._acknowledged = offset

        if self.is_shifted:
            while self.stopped and has_advanced and not self.has_gap_before(self.stopped[0].end):
                yield self.stopped.popleft()
            return
        if self.has_gap_before(offset):  # the retransmission was not recorded
            self.fill_gaps(self._gaps[0][0], offset)
        while self.stopped and self.stopped[0].end <= offset:
            yield self.stopped.popleft()

    def find_frame(self, offset: int) -> list[LoggedMessage]:
        """Return the messages of the frame with the byte at this offset. Empty if it is not complete yet."""
        first = bisect_right(self.messages, offset, key=_END)
        if first == len(self.messages):
            return []
        return self.messages[first : bisect_right(self.messages, self.messages[first].end, key=_END)]

    def forget_before(self, time_ns: int) -> None:
        """Forget the older messages that have passed the rules. The last may be a snapshot that is still sent."""
        if self.stopped:
            time_ns = min(time_ns, self.stopped[0].time_ns)
        older = bisect_left(self.messages, time_ns, key=attrgetter("time_ns"))
        del self.messages[: max(0, older - 1, len(self.messages) - _MAX_MESSAGES)]

    @property
    def is_settled(self) -> bool:
        """Whether no later packet needs what is known of the stream."""
        may_send_snapshot = bool(self.messages) and self.messages[-1].kind == "MsgSnap"
        return not (self._gaps or self.stopped or self.early_steps or self.is_shifted or may_send_snapshot)
