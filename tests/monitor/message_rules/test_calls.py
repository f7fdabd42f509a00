"""Rules on the messages of calls, by their effect on real callers and servers of each transport."""

import contextlib
import http.client
import http.server
import json
import os
import socket
import socketserver
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import grpc
import pytest

from raftmon.monitor.raft.codecs.table import load_named_codec
from raftmon.setup.util.waiting import until
from raftmon.systems import raft_by_names
from tests.monitor.message_rules.relay import Relay
from tests.monitor.raft.codecs.test_grpc_calls import DESCRIPTOR, Answer, Ask
from tests.support.go_programs import GO_SETTINGS

pytestmark = pytest.mark.net  # gRPC may abort in a later fork of a process that has used it

PATIENCE_S = 30
LARGE = 100_000  # more than the first window of HTTP/2


class Peers:
    """A caller and a server. ``events`` has "served TERM", and "answered TERM" or "failed TERM"."""

    def __init__(self, stack):
        self.stack = stack
        self.events = []

    def open_relay(self, port):
        self.relay = Relay(load_named_codec(raft_by_names(descriptor=DESCRIPTOR)), port)
        self.stack.callback(self.relay.close)

    def serve(self, handler):
        server = self.stack.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler))
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.stack.callback(server.shutdown)
        self.open_relay(server.server_address[1])

    def respond(self, request):
        term = json.loads(request)["term"]
        self.events.append(f"served {term}")
        return json.dumps({"term": term, "voteGranted": True}).encode() + b"\n"

    def begin(self, term, size=0, timeout_s=None):
        def run():
            try:
                self.events.append(f"answered {self.call(term, size, timeout_s)}")
            except (OSError, ValueError, grpc.RpcError):
                self.events.append(f"failed {term}")

        threading.Thread(target=run, daemon=True).start()

    def expect(self, event):
        assert until(lambda: event in self.events, PATIENCE_S), self.events

    def complete(self, term, size=0):
        self.begin(term, size)
        self.expect(f"answered {term}")


def encode_vote(term, size):
    return json.dumps({"type": "RequestVote", "term": term, "pad": "x" * size}).encode() + b"\n"


class GrpcPeers(Peers):
    def start(self, _request):
        def vote(request, _context):
            self.events.append(f"served {request.term}")
            return Answer(term=request.term, ok=True)

        handler = grpc.unary_unary_rpc_method_handler(vote, Ask.FromString, Answer.SerializeToString)
        threads = self.stack.enter_context(ThreadPoolExecutor(4))
        server = grpc.server(threads, [grpc.method_handlers_generic_handler("toy.Raft", {"Vote": handler})])
        self.open_relay(server.add_insecure_port("127.0.0.1:0"))
        server.start()
        self.stack.callback(lambda: server.stop(0).wait())
        channel = grpc.insecure_channel(f"127.0.0.1:{self.relay.port}", [("grpc.enable_http_proxy", 0)])
        self.stack.enter_context(channel)
        self._vote = channel.unary_unary("/toy.Raft/Vote", Ask.SerializeToString, Answer.FromString)

    def call(self, term, size, timeout_s):
        return self._vote(Ask(term=term, pad=bytes(size)), timeout=timeout_s).term


class HttpPeers(Peers):
    def __init__(self, framing, stack):
        super().__init__(stack)
        self.framing = framing

    def start(self, _request):
        peers = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = peers.respond(self.rfile.read(int(self.headers["Content-Length"])))
                rest = {
                    "length": b"Content-Length: %d\r\n\r\n%s" % (len(body), body),
                    "chunks": b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n" % (len(body), body),
                    "close": b"Connection: close\r\n\r\n" + body,
                }
                self.wfile.write(b"HTTP/1.1 200 OK\r\n" + rest[peers.framing])

        self.serve(Handler)

    def call(self, term, size, timeout_s):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.relay.port, timeout_s)) as connection:
            connection.request("POST", "/raft", encode_vote(term, size))
            return json.load(connection.getresponse())["term"]


class LinePeers(Peers):
    def start(self, _request):
        peers = self

        class Handler(socketserver.StreamRequestHandler):
            def handle(self):
                for line in self.rfile:
                    self.wfile.write(peers.respond(line))

        self.serve(Handler)
        self.complete(9)  # only a response shows that these lines are calls

    def call(self, term, size, timeout_s):
        with socket.create_connection(("127.0.0.1", self.relay.port), timeout_s) as line, line.makefile() as reader:
            line.sendall(encode_vote(term, size))
            return json.loads(reader.readline())["term"]


class NetRpcPeers(Peers):
    def start(self, request):
        program = request.getfixturevalue("go_program")
        process = subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        self._input = self.stack.enter_context(process).stdin
        self.open_relay(int(process.stdout.readline()))
        print(self.relay.port, file=self._input)

        def collect():
            for line in process.stdout:
                self.events.append(line.strip())

        reader = threading.Thread(target=collect)
        reader.start()
        self.stack.callback(reader.join)
        self.stack.callback(process.kill)

    def begin(self, term, size=0):
        print(term, size, file=self._input)


TRANSPORTS = {
    "grpc": GrpcPeers,
    "net-rpc": NetRpcPeers,
    "lines": LinePeers,
    **{f"http-{framing}": partial(HttpPeers, framing) for framing in ("length", "chunks", "close")},
}


@pytest.fixture(scope="module")
def go_program(tmp_path_factory):
    program = tmp_path_factory.mktemp("go") / "votes"
    command = ["go", "build", "-o", program, Path(__file__).with_name("votes.go")]
    subprocess.run(command, env=os.environ | GO_SETTINGS, check=True)
    return program


_NEEDS_GO = pytest.mark.programs("go")


@pytest.fixture(params=[pytest.param(name, marks=[_NEEDS_GO] if name == "net-rpc" else []) for name in TRANSPORTS])
def peers(request):
    with contextlib.ExitStack() as stack:
        started = TRANSPORTS[request.param](stack)
        started.start(request)
        yield started


@pytest.mark.parametrize("kind", ["MsgVote", "MsgVoteResp"])
def test_a_dropped_message_fails_its_call_and_no_other(peers, kind, tmp_path):
    peers.relay.load(f"{kind} term = 1 drop")
    peers.begin(1, LARGE)
    peers.expect("failed 1")

    peers.complete(2, LARGE)
    assert peers.relay.list_marked(tmp_path) == [(kind, 1, "drop", "lost")]
    assert ("served 1" in peers.events) == (kind == "MsgVoteResp")


@pytest.mark.parametrize("kind", ["MsgVote", "MsgVoteResp"])
def test_a_held_message_is_overtaken_and_arrives_later(peers, kind, tmp_path):
    peers.relay.load(f"{kind} term = 1 hold")
    peers.begin(1)
    assert until(peers.relay.held, PATIENCE_S)

    peers.complete(2)
    assert "answered 1" not in peers.events
    assert ("served 1" in peers.events) == (kind == "MsgVoteResp")

    peers.relay.load()
    peers.expect("answered 1")
    peers.complete(3)
    assert peers.relay.list_marked(tmp_path) == [(kind, 1, "hold", "late")]


def test_rules_act_on_a_connection_that_is_older_than_they_are(peers):
    peers.complete(1)
    peers.relay.load("MsgVote term = 2 drop", "MsgVote delay 5ms", "MsgVoteResp delay 5ms")
    peers.begin(2)
    peers.expect("failed 2")
    peers.complete(3)


def test_a_call_is_not_copied(peers):
    peers.relay.load("MsgVote duplicate 2")
    peers.complete(1)
    peers.complete(2)
    assert peers.events.count("served 1") == 1


@pytest.mark.parametrize("peers", ["grpc", "http-length", "lines"], indirect=True)
def test_a_held_request_arrives_after_its_caller_gave_up(peers):
    peers.complete(1)
    peers.relay.load("MsgVote term = 2 hold")
    peers.begin(2, timeout_s=2)
    peers.expect("failed 2")
    peers.complete(3)
    assert "served 2" not in peers.events

    peers.relay.load()
    peers.expect("served 2")


def test_a_flush_delivers_a_delayed_message(peers):
    peers.relay.load("MsgVote delay 300s")
    peers.begin(1)
    assert until(lambda: peers.relay.counters()["rules"]["r1"]["hits"], PATIENCE_S)
    peers.relay.flush()
    peers.expect("answered 1")
