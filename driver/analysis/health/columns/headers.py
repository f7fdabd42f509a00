"""Reads the TCP headers of a capture into columns. Only the copying of their bytes takes a step per packet."""

from __future__ import annotations

import ipaddress
import itertools
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.columns.payloads import Content, classify_payloads, read_age_s, read_learners
from raftmon.driver.analysis.health.columns.series import Column, Series
from raftmon.monitor.packets.headers import (
    IPV4_HEADER_BYTES,
    IPV6_HEADER_BYTES,
    address_pair,
    is_later_ipv4_fragment,
    locate_transport,
)
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.view import RST, TCP
from raftmon.monitor.raft.treatment import RuleEffect, Treatment, parse_treatment
from raftmon.setup.process.limits import uncollected

_BATCH = 8192
_LAYOUT = np.dtype(
    [
        ("version", "u1"), ("service", "u1"), ("length", ">u2"), ("ident", ">u2"), ("fragment", ">u2"), ("ttl", "u1"),
        ("protocol", "u1"), ("ip_checksum", ">u2"), ("source", ">u4"), ("target", ">u4"),
        ("source_port", ">u2"), ("target_port", ">u2"), ("sequence", ">u4"), ("ack", ">u4"), ("offset", "u1"),
        ("flags", "u1"), ("window", ">u2"), ("checksum", ">u2"), ("urgent", ">u2"),
        ("first_option", ">u4"), ("stamp", ">u4"), ("echo", ">u4"),
        ("after_stamps", ">u4"), ("sack_start", ">u4"), ("sack_end", ">u4"),
    ]
)  # fmt: skip
"""IPv4 and TCP, with the options in the layout of RFC 7323, appendix A. Other packets are converted to it."""
_PLAIN_IPV4 = 0x45
_STAMP_OPTION = 0x0101080A
_SACK_OPTION = 0x010105
_TCP_HEADER_BYTES = 20
_ICMP_HEADER_BYTES = 8
_ICMP_REJECTIONS = {1: (b"\3\2", b"\3\3", b"\3\x09", b"\3\x0a", b"\3\x0d"), 58: (b"\1\1", b"\1\4", b"\1\5", b"\1\6")}
"""By IP protocol: the type and code of "port unreachable" and "prohibited", which firewalls send."""
_ICMP_NO_ROUTE = {1: (b"\3\0", b"\3\1", b"\3\6", b"\3\7", b"\x0b\0"), 58: (b"\1\0", b"\1\3", b"\3\0")}
"""Likewise for "network unreachable", "host unreachable" and "time exceeded", which routers and the own kernel send."""
_NO_ROUTE_MARK = 0xFF  # in the field ``protocol`` of a converted packet; IANA reserves it


class TcpEndpoint(NamedTuple):
    """An end of a TCP connection."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Headers(Series):
    """TCP packets. ``HeaderReader.to_endpoint`` decodes ``source`` and ``target``."""

    source: Column
    target: Column
    ident: Column  # of IPv4
    sequence: Column
    ack: Column
    flags: Column
    size: Column  # of the payload
    ip_size: Column
    stamp: Column  # the sender's TCP timestamp, or 0
    echo: Column  # the timestamp that it echoes
    reports_duplicate: Column  # D-SACK, RFC 2883
    content: Column  # see ``Content``
    age_s: Column  # since the wall-clock time that the payload states, or NaN
    held_s: Column  # by a rule of the monitor; infinite if it dropped the packet
    is_spliced: Column  # a rule has removed or inserted bytes of its connection


class HeaderReader:
    """Reads packets. Seconds count from ``zero_ns`` (UTC). A rejection by ICMP or by a rule becomes a reset."""

    def __init__(self, zero_ns: int) -> None:
        self.learners: dict[str, float] = {}  # hexadecimal member ID -> when a member list first named it a learner
        self._zero_ns = zero_ns
        self._alias_of: dict[bytes, int] = {}  # IPv6 addresses get numbers in 0.0.0.0/8, which no host has
        self._aliased: list[bytes] = []

    def read(self, packets: Iterable[CapturedPacket]) -> Headers:
        """Return the TCP packets in the order of time."""
        remaining = iter(packets)
        types = {name: column.dtype for name, column in vars(self._read_batch([])).items()}
        buffers = {name: bytearray() for name in types}  # they grow in place; joining batches takes twice the memory
        with uncollected():
            while batch := list(itertools.islice(remaining, _BATCH)):
                for name, column in vars(self._read_batch(batch)).items():
                    buffers[name] += column.astype(types[name], copy=False).tobytes()

        headers = Headers(**{name: np.frombuffer(buffer, types[name]) for name, buffer in buffers.items()})
        headers.reorder(np.argsort(headers.time_s, kind="stable"))
        return headers

    def to_endpoint(self, code: int) -> TcpEndpoint:
        """Decode a value of ``Headers.source`` or ``Headers.target``."""
        host, port = divmod(code, 1 << 16)
        return TcpEndpoint(str(ipaddress.ip_address(self._aliased[host] if host < len(self._aliased) else host)), port)

    def _read_batch(self, batch: list[CapturedPacket]) -> Headers:
        treatments = {row: parse_treatment(packet.comment) for row, packet in enumerate(batch) if packet.comment}
        rejected = [batch[row] for row, treatment in treatments.items() if _is_rejected(treatment)]
        batch += [packet._replace(data=self._make_reset(packet.data)) for packet in rejected]
        held_s = np.zeros(len(batch), np.float32)
        held_s[list(treatments)] = list(map(_measure_hold_s, treatments.values()))
        is_spliced = np.zeros(len(batch), bool)
        is_spliced[list(treatments)] = [any(step.splices for step in each.steps) for each in treatments.values()]

        heads = np.array([packet.data for packet in batch], f"S{_LAYOUT.itemsize}")
        raw = heads.view(_LAYOUT)
        is_ipv6 = raw["version"] >> 4 == 6
        for row in np.flatnonzero((raw["version"] != _PLAIN_IPV4) | (raw["protocol"] != TCP) | (raw["length"] == 0)):
            heads[row] = self._convert(batch[row].data)

        tcp_bytes = (raw["offset"] >> 4).astype(np.int32) * 4
        has_stamps = (tcp_bytes > _TCP_HEADER_BYTES) & (raw["first_option"] == _STAMP_OPTION)
        has_sack = has_stamps & (tcp_bytes > _TCP_HEADER_BYTES + 12) & (raw["after_stamps"] >> 8 == _SACK_OPTION)
        payload_start = np.where(has_stamps, raw["after_stamps"], raw["first_option"])

        size = raw["length"] - tcp_bytes - IPV4_HEADER_BYTES
        content = classify_payloads(payload_start, size)
        content[raw["protocol"] == _NO_ROUTE_MARK] = Content.NO_ROUTE
        time_s = np.array([packet.time_ns - self._zero_ns for packet in batch], float) / 1e9

        age_s = np.full(len(batch), np.nan, np.float32)
        for row in np.flatnonzero(content == Content.HTTP_RESPONSE):
            age_s[row] = read_age_s(batch[row])
            for ident in read_learners(batch[row]):
                self.learners.setdefault(ident, float(time_s[row]))

        headers = Headers(
            time_s=time_s,
            packet=np.array([packet.number for packet in batch], np.uint32),
            source=raw["source"].astype(np.int64) << 16 | raw["source_port"],
            target=raw["target"].astype(np.int64) << 16 | raw["target_port"],
            ident=raw["ident"].astype(np.uint16),
            sequence=raw["sequence"].astype(np.uint32),
            ack=raw["ack"].astype(np.uint32),
            flags=raw["flags"],
            size=size,
            ip_size=raw["length"] + is_ipv6.astype(np.int32) * (IPV6_HEADER_BYTES - IPV4_HEADER_BYTES),
            stamp=raw["stamp"] * has_stamps,
            echo=raw["echo"] * has_stamps,
            reports_duplicate=has_sack & ((raw["ack"] - raw["sack_end"]).astype(np.int32) >= 0),
            content=content,
            age_s=age_s,
            held_s=held_s,
            is_spliced=is_spliced,
        )
        return headers[(tcp_bytes >= _TCP_HEADER_BYTES) & (headers.size >= 0) & (raw["fragment"] & 0x1FFF == 0)]

    def _convert(self, packet: bytes) -> bytes:
        """Return the head of an unusual packet in ``_LAYOUT``. Empty if it says nothing about TCP."""
        start, protocol = _locate(packet)
        if packet[start : start + 2] in _ICMP_REJECTIONS.get(protocol, ()):
            return self._make_reset(packet[start + _ICMP_HEADER_BYTES :])
        if packet[start : start + 2] in _ICMP_NO_ROUTE.get(protocol, ()):
            return self._mark_as_undelivered(packet[start + _ICMP_HEADER_BYTES :])
        if protocol != TCP:
            return b""

        # The stated length survives a short snap length. It is 0 under segmentation offload.
        stated = int.from_bytes(packet[4:6]) if packet[0] >> 4 == 6 else int.from_bytes(packet[2:4]) - start
        size = stated if stated > 0 else len(packet) - start
        return _make_ip_header(*self._number_hosts(packet), size) + packet[start : start + _LAYOUT.itemsize]

    def _make_reset(self, rejected: bytes) -> bytes:
        start, protocol = _locate(rejected)
        if protocol != TCP or len(rejected) < start + 4:
            return b""
        source, target = self._number_hosts(rejected)
        source_port, target_port = struct.unpack_from(">HH", rejected, start)
        tcp = struct.pack(">HH8xBB6x", target_port, source_port, _TCP_HEADER_BYTES << 2, RST)
        return _make_ip_header(target, source, len(tcp)) + tcp

    def _mark_as_undelivered(self, quoted: bytes) -> bytes:
        start, protocol = _locate(quoted)
        if protocol != TCP or len(quoted) < start + 4:
            return b""
        tcp = quoted[start : start + 4] + struct.pack(">8xB7x", _TCP_HEADER_BYTES << 2)
        return _make_ip_header(*self._number_hosts(quoted), len(tcp), _NO_ROUTE_MARK) + tcp

    def _number_hosts(self, packet: bytes) -> tuple[int, int]:
        pair = address_pair(packet)
        if packet[0] >> 4 == 4:
            return int.from_bytes(pair[:4]), int.from_bytes(pair[4:])

        for address in (pair[:16], pair[16:]):
            if address not in self._alias_of:
                self._alias_of[address] = len(self._aliased)
                self._aliased.append(address)
        return self._alias_of[pair[:16]], self._alias_of[pair[16:]]


def _locate(packet: bytes) -> tuple[int, int]:
    """Return ``locate_transport`` of a packet, or zeros if it has no transport header."""
    is_ipv4 = len(packet) > IPV4_HEADER_BYTES and packet[0] >> 4 == 4 and not is_later_ipv4_fragment(packet)
    is_ipv6 = len(packet) > IPV6_HEADER_BYTES and packet[0] >> 4 == 6
    return locate_transport(packet) if is_ipv4 or is_ipv6 else (0, 0)


def _make_ip_header(source: int, target: int, tcp_bytes: int, protocol: int = TCP) -> bytes:
    length = min(IPV4_HEADER_BYTES + tcp_bytes, 0xFFFF)
    return struct.pack(">BxH5xB2xII", _PLAIN_IPV4, length, protocol, source, target)


def _is_rejected(treatment: Treatment) -> bool:
    """Whether the monitor answered the packet with a reset, which it does not record."""
    return any(step.rejects for step in treatment.steps)


def _measure_hold_s(treatment: Treatment) -> float:
    """Return ``Headers.held_s``. A rejection keeps no sender waiting."""
    if treatment.has(RuleEffect.DROP_PACKET):
        return 0.0 if _is_rejected(treatment) else np.inf
    return treatment.delay_ms / 1000
