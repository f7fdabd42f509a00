"""Works out what rules did to each message, and whether and when it arrived.

A message is recorded when its sender first sends it. Rules may act on it earlier, at its header, or later, at a
retransmission. Their steps therefore name it by its position in the stream, and its row is updated. The evidence of an
arrival is the receiver's acknowledgement, or the monitor's report of a message that it delivered itself.

Only connections on which rules act are followed.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Sequence

from raftmon.monitor.message_rules.comments import EditLog
from raftmon.monitor.packets.tcp_table import Segment, read_segment, reverse_key
from raftmon.monitor.packets.view import ACK, RST, SYN
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import RaftMessage, StreamPosition
from raftmon.monitor.raft.treatment import REMOVALS, STEPPING, Fate, ForgedMessage, RuleEffect, Treatment, TreatmentStep
from raftmon.monitor.recorder.followed_stream import FollowedStream, LoggedMessage

_MAX_STREAMS = 8192
_MAX_SEGMENTS = 20_000
_MAX_AWAITED = 200_000
_TIDY_EVERY_NS = 1_000_000_000
_QUIET_NS = 2_000_000_000
_DEAD_NS = 300_000_000_000  # TCP retransmits at least every two minutes
_PLAIN_IPV4 = b"\x45"
_PLAIN_IPV4_KEY = slice(12, 24)
_HARMLESS = frozenset({RuleEffect.DELAY_PACKET, RuleEffect.DUPLICATE_PACKET})
_POSTPONING = frozenset({RuleEffect.HOLD, RuleEffect.DELAY, RuleEffect.WAIT})


class FateLog:
    """Decodes and stores the messages that rules concern. ``streams`` has the followed ones, by ``Segment.key``."""

    def __init__(self, decoder: Decoder, store: MessageStore) -> None:
        self.streams: dict[bytes, FollowedStream] = {}
        self._decoder = decoder
        self._store = store
        self._edited_in_place = {codec.name for codec in decoder.codecs if codec.editable}
        self._older_edits = EditLog()
        self._segment_ends: OrderedDict[int, tuple[FollowedStream, int]] = OrderedDict()  # by packet number
        self._awaited: OrderedDict[StreamPosition, LoggedMessage] = OrderedDict()  # the monitor may deliver these
        self._changed: set[LoggedMessage] = set()
        self._tidy_due_ns = 0

    def may_follow(self, data: bytes) -> bool:
        """Whether an IP packet may belong to a followed stream."""
        return data[_PLAIN_IPV4_KEY] in self.streams or not data.startswith(_PLAIN_IPV4)

    def add_packet(
        self, number: int, time_ns: int, data: bytes, recorded: Treatment, delivered: bool | None
    ) -> list[tuple[RaftMessage, LoggedMessage]]:
        """Decode a packet, and store and return the messages that it completes. ``recorded`` is its comment."""
        of_packet = self._older_edits.note(number, recorded, data)
        if recorded.has(RuleEffect.HOLD_PACKET):
            delivered = True  # the packet is sent with a later segment
        if recorded.may_lengthen_stream:
            self._decoder.streams.mark_edited(data)

        segment = read_segment(data)
        stream = None if segment is None else self._find_stream(segment, recorded, time_ns)
        if segment is None or stream is None:
            messages = self._decoder.packet(number, time_ns, data)
            logged = [(message, self._log(message, 0, of_packet, delivered)) for message in messages]
        else:
            self._follow_segment(stream, segment, number, recorded)
            located = self._decoder.locate_messages(number, time_ns, data)
            if (bytes_after := self._decoder.bytes_after_lost) is not None and segment.payload:
                stream.undecoded_end = stream.find_offset(segment.seq) + len(segment.payload) - bytes_after
            logged = [(message, self._log(message, after, of_packet, delivered)) for message, after in located]
            self._assign_steps(stream, segment, recorded.steps)
            if segment.flags & ACK and not segment.flags & RST:
                self._acknowledge(stream.reverse, segment.ack, time_ns)

        for message, row in logged:
            row.id = self._store.add(message, row.treatment, row.delivered)
        self.add_reports(number, time_ns, recorded)
        return logged

    def add_reports(self, number: int, time_ns: int, recorded: Treatment) -> None:
        """Store the deliveries by the monitor that a packet's comment reports."""
        for report in recorded.reports:
            ended_ns = time_ns - report.ago_ns
            if isinstance(report.message, ForgedMessage):
                self._store.add_forged(report.message, ended_ns, number, report.has_arrived)
            elif (row := self._awaited.get(report.message)) is not None:
                self._add_delivery(row, ended_ns, report.has_arrived)

    def flush(self) -> None:
        """Update the rows that have changed, and stop following the streams that rules have left."""
        now_ns = self._decoder.now_ns
        if now_ns >= self._tidy_due_ns:
            self._tidy_due_ns = now_ns + _TIDY_EVERY_NS
            for key, stream in list(self.streams.items()):
                stream.forget_before(now_ns - _QUIET_NS)
                if _can_leave(stream, now_ns) and _can_leave(stream.reverse, now_ns):
                    self._leave(key, Fate.LOST)

        for row in self._changed:
            self._store.set_fate(row.id, row.treatment, row.delivered, row.fate, row.late_ns, row.copies_ns)
        self._changed.clear()

    def finish(self) -> Iterator[tuple[RaftMessage, LoggedMessage]]:
        """Store and yield the messages behind packets that were never captured. What is still stopped is lost."""
        for message in self._decoder.finish():
            row = self._log(message, 0, None, None)
            row.id = self._store.add(message, row.treatment, row.delivered)
            yield message, row
        for key in list(self.streams):
            self._leave(key, Fate.LOST)

    # Streams.

    def _find_stream(self, segment: Segment, recorded: Treatment, time_ns: int) -> FollowedStream | None:
        """Return the stream of a segment. A new one is followed only if a rule has acted on its bytes."""
        if segment.flags & (SYN | ACK) == SYN:  # a new connection may use the same ports
            self._leave(segment.key, Fate.LOST)

        is_acted_on = any(step.kind or (segment.payload and step.effect not in _HARMLESS) for step in recorded.steps)
        stream = self.streams.get(segment.key)
        if stream is None:
            if not is_acted_on:
                return None
            if len(self.streams) >= _MAX_STREAMS:
                self._leave(next(iter(self.streams)), Fate.UNKNOWN)
            stream = self.streams[segment.key] = FollowedStream()
            stream.reverse = self.streams[reverse_key(segment.key)] = FollowedStream()
            stream.reverse.reverse = stream

        stream.last_packet_ns = time_ns
        if is_acted_on:
            stream.last_action_ns = time_ns
        return stream

    def _leave(self, key: bytes, fate: Fate) -> None:
        """Stop following a connection. Its unacknowledged messages get this fate."""
        for direction in (key, reverse_key(key)):
            if (stream := self.streams.pop(direction, None)) is not None:
                for row in stream.stopped:
                    if not row.is_removed:
                        self._set_fate(row, fate)
                stream.stopped.clear()
                stream.messages.clear()

    def _follow_segment(self, stream: FollowedStream, segment: Segment, number: int, recorded: Treatment) -> None:
        """Note where a segment lies in its stream, and whether it passed. The decoder must not have had it yet."""
        if segment.flags & RST:
            stream.is_reset = stream.reverse.is_reset = True
        if not segment.payload:
            return

        start = stream.find_offset(segment.seq)
        end = start + len(segment.payload)
        self._segment_ends[number] = stream, end
        if len(self._segment_ends) > _MAX_SEGMENTS:
            self._segment_ends.popitem(last=False)
        stream.is_spliced |= any(step.kind or step.splices for step in recorded.steps)

        if not recorded.has(RuleEffect.DROP_PACKET):
            stream.fill_gaps(start, end)
            return
        next_seq = self._decoder.streams.find_next_seq(segment.key)
        first_new = start if next_seq is None else max(start, stream.find_offset(next_seq))
        if first_new < end:
            stream.add_gap(first_new, end)
            stream.last_drop = number, recorded

    def _acknowledge(self, stream: FollowedStream, ack: int, time_ns: int) -> None:
        for row in stream.acknowledge(ack):
            if not row.is_removed:
                self._set_fate(row, Fate.LATE, time_ns - row.time_ns)

    # Messages.

    def _log(
        self, message: RaftMessage, bytes_after: int, of_packet: Treatment | None, delivered: bool | None
    ) -> LoggedMessage:
        """Return the row of a new message, which ends ``bytes_after`` before the end of its last packet."""
        stream, segment_end = self._segment_ends.get(message.last_packet, (None, 0))
        end = segment_end - bytes_after
        row = LoggedMessage(
            message.time_ns, message.kind, message.index, bool(message.entries), end, of_packet, delivered
        )
        if stream is None:
            return row

        stream.messages.append(row)
        stream.is_shifted |= stream.is_spliced and message.channel.system not in self._edited_in_place
        dropped_packet, drop = stream.last_drop
        was_dropped = dropped_packet >= message.first_packet
        if was_dropped:
            _mark_dropped(row, drop)
        if was_dropped or delivered is False or stream.has_gap_before(end):
            stream.stopped.append(row)
            self._set_fate(row, Fate.UNKNOWN)

        for step in self._older_edits.take_steps(message):
            self._add_step(stream, row, step)
        return row

    def _assign_steps(self, stream: FollowedStream, segment: Segment, steps: Sequence[TreatmentStep]) -> None:
        """Add the steps of a packet, and the earlier ones of its connection, to the messages that are complete."""
        source_port = int.from_bytes(segment.key[-4:-2], "big")
        for step in steps:
            if step.position is not None:
                carrier = stream if step.position.source_port == source_port else stream.reverse
                carrier.early_steps.append((carrier.find_offset(step.position.seq), step))
                self._assign_early_steps(carrier)
        self._assign_early_steps(stream)

    def _assign_early_steps(self, stream: FollowedStream) -> None:
        while stream.early_steps and (frame := stream.find_frame(stream.early_steps[0][0])):
            offset, step = stream.early_steps.popleft()
            if stream.undecoded_end is not None and offset < stream.undecoded_end < frame[0].end:
                continue
            assert step.position is not None
            # A codec that does not report its frames has all messages of a segment in one.
            for row in frame[step.position.number :]:
                has_step = row.treatment is not None and row.treatment.has(step.effect)
                if row.agrees_with(step) and not has_step:
                    self._add_step(stream, row, step)
                    break

    def _add_step(self, stream: FollowedStream, row: LoggedMessage, step: TreatmentStep) -> None:
        """Add what a message rule did. Such steps stand before those on the packet."""
        treatment = row.treatment or Treatment()
        steps = sorted((*treatment.steps, step), key=lambda other: not other.kind)
        row.treatment = Treatment(tuple(steps), treatment.user_comment)
        self._changed.add(row)
        if step.effect in REMOVALS:
            row.delivered = False

        if step.effect is RuleEffect.DROP:
            row.is_removed = True
            self._set_fate(row, Fate.LOST)
            return
        if step.effect in _POSTPONING:
            row.is_removed = row.awaits_delivery = True
            self._set_fate(row, Fate.UNKNOWN)
        elif step.effect is RuleEffect.REWRITE:
            stream.is_shifted = True
            row.awaits_delivery = not treatment.has(RuleEffect.REPLAY)  # if the stream cannot carry its new form

        if step.position is not None:
            self._awaited[step.position] = row
            if len(self._awaited) > _MAX_AWAITED:
                self._awaited.popitem(last=False)

    def _add_delivery(self, row: LoggedMessage, time_ns: int, has_arrived: bool) -> None:
        """Store that the monitor has delivered a message or a copy of it, or has given up."""
        late_ns = max(0, time_ns - row.time_ns)
        if row.awaits_delivery:
            row.awaits_delivery = False
            row.is_removed = True
            if has_arrived:
                self._set_fate(row, Fate.LATE, late_ns)
                if row.treatment is not None and any(step.rule == STEPPING for step in row.treatment.steps):
                    row.delivered = True  # every message of a frozen cluster waits first
            else:
                self._set_fate(row, Fate.LOST)
        elif has_arrived:
            row.copies_ns.append(late_ns)
            self._changed.add(row)

    def _set_fate(self, row: LoggedMessage, fate: Fate, late_ns: int | None = None) -> None:
        row.fate = fate
        row.late_ns = late_ns
        self._changed.add(row)


def _can_leave(stream: FollowedStream, now_ns: int) -> bool:
    """Whether a stream has ended, or rules have left it alone for a while."""
    if stream.is_settled:
        return now_ns - stream.last_action_ns > _QUIET_NS
    return now_ns - stream.last_packet_ns > (_QUIET_NS if stream.is_reset else _DEAD_NS)


def _mark_dropped(row: LoggedMessage, drop: Treatment) -> None:
    """Show the drop of any of a message's segments at the message."""
    own = row.treatment or Treatment()
    if not own.has(RuleEffect.DROP_PACKET):
        steps = tuple(step for step in drop.steps if step.effect is RuleEffect.DROP_PACKET)
        row.treatment = Treatment(own.steps + steps, own.user_comment or drop.user_comment)
    if row.delivered is not None:
        row.delivered = False
