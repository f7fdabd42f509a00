"""A dropped message is late if its receiver acknowledged its bytes, and otherwise lost."""

from __future__ import annotations

import json
import struct
import subprocess

import pytest

from raftmon.driver.analysis.messages.arrivals import Arrival, Arrivals, Fate, follow_dropped
from raftmon.driver.cli import main
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.packets.view import ACK, RST, SYN, ip_packet
from raftmon.monitor.raft.database.query import Filter, select_messages
from tests.driver.analysis.messages.recordings import announce, record
from tests.support.command_line import command_line

TCP = 6
HEADER_WORDS = 5
FIRST_BYTE = (1 << 32) - 5  # the sequence numbers wrap around within the first segment


def segment(source: int, target: int, *, seq: int = 0, ack: int = 0, size: int = 0, flags: int = ACK) -> bytes:
    header = struct.pack(">HHIIBB6x", source, target, seq, ack, HEADER_WORDS << 4, flags)
    return ip_packet(bytes([10, 0, 0, source, 10, 0, 0, target]), TCP, header + bytes(size))


def follow(*responses: bytes, last_packet: int | None = 2) -> dict[int, Arrival]:
    """Return the fates of a dropped segment and of the next one, which passed."""
    segments = [segment(1, 2, seq=FIRST_BYTE, size=10), segment(1, 2, seq=5, size=10), *responses]
    packets = [CapturedPacket(number, number * 100, data) for number, data in enumerate(segments, start=1)]
    return follow_dropped(packets, {1}, last_packet)


def test_an_acknowledgement_delivers_the_dropped_segment_and_the_one_behind_it():
    fates = follow(segment(2, 1, ack=FIRST_BYTE), segment(2, 1, ack=15), segment(1, 2, seq=15, size=10))
    assert fates == {1: Arrival(Fate.LATE, 300), 2: Arrival(Fate.LATE, 200)}


@pytest.mark.parametrize(
    "responses",
    [
        pytest.param([segment(2, 1, ack=4)], id="a part"),
        pytest.param([segment(3, 1, ack=15)], id="another connection"),
        pytest.param([segment(2, 1, ack=15, flags=RST | ACK)], id="a reset"),
        pytest.param([segment(1, 2, flags=SYN), segment(2, 1, ack=15)], id="the same ports again"),
    ],
)
def test_other_acknowledgements_deliver_nothing(responses):
    assert follow(*responses) == {1: Arrival(Fate.LOST), 2: Arrival(Fate.LOST)}


@pytest.mark.parametrize("last_packet", [None, 9])
def test_incomplete_packets_prove_no_loss(last_packet):
    assert follow(last_packet=last_packet)[1] == Arrival(Fate.UNKNOWN)


@pytest.mark.parametrize(("shift", "fate"), [(0, Fate.LOST), (-3, Fate.UNKNOWN), (30, Fate.UNKNOWN)])
def test_the_acknowledgements_of_a_spliced_stream_prove_nothing(shift, fate):
    segments = [
        segment(1, 2, seq=0, size=10),
        segment(2, 1, ack=10),
        segment(1, 2, seq=10, size=10),
        segment(1, 2, seq=20, size=10),
        segment(2, 1, ack=20 + shift),
    ]
    packets = [CapturedPacket(number, number, data) for number, data in enumerate(segments, start=1)]
    assert follow_dropped(packets, {4}, 4) == {4: Arrival(fate)}


SCENARIO = """
from raftmon.scenario import Scenario

SCENARIO = Scenario(system="etcd", affected=("etcd@3.5.30",), leader="n1", options={"election_ms": 4000})
DROPPED = "SELECT id FROM messages WHERE target = ? AND delivered = 0"


def play(stage):
    for node in ("n2", "n3"):
        with stage.monitor.rule(f"n1->{node} drop"):
            stage.write("n1", node, 1)
            stage.until(lambda: stage.ask_wire(DROPPED, node), "a dropped message")
            if node == "n3":
                stage.cluster.kill(node)
        stage.read("n2", node)
    return "done"
"""


@pytest.mark.servers
def test_a_cut_loses_messages_only_to_the_node_that_died_before_the_heal(tmp_path, capsys):
    (tmp_path / "cuts.py").write_text(SCENARIO)
    subprocess.run(command_line("reproduce", tmp_path / "cuts.py", "--repeat", 1, "--store", tmp_path), check=True)
    command = ["messages", "--store", str(tmp_path), "--format", "json", "--from", "n1"]

    assert main([*command, "--lost"]) == 0
    assert {message["to"] for message in json.loads(capsys.readouterr().out)} == {"n3"}

    assert main([*command, "--to", "n2", "--where", "delivered = 0"]) == 0
    assert {message["arrival"] for message in json.loads(capsys.readouterr().out)} == {"late"}


@pytest.mark.parametrize(
    ("comments", "arrivals_ms"),
    [
        ({}, [1, 2, 3]),
        ({1: "delay 20.000 ms, delay 200.000 ms", 2: "delay 220.000 ms"}, [221, 222, 3]),
        ({1: "delay 30.000 ms", 2: "delay 10.000 ms"}, [31, 31, 3]),
        ({1: "rate: held 5.000 ms, duplicate x1", 2: "waits its turn"}, [6, 6, 3]),
        ({1: "reorder, held 9 ms"}, [10, 10, 3]),
        ({1: "delay 40.000 ms\nmy own comment"}, [41, 41, 3]),
    ],
)
def test_a_message_arrives_after_its_delays_and_after_the_earlier_ones_of_its_stream(tmp_path, comments, arrivals_ms):
    connection = record(tmp_path, *(announce("n1", node, 2, 0) for node in ("n2", "n2", "n3")), comments=comments)
    writer = PcapngWriter(["n1->n2"], 0, "test")
    capture = tmp_path / "packets.pcapng"
    capture.write_bytes(writer.header + writer.packet(0, 1, segment(1, 2), comments.get(1, "")))

    arrivals = Arrivals(connection, capture)
    assert [arrivals.find_time_ns(row) / 1e6 for row in select_messages(connection, Filter())] == arrivals_ms
