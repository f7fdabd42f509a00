"""The timeline's changes of members and leadership transfers, and its clock."""

import json
from pathlib import Path

import msgpack
import pytest

from raftmon.driver.analysis.messages.milestones import find_milestones
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.driver.analysis.messages.recordings import announce, record
from tests.monitor.raft.wire import Wire, message


def test_a_sole_voter_adds_and_promotes_a_learner(tmp_path):
    decode_capture(Path(__file__).with_name("data") / "first-learner.pcap.gz", tmp_path / "messages.sqlite")
    assert [milestone.text for milestone in find_milestones(open_store(tmp_path / "messages.sqlite"))] == [
        "n1 sends entry 16, committed earlier: add n2 as a learner  [packet 46]",
        "n1 appends entry 18: make n2 a voter  [packet 664]",
    ]


def test_a_transfer_is_shown_even_if_no_election_follows(tmp_path):
    connection = record(tmp_path, message("MsgTimeoutNow"), message("MsgTimeoutNow", target="n3"), dropped=(1,))
    assert [milestone.text.partition("  [")[0] for milestone in find_milestones(connection)] == [
        "n1 begins a leadership transfer to n2 (MsgTimeoutNow), which a rule drops",
        "n1 begins a leadership transfer to n3 (MsgTimeoutNow)",
    ]


def test_the_folder_of_an_attached_monitor_has_the_clock_of_its_report(tmp_path):
    (tmp_path / "monitor-config.json").write_text(json.dumps({"mode": "attach", "hosts": [], "monotonic_ns": 123}))
    record(tmp_path, announce("n1", "n2", 2, 0))
    assert Recording.open(tmp_path).zero == (123, "the monitor's start")


def configure(index, *servers):
    """Return the append of a configuration of hashicorp/raft. A server is its number and its suffrage."""
    listed = [{"Address": f"10.77.{number}.2:8300", "ID": "x", "Suffrage": suffrage} for number, suffrage in servers]
    entry = {"Index": index, "Term": 2, "Type": 5, "Data": msgpack.packb({"Servers": listed})}
    return b"\x00" + msgpack.packb({"Addr": "10.77.1.2:8300", "Entries": [entry], "Term": 2, "PrevLogEntry": index - 1})


def test_a_list_of_all_members_is_shown_as_the_change_from_the_last_list(tmp_path):
    wire = Wire(Decoder())
    lists = [[(1, 0), (2, 0), (3, 0)], [(1, 0), (2, 0)], [(1, 0), (2, 0), (3, 1)], [(1, 0), (2, 0), (3, 0)], [(1, 0)]]
    for index, servers in enumerate(lists, start=1):
        wire.client(configure(index, *servers))
    milestones = find_milestones(record(tmp_path, *wire.messages), {"10.77.1.2": "n1", "10.77.3.2": "n3"})
    assert [milestone.text.partition(": ")[2].partition("  [")[0] for milestone in milestones] == [
        "set the members to n1 (voter), 10.77.2.2:8300 (voter), n3 (voter)",
        "remove n3",
        "make n3 a learner",
        "make n3 a voter",
        "set the members to n1 (voter)",  # two changes, so an entry is missing
    ]


@pytest.mark.parametrize("content", [7, {"Servers": 7}, {"Servers": [7]}, {"Servers": [{"Suffrage": 0, "Address": 7}]}])
def test_a_list_of_members_that_is_not_understood_names_no_node(tmp_path, content):
    entry = {"Index": 2, "Term": 2, "Type": 5, "Data": msgpack.packb(content)}
    wire = Wire(Decoder())
    wire.client(b"\x00" + msgpack.packb({"Addr": "10.77.1.2:8300", "Entries": [entry], "Term": 2, "PrevLogEntry": 1}))
    (milestone,) = find_milestones(record(tmp_path, *wire.messages))
    assert "appends entry 2: change the members" in milestone.text
