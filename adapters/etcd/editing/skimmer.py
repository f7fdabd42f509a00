"""Recognizes packets that no rule on messages concerns, at a fraction of the cost of editing them.

These are acknowledgements, a snapshot's database, a msgapp stream while no rule may match an append, segments of
complete messages on which no rule acts, and those from the middle of a large message.
The kernel is asked to forward the first three, if there are many.
"""

from __future__ import annotations

import contextlib
import re
import struct
from collections.abc import Callable, Collection, Sequence
from typing import Any

from raftmon.adapters.etcd.editing.frames import APP_ENTRIES, split_chunk
from raftmon.adapters.etcd.editing.scanner import MessageScanner
from raftmon.adapters.etcd.editing.stream_editor import StreamEditor
from raftmon.adapters.etcd.editing.streams import LinkStreams
from raftmon.monitor.message_rules.interest import RuleInterest
from raftmon.monitor.message_rules.reach import Reach
from raftmon.monitor.packets.view import FIN, RST, SYN, TCP
from raftmon.monitor.raft.codecs.protobuf import VARINT, Malformed, Varints
from raftmon.monitor.raft.message import KINDS, MessageHead
from raftmon.monitor.rules.verdict import ACCEPT, Verdict
from raftmon.monitor.splice.segments import reverse_ports
from raftmon.setup.network.nftables import HTTP_STARTS

PACKETS_BEFORE_BYPASS = 64
"""Short exchanges are not worth a change of the kernel's table."""
_PACKETS_BEFORE_RETRY = 1024  # the table is emptied whenever rules change

_HEADERS = struct.Struct(">B5xHxB2x8s4sI4xBB")  # the fields of IPv4 and TCP that ``skim`` names
_IPV4_WITHOUT_OPTIONS = 0x45
_IP_HEADER_BYTES = 20
_FRAGMENT_BITS = 0x3FFF
_CONTROL = SYN | FIN | RST
_ID = rb"[\x80-\xff]{0,9}[\x00-\x7f]"
_FIRST_FIELDS = re.compile(
    rb"\x08.\x10%b\x18%b(?:\x20%b)?(?:\x28%b)?(?:\x30%b)?" % (_ID, _ID, VARINT, VARINT, VARINT), re.DOTALL
).match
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
    called now and then with the addresses and the ports of an acknowledgement.
    """

    def __init__(
        self,
        streams: LinkStreams,
        interest: RuleInterest,
        preview: Callable[[Sequence[MessageHead | None], int], bool],
        reach: Reach,
        bypass: Callable[[bytes, bytes | None], None] = _stay_queued,
        bypass_acknowledgements: Callable[[bytes, bytes], None] = _stay_queued,
    ) -> None:
        self._editors = streams.editors
        self._splices = streams.splices
        self._gatherings = streams.gatherings
        self._reverse_splices = streams.reverse.splices
        self._bypass_acknowledgements = bypass_acknowledgements
        self._matched = interest.matched
        self._preview = preview
        self._reach = reach
        self._bypass = bypass
        self._acknowledgements = 0
        self._heartbeat_term = 0
        self._keyed = interest.keyed
        self._find_key_part = _compile_key_search(interest.key_parts).search

    def skim(self, packet: bytes, now_ns: int) -> Verdict | None:
        """Return the verdict on an IP packet that stays unchanged, or None if the link's editor must get it."""
        if len(packet) < _HEADERS.size:
            return None
        version, fragment, protocol, addresses, ports, seq, words, flags = _HEADERS.unpack_from(packet)
        if version != _IPV4_WITHOUT_OPTIONS or protocol != TCP or fragment & _FRAGMENT_BITS or flags & _CONTROL:
            return None

        if ports in self._splices or (self._reverse_splices and reverse_ports(ports) in self._reverse_splices):
            return None

        start = _IP_HEADER_BYTES + (words >> 4) * 4  # of the payload; TCP counts its header in words of four bytes
        if start == len(packet):  # a bare acknowledgement
            self._acknowledgements += 1
            if not self._acknowledgements % PACKETS_BEFORE_BYPASS:
                self._bypass_acknowledgements(addresses, ports)
            return ACCEPT

        stream = self._editors.get(ports)
        if stream is None:
            return None
        # No rule concerns these streams. They pass unread, and the kernel is asked now and then to forward them.
        if stream.may_skip(self._matched) and stream.is_at_rest and not packet.startswith(HTTP_STARTS, start):
            stream.skipped += 1
            if stream.skipped % _PACKETS_BEFORE_RETRY == PACKETS_BEFORE_BYPASS:
                self._bypass(addresses, ports)
            return ACCEPT

        scanner = stream.scanner
        if scanner is not None and len(packet) - start < scanner.missing and seq == stream.next_seq:
            return self._skim_middle(stream, ports, packet, start, now_ns)
        if scanner is None or not stream.is_between_frames(seq) or not self._skim_chunk(scanner, packet, start, now_ns):
            return None
        stream.advance(len(packet) - start)
        return ACCEPT

    def _skim_middle(
        self, stream: StreamEditor, ports: bytes, packet: bytes, start: int, now_ns: int
    ) -> Verdict | None:
        """Let a segment that completes nothing pass or wait, like the one before it."""
        payload = packet[start:]
        if stream.skipped:
            return None
        if not stream.withheld:
            stream.defer(payload)
            return ACCEPT

        gathering = self._gatherings[ports]
        if gathering.room.free <= 0:
            return None
        stream.defer(payload)
        gathering.add(packet, payload, now_ns)
        return gathering.verdict

    def _skim_chunk(self, scanner: MessageScanner, packet: bytes, start: int, now_ns: int) -> bool:
        """Whether the payload is one chunk of complete messages on which no rule acts. If so, they count as read."""
        state = scanner.state  # (term, index) of a msgapp stream; it is stored only if all frames pass
        heads: list[MessageHead | None] = []
        for offset, end in split_chunk(scanner.carrier, packet, start):
            if scanner.carrier == "message":
                first_fields = self._read_first_fields(packet, offset + _SIZE_BYTES, end)
                if first_fields is None:
                    return False
                kind, term, log_term, index = first_fields
            elif state is not None and packet[offset] == APP_ENTRIES:
                kind = "MsgApp"
                term, index = state
                log_term = term
                state = term, index + int.from_bytes(packet[offset + 1 : offset + 1 + _SIZE_BYTES], "big")
            else:
                return False

            if kind not in self._matched or (kind in self._keyed and not self._find_key_part(packet, offset, end)):
                heads.append(None)
            else:
                heads.append(_SkimmedHead(kind, scanner.carrier, packet[offset:end], term, log_term, index))

        if not heads or not self._preview(heads, now_ns):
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
