"""A trace credits a node only with what happened to this very entry."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.driver.analysis.messages.arrivals import Arrivals
from raftmon.driver.analysis.messages.trace import NodeProgress, WriteTrace
from raftmon.driver.analysis.messages.writes import find_by_index
from raftmon.driver.cli import main
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.messages.recordings import MILLISECOND_NS, acknowledge, announce, append, record
from tests.monitor.raft.wire import message, put

CAPTURES = Path(__file__).parents[3] / "monitor" / "raft" / "data"


def trace_entry(connection, index):
    return WriteTrace(connection, find_by_index(connection, index)[0], Arrivals(connection, None, RunLog()))


def test_a_node_that_lost_the_append_neither_has_the_entry_nor_commits_it(tmp_path):
    connection = record(
        tmp_path,
        append("n1", "n2", 2, 5),
        append("n1", "n3", 2, 5),
        acknowledge("n2", "n1", 2, 4),
        acknowledge("n2", "n1", 2, 5),
        announce("n1", "n2", 2, 5),
        announce("n1", "n3", 2, 5),
        message("MsgAppResp", "n3", "n1", 2, index=5, reject=True),
        dropped=(2,),
    )
    trace = trace_entry(connection, 5)

    assert [step.message["id"] for step in trace.steps] == [1, 2, 4, 5]
    assert trace.nodes["n2"] == NodeProgress(MILLISECOND_NS, 4 * MILLISECOND_NS, 5 * MILLISECOND_NS)
    assert trace.nodes["n3"] == NodeProgress()


@pytest.mark.parametrize(("delay_ms", "received_ms"), [(5, 15), (50, 20)])
def test_a_delayed_append_arrives_no_later_than_its_acknowledgement(tmp_path, delay_ms, received_ms):
    messages = [append("n1", "n2", 2, 5), acknowledge("n2", "n1", 2, 5)]
    connection = record(tmp_path, *messages, comments={1: f"delay {delay_ms:.3f} ms"}, step_ms=10)

    assert trace_entry(connection, 5).nodes["n2"].received_ns == received_ms * MILLISECOND_NS


@pytest.mark.parametrize(("first_index_of_successor", "survives"), [(5, False), (6, True)])
def test_a_later_leader_commits_the_entry_only_if_its_log_has_it(tmp_path, first_index_of_successor, survives):
    connection = record(
        tmp_path,
        append("n1", "n2", 2, 5),
        append("n2", "n3", 3, first_index_of_successor),
        append("n3", "n2", 4, 9, after_term=3),
        acknowledge("n2", "n3", 4, 9),
        announce("n3", "n2", 4, 9),
    )
    trace = trace_entry(connection, 5)

    assert (trace.committed_by is not None) == survives
    assert (trace.nodes["n2"].acknowledged_ns is not None) == survives
    assert (trace.replaced_by is None) == survives


def test_a_proposal_that_no_leader_appended(tmp_path, capsys):
    proposal = message("MsgProp", "n2", "n1", 0, entries=[(0, 0, put(b"a=b", b"c"))])
    proposal.entries[0].reader = read_entry_data
    record(tmp_path, proposal, dropped=(1,))

    assert main(["messages", str(tmp_path), "--trace", "a=b=c"]) == 0
    assert capsys.readouterr().out.endswith("lost\n\nput a=b = c\nNo leader sent an entry for this proposal.\n")


@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        (["--trace", "k9=1"], "no recorded message carries such a write"),
        (["--trace", "index:5", "--term", "3"], "no recorded message carries such a write"),
        (["--trace", "op:1"], "needs a run with a history"),
        (["--trace", "index:5", "--kind", "MsgApp"], "leave out --kind"),
        (["--follow", "--format", "mermaid"], "leave out --follow"),
        (["--stats", "--format", "mermaid"], "no mermaid form"),
    ],
)
def test_what_cannot_be_answered_is_refused(tmp_path, capsys, options, complaint):
    record(tmp_path, append("n1", "n2", 2, 5))
    assert main(["messages", str(tmp_path), *options]) == 64
    assert complaint in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    "system",
    [
        "etcd-3.7.4",
        "dqlite-1.11.5",
        "hashicorp-raft-1.8.0",
        "kafka-4.1.1",
        "nats-2.15.1",
        "ovsdb-3.5.0",
        "pysyncobj-0.3",
        "zookeeper-3.9.3",
    ],
)
def test_an_entry_of_each_system_is_sent_acknowledged_and_committed(system, capsys):
    command = ["messages", str(CAPTURES / f"{system}.pcap.gz"), "--format", "json"]
    assert main([*command, "--where", "kind = MsgApp and entries > 0"]) == 0
    appends = json.loads(capsys.readouterr().out)
    index = appends[len(appends) // 4]["operations"][-1]["index"]

    assert main([*command, "--trace", f"index:{index}"]) == 0
    steps = "; ".join(step["step"] for step in json.loads(capsys.readouterr().out))
    assert steps.index("sends") < steps.index("acknowledges") < steps.index("announces")


def test_an_append_without_a_receiver_is_acknowledged_by_the_next_responses(capsys):
    capture = Path(__file__).parents[1] / "health" / "data" / "one-host-ports.pcap.zst"
    assert main(["messages", str(capture), "--trace", "k5"]) == 0
    assert [line.split() for line in capsys.readouterr().out.splitlines()[-3:]] == [
        ["127.0.0.1:12380", "–", "1.063", "–"],
        ["127.0.0.1:22380", "0.328", "leader", "1.158"],
        ["127.0.0.1:32380", "–", "0.984", "–"],
    ]
