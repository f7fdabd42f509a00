"""Recognizes packets that no rule on messages concerns, at a fraction of the cost of editing them.

These are acknowledgements, a snapshot's database, a msgapp stream while no rule may match an append, and segments of
complete messages that match no rule. The kernel is asked to forward the first three, if there are many.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Collection, Sequence

from raftmon.adapters.etcd.editing.frames import APP_ENTRIES, split_chunk
from raftmon.adapters.etcd.editing.scanner import MessageScanner
from raftmon.adapters.etcd.editing.streams import LinkStreams
from raftmon.monitor.message_rules.interest import RuleInterest
from raftmon.monitor.message_rules.stage import Reach
from raftmon.monitor.packets.view import FIN, RST, SYN, TCP
from raftmon.monitor.raft.codecs.protobuf import VARINT, Varints
from raftmon.monitor.raft.message import KINDS, MessageHead
from raftmon.monitor.rules.conditions.messages import HeadTest
from raftmon.monitor.splice.segments import reverse_ports
from raftmon.setup.network.nftables import HTTP_STARTS

PACKETS_BEFORE_BYPASS = 64
"""Short exchanges are not worth a change of the kernel's table."""
_PACKETS_BEFORE_RETRY = 1024  # the table is emptied whenever rules change

_HEADERS = struct.Struct(">B5xHxB2x8s4sI4xBB")  # the fields of IPv4 and TCP that ``passes`` names
_IPV4_WITHOUT_OPTIONS = 0x45
_IP_HEADER_BYTES = 20
_FRAGMENT_BITS = 0x3FFF
_CONTROL = SYN | FIN | RST
_ID = rb"[\x80-\xff]{0,9}[\x00-\x7f]"
_FIRST_FIELDS = re.compile(
    rb"\x08.\x10%b\x18%b(?:\x20%b)?(?:\x28%b)?(?:\x30%b)?" % (_ID, _ID, VARINT, VARINT, VARINT), re.DOTALL
).match
_SIZE_BYTES = 8
_varint_values = Varints()


def _compile_key_search(key_parts: Collection[bytes]) -> re.Pattern[bytes]:
    """Return a pattern that occurs in the bytes of every message that has one of these parts in a key."""
    # The key of a change of members is the member's id in hexadecimal, which the message has as a number.
    if any(re.fullmatch(rb"[0-9a-f]*", part) for part in key_parts):
        return re.compile(b"")  # matches every message
    return re.compile(b"|".join(map(re.escape, key_parts)))


class Skimmer:
    """Skims the packets of one link, until its rules change.

    ``tests`` are the conditions of its rules. ``bypass`` is that of ``MessageRules``. ``bypass_acknowledgements`` is
    called now and then with the addresses and the ports of an acknowledgement.
    """

    def __init__(
        self,
        streams: LinkStreams,
        interest: RuleInterest,
        tests: Sequence[HeadTest],
        reach: Reach,
        bypass: Callable[[bytes, bytes | None], None],
        bypass_acknowledgements: Callable[[bytes, bytes], None],
    ) -> None:
        self._editors = streams.editors
        self._splices = streams.splices
        self._reverse_splices = streams.reverse.splices
        self._bypass_acknowledgements = bypass_acknowledgements
        self._matched = interest.matched
        self._tests = tests
        self._reach = reach
        self._bypass = bypass
        self._acknowledgements = 0
        self._head = MessageHead("", "")  # used for every message, as creating one costs more than the rest
        self._detailed = interest.detailed
        self._find_key_part = _compile_key_search(interest.key_parts).search

    def passes(self, packet: bytes) -> bool:
        """Whether an IP packet passes unchanged. If not, nothing was consumed, and the link's editor must get it."""
        if len(packet) < _HEADERS.size:
            return False
        version, fragment, protocol, addresses, ports, seq, words, flags = _HEADERS.unpack_from(packet)
        if version != _IPV4_WITHOUT_OPTIONS or protocol != TCP or fragment & _FRAGMENT_BITS or flags & _CONTROL:
            return False

        if ports in self._splices or (self._reverse_splices and reverse_ports(ports) in self._reverse_splices):
            return False

        start = _IP_HEADER_BYTES + (words >> 4) * 4  # of the payload; TCP counts its header in words of four bytes
        if start == len(packet):  # a bare acknowledgement
            self._acknowledgements += 1
            if not self._acknowledgements % PACKETS_BEFORE_BYPASS:
                self._bypass_acknowledgements(addresses, ports)
            return True

        stream = self._editors.get(ports)
        if stream is None:
            return False
        # No rule concerns these streams. They pass unread, and the kernel is asked now and then to forward them.
        if stream.may_skip(self._matched) and stream.is_at_rest and not packet.startswith(HTTP_STARTS, start):
            stream.skipped += 1
            if stream.skipped % _PACKETS_BEFORE_RETRY == PACKETS_BEFORE_BYPASS:
                self._bypass(addresses, ports)
            return True

        scanner = stream.scanner
        if scanner is None or not stream.is_between_frames(seq) or not self._skim_chunk(scanner, packet, start):
            return False
        stream.advance(len(packet) - start)
        return True

    def _skim_chunk(self, scanner: MessageScanner, packet: bytes, start: int) -> bool:
        """Whether the payload is one chunk of complete messages that match no rule. If so, they count as read."""
        frames = split_chunk(scanner.carrier, packet, start)
        if not frames:
            return False

        state = scanner.state  # (term, index) of a msgapp stream; it is stored only if all frames pass
        for offset, end in frames:
            if scanner.carrier == "message":
                if not self._skim_message(packet, offset + _SIZE_BYTES, end):
                    return False
            else:
                state = self._skim_append(packet, offset, state)
                if state is None:
                    return False

        scanner.state = state
        self._reach.read += len(frames)
        return True

    def _skim_message(self, packet: bytes, start: int, end: int) -> bool:
        """Whether the first fields of the message ``packet[start:end]`` show that no rule matches it."""
        fields = _FIRST_FIELDS(packet, start, end)
        if fields is None:
            return False
        type_number = packet[start + 1]
        if type_number >= len(KINDS):
            return False

        kind = KINDS[type_number]
        # Heartbeats are always read: they have the ids and the term that appends leave out.
        if kind == "MsgHeartbeat" or self._needs_details(kind, packet, start):
            return False
        if kind not in self._matched:
            return True
        term, log_term, index = fields.groups()
        return not self._matches(kind, _varint_values[term], _varint_values[log_term], _varint_values[index])

    def _skim_append(self, packet: bytes, start: int, state: tuple[int, int] | None) -> tuple[int, int] | None:
        """Return the stream's (term, index) after an append that matches no rule, or None for any other frame."""
        if state is None or packet[start] != APP_ENTRIES or self._needs_details("MsgApp", packet, start):
            return None
        term, index = state
        if self._matches("MsgApp", term, term, index):
            return None
        entry_count = int.from_bytes(packet[start + 1 : start + 1 + _SIZE_BYTES], "big")
        return term, index + entry_count

    def _needs_details(self, kind: str, packet: bytes, start: int) -> bool:
        return kind in self._detailed and self._find_key_part(packet, start) is not None

    def _matches(self, kind: str, term: int, log_term: int, index: int) -> bool:
        """Whether any rule matches a message with these fields. One header object is reused, for speed."""
        head = self._head
        head.kind = kind
        head.term = term
        head.log_term = log_term
        head.index = index
        return any(test(head) for test in self._tests)
