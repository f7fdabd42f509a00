"""The recorded requests for streams show the ports and ids of the nodes."""

import struct

import pytest

from raftmon.adapters.etcd.editing.handshakes import Handshakes, read_handshakes
from raftmon.monitor.packets.view import ACK
from raftmon.monitor.splice.segments import OutgoingSegment, build
from tests.monitor.raft.wire import A, B, stream_request
from tests.monitor.splice.model import template

HOST = "10.0.0.1"


def request_to(address, port, member=A, prefix=b""):
    request = stream_request(server=member).replace(b"Host", b"X-Server-Version: 3.7.0\r\nHost")
    return build(template("10.0.0.9", address, 40000, port), OutgoingSegment(1, 1, ACK, 99, prefix + request, b""))


def write_capture(path, *packets):
    header = struct.pack("<IHHiIII", 0xA1B2C3D4, 2, 4, 0, 0, 65535, 101)
    records = [struct.pack("<IIII", 0, 0, len(packet), len(packet)) + packet for packet in packets]
    path.write_bytes(header + b"".join(records))
    return path


def test_nodes_at_one_address_differ_by_port_and_reading_ends_when_all_are_known(tmp_path):
    requests = [request_to(HOST, 2, B), request_to(HOST, 1, A), request_to(HOST, 1, member=99)]
    capture = write_capture(tmp_path / "packets.pcap", *requests)

    found = read_handshakes(capture, {"n1": (HOST, 1), "n2": (HOST, 2)})

    assert found == Handshakes({"n1": 1, "n2": 2}, {"n1": A, "n2": B}, "1", "3.7.0")


@pytest.mark.parametrize(("address", "prefix"), [("10.0.0.2", b""), (HOST, b"a value with ")])
def test_a_request_to_another_host_or_inside_other_data_shows_nothing(tmp_path, address, prefix):
    capture = write_capture(tmp_path / "packets.pcap", request_to(address, 1, prefix=prefix))

    assert read_handshakes(capture, {"n1": (HOST, 1)}) == Handshakes()
