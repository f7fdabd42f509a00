"""Messages that are posted to an etcd node by hand."""

import socket
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest

from raftmon.adapters.etcd.editing.agent import EtcdPeers, NoMemberListError, UnknownMemberError, copy_message
from raftmon.adapters.etcd.editing.pipeline import RefusedError
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from tests.adapters.etcd.editing.peer import PROPOSAL, started_again
from tests.adapters.etcd.editing.test_handshakes import request_to, write_capture
from tests.monitor.raft.wire import A, frame, message

_MEMBERS = b'[{"name":"n1","id":1},{"name":"n2","id":2}]'


class _Node(BaseHTTPRequestHandler):
    """A node that closes the connection after each message, and lists the members that ``server.members`` names."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        self._answer(self.server.members if self.path == "/members" else b'{"etcdserver":"3.5.16"}')

    def do_POST(self) -> None:
        self.server.posted.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.cluster = self.headers["X-Etcd-Cluster-Id"]
        self.send_response(204)
        self.end_headers()
        self.close_connection = True

    def _answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("X-Etcd-Cluster-Id", "7")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def node():
    with HTTPServer(("127.0.0.1", 0), _Node) as server:
        server.members, server.posted = _MEMBERS, []
        serving = threading.Thread(target=server.serve_forever, args=(0.002,))
        serving.start()
        yield server
        server.shutdown()
        serving.join()


def test_a_restarted_node_that_knows_no_members_yet_gets_its_message(node):
    peers = EtcdPeers({"n1": node.server_address, "n2": node.server_address})
    peers.post("n1", b"first")
    node.members = b"null"
    peers.post("n1", lambda ids: b"from %d" % ids["n2"])
    peers.close()
    assert node.posted == [b"first", b"from 2"]


@pytest.mark.parametrize("is_port_known", [True, False])
def test_a_server_with_only_the_transport_is_reached_as_its_peers_reached_it(node, tmp_path, is_port_known):
    address, port = node.server_address
    node.members = b"404 page not found"
    write_capture(tmp_path / "packets.pcap", request_to(address, port))

    with socket.socket() as closed:
        closed.bind((address, 0))
        presumed = {"n1": node.server_address if is_port_known else closed.getsockname()}
        with pytest.raises(OSError, match=r"refused|does not speak"):
            EtcdPeers(presumed).post("n1", b"lost")

        peers = EtcdPeers(presumed, tmp_path / "packets.pcap")
        peers.post("n1", lambda ids: b"to %d" % ids["n1"])
        peers.close()
    assert (node.posted, node.cluster) == ([b"to %d" % A], "1")


def test_a_capture_is_read_again_after_a_pause_until_it_has_all_nodes(node, tmp_path, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 100)
    monkeypatch.setattr("raftmon.adapters.etcd.editing.agent.time", clock)
    node.members = b"404 page not found"
    capture = tmp_path / "packets.pcap"
    peers = EtcdPeers({"n1": node.server_address}, capture)

    for _ in range(2):
        with pytest.raises(NoMemberListError):
            peers.learn("n1")
        write_capture(capture, request_to(*node.server_address))

    clock.monotonic = lambda: 103
    peers.learn("n1")
    assert peers.ids == {"n1": A}


def test_a_capture_does_not_hide_that_a_node_is_down(closed_port, tmp_path):
    capture = write_capture(tmp_path / "packets.pcap", request_to(*closed_port))

    with pytest.raises(ConnectionRefusedError):
        EtcdPeers({"n1": closed_port}, capture).learn("n1")


@pytest.fixture
def peers(peer):
    with closing(EtcdPeers({"n1": peer.address})) as peers:
        yield peers


def list_open(connections):
    return [connection for connection in connections if connection.fileno() >= 0]


def test_messages_share_one_connection_and_one_request_for_the_members(peer, peers, connections):
    peers.post("n1", b"first")
    peers.post("n1", b"second")

    assert peer.paths == ["/members", "/version", "/raft", "/raft"]
    assert len(list_open(connections)) == 1

    peers.close()
    assert list_open(connections) == []


def test_a_connection_sends_at_once_and_does_not_wait_forever(peers):
    with peers.connect("n1") as connection:
        assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        assert connection.gettimeout() == 2


def test_a_member_is_found_by_its_url_whatever_its_name(peer, peers):
    peer.members = {"infra": 1, "other port": 2, "other address": 3}
    peer.urls = {
        "infra": ["http://127.0.0.1:no-port", f"http://127.0.0.1:{peer.port}"],
        "other port": [f"http://127.0.0.1:{peer.port - 1}"],
        "other address": [f"http://127.0.0.2:{peer.port}"],
    }

    peers.learn("n1")

    assert peers.ids == {"n1": 1, "other port": 2, "other address": 3}


@pytest.mark.parametrize(("source", "target"), [("n1", "n9"), ("n9", "n1")])
def test_a_message_with_an_unknown_end_is_not_sent(peers, source, target):
    with pytest.raises(UnknownMemberError):
        peers.post("n1", copy_message(message("MsgVote", source), target))


def test_a_refused_first_message_is_not_repeated(peer, peers, connections):
    peer.refuses = 8

    with pytest.raises(RefusedError, match="403 Forbidden"):
        peers.post("n1", b"7")

    assert (peer.paths.count("/raft"), list_open(connections)) == (1, [])


def test_a_replaced_member_gets_a_message_with_its_new_id(peer, peers):
    peers.post("n1", b"first")

    with started_again(peer, member=8) as again:
        peers.post("n1", lambda ids: b"%d" % ids["n1"])

    assert again.got == [b"8"]


def test_a_snapshot_is_followed_by_its_database_and_gets_more_time(peer, peers, connections):
    database = SnapshotDatabase(100)
    database.append(b"database")

    peers.post("n1", b"snap", database)

    assert (peer.paths[-1], peer.got) == ("/raft/snapshot", [frame(b"snap") + b"database"])
    assert connections[-1].gettimeout() == 60


def test_only_the_newest_proposals_wait_for_a_leader(peers, connections, monkeypatch):
    monkeypatch.setattr("raftmon.adapters.etcd.editing.agent._MAX_PROPOSALS", 2)

    for _ in range(3):
        peers.post("n1", PROPOSAL)
    assert list_open(connections) == connections[-2:]

    peers.close()
    assert list_open(connections) == []


def test_the_connection_of_an_answered_proposal_is_closed(peer, peers, connections):
    peer.led.set()

    for _ in range(3):
        peers.post("n1", PROPOSAL)
        (waiting,) = list_open(connections)
        assert waiting.recv(1, socket.MSG_PEEK)

    assert peer.got == [PROPOSAL] * 3
