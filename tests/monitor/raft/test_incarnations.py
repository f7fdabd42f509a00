"""A member that was replaced by an empty one is not accused of what the old one had promised."""

from __future__ import annotations

import dataclasses
import json
from pathlib import Path

import pytest

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.checks import MessageChecks
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.directory import Incarnations
from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.recorder.run_notes import RunNotes
from raftmon.setup.util.eventlog import open_event_log
from raftmon.setup.util.events import ClockBegan, NodeDataChanged, NodeStarted, RuleSignalled
from tests.monitor.raft.conformance.test_checker import ACK, FORGED, PIPELINE, append
from tests.monitor.raft.wire import DATA, STREAM_ANSWER, A, B, Wire, chunk, frame, message, raftpb, stream_request
from tests.support.run_logs import log_of_restarts

ACCUSING = ["vote_own", "vote_log", "term_remembered", "ack_kept", "one_role"]
"""Rules that hold something against a node which it said before."""


def broken(messages: list[RaftMessage], incarnations: Incarnations, restarts=dict) -> list[str]:
    incarnations.restarts = lambda: log_of_restarts(restarts())  # by default, no process has ended
    checker = ConformanceChecker({}, incarnations, variants_of())
    return sorted(found.invariant for one in messages for found in checker.feed(one))


def reopened(one: RaftMessage, opened_ns: int) -> RaftMessage:
    """The same on a connection that was opened then."""
    return dataclasses.replace(one, channel=dataclasses.replace(one.channel, stream=900, opened_ns=opened_ns))


@pytest.mark.parametrize("rule", ACCUSING)
def test_what_the_old_member_said_is_not_held_against_the_new_one(rule: str) -> None:
    *before, last = FORGED[rule]
    record = [*before, reopened(last, 8_000_000)]
    both = ["election_safety"] if rule == "one_role" else []
    assert broken(record, Incarnations()) == [*both, rule]
    for times in ([7_000_000], [1, 7_000_000]):
        assert broken(record, Incarnations(lambda times=times: {last.source: times})) == both
    assert broken(record, Incarnations(lambda: {"n9": [7_000_000], last.source: [9_000_000]})) == [*both, rule]


@pytest.mark.parametrize("rule", ["vote_log", "term_remembered", "ack_kept", "one_role"])
def test_a_foreign_capture_cannot_rule_out_a_new_disk_behind_a_new_connection(rule: str) -> None:
    *before, last = FORGED[rule]
    incarnations = Incarnations()
    incarnations.restarts = lambda: log_of_restarts({})
    checker = ConformanceChecker({}, incarnations, variants_of())
    for one in (*before, reopened(last, 8_000_000)):
        checker.feed(one)

    assert [violation.invariant for violation in checker.withdraw_unproven()] == [rule]
    assert "where a restart with a new disk would explain that n2" in checker.left_out[rule]


def test_a_node_that_contradicts_itself_on_one_connection_has_kept_its_disk() -> None:
    checker = ConformanceChecker({}, Incarnations(), variants_of())
    for one in FORGED["ack_kept"]:
        checker.feed(one)

    assert checker.withdraw_unproven() == []
    assert [violation.invariant for violation in checker.violations] == ["ack_kept"]


def test_the_old_member_s_last_words_are_not_held_against_the_new_one() -> None:
    """Its kernel sends them on after the new one has spoken."""
    record = [append(5, 10), append(5, 11), reopened(dataclasses.replace(ACK, index=10), 8_000_000)]
    late = [dataclasses.replace(ACK, index=12), dataclasses.replace(reopened(ACK, 8_000_000), reject=True)]
    assert broken([*record, *late], Incarnations(lambda: {"n2": [7_000_000]})) == []


@pytest.mark.parametrize(
    ("restarts", "violated"),
    [
        pytest.param({"n2": [1_000_000_000, 2_000_000_000]}, ["ack_kept"], id="restarted in between"),
        pytest.param({}, [], id="one process"),
        pytest.param(None, [], id="a capture without events"),
        pytest.param({"n2": [2_900_000_000]}, [], id="the kernel sends for a killed process"),
        pytest.param({"n2": [4_000_000_000, 5_000_000_000]}, [], id="restarted afterwards"),
        pytest.param({"n3": [1_000_000_000, 2_000_000_000]}, [], id="another node restarted"),
    ],
)
def test_a_rejection_may_wait_in_a_queue_until_its_sender_restarts(restarts, violated):
    """On a lossy link, etcd's pipeline sends old rejections long after its stream has acknowledged the entries."""
    rejection = message("MsgAppResp", "n2", "n1", 5, index=11, reject=True, at_ms=3_000)
    queued = reopened(dataclasses.replace(rejection, channel=PIPELINE), 3_000_000_000)
    assert broken([append(5, 10), ACK, queued], Incarnations(), lambda: restarts) == violated


def test_one_vote_a_term_is_one_of_each_member() -> None:
    votes = [message("MsgVote", one, "n2", 6) for one in ("n1", "n3")]
    votes += [message("MsgVoteResp", "n2", "n1", 6), reopened(message("MsgVoteResp", "n2", "n3", 6), 8_000_000)]
    assert broken(votes, Incarnations()) == ["one_vote"]
    assert broken(votes, Incarnations(lambda: {"n2": [7_000_000]})) == []


def test_etcd_s_new_member_has_another_id_under_the_same_name() -> None:
    decoder = Decoder({"10.77.1.2": "n1", "10.77.2.2": "n2"})
    for port, dialer in ((40000, B), (40001, B), (40002, 0xB2)):
        wire = Wire(decoder, port)
        wire.number = 10 * (port - 39999)
        wire.client(stream_request("message", dialer, A))
        wire.server(STREAM_ANSWER + chunk(frame(raftpb(8, to=dialer))))
        assert [one.target for one in wire.messages] == ["n2"]
    first, second, third = (one.opened_ns for one in decoder.channels)
    same = decoder.directory.incarnations.same
    assert (same("n2", first, second), same("n2", second, third), same("n2", third, third + 9)) == (True, False, True)
    assert same("n1", first, third)


def test_a_new_member_has_nothing_of_the_old_one_s_log() -> None:
    incarnations = Incarnations()
    checks = MessageChecks({}, incarnations, variants_of())
    incarnations.identify("n2", 1, 5)
    for one in (append(5, 10), ACK):
        checks.feed(one, None, True)
    assert checks.tracker.groups[""].nodes["n2"].match == 11
    incarnations.identify("n2", 2, 6)
    checks.feed(message("MsgHeartbeat", "n1", "n2", 5), None, True)
    assert checks.tracker.groups[""].nodes["n2"].match == 0


def test_a_live_etcd_member_that_was_replaced_within_half_a_second() -> None:
    """The leader probes the new n1 with the last entry that the old one had acknowledged."""
    decoder = Decoder({f"10.{net}.{i}.2": f"n{i}" for i in (1, 2, 3) for net in (77, 78)})
    messages: list[RaftMessage] = []
    for packet in read_capture(DATA / "etcd-3.4.23-replaced.pcap.gz"):
        messages += decoder.packet(packet.number, packet.time_ns, packet.data)
    ((replaced_ns, node),) = decoder.directory.incarnations.began()
    restarts = {node: [replaced_ns - 1, replaced_ns]}
    assert broken(messages, Incarnations(), lambda: restarts) == ["ack_kept"]
    assert broken(messages, decoder.directory.incarnations, lambda: restarts) == []


def test_members_that_share_a_name_are_shown_apart() -> None:
    """etcd calls every member "default" that is given no name."""
    directory = Decoder().directory
    directory.name(A, "default")
    directory.name(B, "default")
    assert directory.labels[A] == "default"
    assert directory.labels[B] == f"default/{B:x}"


def test_a_run_s_driver_notes_whose_data_are_other_ones(tmp_path: Path) -> None:
    log = open_event_log(tmp_path / "events.jsonl", "driver")
    notes = RunNotes(tmp_path / "events.jsonl").read_data_changes
    log.record(NodeStarted(node="n1"))
    assert notes() == {}
    log.record(NodeDataChanged(node="n3", time_ns=1_000))
    line = json.dumps({"event": NodeDataChanged.NAME, "node": "n2", "time_ns": 2_000}) + "\n"
    with (tmp_path / "events.jsonl").open("a") as file:
        file.write(line[:20])
    assert notes() == {"n3": [1_000]}
    with (tmp_path / "events.jsonl").open("a") as file:
        file.write(line[20:])
    assert notes()["n2"] == [2_000]
    assert RunNotes.beside(tmp_path / "packets.pcapng").read_data_changes() == {}
    (tmp_path / "config.json").write_text(json.dumps({"monotonic_ns": 500, "wall_ns": 10_500}))
    assert RunNotes.beside(tmp_path / "packets.pcapng").read_data_changes() == {"n3": [11_000], "n2": [12_000]}


def test_an_offset_moves_signals_like_other_events(tmp_path) -> None:
    log = open_event_log(tmp_path / "events.jsonl", "driver")
    log.record(ClockBegan(author="driver", at_ns=1, time_ns=1))
    log.record(RuleSignalled(node="n1", what="killed", rule="r1", packet_ns=9, done_ns=10))
    log.record(NodeStarted(node="n1", time_ns=20))
    (downtime,) = RunNotes(tmp_path / "events.jsonl", 100).read_restarts().downtimes
    assert (downtime.start_ns, downtime.stop_ns) == (110, 120)
