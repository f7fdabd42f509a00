from __future__ import annotations

import contextlib
import dataclasses
import io
import sqlite3

import pytest
from rich.console import Console

from raftmon.driver.analysis.results.summary import box
from raftmon.driver.analysis.verdict.invariants import Invariants, new_violations, unread_wire
from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.results import Results, RunFacts
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.message import Channel, Entry, LoggedOperation
from raftmon.monitor.raft.violations import Violation, Witness
from raftmon.monitor.recorder.message_sink import MessageRecord, decode_capture
from tests.monitor.raft.wire import DATA, message
from tests.support.counters import make_counters
from tests.support.recordings import check_messages, judge_anew


def counters(messages):
    return {"recorder": {"packets": 1234, "sinks": {"messages": {"messages": messages}}}}


@pytest.mark.parametrize("system", ["etcd", "etcd-pre-vote", "etcd-no-pre-vote", "nats", "pysyncobj"])
def test_no_message_of_a_system_whose_raft_is_read_is_said(system):
    assert unread_wire(make_counters(counters(0)), system).startswith("0 Raft messages decoded in 1,234 packets")
    assert unread_wire(make_counters(counters(7)), system) is None


def test_bytes_that_no_codec_read_are_said_of_any_system():
    seen = counters(0)
    seen["recorder"]["sinks"]["messages"] |= {"foreign_bytes": 400_000, "skipped_bytes": 36_000, "hole_bytes": 5}
    assert unread_wire(make_counters(seen), "./mine.py").startswith("0 Raft messages read in 436 kB between nodes: ")
    assert unread_wire(make_counters(counters(3)), "./mine.py") is None


def test_rules_that_were_not_asked_are_said(tmp_path):
    """The record begins in the middle of its connections."""
    record = tmp_path / "messages.sqlite"
    made = MessageRecord(record, live=False)
    for packet in read_capture(DATA / "etcd-3.4.23-head.pcap.gz"):
        if packet.number > 1500:
            made.packet(packet.number, packet.time_ns, packet.data, None, None)
    made.finish()
    with contextlib.closing(open_store(record)) as connection:
        meta = read_meta(connection)["conformance"]
        result = Invariants(connection).check(None)
    assert meta["complete"] is False
    assert result.details["not_asked"] == (
        "17 of 24 per-node properties were not checked: a connection was open before the record began"
    )
    assert result.details["not_asked"] in result.sentence


def test_violations_are_reported_while_the_run_lasts(tmp_path):
    folder = RunFolder(tmp_path)
    record = MessageStore(tmp_path / "messages.sqlite")
    witness = Witness(5, 1, 2, "n1 votes for n2")
    record.add_violation(Violation("one_vote", "n1 votes twice", (witness,)))
    record.flush()
    judge = new_violations(tmp_path)
    assert [str(one) for one in judge()] == ["Raft invariant one_vote violated: n1 votes twice"]
    assert judge() == []
    assert check_messages(folder, History([]), "set") == [], "the monitor has reported nothing yet"
    (found,) = check_messages(folder, History([]), "set", live=True)
    assert found.valid is Valid.NO


@pytest.mark.slow
def test_a_record_that_is_not_whole_accuses_nobody_of_what_was_not_sent(tmp_path):
    """A rule that hung had let an answer go before it was written down."""
    record = tmp_path / "messages.sqlite"
    decode_capture(DATA / "ovsdb-3.1.0.pcap.gz", record)
    with contextlib.closing(sqlite3.connect(record)) as connection:
        connection.row_factory = sqlite3.Row
        said = "n1 is a candidate in term 3, for which it asked for pre-votes and got none"
        columns = [row["name"] for row in connection.execute("PRAGMA table_info(violations)")]

        def note(invariant):
            given = {"invariant": invariant, "sentence": said, "witnesses": "[]", "time_ns": 1}
            values = [given.get(name, None if name == "id" else "") for name in columns]
            connection.execute(f"INSERT INTO violations VALUES ({', '.join('?' * len(values))})", values)

        note("pre_vote")
        assert Invariants(connection).check(None).valid is Valid.NO
        result = Invariants(connection, lossy=True).check(None)
        assert result.valid is Valid.UNKNOWN
        assert said in result.sentence
        note("election_safety")  # rests on what was sent
        assert Invariants(connection, lossy=True).check(None).valid is Valid.NO


@pytest.mark.slow
def test_a_codec_that_raised_leaves_no_run_valid(tmp_path):
    """Rules that rest on what was not sent are off from there on, whatever the workload."""
    record = tmp_path / "messages.sqlite"
    decode_capture(DATA / "ovsdb-3.1.0.pcap.gz", record)
    with contextlib.closing(open_store(record)) as connection:
        assert Invariants(connection).check(None).valid is Valid.YES
        result = Invariants(connection, raised="KeyError: 'x' (my_codec.py:12)").check(None)
    assert result.valid is Valid.UNKNOWN
    assert "the codec raised KeyError: 'x' (my_codec.py:12). What to do: fix the codec" in result.sentence


def test_nothing_is_said_where_no_message_was_promised_or_recorded():
    assert unread_wire(make_counters(counters(0)), "memory") is None
    assert unread_wire(make_counters(counters(0)), "./mine.py") is None
    assert unread_wire(make_counters({"recorder": {"packets": 5, "sinks": {}}}), "nats") is None
    assert unread_wire(make_counters(), "nats") is None


def test_the_box_has_the_sentence(tmp_path):
    folder = RunFolder.create(tmp_path, "run")
    folder.save(CONFIG, {"config": {"system": "nats", "workload": "register"}})
    folder.save("monitor.json", counters(0))
    (folder.path / "history.jsonl").write_text("")
    sentences = judge_anew(folder, RunFacts()).sentences
    assert [one for one in sentences if one.startswith("0 Raft messages decoded")]


def test_a_client_that_fails_is_told_in_the_box_since_the_system_looks_unavailable(tmp_path):
    folder = RunFolder.create(tmp_path, "run")
    folder.save(CONFIG, {"config": {"system": "memory", "workload": "register"}})
    (folder.path / "history.jsonl").write_text("")
    facts = RunFacts(clients=FleetStats(raised="cas: TypeError: no (mine.py, line 6, in cas)"))
    assert (
        "the adapter's client fails: cas: TypeError: no (mine.py, line 6, in cas)"
        in judge_anew(folder, facts).sentences[-1]
    )
    assert not [one for one in judge_anew(folder, RunFacts()).sentences if "client fails" in one]


@pytest.mark.slow
def test_what_a_protocol_may_do_stands_in_the_results_and_in_the_box(tmp_path):
    record = tmp_path / "messages.sqlite"
    decode_capture(DATA / "ovsdb-3.1.0.pcap.gz", record)
    with contextlib.closing(open_store(record)) as connection:
        result = Invariants(connection).check(None)
    assert result.details["deviations"] == ["ovsdb: no pre-vote before Open vSwitch 3.2"]
    results = Results(valid=Valid.YES, checkers={"invariants": result.to_row()})
    screen = Console(width=120, record=True, file=io.StringIO())
    screen.print(box(results, "folder", verbose=True))
    assert "no pre-vote before Open vSwitch 3.2 (allowed, not a violation)" in screen.export_text()


def check_two_writes(path, codec, operation, foreign_bytes, **further_counters):
    """Return the results for two acknowledged writes, and a log that has one entry with this operation."""
    store = MessageStore(path / "messages.sqlite", {}, live=False)
    channel = Channel(1, "peer", codec, "n1", "n2")
    store.add_channels([channel])
    entry = Entry(1, 1, b"1", 0, lambda _kind, data: (LoggedOperation(operation, b"k", data),))
    append = message("MsgApp", "n1", "n2", 1, commit=1, at_ms=100)
    store.add(dataclasses.replace(append, entries=(entry,), channel=channel))
    store.finish([], {}, [])

    folder = RunFolder(path)
    sinks = {"messages": {"messages": 1, "foreign_bytes": foreign_bytes}}
    folder.save("monitor.json", {"finished": True, "recorder": {"sinks": sinks}, **further_counters})
    writes = [Operation(0, "write", "k", value, 10 * value, 10 * value + 5, Outcome.OK) for value in (1, 2)]
    return check_messages(folder, History(writes), "register")


@pytest.mark.parametrize(
    ("codec", "foreign_bytes", "valid"), [("own", 500, Valid.UNKNOWN), ("own", 0, Valid.NO), ("etcd", 500, Valid.NO)]
)
def test_a_missing_entry_may_be_on_a_connection_that_a_users_codec_ignores(tmp_path, codec, foreign_bytes, valid):
    invariants, comparison = check_two_writes(tmp_path, codec, "put", foreign_bytes)
    assert comparison.valid is valid
    assert "not compared" not in invariants.sentence


@pytest.mark.parametrize(
    ("trouble", "valid"),
    [
        pytest.param({"rules_hung": ["slow"], "rule_warnings": []}, Valid.NO, id="hung rule"),
        pytest.param({"tasks_timed_out": 1}, Valid.NO, id="hung task"),
        pytest.param({"task_refused": 1}, Valid.NO, id="refused task"),
        pytest.param({"rules_hung": ["slow"]}, Valid.UNKNOWN, id="hung rule in an older monitor"),
        pytest.param({"tasks_timed_out": 1, "copies_lost": 1}, Valid.UNKNOWN, id="lost packet"),
    ],
)
def test_only_a_gap_in_the_recording_excuses_a_missing_entry(tmp_path, trouble, valid):
    _invariants, comparison = check_two_writes(tmp_path, "etcd", "put", 0, **trouble)
    assert comparison.valid is valid


def test_a_log_that_cannot_be_compared_is_reported(tmp_path):
    (invariants,) = check_two_writes(tmp_path, "own", "opaque", 0)
    assert "the log was not compared with the clients" in invariants.details["caveats"][-1]


def test_a_known_transport_without_messages_is_reported():
    assert unread_wire(make_counters(counters(0)), "mine.toml").startswith("0 Raft messages read in 1,234 packets")


def test_a_single_node_is_not_suspected_of_another_protocol():
    assert unread_wire(make_counters(counters(0)), "etcd", nodes=1).startswith("a single node sends no Raft messages")
