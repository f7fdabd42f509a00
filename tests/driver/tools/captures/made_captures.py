"""Captures of conversations that tests write themselves, and damaged copies of captures."""

from __future__ import annotations

import base64
import gzip
import json
import random
import struct
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from raftmon.monitor.packets.pcapng_writer import PcapngWriter

Packet = tuple[int, bytes]
"""(time in ns, IP packet)"""
_SYN, _FIN, _ACK = 2, 1, 16
_EPOCH_NS = 1_700_000_000 * 10**9


def write_capture(path: Path, packets: Iterable[Packet]) -> Path:
    """Write a pcapng file."""
    writer = PcapngWriter(["made"], 0, "raftmon's tests")
    path.write_bytes(writer.header + b"".join(writer.packet(0, time_ns, data) for time_ns, data in packets))
    return path


class Talk:
    """One TCP connection. Its packets are appended to a list that several connections may share."""

    _ports = iter(range(40_000, 60_000))

    def __init__(self, packets: list[Packet], server: str = "10.0.0.9:6379", *, joined: bool = False) -> None:
        host, _, port = server.rpartition(":")
        self.packets = packets
        self.ends = ((b"\x0a\0\0\x01", next(self._ports)), (bytes(map(int, host.split("."))), int(port)))
        self.sent = [1000 * self.ends[0][1], 5000]
        if not joined:
            self._packet(0, b"", 0, _SYN)
            self._packet(1, b"", 0, _SYN | _ACK)

    def _packet(self, side: int, payload: bytes, at_ms: float, flags: int = _ACK) -> None:
        (source, source_port), (target, target_port) = self.ends[side], self.ends[1 - side]
        size = 40 + len(payload)
        ip = struct.pack(">BBHHHBBH4s4s", 0x45, 0, size, 0, 0, 64, 6, 0, source, target)
        numbers = (source_port, target_port, self.sent[side], self.sent[1 - side], 5 << 4, flags, 1000, 0, 0)
        self.packets.append((_EPOCH_NS + round(at_ms * 1e6), ip + struct.pack(">HHIIBBHHH", *numbers) + payload))
        self.sent[side] += len(payload) + bool(flags & (_SYN | _FIN))

    def ask(self, at_ms: float, payload: bytes) -> None:
        """Send bytes to the server."""
        self._packet(0, payload, at_ms)

    def answer(self, at_ms: float, payload: bytes) -> None:
        """Send bytes to the client."""
        self._packet(1, payload, at_ms)

    def redis(self, at_ms: float, command: str, response: bytes, takes_ms: float = 0.5) -> None:
        """Send a command of Redis, and its response."""
        words = command.split()
        self.ask(
            at_ms, f"*{len(words)}\r\n".encode() + b"".join(b"$%d\r\n%s\r\n" % (len(w), w.encode()) for w in words)
        )
        self.answer(at_ms + takes_ms, response)


def packed(text: str) -> str:
    """Return a text as JSON interfaces have it."""
    return base64.b64encode(text.encode()).decode()


class Http(Talk):
    """A connection over HTTP."""

    def call(
        self,
        at_ms: float,
        request: str,
        content: object,
        response: object,
        status: str = "200 OK",
        *,
        packs: bool = False,
    ) -> None:
        """Send a request, and its response half a millisecond later."""
        body = content.encode() if isinstance(content, str) else json.dumps(content).encode()
        self.ask(at_ms, f"{request} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n".encode())
        if body:
            self.ask(at_ms, body)
        body = response.encode() if isinstance(response, str) else json.dumps(response).encode()
        body, more = (gzip.compress(body), "Content-Encoding: gzip\r\n") if packs else (body, "")
        self.answer(at_ms + 0.5, f"HTTP/1.1 {status}\r\n{more}Content-Length: {len(body)}\r\n\r\n".encode() + body)


def entry(key: str, value: str, index: int) -> dict[str, object]:
    """Return an entry of Consul's store."""
    return {"LockIndex": 0, "Key": key, "Flags": 0, "Value": packed(value), "CreateIndex": 5, "ModifyIndex": index}


def consul_packets(operations: int) -> list[Packet]:
    """Return the packets of clients of a right Consul, which set, compare, read and delete."""
    packets: list[Packet] = []
    clients = [Http(packets, "10.0.0.9:8500") for _ in range(5)]
    chance, held = random.Random(1), dict[str, tuple[str, int]]()
    for number in range(operations):
        client, key, at_ms, kind = chance.choice(clients), f"k{chance.randrange(5)}", 1.0 + number, chance.random()
        value, index = held.get(key, ("", 0))
        if kind < 0.25:
            client.call(at_ms, f"PUT /v1/kv/{key}", f"v{number}", "true")
            held[key] = (f"v{number}", number + 10)
        elif kind < 0.35:
            client.call(at_ms, f"PUT /v1/kv/{key}?cas={index}", f"v{number}", "true")
            held[key] = (f"v{number}", number + 10)
        elif kind < 0.45:
            done = {"KV": {**entry(key, "", number + 10), "Value": None}}
            asked = [{"KV": {"Verb": "set", "Key": key, "Value": packed(f"v{number}")}}]
            client.call(at_ms, "PUT /v1/txn", asked, {"Results": [done], "Errors": None})
            held[key] = (f"v{number}", number + 10)
        elif kind < 0.5:
            client.call(at_ms, f"DELETE /v1/kv/{key}", "", "true")
            held.pop(key, None)
        elif index:
            client.call(at_ms, f"GET /v1/kv/{key}?consistent", "", [entry(key, value, index)], packs=kind < 0.6)
        else:
            client.call(at_ms, f"GET /v1/kv/{key}?consistent", "", "", "404 Not Found")
    return packets


def _ports(packet: bytes) -> tuple[int, int]:
    source, target = struct.unpack_from(">HH", packet, 20)
    return source, target


def damaged(packets: Sequence[Packet], kind: str, chance: random.Random) -> list[Packet]:
    """Return the packets that a damaged copy still has. ``kind`` is one of ``DAMAGES``."""
    return DAMAGES[kind](packets, chance)


def _losses(packets: Sequence[Packet], chance: random.Random) -> list[Packet]:
    rate = chance.choice((0.001, 0.01, 0.1))
    return [one for one in packets if chance.random() > rate]


def _gap(packets: Sequence[Packet], chance: random.Random) -> list[Packet]:
    begin = chance.randrange(len(packets))
    return [*packets[:begin], *packets[begin + chance.randrange(1, max(2, len(packets) // 10)) :]]


def _some_clients(packets: Sequence[Packet], chance: random.Random) -> list[Packet]:
    ports = sorted({max(_ports(data)) for _, data in packets})
    gone = set(chance.sample(ports, max(1, len(ports) // 3)))
    return [one for one in packets if not gone & set(_ports(one[1]))]


def _one_direction(packets: Sequence[Packet], chance: random.Random) -> list[Packet]:
    port = chance.choice(sorted({port for _, data in packets for port in _ports(data)}))
    return [one for one in packets if _ports(one[1])[1] != port]


DAMAGES: dict[str, Callable[[Sequence[Packet], random.Random], list[Packet]]] = {
    "without its beginning": lambda packets, chance: [*packets[chance.randrange(1, len(packets)) :]],
    "without its end": lambda packets, chance: [*packets[: chance.randrange(1, len(packets))]],
    "with losses": _losses,
    "with a gap": _gap,
    "without some clients": _some_clients,
    "with one direction": _one_direction,
}
