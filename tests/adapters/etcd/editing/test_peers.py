"""Messages that are posted to an etcd node by hand."""

import socket
import struct
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from raftmon.adapters.etcd.editing.agent import EtcdPeers
from tests.monitor.raft.wire import A, Wire, stream_request

_MEMBERS = b'[{"name":"n1","id":1},{"name":"n2","id":2}]'


class _Node(BaseHTTPRequestHandler):
    """A node that closes the connection after each message, and lists the members that ``server.members`` names."""

    protocol_version = "HTTP/1.1"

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
        serving = threading.Thread(target=server.serve_forever)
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
    packet = bytearray(Wire().packet("client", stream_request().replace(b"Host", b"X-Server-Version: 3.7.0\r\nHost")))
    packet[16:20] = socket.inet_aton(address)
    packet[22:24] = port.to_bytes(2, "big")
    header = struct.pack("<IHHiIIIIIII", 0xA1B2C3D4, 2, 4, 0, 0, 65535, 101, 0, 0, len(packet), len(packet))
    (tmp_path / "packets.pcap").write_bytes(header + packet)

    with socket.socket() as closed:
        closed.bind((address, 0))
        presumed = {"n1": node.server_address if is_port_known else closed.getsockname()}
        with pytest.raises(OSError, match=r"refused|does not speak"):
            EtcdPeers(presumed).post("n1", b"lost")

        peers = EtcdPeers(presumed, tmp_path / "packets.pcap")
        peers.post("n1", lambda ids: b"to %d" % ids["n1"])
        peers.close()
    assert (node.posted, node.cluster) == ([b"to %d" % A], "1")
