"""Recognizes packets that no rule on messages concerns, at a fraction of the cost of editing them.

These are acknowledgements, a snapshot's database, a msgapp stream while no rule may match an append, and segments of
messages on which no rule acts. The kernel is asked to forward the first three, if there are many. The segments of a
large message are left with the editor unscanned, so that it can take over at any of them.

This file is also compiled where that can be done, with the types in ``_skimmer.pxd``.
"""

from __future__ import annotations

import contextlib
import re
import struct
from collections.abc import Callable, Collection, Sequence
from typing import Any

from raftmon.adapters.etcd.editing.frames import APP_ENTRIES, cut_chunks, find_frame_end, join_chunks
from raftmon.adapters.etcd.editing.scanner import PEEK, MessageScanner
from raftmon.adapters.etcd.editing.stream_editor import StreamEditor
from raftmon.adapters.etcd.editing.streams import LinkStreams
from raftmon.monitor.message_rules.interest import RuleInterest
from raftmon.monitor.message_rules.reach import Reach
from raftmon.monitor.packets.view import ACK, FIN, RST, SYN, TCP
from raftmon.monitor.raft.codecs.protobuf import VARINT, Malformed, Varints
from raftmon.monitor.raft.message import KINDS, MessageHead
from raftmon.monitor.rules.verdict import ABSORB, ACCEPT, PlainWait, Verdict, drop_at_once
from raftmon.monitor.splice.gathering import Gathering
from raftmon.monitor.splice.segments import reverse_ports
from raftmon.setup.network.nftables import HTTP_STARTS

PACKETS_BEFORE_BYPASS = 64
"""Short exchanges are not worth a change of the kernel's table."""
_PACKETS_BEFORE_RETRY = 1024  # the table is emptied whenever rules change

_HEADERS = struct.Struct(">B5xHxB2x8s4sIIBB")  # the fields of IPv4 and TCP that ``skim`` names
_IPV4_WITHOUT_OPTIONS = 0x45
_IP_HEADER_BYTES = 20
_FRAGMENT_BITS = 0x3FFF
_OPTIONS_OFFSET = 40
_NO_SACK = re.compile(rb"(?:\x01\x01\x08\x0a.{8})?", re.DOTALL).fullmatch  # TCP's options: at most a timestamp
_TAKEN = PlainWait(ACCEPT.copies, waits=drop_at_once)
_CONTROL = SYN | FIN | RST
_ID = rb"[\x80-\xff]{0,9}[\x00-\x7f]"
_FIRST_FIELDS = re.compile(
    rb"\x08.\x10%b\x18%b(?:\x20%b)?(?:\x28%b)?(?:\x30%b)?" % (_ID, _ID, VARINT, VARINT, VARINT), re.DOTALL
).match
# AppEntries with one entry: its size, type, term, index and data, which is a request with a put. Then the key's size.
_SINGLE_PUT = re.compile(
    rb"\x01\0{7}\x01.{8}(?:\x08\0)?\x10%b\x18%b\x22%b(?:\x08%b)?\x22%b\x0a([\x01-\x7f])" % ((_ID,) * 5), re.DOTALL
).match
_MAX_JOINED_SEGMENTS = 128  # they are joined again for each entry
_SIZE_BYTES = 8
_FIELDS_OF_ENTRIES = frozenset({"keys", "operations", "logged"})
_KINDS_WITHOUT_ENTRIES = frozenset({"MsgAppResp", "MsgHeartbeat", "MsgHeartbeatResp"})  # the frequent ones
_varint_values = Varints()


def _compile_key_search(key_parts: Collection[bytes]) -> re.Pattern[bytes]:
    """Return a pattern that occurs in the bytes of every message that has one of these parts in a key."""
    # The key of a change of members is the member's id in hexadecimal, which the message has as a number.
    if any(re.fullmatch(rb"[0-9a-f]*", part) for part in key_parts):
        return re.compile(b"")  # matches every message
    return re.compile(b"|".join(map(re.escape, key_parts)))


class _SkimmedHead(MessageHead):
    """The header of a complete frame. The fields beyond the first ones are decoded only if a rule reads one."""

    __slots__ = ("_decoded", "_frame")

    def __init__(self, kind: str, carrier: str, frame: bytes, term: int, log_term: int, index: int) -> None:
        self.kind = kind
        self.carrier = carrier
        self.term = term
        self.log_term = log_term
        self.index = index
        self.group = ""  # etcd has one group, and every message is asked for it
        self._frame = frame
        self._decoded: MessageHead | None = None

    def __getattr__(self, name: str) -> Any:
        if name in _FIELDS_OF_ENTRIES and self.kind in _KINDS_WITHOUT_ENTRIES:
            return []
        if self._decoded is None:
            self._decoded = MessageHead(self.kind, self.carrier)
            with contextlib.suppress(Malformed):
                MessageScanner(self.carrier, self._adopt, state=(self.term or 0, self.index or 0)).feed(self._frame, 0)
        return getattr(self._decoded, name)

    def _adopt(self, decoded: MessageHead) -> bool:
        self._decoded = decoded
        return False


def _stay_queued(_addresses: bytes, _ports: bytes | None) -> None:
    """Leave nothing to the kernel."""


class Skimmer:
    """Skims the packets of one link, until its rules change.

    ``preview`` and ``bypass`` are those of ``MessageRules``. ``bypass_acknowledgements`` is
    called now and then with the addresses and the ports of an acknowledgement. ``open_gathering`` gets a flow's ports.
    """

    def __init__(
        self,
        streams: LinkStreams,
        interest: RuleInterest,
        preview: Callable[[Sequence[MessageHead | None], int], bool],
        reach: Reach,
        open_gathering: Callable[[bytes], Gathering],
        bypass: Callable[[bytes, bytes | None], None] = _stay_queued,
        bypass_acknowledgements: Callable[[bytes, bytes], None] = _stay_queued,
    ) -> None:
        self._editors = streams.editors
        self._splices = streams.splices
        self._gatherings = streams.gatherings
        self._reverse_splices = streams.reverse.splices
        self._bypass_acknowledgements = bypass_acknowledgements
        self._matched = interest.matched
        self._always_complete = interest.always_complete
        self._open_gathering = open_gathering
        self._preview = preview
        self._reach = reach
        self._bypass = bypass
        self._acknowledgements = 0
        self._departure_ns = 0  # of the packet at hand
        self._wait = ACCEPT  # the last verdict on a waiting segment, which the next ones share
        self._heartbeat_term = 0
        self._keyed = interest.keyed
        self._find_key_part = _compile_key_search(interest.key_parts).search

    def skim(self, packet: bytes, now_ns: int, departure_ns: int = 0) -> Verdict | None:
        """Return the verdict on an IP packet that stays unchanged, or None if the link's editor must get it."""
        if len(packet) < _HEADERS.size:
            return None
        version, fragment, protocol, addresses, ports, seq, ack, words, flags = _HEADERS.unpack_from(packet)
        if version != _IPV4_WITHOUT_OPTIONS or protocol != TCP or fragment & _FRAGMENT_BITS or flags & _CONTROL:
            return None

        start = _IP_HEADER_BYTES + (words >> 4) * 4  # of the payload; TCP counts its header in words of four bytes
        if ports in self._splices:
            return self._skim_spliced(ports, seq, packet[start:], now_ns, departure_ns) if flags == ACK else None
        if self._reverse_splices and (splicer := self._reverse_splices.get(reverse_ports(ports))) is not None:
            is_bare = flags == ACK and start == len(packet) and _NO_SACK(packet, _OPTIONS_OFFSET)
            return ABSORB if is_bare and splicer.skip_ack(ack, now_ns) else None

        if start == len(packet):  # a bare acknowledgement
            self._acknowledgements += 1
            if not self._acknowledgements % PACKETS_BEFORE_BYPASS:
                self._bypass_acknowledgements(addresses, ports)
            return ACCEPT

        stream = self._editors.get(ports)
        if stream is None:
            return None
        # No rule concerns these streams. They pass unread, and the kernel is asked now and then to forward them.
        is_wanted = stream.unscanned and "MsgApp" in self._matched  # spares most segments of large messages the call
        may_skip = not is_wanted and stream.may_skip(self._matched)
        if may_skip and stream.is_at_rest and not packet.startswith(HTTP_STARTS, start):
            stream.skipped += 1
            if stream.skipped % _PACKETS_BEFORE_RETRY == PACKETS_BEFORE_BYPASS:
                self._bypass(addresses, ports)
            return ACCEPT

        scanner = stream.scanner
        if scanner is None or seq != stream.next_seq or stream.skipped:
            return None
        self._departure_ns = departure_ns
        payload = packet[start:]
        if len(payload) < scanner.missing:
            return self._defer(stream, ports, packet, payload, scanner.missing - len(payload), now_ns)
        if not scanner.carrier or not stream.is_between_frames(seq) or len(stream.unscanned) > _MAX_JOINED_SEGMENTS:
            return None
        try:
            return self._skim_frames(stream, scanner, ports, packet, payload, now_ns)
        except Malformed:  # the editor knows how to go on
            return None

    def _skim_spliced(self, ports: bytes, seq: int, payload: bytes, now_ns: int, departure_ns: int) -> Verdict | None:
        """Give a splicer a segment from the middle of a message whose beginning it has taken."""
        stream = self._editors[ports]
        scanner = stream.scanner
        if scanner is None or seq != stream.next_seq or not 0 < len(payload) < scanner.missing:
            return None
        if not stream.withheld or self._gatherings[ports].room.free <= 0:
            return None
        if not self._splices[ports].take_withheld(seq, len(payload), now_ns, departure_ns):
            return None
        scanner.missing -= len(payload)
        stream.defer(payload, withholds=True)
        return _TAKEN

    def _skim_frames(
        self, stream: StreamEditor, scanner: MessageScanner, ports: bytes, packet: bytes, payload: bytes, now_ns: int
    ) -> Verdict | None:
        """Skim a segment that begins a frame, or may complete the one that the deferred segments have begun."""
        is_continued = bool(stream.unscanned)
        chunks = b"".join([*stream.unscanned, payload])
        body, is_whole = join_chunks(chunks)
        if not body:
            return None

        ends = []  # of the complete frames
        start = end = 0
        while start < len(body) and (end := find_frame_end(scanner.carrier, body, start)) <= len(body):
            ends.append(end)
            start = end
        if is_continued and not ends:
            return self._defer(stream, ports, packet, payload, end - len(body), now_ns)

        # A busy sender begins its next frame in the same segment. Nothing may change until that one is plain too.
        begins_frame = start < len(body)
        waits = self._must_wait(scanner, body, start) if begins_frame else False
        if waits is None or not (begins_frame or is_whole):
            return None
        if waits and self._open_gathering(ports).room.free <= 0:
            return None
        if ends and not self._preview_frames(scanner, body, ends, now_ns):
            return None

        rest, header = cut_chunks(chunks, start) if begins_frame else (b"", b"")
        decided_size = len(payload) - len(rest)
        if waits or stream.withheld:
            self._gatherings[ports].release(now_ns, decided_size if waits else 0)
        stream.pass_unscanned(decided_size, header)
        scanner.missing = end - len(body)
        scanner.has_passed = begins_frame and not waits
        self._reach.read += scanner.has_passed
        if begins_frame:
            stream.defer(rest, withholds=waits)
        return self._hold(ports, packet, payload, now_ns) if waits else ACCEPT

    def _must_wait(self, scanner: MessageScanner, body: bytes, start: int) -> bool | None:
        """Whether the incomplete frame at ``start`` has to wait, or passes. None if the editor must decide that."""
        is_short = len(body) - start < 2 * PEEK
        if scanner.carrier == "msgapp":
            kind = "MsgApp" if body[start] == APP_ENTRIES else None
        elif is_short:
            return None
        else:
            first_fields = self._read_first_fields(body, start + _SIZE_BYTES, len(body))
            kind = None if first_fields is None else first_fields[0]
        if kind is None:
            return None

        put = _SINGLE_PUT(body, start) if kind in self._keyed else None
        has_other_key = put is not None and not self._find_key_part(body, put.end(), put.end() + ord(put[1]))
        if has_other_key or kind not in self._matched:
            return None if is_short else False
        return True if kind in self._always_complete else None

    def _defer(
        self, stream: StreamEditor, ports: bytes, packet: bytes, payload: bytes, missing: int, now_ns: int
    ) -> Verdict | None:
        """Let a further segment of a frame pass or wait, after which at least ``missing`` bytes are needed."""
        scanner = stream.scanner
        assert scanner is not None
        waits = stream.withheld > 0
        if waits and self._gatherings[ports].room.free <= 0:
            return None
        scanner.missing = missing
        stream.defer(payload, withholds=waits)
        return self._hold(ports, packet, payload, now_ns) if waits else ACCEPT

    def _hold(self, ports: bytes, packet: bytes, payload: bytes, now_ns: int) -> Verdict:
        """Let a segment wait for the end of its last frame."""
        gathering = self._gatherings[ports]
        gathering.add(packet, payload, now_ns, self._departure_ns)
        if self._wait.waits is not gathering.attach:
            self._wait = PlainWait(ACCEPT.copies, waits=gathering.attach)
        return self._wait

    def _preview_frames(self, scanner: MessageScanner, body: bytes, ends: list[int], now_ns: int) -> bool:
        """Whether the frames with these ends are messages on which no rule acts. If so, they count as read."""
        state = scanner.state  # (term, index) of a msgapp stream; it is stored only if all frames pass
        heads: list[MessageHead | None] = []
        end = 0
        for next_end in ends:
            offset, end = end, next_end
            if scanner.carrier == "message":
                first_fields = self._read_first_fields(body, offset + _SIZE_BYTES, end)
                if first_fields is None:
                    return False
                kind, term, log_term, index = first_fields
            elif state is not None and body[offset] == APP_ENTRIES:
                kind = "MsgApp"
                term, index = state
                log_term = term
                state = term, index + int.from_bytes(body[offset + 1 : offset + 1 + _SIZE_BYTES], "big")
            else:
                return False

            if not offset and scanner.has_passed:
                continue
            if kind not in self._matched or (kind in self._keyed and not self._find_key_part(body, offset, end)):
                heads.append(None)
            else:
                heads.append(_SkimmedHead(kind, scanner.carrier, body[offset:end], term, log_term, index))

        if not self._preview(heads, now_ns):
            return False
        scanner.state = state
        self._reach.read += len(heads)
        return True

    def _read_first_fields(self, packet: bytes, start: int, end: int) -> tuple[str, int, int, int] | None:
        """Return kind, term, log term and index of ``packet[start:end]``. None if the editor must read it."""
        fields = _FIRST_FIELDS(packet, start, end)
        if fields is None or packet[start + 1] >= len(KINDS):
            return None
        kind = KINDS[packet[start + 1]]
        raw_term, raw_log_term, raw_index = fields.groups()
        term = _varint_values[raw_term]

        # A term's first heartbeat has the ids that appends leave out. One without a term only keeps the link open.
        if kind == "MsgHeartbeat" and (not term or term != self._heartbeat_term):
            self._heartbeat_term = term
            return None
        return kind, term, _varint_values[raw_log_term], _varint_values[raw_index]
