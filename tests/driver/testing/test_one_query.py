"""A generated filter selects the same messages in the listing, in both fixtures, on a page and in a dry run."""

import csv
import dataclasses
import io
from contextlib import closing
from random import Random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftmon.driver.analysis.messages.formatting import format_row
from raftmon.driver.analysis.messages.query import MessageQuery
from raftmon.driver.analysis.messages.selection import list_messages
from raftmon.driver.analysis.report.message_list import pack_messages
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.fixtures import recorded_messages
from raftmon.driver.testing.fixtures.message_log import MessageLog
from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.raft.database.query import Filter
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.fields import LISTED_FIELDS, MESSAGE_FIELDS
from raftmon.monitor.raft.message import Entry, LoggedOperation
from raftmon.monitor.raft.treatment import Fate, parse_treatment
from tests.driver.analysis.report.failover import unpack_column
from tests.monitor.raft.wire import message

NODES = ("n1", "n2", "n3")
KINDS = ("MsgApp", "MsgAppResp", "MsgHeartbeat", "MsgVote", "MsgSnap")
TEXTS = {
    "kind": KINDS,
    "from": NODES,
    "to": NODES,
    "group": ("g", "G", "other"),
    "channel": ("msgapp", "message", "MSG"),
    "system": ("etcd", "nats"),
    "context": ("c1", "c", "0x6331"),
    "op": ("put", "txn", "txn_put", "noop"),
    "key": ("k1", "k2", "k", "k12"),
    "value": ("1", "2", "12"),
    "request": ("a1", "A2", "a"),
    "detail": ("lease", "then"),
    "verdict": ("drop", "MsgApp"),
    "action": ("drop", "delay"),
    "rule": ("r1", "r2", "r"),
}
COPIES = 20


def make_entry(index):
    key, value = (b"k1", b"k2", b"k12")[index % 3], b"%d" % (index % 4)
    operations = [
        (LoggedOperation("put", key, value, 0xA0 + index, "lease"),),
        (LoggedOperation("txn"), LoggedOperation("txn_put", key, value, detail="then")),
        (LoggedOperation("put", key),),
        (LoggedOperation("noop"),),
    ][index % 4]
    return Entry(2, index, b"%d" % index, reader=lambda _type, _data: operations)


def draw_message(random, number):
    kind = random.choice(KINDS)
    numbers = {name: random.randrange(4) for name in ("term", "log_term", "index", "commit")}
    stream, group = random.choice(["msgapp", "message"]), random.choice(["", "", "g"])
    sent = message(kind, *random.sample(NODES, 2), **numbers, at_ms=50 * number, stream=stream, group=group)
    sent.size = sent.first_packet = sent.last_packet = random.randrange(1, 6)
    if kind == "MsgApp":
        sent.entries = tuple(make_entry(sent.index + 1 + offset) for offset in range(random.randrange(4)))
    elif kind == "MsgAppResp" and random.random() < 0.5:
        sent.reject, sent.reject_hint = True, random.randrange(4)
    elif kind == "MsgHeartbeat":
        sent.context = random.choice([b"", b"c1", b"c2"])
    elif kind == "MsgSnap":
        sent.snapshot_index, sent.snapshot_term = random.randrange(1, 5), random.randrange(1, 3)
    return sent


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A recording with 80 drawn messages, and then many copies of one append."""
    random = Random(1)
    repeated = dataclasses.replace(message("MsgApp", index=3), entries=(make_entry(4),))
    sent = [draw_message(random, number) for number in range(1, 81)]
    sent += [dataclasses.replace(repeated, time_ns=5 * 10**9 + copy) for copy in range(COPIES)]

    path = tmp_path_factory.mktemp("recording")
    store = MessageStore(path / "messages.sqlite")
    for each in sent:
        step = random.choice(["", "", "drop {} by r1", "delay {} by r2"]).format(f"{each.kind} term 1 index 1")
        store.add(each, step or None, delivered=not step)
    store.finish([], {}, [each.channel for each in sent])
    return path


@pytest.fixture(autouse=True)
def _no_recorder(monkeypatch):
    monkeypatch.setattr(recorded_messages, "await_recorder", lambda _folder: True)


def compare(name):
    """Return a strategy for comparisons of a field. A new text field needs values in ``TEXTS``."""
    field_type = MESSAGE_FIELDS[name].type
    if field_type == "flag":
        return st.sampled_from([name, f"{name} = false", f"{name} != true"])
    is_number = field_type == "number"
    values = st.integers(0, 5) if is_number else st.sampled_from(TEXTS[name])
    signs = st.sampled_from(["=", "!=", "<", "<=", ">", ">="] if is_number else ["=", "!=", "~", "!~"])
    lists = st.builds(f"{name} {{}} ({{}}, {{}})".format, st.sampled_from(["in", "not in"]), values, values)
    return st.builds(f"{name} {{}} {{}}".format, signs, values) | lists


def filters(fields):
    hosts = st.sampled_from([*NODES, "*", "n1,n3"])
    links = st.builds("{}{}{}".format, hosts, st.sampled_from(["->", "<->"]), hosts)
    leaves = st.one_of(links, st.sampled_from(KINDS), *map(compare, fields))

    def combine(parts):
        pairs = st.builds("({} {} {})".format, parts, st.sampled_from(["and", "or", ""]), parts)
        return pairs | parts.map("not {}".format)

    return st.recursive(leaves, combine, max_leaves=4)


def list_ids(folder, text):
    listing = list_messages(Recording.open(folder), MessageQuery(where=text), lambda _note: None)
    return [listed["id"] for listed in listing.messages]


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(filters(MESSAGE_FIELDS))
@example("MsgApp value = 0")
@example("hint > 0 or snapshot > 0 or last_index > 4")
def test_all_readers_of_a_recording_select_the_same_messages(folder, text):
    recording = Recording.open(folder)
    listed = list_ids(folder, text)

    assert [each.id for each in recorded_messages.select_by_filter(folder, text, ())] == listed
    with closing(MessageLog(folder, NODES)) as log:
        assert [each.id for each in log.select(text)] == listed
    assert unpack_column(pack_messages(recording, recording.zero_ns, where=text)["messages"], "id") == listed


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(filters([name for name, field in MESSAGE_FIELDS.items() if field.read or name in ("kind", "from", "to")]))
def test_a_dry_run_selects_the_same_messages(folder, text):
    results = replay(f"message and ({text}) drop optional", folder)
    assert [result.sample.id for result in results if result.actions] == list_ids(folder, text)


def test_every_copy_of_an_append_has_its_key(folder):
    assert len(list_ids(folder, "time > 4.5 key = k2 value = 0 request = a4")) == COPIES


@pytest.mark.extended
def test_every_listed_field_is_in_json_csv_the_frame_and_a_tests_message(folder, capsys):
    pytest.importorskip("pandas")
    from raftmon.driver.analysis.exports.message_frame import read_frame

    (expected, *_) = list_messages(Recording.open(folder), MessageQuery(where="snapshot_term = 2"), print).messages
    (sent, *_) = recorded_messages.select_by_filter(folder, "snapshot_term = 2", ())
    assert main(["messages", str(folder), "--where", "snapshot_term = 2", "--format", "csv"]) == 0
    row = next(csv.DictReader(io.StringIO(capsys.readouterr().out)))
    frame = read_frame(Recording.open(folder)).set_index("id", drop=False)

    assert sent.fields == expected
    assert sent.snapshot_term == expected["snapshot_term"] == 2
    for name in LISTED_FIELDS:
        assert row[name] == ("" if expected[name] is None else str(expected[name]))
        assert expected[name] is None or frame.loc[sent.id, name] == expected[name]
    with pytest.raises(AttributeError, match="did you mean reject_hint"):
        _ = sent.reject_hnt


def test_a_message_that_was_read_before_gets_its_later_fate(tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite")
    store.add_channels([message("MsgVote").channel])
    number = store.add(message("MsgVote", at_ms=1), delivered=True)
    store.flush()
    with closing(MessageLog(tmp_path, NODES)) as log:
        assert log.select("MsgVote")[0].late_ms is None
        held = parse_treatment("hold MsgVote term 2 index 0 by r1")
        store.set_fate(number, held, False, Fate.LATE, 7_000_000, ())
        store.flush()
        (late,) = log.select("rule = r1")
    store.finish([], {}, [])
    assert (late.delivered, late.late_ms, late.rule) == (False, 7.0, "r1")


def test_the_fast_csv_equals_that_of_each_single_message(tmp_path):
    sent = [draw_message(Random(number % 50), number) for number in range(200)]
    for each in sent[::7]:
        each.source, each.group = 'a,"b" %s\n', "100%d"
    sent[5].target = None
    store = MessageStore(tmp_path / "messages.sqlite")
    for number, each in enumerate(sent):
        store.add(each, *[(), ("drop, by rule r1", False), ("accept\n5 %s", True)][number % 3])
    store.finish([], {}, [])

    expected = io.StringIO()
    fast, plain = (list_messages(Recording.open(tmp_path), MessageQuery(), print) for _ in range(2))
    csv.writer(expected).writerows(map(format_row, plain.messages))
    assert "".join(fast.csv_lines) == expected.getvalue()


def test_a_member_that_was_added_during_a_test_has_its_id(tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite", {"names": {"a1" * 8: "n1"}}, live=True)
    store.add(message("MsgHeartbeat", "n1", "n2", at_ms=1), None, True)
    store.settle()
    live = recorded_messages.LiveMessages(tmp_path)
    assert [each.from_id for each in live.select(Filter())] == ["a1" * 8]

    store.set_meta({"names": {"a1" * 8: "n1", "b4" * 8: "n4"}})
    store.add(message("MsgHeartbeatResp", "n4", "n1", at_ms=2), None, True)
    store.finish([], {}, [])
    assert [each.from_id for each in live.select(Filter())] == ["a1" * 8, "b4" * 8]


def test_outlines_equal_the_messages_that_are_selected(tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite", live=True)
    store.add(message("MsgApp", log_term=1, index=4, commit=3, entries=[(2, 5, b"x")], at_ms=1, group="g"), None, True)
    store.add(message("MsgAppResp", "n2", "n1", index=4, reject=True, at_ms=2), "drop, by rule r1", False)
    store.add(dataclasses.replace(message("MsgSnap", at_ms=3), snapshot_index=9, size=70), None, None)
    store.finish([], {}, [])
    live = recorded_messages.LiveMessages(tmp_path)

    assert live.list_outlines(0) == live.select(Filter())
    assert [each.entries for each in live.list_outlines(0)] == [1, 0, 0]
    assert [each.id for each in live.list_outlines(2)] == [3]
