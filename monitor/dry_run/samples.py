"""The packets and messages of a dry run, and the lines of text that describe them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any

from raftmon.monitor.packets.view import ACK, ICMP, PSH, TCP, UDP, PacketView, ip_packet
from raftmon.monitor.raft.message import LoggedOperation, MessageHead, kinds_named
from raftmon.monitor.rules.language.condition_words import FLAGS
from raftmon.monitor.rules.language.cursor import Cursor
from raftmon.monitor.rules.message_view import with_text_bytes
from raftmon.setup.topology import Link

_FIRST_SEQ = 1000
_NUMBERS = ("term", "index", "log_term", "commit", "entries", "reject_hint", "snapshot_index", "size")
_LARGEST = (1 << 63) - 1
_NAME = attrgetter("name")
_KEY = attrgetter("key")


@dataclass(frozen=True, slots=True)
class Sample:
    """A packet to evaluate: its link, its time in ns from the start, and its bytes from the IP header on."""

    link: Link
    time_ns: int
    data: bytes
    number: int | None = None  # in a capture


@dataclass(slots=True)  # a frozen one takes four times as long to make
class MessageSample:
    """A Raft message to evaluate: its link, its time in ns from the start, its fields, and its id if it is recorded."""

    link: Link
    time_ns: int
    head: MessageHead
    id: int | None = None


def craft(
    link: Link,
    protocol: int = TCP,
    ports: tuple[int, int] = (40000, 2380),
    flags: int = PSH | ACK,
    payload: bytes = b"",
    *,
    seq: int = _FIRST_SEQ,
    ack: int = 2000,
    version: int = 4,
) -> bytes:
    """Return a packet with correct lengths and checksums. A host's address comes from the digits in its name."""
    # The checksums are placeholders, which ``ip_packet`` replaces.
    port_bytes = b"".join(port.to_bytes(2, "big") for port in ports)
    if protocol == TCP:
        numbers = seq.to_bytes(4, "big") + ack.to_bytes(4, "big")
        size_and_flags = bytes((5 << 4, flags))  # a header of five words
        window = b"\xff\xff"
        header = port_bytes + numbers + size_and_flags + window + bytes(4)
    elif protocol == UDP:
        header = port_bytes + (8 + len(payload)).to_bytes(2, "big") + b"\0\1"  # a checksum of 0 would mean none
    elif protocol == ICMP:
        header = b"\x08" + bytes(7)  # an echo request
    else:
        header = b""

    source = _derive_host_number(link.source)
    target = _derive_host_number(link.target)
    if version == 6:
        network = b"\xfd" + bytes(14)
        addresses = network + bytes((source,)) + network + bytes((target,))
    else:
        addresses = bytes((10, 77, source, 2)) + bytes((10, 78, target, 2))
    return ip_packet(addresses, protocol, header + payload)


def _derive_host_number(name: str) -> int:
    """Return a number from 1 to 250 for a host's address, from the digits in its name: 3 for ``n3``."""
    digits = "".join(filter(str.isdigit, name))
    return int(digits or "0") % 250 or 250


def _parse_start(cursor: Cursor, time_ns: int) -> tuple[Link, int]:
    """Parse the optional time and the link, and return link and time."""
    if cursor.here.kind == "number":
        time_ns = round(cursor.time_ms() * 1e6)
    source = cursor.hosts()
    cursor.expect_text("->")
    target = cursor.hosts()
    if source is None or target is None or len(source) != 1 or len(target) != 1:
        cursor.fail("expected one host -> one host, such as n1->n2", cursor.tokens[0])
    return Link(*source, *target), time_ns


def parse_packet(line: str, time_ns: int = 0, seq: int = _FIRST_SEQ) -> Sample:
    """Parse a packet. ``time_ns`` is its time if the line gives none. Raises InputError with the column.

    An example with all parts: ``5ms n1->n2 tcp 40000->2380 psh ack "hello"``. Only the link is required.
    """
    cursor = Cursor(line)
    link, time_ns = _parse_start(cursor, time_ns)

    options: dict[str, Any] = {}
    if cursor.at("tcp", "udp", "icmp"):
        options["protocol"] = {"tcp": TCP, "udp": UDP, "icmp": ICMP}[cursor.take().text]
    if cursor.at_number(""):
        source_port = cursor.whole("a port", 0, 65535)
        cursor.expect_text("->")
        options["ports"] = (source_port, cursor.whole("a port", 0, 65535))
    while cursor.at(*FLAGS):
        options["flags"] = options.get("flags", 0) | FLAGS[cursor.take().text]
    if cursor.here.kind == "string":
        options["payload"] = cursor.literal()
    elif cursor.accept("bytes"):
        options["payload"] = b"x" * cursor.whole("a number of bytes", 0, 65000)

    if cursor.here.kind != "end":
        cursor.fail(f'expected ports, TCP flags, "payload", bytes N or a kind such as MsgApp, not {cursor.here}')
    return Sample(link, time_ns, craft(link, seq=seq, **options))


def _parse_message(cursor: Cursor) -> MessageHead:
    """Parse a message such as ``MsgApp term 2 index 7 put "k1" "23"``. Numbers that are not given are 0."""
    head = MessageHead(kinds_named(cursor.take().text)[0], "message", reject=False)
    numbers = dict.fromkeys(_NUMBERS, 0)
    while cursor.here.kind != "end":
        word = cursor.expect_text(*_NUMBERS, "reject", "context", "group", "put", "op")
        if word in _NUMBERS:
            numbers[word] = cursor.whole(f"a number for {word}", 0, _LARGEST)
        elif word == "reject":
            head.reject = True
        elif word == "context":
            head.context = cursor.literal()
        elif word == "group":
            head.group = cursor.literal().decode(errors="replace")
        else:  # an entry: "put" or "op NAME", then an optional key and value
            name = word if word == "put" else cursor.expect("name", "an operation such as lease_revoke").text
            key = cursor.literal() if cursor.here.kind == "string" else b""
            value = cursor.literal() if cursor.here.kind == "string" else b""
            add_operations(head, [with_text_bytes(LoggedOperation(name, key, value))])

    numbers["entries"] = numbers["entries"] or len(head.logged)
    for name, number in numbers.items():
        setattr(head, name, number)
    if head.kind == "MsgApp" and head.entries:
        head.first_index = numbers["index"] + 1
        head.last_index = numbers["index"] + head.entries
    return head


def add_operations(head: MessageHead, operations: Sequence[LoggedOperation]) -> None:
    """Add the operations of entries to a message."""
    head.logged += operations
    head.operations += map(_NAME, operations)
    head.keys += filter(None, map(_KEY, operations))


def parse_samples(items: Iterable[str | Sample | MessageSample]) -> list[Sample | MessageSample]:
    """Parse the lines among the items. A line without a time has that of the item before. Raises InputError.

    A packet continues the sequence numbers of its flow, unless it repeats an earlier line's packet.
    """
    samples: list[Sample | MessageSample] = []
    sent_bytes: Counter[bytes] = Counter()  # by flow
    numbers: dict[bytes, int] = {}  # the sequence number of each distinct packet
    for item in items:
        if not isinstance(item, str):
            samples.append(item)
            continue

        cursor = Cursor(item)
        link, time_ns = _parse_start(cursor, samples[-1].time_ns if samples else 0)
        if cursor.here.kind == "name" and kinds_named(cursor.here.text):
            samples.append(MessageSample(link, time_ns, _parse_message(cursor)))
        else:
            view = PacketView(parse_packet(item).data)
            if view.data not in numbers:
                numbers[view.data] = _FIRST_SEQ + sent_bytes[view.flow]
                sent_bytes[view.flow] += view.payload_size
            samples.append(parse_packet(item, time_ns, numbers[view.data]))
    return samples
