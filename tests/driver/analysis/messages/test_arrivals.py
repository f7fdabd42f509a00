"""When a message reached its receiver, if it did."""

from __future__ import annotations

import json
import subprocess

import pytest

from raftmon.driver.analysis.messages.arrivals import Arrivals
from raftmon.driver.cli import main
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.raft.database.query import Filter, select_messages
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.messages.recordings import announce, record
from tests.driver.storage.test_older_fates import segment
from tests.support.command_line import command_line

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

    arrivals = Arrivals(connection, capture, RunLog())
    assert [arrivals.find_time_ns(row) / 1e6 for row in select_messages(connection, Filter())] == arrivals_ms
