"""The codec ``raft`` reads the usual names and envelopes, and leaves properties unchecked if it is in doubt."""

import base64
import contextlib
import json

import pytest

from raftmon.driver.analysis.verdict.invariants import Invariants
from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.history import History
from raftmon.monitor.message_rules.spliced_connection import UnitReader
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.packets.view import ACK, SYN
from raftmon.monitor.raft.codecs.by_names.entries import EntryReader, encode_entry
from raftmon.monitor.raft.codecs.table import all_codecs, codec_of, load_named_codec
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.raft.inferences import PARTIAL_ACKS
from raftmon.monitor.recorder.message_sink import MessageRecord
from raftmon.setup.errors import InputError
from raftmon.setup.util.marked_values import mark_value
from raftmon.systems import raft_by_names
from tests.monitor.raft.codecs.talks import broken_promises, decoded
from tests.monitor.raft.wire import Wire

VOTE = {"term": 3, "candidateId": 1, "lastLogIndex": 0, "lastLogTerm": 0}
ACCEPTED = {"term": 3, "success": True}


def append(previous=0, previous_term=0, terms=(3,), commit=0, **more):
    entries = [{"term": term, "command": "x"} for term in terms]
    position = {"prevLogIndex": previous, "prevLogTerm": previous_term, "leaderCommit": commit}
    return {"term": 3, **position, "entries": entries, **more}


def asks(content):
    return "client", json.dumps(content).encode() + b"\n"


def answers(content):
    return "server", asks(content)[1]


def post(path, request, response):
    starts = (f"POST {path} HTTP/1.1", "HTTP/1.1 200 OK")
    return [
        (side, f"{start}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
        for start, (side, body) in zip(starts, (asks(request), answers(response)), strict=True)
    ]


def read(talk, **settings):
    decoder, messages = decoded(load_named_codec(raft_by_names(**settings)), talk)
    assert not decoder.taps.unparsed, decoder.taps.why
    return messages, decoder.taps.inferences


@pytest.mark.parametrize(
    "content",
    [
        VOTE,
        {"type": "request_vote", "current_term": "3", "last_log_idx": 0, "last_log_term": 0},
        {"src": "n1", "dest": "n2", "body": {"type": "request_vote", "msg_id": 1, **VOTE}},
        {"RequestVote": {"Term": 3}},
        {"type": 1, "payload": base64.b64encode(json.dumps(VOTE).encode()).decode()},
        {"method": "Raft.RequestVote", "params": [VOTE], "id": 0},
        {"kind": "VoteRequest", "term": 3, "last_log": {"index": 0, "term": 0}},
    ],
)
def test_a_request_is_found_in_its_envelope(content):
    messages, inferences = read([asks(content)])
    assert [(message.kind, message.term) for message in messages] == [("MsgVote", 3)]
    assert not inferences.doubts


@pytest.mark.parametrize("first", [0, 1, 2])
def test_the_first_index_is_learned_and_a_response_gets_the_index_of_its_request(first):
    talk = post("/append", append(0, terms=()), ACCEPTED)  # a heartbeat whose fields are not filled in
    talk += post("/append", append(first - 1, commit=first - 1), ACCEPTED)
    talk += post("/append", append(first, 3, (3, 3), commit=first), ACCEPTED)
    messages, inferences = read(talk)
    assert [(message.index, message.commit) for message in messages[2:]] == [(0, 0), (1, 0), (1, 1), (3, 0)]
    assert inferences.facts["first index"] == [str(first)]


def test_responses_with_ids_may_come_in_any_order():
    talk = [asks(append(msg_id=1)), asks(append(terms=(3, 3), msg_id=2))]
    talk += [answers({**ACCEPTED, "in_reply_to": number}) for number in (1, 2)]
    messages, inferences = read(talk)
    assert [message.index for message in messages[2:]] == [1, 2]
    assert not inferences.doubts


@pytest.mark.parametrize(("more", "is_doubted"), [({}, True), ({"matchIndex": 1}, False)])
def test_a_response_that_fits_several_requests_needs_an_index(more, is_doubted):
    _, inferences = read([asks(append()), asks(append(terms=(3, 3))), answers(ACCEPTED | more)])
    assert inferences.is_doubted("commit_majority") == is_doubted
    assert not inferences.is_doubted("one_vote")


def acknowledged(field, stated, **settings):
    """Return the index and the extra of the responses to three appends of one entry, which have this field."""
    talk = []
    for previous, value in enumerate(stated):
        talk += post("/append", append(previous, 3 if previous else 0), ACCEPTED | {field: value})
    return [(message.index, message.extra) for message in read(talk, **settings)[0][1::2]]


@pytest.mark.parametrize(
    ("stated", "indexes"),
    [((1, 1, 2), [1, 1, 2]), ((1, 9, 9), [1, 2, 3]), ((0, 0, 0), [1, 2, 3]), ((0, 1, 2), [1, 2, 3])],
    ids=["stored later", "beyond the append", "unused", "numbered otherwise"],
)
def test_a_response_acknowledges_no_more_than_its_match_index_once_that_is_understood(stated, indexes):
    assert acknowledged("matchIndex", stated) == [(index, None) for index in indexes]


def test_a_field_that_the_user_calls_match_index_counts_at_once():
    assert acknowledged("upto", (0, 1), fields={"upto": "matchIndex"}) == [(0, None), (1, None)]


@pytest.mark.parametrize(
    ("field", "stated"),
    [("last_log_index", (1, 1)), ("LastLog", (1, 1)), ("storedIndex", ("1", "1")), ("next", (2, 2))],
)
def test_the_end_of_a_log_below_the_append_proves_no_more_and_the_leader_may_count_all(field, stated):
    assert acknowledged(field, stated) == [(1, None), (1, {"append_end": 2})]


@pytest.mark.parametrize(
    ("is_elected", "commit", "last"),
    [(True, 2, (3, None)), (True, 1, (2, {"append_end": 3})), (False, 2, (2, {"append_end": 3}))],
    ids=["the leader ignores it", "the leader counts it", "the leader may be the only voter"],
)
def test_the_end_of_a_log_before_the_append_acknowledges_the_append(is_elected, commit, last):
    talk = post("/vote", VOTE, {"term": 3, "voteGranted": is_elected})
    for request, end in ((append(), 0), (append(1, 3, ()), 1), (append(1, 3), 1), (append(2, 3, commit=commit), 2)):
        talk += post("/append", request, ACCEPTED | {"lastLogIndex": end})

    messages, inferences = read(talk)

    assert (messages[-1].index, messages[-1].extra) == last
    assert PARTIAL_ACKS in inferences.facts


def test_rules_see_the_index_of_a_response_on_another_connection():
    codec = load_named_codec()
    reader = UnitReader(codec)
    for source, target, content in (("n1", "n2", append(msg_id=1)), ("n2", "n1", ACCEPTED | {"in_reply_to": 1})):
        flow = Flow(source, 40_000, target, 7001, True, True)
        reader.taps_for(codec, flow, flow.reverse)[0].data(asks(content)[1], 0)
    assert [(message.kind, message.index) for message in reader.read] == [("MsgApp", 0), ("MsgAppResp", 1)]


def test_pre_votes_and_groups_are_no_ordinary_votes():
    messages, _ = read(post("/vote", VOTE | {"pre_vote": True, "group_id": 7}, {"term": 2, "granted": True}))
    assert [(message.kind, message.group) for message in messages] == [("MsgPreVote", "7"), ("MsgPreVoteResp", "7")]


def test_receipts_and_requests_of_clients_are_no_messages():
    talk = post("/append", {"key": "k", "value": "v"}, {"success": True}) + post("/vote", VOTE, {"ok": True})
    messages, inferences = read(talk)
    assert [message.kind for message in messages] == ["MsgVote"]
    assert not inferences.doubts


def test_a_leader_whose_votes_are_not_recognised_is_not_accused():
    _, inferences = read(post("/vote", VOTE, "yes") + post("/append", append(), ACCEPTED))
    assert inferences.is_doubted("leader_majority")


def test_an_entry_may_be_a_list_with_its_term():
    (message,), inferences = read([asks(append() | {"entries": [[2, "x"], ["y", 3]]})])
    assert [(entry.index, entry.term) for entry in message.entries] == [(1, 2), (2, 3)]
    assert not inferences.doubts


def test_unknown_names_are_read_after_a_correction():
    talk = post("/poll", {"term": 3, "upto": 0, "lastLogTermX": 0}, {"term": 3, "aye": True})
    assert read(talk)[1].is_doubted("leader_majority")

    fields = {"upto": "lastLogIndex", "lastLogTermX": "lastLogTerm", "aye": "voteGranted"}
    messages, inferences = read(talk, fields=fields, messages={"/poll": "RequestVote"})
    assert [(message.kind, message.reject) for message in messages] == [("MsgVote", False), ("MsgVoteResp", False)]
    assert not inferences.doubts


def check(talk, folder, **settings):
    codec = load_named_codec(raft_by_names(**settings))
    record = MessageRecord(folder / "m.sqlite", {"10.77.1.2": "n1", "10.77.2.2": "n2"}, live=True, codecs=(codec,))
    wire = Wire()
    packets = [wire.packet("client", b"", SYN, 999), wire.packet("server", b"", SYN | ACK, wire.seq["server"] - 1)]
    for side, payload in talk:
        packets.append(wire.packet(side, payload))
        wire.seq[side] += len(payload)
    for number, packet in enumerate(packets, 1):
        record.packet(number, number, packet, None, True)
    record.finish()
    with contextlib.closing(open_store(folder / "m.sqlite")) as connection:
        return Invariants(connection).check(History([]))


@pytest.mark.parametrize(
    ("response", "fields", "valid", "text"),
    [
        ({"voteGranted": True}, {}, Valid.YES, "no Raft invariant violated"),
        ({"term": 4, "voteGranted": True}, {}, Valid.NO, "vote_asked"),
        ({"aye": True}, {}, Valid.UNKNOWN, 'fields.aye = "voteGranted"'),
        ({"aye": True}, {"aye": "voteGranted"}, Valid.YES, "no Raft invariant violated"),
    ],
)
def test_a_field_that_is_not_understood_breaks_no_rule(tmp_path, response, fields, valid, text):
    talk = post("/vote", VOTE, {"term": 3, **response}) + post("/append", append(), ACCEPTED)
    result = check(talk, tmp_path, fields=fields)
    assert result.valid is valid
    assert text in result.sentence
    assert "transport: HTTP; messages: vote as RequestVote" in result.details["inferred"]


@pytest.mark.parametrize("flag", [False, True])
def test_an_unknown_flag_matters_once_it_is_set(flag):
    assert read([asks(VOTE | {"dryRun": flag})])[1].is_doubted("one_vote") == flag


def test_the_new_value_of_a_compare_and_set_is_found_in_any_order():
    reader = EntryReader()
    first, second, third = (mark_value("k", number) for number in (1, 2, 3))
    commands = [base64.b64encode(f"put {first}".encode()), f"cas {first} {second}", f"cas {third} {second}"]
    operations = [operation for text in commands for operation in reader.read(0, encode_entry({"command": text}))]
    assert [(each.name, each.value) for each in operations] == [("put", b"1"), ("cas", b"2"), ("cas", b"3")]


def test_an_adapter_selects_the_codec_with_its_settings():
    speaks = raft_by_names(first_index=0)
    assert codec_of("mine", all_codecs(), speaks).settings == speaks
    assert codec_of("mine", all_codecs(["raft"])).name == "raft"
    assert codec_of("mine", all_codecs()) is None
    with pytest.raises(InputError, match=r"fields\.x is 'prevIndex'; did you mean"):
        raft_by_names(fields={"x": "prevIndex"})


@pytest.mark.slow
def test_it_keeps_the_contract(tmp_path):
    talk = post("/vote", VOTE, {"term": 3, "voteGranted": True}) + post("/append", append(), ACCEPTED)
    assert broken_promises(load_named_codec(), talk, tmp_path) == []


@pytest.mark.parametrize("over_http", [True, False])
@pytest.mark.parametrize("depth", [*range(850, 1030, 30), 5000])
def test_a_deeply_nested_entry_costs_at_most_its_own_message(depth, over_http):
    """At some of these depths the parser succeeds, and Python's limit on recursion stops a later step."""
    talk = []
    for index, command in enumerate(["1", '{"a":' * depth + "1" + "}" * depth, "3"]):
        body = json.dumps(append(index, 3 if index else 0)).replace('"x"', command).encode() + b"\n"
        head = b"POST /append HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % len(body) if over_http else b""
        talk += [("client", head + body), post("/", {}, ACCEPTED)[1] if over_http else answers(ACCEPTED)]

    decoder, messages = decoded(load_named_codec(raft_by_names()), talk)
    indexes = [message.index for message in messages if message.kind == "MsgApp"]
    assert indexes == ([0, 2] if decoder.taps.unparsed else [0, 1, 2])


def test_an_entry_too_deep_to_search_has_an_unknown_operation():
    (operation,) = EntryReader().read(0, b'{"a":' * 100_000 + b"1" + b"}" * 100_000)
    assert (operation.name, operation.effect) == ("opaque", "")


@pytest.mark.parametrize(
    ("wrong", "finding", "line"),
    [
        (
            append(4, 3, entries=[{"term": 3, "index": 1}]),
            "index 1, where prevLogIndex and earlier entries imply 5",
            "fields.index",
        ),
        (append(-1, 3), "the entry 0, before the first index", "first_index = 0"),
    ],
)
def test_contradicting_numbers_name_the_message_the_server_and_the_file(wrong, finding, line):
    first = append(entries=[{"term": 3, "index": 1}])
    _, inferences = read([asks(first), answers(ACCEPTED), asks(wrong), answers(ACCEPTED)] * 2)

    (doubt,) = (doubt for doubt in inferences.doubts.values() if finding in doubt.reason)
    assert doubt.reason.startswith("AppendEntries ")
    assert "of term 3" in doubt.reason
    assert doubt.advice.startswith("either the server is wrong, or the file")
    assert line in doubt.advice
