"""examples/redis, of which docs/adapters.md tells: its files do what they say."""

from __future__ import annotations

import itertools
import os
import shlex
import socketserver
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftmon.adapters.contract import Context, run_contract
from raftmon.adapters.contract.checks import CHECKS
from raftmon.adapters.registry import system, with_server
from raftmon.monitor.raft.codecs.table import codec_from
from raftmon.setup.topology import Host, Topology
from tests.monitor.raft.codecs.talks import broken_promises, decoded, looks
from tests.support.command_line import raftmon
from tests.support.retries import attempts

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "examples" / "redis"


DYING = {"acknowledged_writes_survive_a_restart", "dead_or_stopped_node_fails_in_time"}


class Redis(socketserver.ThreadingTCPServer):
    """As much of a Redis server and its sentinel as the adapter asks: one store, and n1 is the master."""

    allow_reuse_address = daemon_threads = True

    def __init__(self, address: str, number: int, store: dict[str, str], master: tuple[str, int] | None) -> None:
        self.number, self.store = number, store
        super().__init__((address, 0), Session)
        self.master = master or (address, self.server_address[1])
        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()

    def answer(self, words: list[str]) -> Any:
        match words:
            case ["GET", key]:
                return self.store.get(key)
            case ["SET", key, value]:
                if self.number:
                    return RuntimeError("READONLY You can't write against a read only replica.")
                self.store[key] = value
                return "OK"
            case ["EVAL", _script, "1", key, expected, new]:
                found = self.store.get(key, "null")
                if found == expected:
                    self.store[key] = new
                return found
            case ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", _]:
                return [self.master[0], str(self.master[1])]
            case ["SENTINEL", "MASTER", _]:
                return ["num-slaves", "2", "num-other-sentinels", "2", "config-epoch", "4"]
            case ["ROLE"]:
                return ["slave" if self.number else "master"]
            case ["INFO", _]:
                return "role:slave\r\nmaster_link_status:up" if self.number else "role:master"
        return RuntimeError(f"ERR unknown command {words}")


class Session(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        while line := self.rfile.readline():
            words = []
            for _ in range(int(line[1:])):
                words.append(self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2].decode())
            with LOCK:
                self.wfile.write(packed(self.server.answer(words)))  # type: ignore[attr-defined]


LOCK = threading.Lock()


def packed(value: Any) -> bytes:
    if isinstance(value, list):
        return b"*%d\r\n" % len(value) + b"".join(map(packed, value))
    if isinstance(value, Exception):
        return b"-%s\r\n" % str(value).encode()
    return b"$-1\r\n" if value is None else b"$%d\r\n%s\r\n" % (len(value.encode()), value.encode())


def test_its_clients_keep_the_contract(monkeypatch: pytest.MonkeyPatch) -> None:
    """All promises but those for which a process must die."""
    adapter: Any = system(str(FOLDER / "redis_sentinel.py"))
    topology = Topology(tuple(Host(f"n{number}", number, "127.0") for number in (1, 2, 3)))
    store: dict[str, str] = {}
    servers: list[Redis] = []
    for number, node in enumerate(topology.nodes):
        servers.append(Redis(node.address, number, store, servers[0].master if servers else None))
    ports = {server.server_address[0]: server.server_address[1] for server in servers}  # 6379 may be somebody's
    names = type(adapter).connect.__globals__
    made = names["Connection"]
    monkeypatch.setitem(names, "Connection", lambda address, _port, timeout_s: made(address, ports[address], timeout_s))
    context = Context(SimpleNamespace(topology=topology), adapter, 5.0)  # type: ignore[arg-type]
    results = run_contract(context, checks=[check for check in CHECKS if check.__name__ not in DYING])
    for server in servers:
        server.shutdown()
        server.server_close()
    assert [str(result) for result in results if result.kept is False] == []
    assert sum(result.kept is True for result in results) >= 10


def said(*words: str) -> bytes:
    return packed(list(words))


GREETING = said("CLIENT", "SETNAME", "sentinel-7c2e41d0-cmd")
ASKED = ("SENTINEL", "is-master-down-by-addr", "10.77.1.2", "6379")
TALK = [
    ("client", GREETING),
    ("server", b"+OK\r\n"),
    ("client", said("PING") + said(*ASKED, "1", "*")),
    ("server", b"+PONG\r\n*3\r\n:1\r\n$1\r\n*\r\n:0\r\n"),
    ("client", said(*ASKED, "2", "aaaa")),
    ("server", b"*3\r\n:1\r\n$4\r\naaaa\r\n:2\r\n"),
    ("client", said(*ASKED, "3", "aaaa")),
    ("server", b"*3\r\n:1\r\n$4\r\nbbbb\r\n:3\r\n"),
]


def test_the_codec_reads_who_asked_for_a_vote_and_who_got_it(tmp_path: Path) -> None:
    codec = codec_from(str(FOLDER / "sentinel_codec.py"))
    decoder, messages = decoded(codec, TALK)
    assert looks(messages) == [
        ("MsgVote", "n2", "n1", 2, False),
        ("MsgVoteResp", "n1", "n2", 2, False),
        ("MsgVote", "n2", "n1", 3, False),
        ("MsgVoteResp", "n1", "n2", 3, True),
    ]
    assert decoder.taps.unparsed == 0
    more = itertools.chain(TALK, *(TALK[4:] for _ in range(5)))
    assert broken_promises(codec, list(more), tmp_path) == []


def on_path(folder: Path) -> dict[str, str]:
    """An environment with both programs: Debian's redis-sentinel is its redis-server under another name."""
    server = with_server("redis", "redis@7.0.15", {})["server"]
    for name, option in (("redis-server", ""), ("redis-sentinel", "--sentinel")):
        program = folder / name
        program.write_text(f'#!/bin/sh\nexec {shlex.quote(server)} "$@" {option}\n')
        program.chmod(0o755)
    return {**os.environ, "PATH": f"{folder}:{os.environ['PATH']}"}


@pytest.mark.servers
@pytest.mark.net
def test_redis_loses_what_a_cut_off_master_acknowledged(tmp_path: Path) -> None:
    words = ["--workload", "set", "--fault", "full-partition@1s..5s", "--duration", 9, "--rate", 300]
    words += ["--system", FOLDER / "redis_sentinel.py", "--store", tmp_path]
    for _ in attempts(3, "the sentinels chose no new master during the cut"):
        done = raftmon("run", *words, env=on_path(tmp_path))
        if done.returncode != 0:
            break
    assert done.returncode == 1, done.stdout + done.stderr
    assert "lost" in done.stdout
