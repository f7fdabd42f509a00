"""A filter selects the same messages as SQL and as the condition of a rule."""

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.message_rules.triggers import parse_trigger, split_waiting
from raftmon.monitor.raft.database.query import Filter, select_messages
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.message import Entry, LoggedOperation
from raftmon.monitor.recorder.message_sink import decode_capture
from raftmon.monitor.rules.actions.kinds import Drop, Reject
from raftmon.monitor.rules.language import parse_rule, write_rule
from raftmon.setup.errors import InputError
from tests.monitor.raft.wire import DATA, message

NAMES = ("n1", "n2", "n3")


def make_append(target, index, *operations):
    append = message("MsgApp", "n1", target, 3, index=index)
    append.entries = (Entry(3, index + 1, b"", reader=lambda _type, _data: operations),)
    return append


@pytest.fixture(scope="module")
def recording(tmp_path_factory):
    """A database with the messages 1 to 7."""
    messages = [
        message("MsgVote", "n1", "n2", 2),
        message("MsgVoteResp", "n2", "n1", 2),
        message("MsgVoteResp", "n3", "n1", 2),
        make_append("n2", 4, LoggedOperation("put", b"k1", b"23", 0xAB, "lease 7")),
        make_append("n3", 5, LoggedOperation("txn"), LoggedOperation("txn_put", b"a:k10", b"A")),
        make_append("n3", 6, LoggedOperation("put", b"\x00\xa1", b"\xff\x00x")),
        message("MsgHeartbeat", "n1", "n2", 3),
    ]
    messages[2].reject = True
    messages[2].reject_hint = 9
    messages[5].size = 2000
    messages[6].context = (7).to_bytes(8, "little")

    path = tmp_path_factory.mktemp("filters") / "messages.sqlite"
    store = MessageStore(path)
    for recorded in messages:
        store.add(recorded)
    store.finish([], {}, [recorded.channel for recorded in messages])
    return path


def select_ids(path, text):
    return [row["id"] for row in select_messages(open_store(path), Filter(where=text))]


@pytest.mark.parametrize(
    ("text", "ids"),
    [
        ("MsgVote", [1]),
        ("n1->n2 AppendEntries", [4, 7]),
        ("n1<->n3 term = 2", [3]),
        ("MsgApp -> n3", [5, 6]),
        ("RequestVoteResponse from n3", [3]),
        ("source n2,n3 kind ~ Vote", [2, 3]),
        ("kind !~ Vote AND to <> 'n3'", [4, 7]),
        ("from ~ 2 term > -1", [2]),
        ("to NOT IN (n1, n2) MsgApp", [5, 6]),
        ("reject", [3]),
        ("MsgVoteResp && !reject || index==4", [2, 4]),
        ("!(MsgApp||term!=3)", [7]),
        ("reject not MsgApp", [3]),
        ("MsgVoteResp not reject", [2]),
        ("MsgVoteResp reject = false or hint = 0x9", [2, 3]),
        ("index between 4 and 5", [4, 5]),
        ("last_index in (5, 7)", [4, 6]),
        ("MsgApp size > 1.5kB", [6]),
        ("key = k1", [4]),
        ("key ~ k1", [4, 5]),
        ('key has "a:"', [5]),
        ("key != k1", [5, 6]),
        ("not key = k1", [1, 2, 3, 5, 6, 7]),
        ("key = 0x00a1", [6]),
        (r'key = "\x00\xa1"', [6]),
        ("value = 23", [4]),
        ("value = 0x41", []),
        ("value has x", [6]),
        ("op in (txn, noop)", [5]),
        ("request = ab detail ~ lease", [4]),
        ("context = 7", [7]),
        ('context = "0x0700000000000000"', [7]),
    ],
)
def test_where_rule_and_trigger_select_the_same_messages(recording, text, ids):
    assert select_ids(recording, text) == ids
    for line in (f"{text} drop", f"when {text} repeat: kill n1"):
        assert [result.sample.id for result in replay(line, recording) if result.actions] == ids

    rule = parse_rule(f"{text} drop", NAMES)
    assert parse_rule(write_rule(rule), NAMES) == rule


def test_roles_in_where_are_those_at_the_time_of_the_message(tmp_path):
    path = tmp_path / "messages.sqlite"
    decode_capture(DATA / "etcd-3.4.23-head.pcap.gz", path)
    assert select_ids(path, "leader->follower MsgApp") == select_ids(path, "MsgApp") != []
    assert select_ids(path, "leader->* MsgVote or from follower MsgApp") == []


def test_reject_is_the_action_unless_another_follows():
    assert parse_rule("n1->n2 reject count 1").action == Reject()
    assert parse_rule("n1->n2 reject drop count 1").action == Drop()


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("MsgApp time > 3 drop", "write @8s..13s"),
        ("not delivered drop", "use it in raftmon messages --where"),
        ("MsgApp from = n9 drop", "unknown host 'n9'"),
        ("key ~ /registry/ drop", "in quotes"),
    ],
)
def test_a_rule_refuses_what_it_cannot_evaluate(line, advice):
    with pytest.raises(InputError, match=advice):
        parse_rule(line, NAMES)


def test_a_trigger_that_could_never_fire_is_refused():
    trigger, _rule = split_waiting("when leader->* MsgSnap: kill n1")
    with pytest.raises(InputError, match="cannot name the leader"):
        parse_trigger(trigger, NAMES)
