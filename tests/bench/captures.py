"""How fast clients' traffic becomes a history: ``python -m tests.bench.captures [--operations N] [--profile]``.

The captures are made here, with the packets that etcd's and Redis' Go clients and servers send. The figures are CPU
time, and a ratio to that of reading the packets alone.
"""

from __future__ import annotations

import argparse
import cProfile
import pstats
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import hpack

from raftmon.driver.tools.captures.operations import Observed
from raftmon.driver.tools.captures.reader import CapturedTraffic, Clock
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.codecs.http2 import PREFACE
from raftmon.monitor.raft.codecs.protobuf import write_varint
from tests.driver.tools.captures.made_captures import Packet, Talk, write_capture

_CLIENTS = 8
_HOUR = 3_600_000  # operations, at 1,000 a second
_PING = b"\0\0\x08\x06%c\0\0\0\0\x02\x04\x10\x10\x09\x0e\x07\x07"
_WINDOW = b"\0\0\x04\x08\0\0\0\0\0\0\0\0\x40"


def frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
    """Return a frame of HTTP/2."""
    return len(body).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + body


def message(*fields: tuple[int, int | bytes]) -> bytes:
    """Return a message of protobuf."""
    return b"".join(
        write_varint(number << 3) + write_varint(value)
        if isinstance(value, int)
        else write_varint(number << 3 | 2) + write_varint(len(value)) + value
        for number, value in fields
    )


class EtcdTalk:
    """A connection of etcd's Go client. Every call has a deadline of its own, as the field ``grpc-timeout``."""

    def __init__(self, packets: list[Packet], server: str = "10.0.0.9:2379") -> None:
        self._talk, self._stream = Talk(packets, server), 1
        self._client, self._server = hpack.Encoder(), hpack.Encoder()
        self._talk.ask(0, PREFACE + frame(4, 0, 0, b""))
        self._talk.answer(0, frame(4, 0, 0, b""))

    def call(self, at_ms: float, method: str, request: bytes, response: bytes) -> None:
        """Send a request, and its response half a millisecond later, with the pings that grpc-go sends beside them."""
        fields = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", f"/etcdserverpb.KV/{method}"),
            (":authority", "10.0.0.9:2379"),
            ("content-type", "application/grpc"),
            ("user-agent", "grpc-go/1.71.1"),
            ("te", "trailers"),
            ("grpc-timeout", f"{1_999_000 + round(at_ms * 7919) % 1000}u"),
        ]
        head = self._client.encode(fields)
        body = b"\0" + len(request).to_bytes(4, "big") + request
        self._talk.ask(at_ms, frame(1, 4, self._stream, head) + frame(0, 1, self._stream, body))
        self._talk.answer(at_ms + 0.2, _WINDOW + _PING % 0)
        head = self._server.encode([(":status", "200"), ("content-type", "application/grpc")])
        body = b"\0" + len(response).to_bytes(4, "big") + response
        end = self._server.encode([("grpc-status", "0"), ("grpc-message", "")])
        self._talk.answer(
            at_ms + 0.5,
            frame(1, 4, self._stream, head) + frame(0, 0, self._stream, body) + frame(1, 5, self._stream, end),
        )
        self._talk.ask(at_ms + 0.6, _PING % 1 + _WINDOW + _PING % 0)
        self._talk.answer(at_ms + 0.7, _PING % 1)
        self._stream += 2


def etcd_packets(operations: int) -> list[Packet]:
    """Return the packets of clients that put, get and compare."""
    packets: list[Packet] = []
    clients = [EtcdTalk(packets) for _ in range(_CLIENTS)]
    values: dict[bytes, tuple[bytes, int]] = {}
    for number in range(operations):
        key, revision, at_ms = b"/app/k%d" % (number % 50), number + 2, 1.0 + number
        client = clients[number % _CLIENTS]
        header = (1, message((1, 1 << 60), (2, 1 << 59), (3, revision), (4, 2)))
        value, before = values.get(key, (b"", 0))
        if number % 5 == 0 or not before:
            value = b"value-%d" % number
            values[key] = value, revision
            client.call(at_ms, "Put", message((1, key), (2, value)), message(header))
        elif number % 5 == 1:
            compare = message((2, 2), (3, key), (6, before))
            new = b"value-%d" % number
            put = message((2, message((1, key), (2, new))))
            values[key] = new, revision
            client.call(at_ms, "Txn", message((1, compare), (2, put)), message(header, (2, 1), (3, message((2, b"")))))
        else:
            pair = message((1, key), (2, 2), (3, before), (4, 5), (5, value))
            client.call(at_ms, "Range", message((1, key)), message(header, (2, pair), (4, 1)))
    return packets


def redis_packets(operations: int) -> list[Packet]:
    """Return the packets of clients that set and get."""
    packets: list[Packet] = []
    clients = [Talk(packets) for _ in range(_CLIENTS)]
    values: dict[int, int] = {}
    for number in range(operations):
        key = number % 50
        if number % 5 == 0 or key not in values:
            values[key] = number
            clients[number % _CLIENTS].redis(1.0 + number, f"SET k{key} value-{number}", b"+OK\r\n")
        else:
            value = b"value-%d" % values[key]
            clients[number % _CLIENTS].redis(1.0 + number, f"GET k{key}", b"$%d\r\n%s\r\n" % (len(value), value))
    return packets


MADE: dict[str, Callable[[int], list[Packet]]] = {"redis": redis_packets, "etcd": etcd_packets}


def read(path: Path) -> Observed:
    """Read a capture as ``raftmon check`` does, without judging it."""
    observed = Observed()
    CapturedTraffic(observed).read([Clock(path)])
    return observed


def _seconds(work: Callable[[], object], rounds: int = 3) -> float:
    """Return the CPU time of the quickest round."""
    times = []
    for _ in range(rounds):
        begin = time.process_time()
        work()
        times.append(time.process_time() - begin)
    return min(times)


def main() -> None:
    """Measure and print; with ``--profile`` where the time goes."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--operations", type=int, default=50_000)
    parser.add_argument("--profile", choices=MADE)
    asked = parser.parse_args()
    print(f"{'':<8}{'operations/s':>14}{'an hour of 1,000/s':>21}{'over reading the packets':>27}")
    for name, make in MADE.items():
        with tempfile.TemporaryDirectory() as folder:
            path = write_capture(Path(folder) / f"{name}.pcapng", make(asked.operations))
            if asked.profile == name:
                profile = cProfile.Profile()
                profile.runcall(read, path)
                pstats.Stats(profile).sort_stats("tottime").print_stats(30)
            seconds = _seconds(lambda path=path: read(path))  # type: ignore[misc]
            packets = _seconds(lambda path=path: sum(1 for _ in read_capture(path)))  # type: ignore[misc]
            rate = asked.operations / seconds
            print(f"{name:<8}{rate:>14,.0f}{_HOUR / rate / 60:>17.1f} min{seconds / packets:>27.1f}")


if __name__ == "__main__":
    main()
