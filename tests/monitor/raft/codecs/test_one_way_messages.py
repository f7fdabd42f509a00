"""The codec ``raft`` reads one-way messages in any style and order, and never accuses a correct Raft."""

import functools
import itertools
import re
from random import Random

import pytest

from raftmon.monitor.raft.codecs.by_names.reader import Envelope, NamedReader
from raftmon.monitor.raft.codecs.table import load_named_codec
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.inferences import Inferences, list_corrections, list_message_types
from raftmon.monitor.raft.message import Channel
from raftmon.setup.plugins.raft_wire import parse_settings, raft_by_names
from raftmon.setup.util.toml_files import parse_toml
from tests.monitor.raft.codecs.one_way_styles import CORRECTED, UNDERSTOOD, PreVotingModel, RaftRs
from tests.monitor.raft.wire import message

pytestmark = pytest.mark.extended

SEEDS = (1, 2, 10)
STEPS = 800
OUT = ("n1", "n2")
BACK = ("n2", "n1")
ASK = {"term": 1, "lastLogIndex": 0, "lastLogTerm": 0}
APPEND = {"term": 1, "prevLogIndex": 0, "prevLogTerm": 0, "leaderCommit": 0, "entries": [{"term": 1}]}


def read_bodies(bodies, lines=(), *, typed=True):
    """Return the readings of (ends, body) pairs, and the inferences. ``lines`` are those of a TOML file."""
    inferences = Inferences()
    reader = NamedReader(parse_settings(raft_by_names(**parse_toml("\n".join(lines)))), inferences)
    readings = [reader.read(Envelope("gRPC", "/Raft/handle", ends, ends, False, typed), body) for ends, body in bodies]
    return readings, inferences


def read_conversation(style, sent, lines=()):
    return read_bodies([((each.source, each.target), style.write(each)) for each in sent], lines, typed=style.typed)


@functools.cache
def generate(seed, etcd_habits, wrong="", steps=STEPS):
    return list(PreVotingModel(Random(seed), wrong, etcd_habits=etcd_habits).run(steps))


def list_accusations(sent, readings, inferences):
    checker = ConformanceChecker(variants={"raft": load_named_codec().variant})
    for original, reading in zip(sent, readings, strict=True):
        if reading is not None:
            read = message(reading.kind, original.source, original.target, 0)
            for name, value in reading.fields.items():
                setattr(read, name, tuple(value) if name == "entries" else value)
            read.time_ns = original.time_ns
            opened_ns = original.channel.opened_ns
            read.channel = Channel(
                original.channel.stream, "peer", "raft", read.source, read.target, opened_ns=opened_ns
            )
            checker.feed(read)
    return [each.invariant for each in checker.violations if not inferences.is_doubted(each.invariant)]


def assert_read_as_sent(sent, readings):
    has_heartbeats = any(original.kind == "MsgHeartbeatResp" for original in sent)
    for original, reading in zip(sent, readings, strict=True):
        is_heartbeat = original.kind == "MsgApp" and not original.entries and not has_heartbeats
        kind = "MsgHeartbeat" if is_heartbeat else original.kind
        fields = reading.fields
        assert (reading.kind, fields["term"], fields.get("reject", False)) == (kind, original.term, original.reject)
        assert original.reject or fields.get("index", 0) == original.index, original


def list_advised_lines(inferences):
    return [line for advice in list_corrections(inferences.to_meta()) for line in re.findall("`(.*?)`", advice)]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", UNDERSTOOD)
def test_a_correct_raft_is_read_as_sent_and_not_accused(name, seed):
    style = UNDERSTOOD[name]
    sent = generate(seed, style.etcd_habits)
    readings, inferences = read_conversation(style, sent)

    assert any(each.commit for each in sent)
    assert not inferences.doubts
    assert_read_as_sent(sent, readings)
    assert list_accusations(sent, readings, inferences) == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", CORRECTED)
def test_pasted_advice_leads_to_the_right_reading_and_no_step_accuses(name, seed):
    sent = generate(seed, False)
    lines = []
    while True:
        readings, inferences = read_conversation(CORRECTED[name], sent, lines)
        assert list_accusations(sent, readings, inferences) == [], lines
        if not inferences.doubts:
            break
        assert list_advised_lines(inferences), inferences.doubts
        lines += list_advised_lines(inferences)  # TOML refuses a key that is given twice

    assert 0 < len(lines) <= 4
    assert_read_as_sent(sent, readings)


@pytest.mark.parametrize("name", ["outcomes as types", "raft-rs"])
def test_a_raft_that_votes_for_any_log_is_accused(name):
    style = UNDERSTOOD[name]
    conversations = (generate(seed, style.etcd_habits, "votes for any log", 1500) for seed in range(20))
    assert any("vote_log" in list_accusations(sent, *read_conversation(style, sent)) for sent in conversations)


def list_orders(exchanges):
    """Yield each order of requests and responses in which the requests keep theirs, and a response follows its own."""
    for places in itertools.permutations(range(2 * len(exchanges))):
        requests, responses = places[::2], places[1::2]
        if list(requests) == sorted(requests) and all(map(int.__lt__, requests, responses)):
            yield [each for _, each in sorted(zip(places, itertools.chain(*exchanges), strict=True))]


@pytest.mark.parametrize("name", UNDERSTOOD)
def test_every_order_on_a_link_is_read_as_sent(name):
    def exchange(kind, acknowledged=0, **fields):
        return message(kind, *OUT, 1, **fields), message(kind + "Resp", *BACK, 1, index=acknowledged)

    first = exchange("MsgApp", 1, entries=[(1, 1, b"")])
    second = exchange("MsgApp", 2, index=1, log_term=1, entries=[(1, 2, b"")])
    third = exchange("MsgHeartbeat") if UNDERSTOOD[name].etcd_habits else exchange("MsgApp", 2, index=2, log_term=1)
    for exchanges in ((exchange("MsgPreVote"), exchange("MsgVote"), first), (first, second, third)):
        for sent in list_orders(exchanges):
            assert_read_as_sent(sent, read_conversation(UNDERSTOOD[name], sent)[0])


@pytest.mark.parametrize(("slow_voter", "is_doubted"), [(False, False), (True, True)])
def test_one_type_of_response_for_votes_and_pre_votes_is_doubted_if_it_fits_both(slow_voter, is_doubted):
    granted = {"VoteResponse": {"term": 1, "granted": True}}
    third = [(("n1", "n3"), {"PreVote": ASK})] * slow_voter
    bodies = [(OUT, {"PreVote": ASK}), *third, (BACK, granted), (("n1", "n3"), {"Vote": ASK}), (("n3", "n1"), granted)]
    readings, inferences = read_bodies(bodies)

    assert [reading.kind for reading in readings[-3:]] == ["MsgPreVoteResp", "MsgVote", "MsgVoteResp"]
    assert inferences.is_doubted("leader_majority") == is_doubted


def test_a_snapshot_and_a_read_index_of_raft_rs_are_read():
    snapshot = RaftRs().write(message("MsgSnap", *OUT, 3))
    snapshot["snapshot"] = {"data": b"", "metadata": {"conf_state": {"voters": [1, 2]}, "index": 9, "term": 2}}
    ack = RaftRs().write(message("MsgAppResp", *BACK, 3, index=9))
    read_index = RaftRs().write(message("MsgReadIndexResp", *OUT, 3, index=9))

    readings, inferences = read_bodies([(OUT, snapshot), (BACK, ack), (OUT, read_index)], ["first_index = 1"])

    assert readings[0].fields == {"snapshot_index": 9, "snapshot_term": 2, "term": 3}
    assert (readings[1].fields["index"], readings[2].kind, inferences.doubts) == (9, "MsgReadIndexResp", {})


@pytest.mark.parametrize(
    ("body", "name", "line"),
    [
        ({"Canvass": {"term": 1, "slot": 0}}, "Canvass", 'messages.Canvass = "RequestVote"'),
        ({"payload": {"poll": {"head": {"term": 1}}}}, "poll", 'messages.poll = "RequestVote"'),
        ({"lastCall": {"term": 1}}, "lastCall", 'messages.lastCall = "RequestVote"'),
        ({"batch": [{"Vote": ASK}, {"Vote": ASK}]}, "handle", 'messages.handle = "ignore"'),
        ([{"type": "Vote", **ASK}, {"type": "Append", **APPEND}], "handle", 'messages.handle = "ignore"'),
    ],
)
def test_an_unread_message_with_a_term_at_any_depth_is_listed_and_doubted(body, name, line):
    (reading,), inferences = read_bodies([(OUT, body)])

    (listed,) = list_message_types(inferences.to_meta())
    assert (reading, listed.name, listed.kind, listed.has_term) == (None, name, "", True)
    assert inferences.is_doubted("leader_majority")
    assert list_advised_lines(inferences) == [line]
    assert list_message_types(read_bodies([(OUT, body)], [line])[1].to_meta())[0].kind


def test_an_unread_message_without_a_term_is_only_listed():
    _, inferences = read_bodies([(OUT, {"type": "Forward", "key": "k"})])
    assert [(each.name, each.has_term) for each in inferences.types.values()] == [("Forward", False)]
    assert not inferences.doubts


def test_an_index_that_is_described_as_a_flag_gets_one_piece_of_advice():
    responses = [(BACK, {"AppendResponse": {"term": 1, "lastLogIndex": index}}) for index in range(2, 12)]
    _, inferences = read_bodies([(OUT, {"Append": APPEND}), *responses], ['fields.lastLogIndex = "success"'])
    assert list_advised_lines(inferences) == ['fields.lastLogIndex = "matchIndex"']
