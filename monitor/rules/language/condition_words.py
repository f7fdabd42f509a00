"""The keywords of the rule language for conditions on packets, one row per keyword."""

from __future__ import annotations

import re
from typing import Literal

from raftmon.monitor.packets import view as packet
from raftmon.monitor.rules import conditions as m
from raftmon.monitor.rules.conditions import Match
from raftmon.monitor.rules.language.cursor import Cursor, RuleWord, constant, duration, hosts, literal, regex

End = Literal["either", "source", "target"]

FLAGS = {
    "syn": packet.SYN,
    "ack": packet.ACK,
    "fin": packet.FIN,
    "rst": packet.RST,
    "psh": packet.PSH,
    "urg": packet.URG,
}
PROTOCOLS = {"tcp": packet.TCP, "udp": packet.UDP, "icmp": packet.ICMP, "icmp6": packet.ICMPV6}


def _parse_ports(cursor: Cursor, end: End = "either") -> Match:
    """Parse ports and ranges of ports, such as ``2379,8000..8080``."""
    ports: set[int] = set()
    while True:
        first = last = cursor.whole("a port", 0, 65535)
        if cursor.accept(".."):
            last = cursor.whole("the last port", first, 65535)
        ports.update(range(first, last + 1))
        if not cursor.accept(","):
            return m.Port(frozenset(ports), end)


def _parse_address(cursor: Cursor, end: End = "either") -> Match:
    return m.Address(cursor.expect("address", "an address such as 10.0.0.1 or fd00::/8").text, end)


def _parse_source_or_target(cursor: Cursor, word: str) -> Match:
    end: End = "source" if word == "source" else "target"
    if cursor.accept("port"):
        return _parse_ports(cursor, end)
    if cursor.accept("address"):
        return _parse_address(cursor, end)
    return cursor.parse_as_filter(word)


def _parse_payload(cursor: Cursor, _word: str) -> Match:
    """Parse what follows ``payload``: ``has "bytes"``, ``~ /regex/``, or a comparison of its size."""
    if cursor.accept("has"):
        return m.PayloadHas(cursor.literal())
    if cursor.accept("~"):
        pattern = cursor.expect("regex", r"a regular expression such as /vote\d+/").text
        # An escaped slash becomes a slash. All other escapes belong to the regular expression.
        pattern = re.sub(r"\\(.)", lambda escape: "/" if escape[1] == "/" else escape[0], pattern)
        return m.PayloadMatches(pattern.encode("utf-8", "surrogatepass"))
    if not cursor.at("<", "<=", ">", ">=", "=", "!="):
        cursor.fail(f'expected has "bytes", ~ /regex/ or a comparison such as > 100, not {cursor.here}')
    return m.PayloadSize(cursor.comparison(), cursor.byte_count())


def _parse_dialled(cursor: Cursor, _word: str) -> Match:
    cursor.expect_text("by")
    names = cursor.hosts()
    if names is None:
        cursor.fail("expected the name of a host")
    return m.Dialled(names)


def _write_end(end: str) -> str:
    return "" if end == "either" else f"{end} "


def _write_port(port: m.Port) -> str:
    """Format the ports, with consecutive ones as a range."""
    ranges: list[list[int]] = []  # [first, last]
    for number in sorted(port.ports):
        if ranges and ranges[-1][1] == number - 1:
            ranges[-1][1] = number
        else:
            ranges.append([number, number])

    texts = [str(first) if first == last else f"{first}..{last}" for first, last in ranges]
    return f"{_write_end(port.end)}port {','.join(texts)}"


def _write_protocol(protocol: m.ProtocolIs) -> str:
    words = {code: word for word, code in PROTOCOLS.items()}
    return words.get(protocol.number) or f"protocol {protocol.number}"


PACKET_CONDITIONS: tuple[RuleWord[Match], ...] = (
    RuleWord(
        "source n1, target n1,n2",
        "packets from or to these hosts; also source port 2380",
        _parse_source_or_target,
        {},  # written as links, ports and addresses
        words=("source", "target"),
    ),
    RuleWord(
        "dialled by n1",
        "both directions of connections opened by n1",
        _parse_dialled,
        {m.Dialled: lambda x: f"dialled by {hosts(x.hosts)}"},
    ),
    RuleWord(
        "age > 2s",
        "connections first seen longer ago than this",
        lambda cursor, _word: m.Age(cursor.comparison(), cursor.time_ms()),
        {m.Age: lambda x: f"age {x.operator} {duration(x.age_ms)}"},
    ),
    RuleWord(
        "port 2380, port 2379,2380, port 1..1023",
        "TCP or UDP packets with this port at either end",
        lambda cursor, _word: _parse_ports(cursor),
        {m.Port: _write_port},
    ),
    RuleWord(
        "address 10.0.0.0/8",
        "packets from or to this address or network",
        lambda cursor, _word: _parse_address(cursor),
        {m.Address: lambda x: f"{_write_end(x.end)}address {x.network}"},
    ),
    RuleWord(
        f"{', '.join(PROTOCOLS)}, protocol 132",
        "packets of this transport protocol",
        lambda cursor, word: m.ProtocolIs(PROTOCOLS.get(word) or cursor.whole("a protocol's number", 0, 255)),
        {m.ProtocolIs: _write_protocol},
        words=(*PROTOCOLS, "protocol"),
    ),
    RuleWord(
        "ipv4, ipv6",
        "packets of this IP version",
        lambda _cursor, word: m.Family(4 if word == "ipv4" else 6),
        {m.Family: lambda x: f"ipv{x.version}"},
        words=("ipv4", "ipv6"),
    ),
    RuleWord(
        ", ".join(FLAGS),
        "TCP segments with this flag",
        lambda _cursor, word: m.Flag(FLAGS[word]),
        {m.Flag: lambda x: " and ".join(word for word, mask in FLAGS.items() if x.mask & mask)},
        words=tuple(FLAGS),
    ),
    RuleWord(
        "size > 1000",
        "by the size of the IP packet in bytes; in a message rule, of the message",
        Cursor.parse_as_filter,
        {m.Size: lambda x: f"size {x.operator} {x.size}"},
    ),
    RuleWord(
        'payload > 0 | payload has "vote" | payload ~ /vote\\d+/',
        "by the transport payload: its size, bytes, a regular expression",
        _parse_payload,
        {
            m.PayloadSize: lambda x: f"payload {x.operator} {x.size}",
            m.PayloadHas: lambda x: f"payload has {literal(x.needle)}",
            m.PayloadMatches: lambda x: f"payload ~ {regex(x.pattern)}",
        },
    ),
    constant("fragment", m.Fragment, "IP fragments"),
    constant("malformed", m.Malformed, "packets with invalid headers"),
    RuleWord(
        "all, *", "every packet", lambda _cursor, _word: m.ALWAYS, {m.Always: lambda _condition: "*"}, words=("all",)
    ),
)
