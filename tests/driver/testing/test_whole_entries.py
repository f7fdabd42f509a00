"""What the database has cut short is read from the packets. Without them, a result is visibly unknown."""

import json
import sqlite3
import warnings
from contextlib import closing

import pytest

from raftmon.driver.analysis.exports.tables import ENTRY_COLUMNS, RunRows
from raftmon.driver.analysis.report.message_list import pack_messages
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.shared_messages import copy_database
from raftmon.driver.testing.fixtures.recorded_messages import LiveMessages
from raftmon.driver.testing.outcomes import Undecided
from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.database import captured_entries
from raftmon.monitor.raft.database.query import Filter
from raftmon.monitor.raft.database.schema import KEPT_VALUE
from raftmon.monitor.recorder.message_sink import decode_capture
from raftmon.setup.util.records import DamageWarning
from tests.driver.analysis.report.failover import unpack_column
from tests.driver.tools.captures.made_captures import write_capture
from tests.monitor.dry_run.test_entries import record
from tests.monitor.raft.wire import chunk, entry, frame, put, raftpb

START = "x" * KEPT_VALUE
WRITES = [("k", "red"), ("k", START + "red"), ("k", START + "tan"), ("k", START), ("pod\0s", "red" + START)]


def append(number, key, value):
    log = [entry(2, number + 1, put(key.encode(), value.encode()))]
    return chunk(frame(raftpb(3, term=2, log_term=2, index=number, entries=log)))


APPENDS = [append(number, *write) for number, write in enumerate(WRITES, start=1)]


def decode(folder):
    decode_capture(folder / "packets.pcapng", folder / "messages.sqlite")
    return folder


@pytest.fixture
def run(tmp_path):
    """A folder with one message for each of ``WRITES``. The second and the third share a packet."""
    record(tmp_path, [APPENDS[0], APPENDS[1] + APPENDS[2], *APPENDS[3:]])
    (tmp_path / "config.json").write_text('{"format": 3}')
    return decode(tmp_path)


@pytest.fixture
def without_packets(run):
    (run / "packets.pcapng").unlink()
    return run


@pytest.fixture
def ask(capsys):
    """Return a function that runs ``raftmon messages``, and returns its JSON and its notes."""

    def run_command(source, *options):
        assert main(["messages", str(source), "--format", "json", *options]) == 0
        output = capsys.readouterr()
        return json.loads(output.out), " ".join(output.err.split())

    return run_command


def list_ids(messages):
    return [message["id"] for message in messages]


FILTERS = [
    # The filter, the messages that match, those of them that the database alone shows, and how many it leaves open.
    ("value has red", [1, 2, 5], [1, 5], 2),
    ("value has xre", [2], [], 3),
    ("value has blue", [], [], 3),
    ("not value has red", [3, 4], [4], 2),
    ("value !~ red", [3, 4], [4], 2),
    ("value has red and not value has tan", [1, 2, 5], [1], 3),
    ("value has tan or index = 2", [2, 3], [2], 2),
    ("value has tan and index = 1", [], [], 0),
    ("value has tan or not delivered and index = 1", [1, 3], [1], 3),
    ("value = red", [1], [1], 0),
    ("value = START", [4], [4], 0),
    ("value != START", [1, 2, 3, 5], [1, 2, 3, 5], 0),
    ("value = STARTtan", [3], [], 2),
    ("value not in (STARTtan, red)", [2, 4, 5], [4, 5], 2),
    ("key has od", [5], [5], 0),
    ("key !~ od", [1, 2, 3, 4], [1, 2, 3, 4], 0),
    ("key has 0x706f", [5], [5], 0),
]


@pytest.mark.parametrize(("where", "ids", "certain", "undecided"), FILTERS)
def test_a_filter_sees_whole_entries_or_counts_what_it_cannot_decide(run, ask, where, ids, certain, undecided):
    where = where.replace("START", START)
    messages, notes = ask(run, "--where", where)
    assert (list_ids(messages), "may match" in notes) == (ids, False)
    assert [message.id for message in LiveMessages(run).select(Filter(where))] == ids

    (run / "packets.pcapng").unlink()
    messages, notes = ask(run, "--where", where)
    assert list_ids(messages) == certain
    assert f"{undecided} messages may match too" in notes if undecided else "may match" not in notes


def test_captures_limits_statistics_and_pages_see_whole_values(run, ask):
    where = ("--where", "value has tan")
    assert list_ids(ask(run / "packets.pcapng", *where, "--limit", "1")[0]) == [3]
    assert ask(run, *where, "--stats")[0]["messages"] == 1
    page = pack_messages(Recording.open(run), 0, where=where[1])
    assert (unpack_column(page["messages"], "id"), page["undecided"]) == ([3], 0)


def test_statistics_and_pages_count_what_they_cannot_decide(without_packets, ask):
    assert "3 messages may match" in ask(without_packets, "--where", "value has tan", "--stats")[1]
    assert pack_messages(Recording.open(without_packets), 0, where="value has tan")["undecided"] == 3


@pytest.mark.parametrize("options", [(f"k={START}tan",), ("k", "--where", "value has tan")])
def test_a_trace_follows_the_write_with_the_whole_value(run, ask, options):
    assert ask(run, "--trace", *options)[0][0]["id"] == 3


def test_a_tests_message_has_whole_values_in_any_order(run, monkeypatch):
    monkeypatch.setattr(captured_entries, "_MAX_PACKETS", 0)
    messages = LiveMessages(run).select(Filter())
    assert [each.operations[0]["value"] for each in reversed(messages)] == [value for _, value in reversed(WRITES)]
    assert [each.fields["operations"][0]["value_size"] for each in messages] == [len(value) for _, value in WRITES]


def test_a_negative_assertion_does_not_pass_without_the_packets(without_packets):
    live = LiveMessages(without_packets)
    with pytest.raises(Undecided, match="long values in 3 messages"):
        live.select(Filter("value has tan"))
    short, long, *_ = live.select(Filter("MsgApp"))
    assert short.operations[0]["value"] == "red"
    with pytest.raises(Undecided, match="message 2"):
        _ = long.operations


def test_other_packets_decide_nothing(run, ask):
    record(run, [APPENDS[0], append(2, "k", START + "tanned") + append(3, "k", "tan" + START)])
    messages, notes = ask(run, "--where", "value has tan")
    assert (messages, "3 messages may match" in notes) == ([], True)


def test_a_capture_may_grow_between_two_questions(run):
    capture = run / "packets.pcapng"
    content = capture.read_bytes()
    middle = content.index(b"pod\0s")
    capture.write_bytes(content[:middle])
    live = LiveMessages(run)
    assert [each.id for each in live.select(Filter("index < 4 and value has tan"))] == [3]
    with capture.open("ab") as file:
        file.write(content[middle:])
    assert [each.id for each in live.select(Filter("not value has tan"))] == [1, 2, 4, 5]


def test_a_value_is_found_if_its_first_packet_came_last(tmp_path, ask):
    capture = record(tmp_path, [APPENDS[2][:100], APPENDS[2][100:]])
    *start, first, second = (packet.data for packet in read_capture(capture))
    write_capture(capture, list(enumerate([*start, second, first], start=10**18)))
    assert list_ids(ask(capture, "--where", "value has tan")[0]) == [1]
    assert [result.sample.id for result in replay("value has tan drop", capture) if result.actions] == [1]


def list_loaded_values(folder):
    return [row[ENTRY_COLUMNS.index("value")] for row in RunRows(Recording.open(folder)).entries()]


def test_loaded_entries_have_whole_values_or_none(run):
    with warnings.catch_warnings(action="error", category=DamageWarning):
        assert list_loaded_values(run) == [value for _, value in WRITES]
    (run / "packets.pcapng").unlink()
    with pytest.warns(DamageWarning, match="3 values"):
        assert list_loaded_values(run) == ["red", None, None, START, None]


def test_an_older_database_gets_the_entries_that_it_left_out(run, ask):
    with closing(sqlite3.connect(run / "messages.sqlite")) as database:
        database.executescript("""
            CREATE TABLE copies AS SELECT * FROM entries WHERE message != 4;
            DROP VIEW entries; DROP TABLE entry_runs; DROP TABLE distinct_entries;
            ALTER TABLE copies RENAME TO entries;
            UPDATE meta SET value = '4' WHERE key = 'schema_version';
        """)
    assert list_ids(ask(run, "--where", "key = k")[0]) == [1, 2, 3, 4]
    (run / "packets.pcapng").unlink()
    messages, notes = ask(run, "--where", "not key = k")
    assert (list_ids(messages), "1 message may match" in notes) == ([5], True)


@pytest.mark.parametrize(("where", "undecided"), [("value has red", 5), ("not value has red", 5), ("value = red", 1)])
def test_a_value_that_an_export_has_removed_decides_nothing(without_packets, ask, where, undecided):
    database, shared = without_packets / "messages.sqlite", without_packets / "shared.sqlite"
    with closing(sqlite3.connect(database)) as source:
        copy_database(source, shared, ())
    shared.replace(database)

    messages, notes = ask(without_packets, "--where", where)
    assert (messages, f"{undecided} message" in notes) == ([], True)
