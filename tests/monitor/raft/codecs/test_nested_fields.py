"""The codec ``raft`` reads nested fields and responses that are words, and its advice can be pasted."""

import re

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.setup.util.marked_values import mark_value
from raftmon.setup.util.toml_files import parse_toml
from tests.monitor.raft.codecs.test_by_names import ACCEPTED, VOTE, answers, append, asks, check, post, read

GRANTED = {"term": 3, "voteGranted": True}
ELECTION = post("/vote", VOTE, GRANTED)


def ballot(term, node, *, committed=True):
    return {"leader_id": {"term": term, "node_id": node}, "committed": committed}


def log_id(term, index):
    return {"leader_id": {"term": term, "node_id": 1}, "index": index}


def ranked_vote(node):
    request = {"vote": ballot(1, node, committed=False), "last_log_id": log_id(0, 0)}
    return post("/vote", request, {"Ok": {**request, "vote_granted": True, "last_log_id": None}})


def ranked_append(previous, positions, result, commit=None):
    entries = [{"log_id": position, "payload": {"Normal": mark_value("k", 7)}} for position in positions]
    request = {"vote": ballot(1, 1), "prev_log_id": previous, "entries": entries, "leader_commit": commit}
    return post("/append", request, result)


def summarize(messages):
    return [(each.kind, each.term, each.index, each.log_term, each.commit, each.reject) for each in messages]


def test_the_json_of_openraft_needs_no_setting(tmp_path):
    talk = ranked_vote(1)
    talk += ranked_append(log_id(0, 0), [log_id(1, 1)], {"Ok": "Conflict"})
    talk += ranked_append(None, [log_id(0, 0), log_id(1, 1)], {"Ok": "Success"})
    talk += ranked_append(log_id(1, 1), [], {"Ok": {"HigherVote": ballot(1, 3)}}, commit=log_id(1, 1))
    talk += ranked_append(log_id(1, 1), [], {"Err": {"Fatal": {"term": 9}}}, commit=log_id(1, 1))

    messages, inferences = read(talk)

    assert summarize(messages) == [
        ("MsgVote", 1001, 0, 0, 0, False),
        ("MsgVoteResp", 1001, 0, 0, 0, False),
        ("MsgApp", 1001, 0, 0, 0, False),
        ("MsgAppResp", 1001, 0, 0, 0, True),
        ("MsgApp", 1001, 0, 0, 0, False),
        ("MsgAppResp", 1001, 1, 0, 0, False),
        ("MsgHeartbeat", 1001, 1, 1001, 1, False),
        ("MsgAppResp", 1003, 0, 0, 0, True),
        ("MsgHeartbeat", 1001, 1, 1001, 1, False),
    ]
    assert [(entry.term, entry.index, entry.operations[0].value) for entry in messages[4].entries] == [(1001, 1, b"7")]
    assert not inferences.doubts
    assert check(talk, tmp_path).valid is Valid.YES


def test_two_candidates_of_one_term_are_ranked_by_their_ids():
    messages, _ = read(ranked_vote(1) + ranked_vote(2))
    assert [message.term for message in messages] == [1001, 1001, 1002, 1002]


def test_a_snapshot_may_be_a_tuple_of_arguments():
    arguments = [ballot(1, 1), {"last_log_id": log_id(1, 9), "last_membership": {"log_id": log_id(0, 0)}}, [1, 2]]
    talk = post("/snapshot", arguments, {"Ok": {"vote": ballot(1, 1)}})
    (snapshot, response), inferences = read(talk, first_index=1)
    assert (snapshot.snapshot_index, snapshot.snapshot_term, response.index, response.reject) == (9, 1001, 9, False)
    assert not inferences.doubts


@pytest.mark.parametrize("depth", [1, 2, 8])
@pytest.mark.parametrize("quote", ["", '"'])
def test_a_path_has_any_depth_and_may_end_early_in_null(depth, quote):
    position = {"a": 4, "b": 2}
    for _ in range(depth - 1):
        position = {"in": position}
    path = "at" + ".in" * (depth - 1)
    lines = f'fields.{quote}{path}.a{quote} = "prevLogIndex"\nfields.{quote}{path}.b{quote} = "prevLogTerm"'
    request = {"term": 3, "entries": [{"term": 3}], "commit": 0, "trace": 5}
    talk = post("/append", request | {"at": None}, ACCEPTED) + post("/append", request | {"at": position}, ACCEPTED)

    messages, inferences = read(talk, **parse_toml(lines))

    assert [(message.index, message.log_term) for message in messages[::2]] == [(0, 0), (4, 2)]
    assert not inferences.doubts


def replicate(write=append, accepted=ACCEPTED, refused=ACCEPTED | {"success": False}, path="/append"):
    """Return two accepted appends, a third that commits them, and a refused fourth."""
    talk = post(path, write(0, 0), accepted) + post(path, write(1, 3), accepted)
    return talk + post(path, write(2, 3, commit=2), accepted) + post(path, write(7, 3, commit=2), refused)


def nested_append(index, term, commit=0):
    entries = [{"stamp": {"by": {"round": 3}}, "command": "x"}]
    return {"term": 3, "after": {"by": {"term": term}, "slot": index}, "decided": {"upto": commit}, "items": entries}


UNKNOWN_FORMS = {
    "nested position": post("/vote", {"term": 3, "last": {"slot": 0, "by": {"round": 0}}}, GRANTED) + replicate(),
    "nested appends": ELECTION + replicate(nested_append),
    "paths": post("/poll", VOTE, GRANTED) + replicate(nested_append, path="/v1/sync"),
    "no label": [asks({"term": 3, "slot": 0, "round": 0}), answers(GRANTED)],
    "flag with a space": post("/vote", VOTE | {"is urgent": True}, GRANTED) + replicate(),
    "bare words": post("/vote", VOTE, "Aye") + replicate(accepted="Stored", refused="Behind"),
    "words in Ok": ELECTION + replicate(accepted={"Ok": "Stored"}, refused={"Ok": "Behind"}),
    "words as keys": ELECTION + replicate(accepted={"Stored": {"term": 3}}, refused={"Behind": {"term": 3}}),
    "words in a field": ELECTION + replicate(accepted={"term": 3, "is": "Kept"}, refused={"term": 3, "is": "Behind"}),
    "a code": post("/vote", VOTE, {"term": 3, "status": 0}) + replicate(),
}


@pytest.mark.parametrize("form", UNKNOWN_FORMS)
def test_pasted_advice_leads_to_the_reading_of_the_usual_names(form):
    talk = UNKNOWN_FORMS[form]
    lines = []
    messages, inferences = read(talk)
    assert inferences.doubts

    while inferences.doubts:
        advised = {line for doubt in inferences.doubts.values() for line in re.findall("`(.*?)`", doubt.advice)}
        assert advised, inferences.doubts
        lines += advised  # TOML refuses a repeated line, so advice without an effect fails here
        messages, inferences = read(talk, **parse_toml("\n".join(lines)))

    assert summarize(messages) == summarize(read(ELECTION + replicate())[0])[: len(talk)], lines


def test_an_envelope_may_repeat_fields_of_its_message():
    shared = {"term": 3, "group": 7}
    (message,), inferences = read([asks({"type": "RequestVote", **shared, "payload": shared})])
    assert (message.term, message.group, inferences.doubts) == (3, "7", {})
