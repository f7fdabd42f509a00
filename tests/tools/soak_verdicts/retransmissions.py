"""Finds TCP's retransmissions in a run's packets, without raftmon's reassembly and without its messages."""

from __future__ import annotations

import json
import socket
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from raftmon.monitor.packets.capture_reader import read_capture

_SEQUENCE_SPACE = 1 << 32


class Retransmission(NamedTuple):
    """A connection between two ``nodes`` repeated old bytes, after it had sent no data since ``previous_s``."""

    nodes: tuple[str, ...]
    previous_s: float
    time_s: float


def list_retransmissions(folder: Path, began_ns: int) -> Iterator[Retransmission]:
    """Yield the retransmissions over IPv4, with times in seconds after ``began_ns``."""
    clocks = json.loads((folder / "config.json").read_bytes())
    began_wall_ns = clocks["wall_ns"] + began_ns - clocks["monotonic_ns"]
    last_sent_s: dict[tuple[str, bytes], float] = {}
    highest_seqs: dict[tuple[str, bytes], int] = {}
    for packet in read_capture(folder / "packets.pcapng"):
        version_and_length, size, protocol = struct.unpack_from("!BxH5xB", packet.data)
        if version_and_length >> 4 != 4 or protocol != socket.IPPROTO_TCP:
            continue
        ip_bytes = 4 * (version_and_length & 15)
        ports, seq, offset = struct.unpack_from("!4sI4xB", packet.data, ip_bytes)
        if size == ip_bytes + 4 * (offset >> 4):
            continue

        flow = (packet.interface, ports)
        time_s = (packet.time_ns - began_wall_ns) / 1e9
        if flow in highest_seqs and (highest_seqs[flow] - seq) % _SEQUENCE_SPACE < _SEQUENCE_SPACE // 2:
            yield Retransmission(tuple(packet.interface.split("->")), last_sent_s[flow], time_s)
        else:
            highest_seqs[flow] = seq
        last_sent_s[flow] = time_s
