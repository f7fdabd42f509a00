"""Messages that raftmon delivers itself reach the node that is there now, whatever was there when it last spoke."""

from __future__ import annotations

import contextlib
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import orjson
import pytest

from raftmon.adapters.etcd.editing.agent import PostAgent, encode_message
from raftmon.adapters.etcd.editing.pipeline import Pipeline
from raftmon.monitor.raft.message import KINDS
from raftmon.monitor.rules.node_signals import NodeSignals, start_ticks
from raftmon.testing import eventually

PROPOSAL = encode_message(KINDS.index("MsgProp"), 1, 2)


class Peer:
    """A member's peer port as far as the agent needs it: its members, its version, and what was posted to it."""

    def __init__(self, port: int = 0, member: int = 7) -> None:
        self.got: list[bytes] = []
        self.refuses: int | None = None
        self.led = threading.Event()  # without a leader a proposal is kept, and not answered
        self.members = {"n1": member}
        self._open: list[Any] = []
        peer = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def setup(self) -> None:
                super().setup()
                peer._open.append(self.connection)

            def log_message(self, format: str, *args: Any) -> None:
                pass

            def _say(self, status: int, body: bytes = b"") -> None:
                self.send_response(status)
                self.send_header("X-Etcd-Cluster-Id", "c1")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def do_GET(self) -> None:
                members = [{"name": name, "id": number} for name, number in peer.members.items()]
                self._say(200, orjson.dumps(members if self.path == "/members" else {"etcdserver": "3.5.0"}))

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                if body.startswith(PROPOSAL):
                    peer.led.wait()
                if peer.refuses is not None and body != str(peer.refuses).encode():
                    self._say(403, b"cannot process message to mismatch member")
                    return
                peer.got.append(body)
                self._say(204)

        self._server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
        self._server.daemon_threads = True
        self._server.handle_error = lambda *_: None  # an agent that is closed resets its connections
        self.port: int = self._server.server_address[1]
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    def die(self) -> None:
        self._server.shutdown()
        self._server.server_close()
        for one in self._open:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def peer() -> Any:
    one = Peer()
    yield one
    one.die()


def ended(agent: PostAgent) -> int:
    stats = agent.stats()
    return stats["sent"] + stats["failed"]


@pytest.mark.slow
def test_a_node_that_does_not_answer_delays_no_other(peer: Peer) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:  # takes connections and says nothing
        agent = PostAgent({"n1": ("127.0.0.1", peer.port), "n2": silent.getsockname()})
        for _ in range(50):  # each is waited for
            agent.post("n2", b"lost")
        agent.post("n1", b"heard")
        eventually(lambda: peer.got == [b"heard"], "the message to the node that answers")
        assert agent.stats()["failed"] < 50
        agent.close()


@pytest.mark.slow
def test_a_proposal_that_waits_for_a_leader_delays_no_message(peer: Peer) -> None:
    agent = PostAgent({"n1": ("127.0.0.1", peer.port)})
    proposals = [PROPOSAL + bytes([number]) for number in range(50)]
    for proposal in proposals:
        agent.post("n1", proposal)
    agent.post("n1", b"a leader's")
    eventually(lambda: peer.got == [b"a leader's"], "the message behind the proposals")
    peer.led.set()
    eventually(lambda: peer.got[1:] == proposals, "the proposals in order")
    eventually(lambda: ended(agent) == 51, "the responses")
    assert (agent.stats()["sent"], agent.stats()["failed"]) == (51, 0)
    agent.close()


def test_only_a_node_that_runs_can_fail_to_take_a_message() -> None:
    nodes, answers = NodeSignals(possible=True, on_act=lambda _act: None), list[bool]()

    def down(node: str) -> bool:
        answers.append(nodes.ended(node))
        return answers[-1]

    agent = PostAgent({"n2": ("127.0.0.1", 1)}, down=down)
    with subprocess.Popen(["sleep", "60"]) as process:
        nodes.know("n2", process.pid, start_ticks(process.pid))
        agent.post("n2", b"refused")
        eventually(lambda: answers == [False], "the refusal of a node that runs")
        process.kill()
    agent.post("n2", b"lost")
    eventually(lambda: answers == [False, True], "the refusal of one that has ended")
    agent.close()
    nodes.close()
    assert agent.stats()["failed"] == 1


@pytest.fixture
def agent(peer: Peer) -> Any:
    one = PostAgent({"n1": ("127.0.0.1", peer.port), "n2": ("127.0.0.1", 1)})
    yield one
    one.close()


@contextlib.contextmanager
def started_again(peer: Peer, member: int = 7) -> Iterator[Peer]:
    """Another process at the same port."""
    peer.die()
    again = Peer(peer.port, member)
    try:
        yield again
    finally:
        again.die()


def test_the_first_message_to_a_restarted_node_arrives(peer: Peer, agent: PostAgent) -> None:
    agent.post("n1", b"before")
    eventually(lambda: peer.got == [b"before"], "the first message")
    with started_again(peer) as again:
        agent.post("n1", b"after")
        eventually(lambda: ended(agent) == 2, "the second message")
        assert again.got == [b"after"]
        assert agent.stats().items() >= {"sent": 2, "failed": 0, "overrun": 0, "errors": []}.items()


def test_a_message_is_made_anew_for_a_member_that_was_replaced(peer: Peer, agent: PostAgent) -> None:
    agent.post("n1", lambda ids: str(ids["n1"]).encode())
    eventually(lambda: peer.got == [b"7"], "the first message")
    with started_again(peer, member=8) as again:
        again.refuses = 8
        agent.post("n1", lambda ids: str(ids["n1"]).encode())
        eventually(lambda: ended(agent) == 2, "the second message")
        assert again.got == [b"8"], agent.stats()["errors"]


def test_a_member_whose_name_a_restarted_node_has_not_read_yet_keeps_its_id(peer: Peer, agent: PostAgent) -> None:
    peer.members["n2"] = 9
    agent.post("n1", lambda ids: str(ids["n2"]).encode())
    eventually(lambda: peer.got == [b"9"], "the first message")
    with started_again(peer) as again:
        agent.post("n1", lambda ids: str(ids["n2"]).encode())
        eventually(lambda: ended(agent) == 2, "the second message")
        assert again.got == [b"9"], agent.stats()["errors"]


def test_a_node_that_is_gone_is_told(peer: Peer, agent: PostAgent) -> None:
    agent.post("n1", b"before")
    eventually(lambda: agent.stats()["sent"] == 1, "the first message")
    peer.die()
    agent.post("n1", b"after")
    eventually(lambda: agent.stats()["failed"] == 1, "the failure")
    assert agent.stats()["errors"][-1].startswith("n1: ")


def test_a_flush_delivers_in_the_order_of_the_due_times(peer: Peer, agent: PostAgent) -> None:
    for hours in (2, 3, 1):
        agent.post("n1", b"%d" % hours, time.monotonic_ns() + hours * 3600 * 10**9)
    agent.flush()
    eventually(lambda: peer.got == [b"1", b"2", b"3"], "the delayed messages")


def test_a_refusal_costs_only_its_own_message(peer: Peer, agent: PostAgent) -> None:
    peer.refuses = 8
    outcomes: dict[bytes, bool] = {}
    for body in (b"7", b"8", b"9"):
        agent.post("n1", body, receipt=lambda _time_ns, has_arrived, body=body: outcomes.update({body: has_arrived}))
    eventually(lambda: outcomes == {b"7": False, b"8": True, b"9": False}, "the receipts")
    assert peer.got == [b"8"]


def test_a_request_behind_an_unanswered_one_is_sent_at_once_and_exceeds_the_buffer_of_etcd() -> None:
    request = b"POST /raft HTTP/1.1\r\nContent-Length: 0\r\n\r\n"
    client, server = socket.socketpair()
    with client, server:
        pipeline = Pipeline[int](client)
        sizes = []
        for number in (1, 2):
            pipeline.add(number, request, [])
            pipeline.write()
            sizes.append(len(server.recv(65536)))
    assert sizes[0] == len(request) < 4096 < sizes[1]
