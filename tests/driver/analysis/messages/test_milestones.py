"""The timeline's changes of members and leadership transfers, and its clock."""

import json
from pathlib import Path

from raftmon.driver.analysis.messages.milestones import find_milestones
from raftmon.driver.analysis.messages.source import MessageSource
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.driver.analysis.messages.recordings import announce, record
from tests.monitor.raft.wire import message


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
    source = MessageSource(record(tmp_path, announce("n1", "n2", 2, 0)), tmp_path)
    assert (source.zero_ns, source.zero) == (123, "the monitor's start")
