"""Rules follow the library that a connection shows, and streams that cannot be edited pass unchanged."""

import contextlib
import socket

import pytest

from raftmon.monitor.message_rules.reach import reach_of
from raftmon.monitor.raft.codecs.table import all_codecs
from raftmon.setup.util.waiting import until
from raftmon.systems import raft_by_names
from tests.monitor.message_rules.relay import Relay
from tests.monitor.raft.codecs.test_by_names import VOTE, post
from tests.monitor.raft.wire import STREAM_ANSWER, chunk, frame, raftpb, stream_request
from tests.support.counters import make_counters

PATIENCE_S = 30
HASHICORP_VOTE = b"\x01\x82\xa4Term\x03\xacLastLogIndex\x01"


class Network:
    def __init__(self, stack):
        self._stack = stack
        self._listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        codecs = all_codecs([raft_by_names()])
        self.relay = Relay(codecs[0], self._listener.getsockname()[1], codecs)
        stack.callback(self.relay.close)
        self.relay.load("votes: MsgVote hold")

    def connect(self):
        caller = self._stack.enter_context(socket.create_connection(("127.0.0.1", self.relay.port), PATIENCE_S))
        server = self._stack.enter_context(self._listener.accept()[0])
        server.settimeout(PATIENCE_S)
        return caller, server

    def expect_held(self):
        assert [message["kind"] for message in until(self.relay.held, PATIENCE_S)] == ["MsgVote"]


@pytest.fixture
def network():
    with contextlib.ExitStack() as stack:
        yield Network(stack)


def expect(receiver, data):
    with receiver.makefile("rb") as stream:
        assert stream.read(len(data)) == data


def transmit(sender, receiver, data):
    sender.sendall(data)
    expect(receiver, data)


@pytest.mark.parametrize("service", [b"", b"\x01"])
def test_the_first_message_of_a_library_is_held_and_other_connections_go_on(network, service):
    (_, join), (_, joined) = post("/join", {"id": "n2"}, {})
    joiner, member = network.connect()
    transmit(joiner, member, join)

    caller, server = network.connect()
    transmit(caller, server, service)
    caller.sendall(HASHICORP_VOTE)
    network.expect_held()
    transmit(member, joiner, joined)

    network.relay.load()
    expect(server, HASHICORP_VOTE)
    transmit(server, caller, b"\xa0\x82\xa7Granted\xc3\xa4Term\x03")
    transmit(caller, server, HASHICORP_VOTE)


def test_the_streams_of_etcds_transport_are_recognized(network):
    caller, server = network.connect()
    transmit(caller, server, stream_request())
    transmit(server, caller, STREAM_ANSWER)
    server.sendall(chunk(frame(raftpb(5, term=3))))
    network.expect_held()


@pytest.mark.parametrize("path", ["/raft", "/raft/vote"])
def test_json_on_a_path_like_etcds_is_read_by_names(network, path):
    caller, _ = network.connect()
    caller.sendall(post(path, VOTE, {})[0][1])
    network.expect_held()


@pytest.mark.slow
def test_a_late_request_is_followed_by_the_end_of_its_connection(network):
    (_, request), _ = post("/vote", VOTE, {})
    caller, server = network.connect()
    caller.sendall(request)
    caller.close()
    network.expect_held()

    network.relay.load()
    expect(server, request)
    assert server.recv(1) == b""


def test_a_rule_that_the_library_does_not_support_is_reported(network):
    network.relay.load("twice: MsgVote duplicate")
    transmit(*network.connect(), HASHICORP_VOTE)
    (reason,) = network.relay.counters()["rules"]["twice"]["unable"]
    assert "duplicate is impossible with hashicorp-raft" in reason


@pytest.mark.slow
@pytest.mark.parametrize(
    ("opening", "response"),
    [
        (b"GET /events HTTP/1.1\r\n\r\n", b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"),
        (b"GET /events HTTP/1.1\r\n\r\n", b"HTTP/1.0 200 OK\r\n\r\n"),
        (b"POST /events HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n", b""),
        (b"RAFT", b"OK"),
    ],
)
def test_a_stream_that_cannot_be_edited_passes_and_counts_as_unread(network, opening, response):
    caller, server = network.connect()
    transmit(caller, server, opening)
    transmit(server, caller, response)
    transmit(server, caller, chunk(bytes(2000)))
    transmit(caller, server, chunk(b"more"))
    assert reach_of(make_counters(network.relay.counters())).blind
