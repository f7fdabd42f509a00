"""A recording has one clock and one second 0, whichever files it has."""

from __future__ import annotations

import json
import sqlite3

import pytest

from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import count_messages, read_wall_offset_ns
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.violations import Violation, Witness
from raftmon.setup.errors import InputError
from raftmon.setup.util.records import DamageWarning
from tests.monitor.raft.wire import message

MS = 1_000_000
HOST = {"name": "n1", "address": "10.0.0.1"}


def write_messages(path, **meta):
    """Write a database with a message at 900 ms, and a violation by that message."""
    store = MessageStore(path, meta, live=False)
    store.add(message("MsgVote", "n1", "n2", 2, at_ms=900))
    store.add_violation(Violation("one_vote", "n1 voted twice", (Witness(900 * MS, 1, 1, "a vote", "n1", 2),)))
    store.finish((), {}, ())
    return path


def write_config(folder):
    """Write the configuration of a run that started at 100 ms, when UTC was 500 ms ahead."""
    (folder / "config.json").write_text(json.dumps({"monotonic_ns": 100 * MS, "wall_ns": 600 * MS}))


@pytest.mark.parametrize("is_named", [False, True], ids=["the folder", "the file"])
def test_messages_that_were_decoded_later_are_on_the_clock_of_their_run(tmp_path, is_named):
    write_config(tmp_path)
    database = write_messages(tmp_path / "messages.sqlite", clock="utc")
    stored = database.read_bytes()

    messages = Recording.open(database if is_named else tmp_path).messages
    assert messages.execute("SELECT time_ns FROM messages").fetchone()[0] == 400 * MS
    time_ns, witnesses = messages.execute("SELECT time_ns, witnesses FROM violations").fetchone()
    assert time_ns == json.loads(witnesses)[0]["time_ns"] == 400 * MS
    assert read_wall_offset_ns(messages) == 500 * MS
    assert database.read_bytes() == stored


def test_a_run_without_clients_counts_from_its_start(tmp_path):
    write_config(tmp_path)
    write_messages(tmp_path / "messages.sqlite", clock="monotonic")
    recording = Recording.open(tmp_path)
    assert recording.began_ns is None
    assert recording.zero == (100 * MS, "the run's start")


def test_a_lone_database_counts_from_its_first_message_and_has_no_other_record(tmp_path):
    (tmp_path / "events.jsonl").write_text('{"time_ns": 1, "event": "node killed", "node": "n1"}\n')
    recording = Recording.open(write_messages(tmp_path / "peers.sqlite", clock="utc"))
    assert recording.zero == (900 * MS, "the first message")
    assert not any([recording.has_folder, recording.has_results, recording.counters, recording.capture])
    assert not any([recording.log.events, recording.faults, recording.applications, len(recording.history)])


def test_missing_messages_are_empty_and_unreadable_ones_are_refused(tmp_path):
    missing = Recording.open(tmp_path)
    assert not missing.has_messages
    assert count_messages(missing.messages) == 0

    sqlite3.connect(tmp_path / "messages.sqlite").executescript("CREATE TABLE other (a)").connection.close()
    foreign = Recording.open(tmp_path)
    assert not foreign.has_messages
    with pytest.raises(InputError, match="is not a message database"):
        count_messages(foreign.messages)


def test_a_damaged_field_of_the_monitors_configuration_hides_no_other(tmp_path):
    config = {"mode": "attach", "hosts": [HOST], "monotonic_ns": 7, "mtu": "large"}
    (tmp_path / "monitor-config.json").write_text(json.dumps(config))
    recording = Recording.open(tmp_path)
    with pytest.warns(DamageWarning, match=r"\$\.mtu of monitor-config.json"):
        assert recording.is_attached
    assert recording.names == {"10.0.0.1": "n1"}
    assert recording.zero == (7, "the monitor's start")
