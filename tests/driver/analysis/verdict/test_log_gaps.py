"""A write is not lost if its entry may be in a part of the log that no message shows. Any other missing write is."""

import dataclasses

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.message import Channel, Entry, LoggedOperation
from tests.monitor.raft.wire import message
from tests.support.recordings import check_messages

MS = 1_000_000
CHANNEL = Channel(1, "peer", "etcd", "n1", "n2")


def append(index, operation, at_ms, group=""):
    """Return an append that commits its one entry."""
    entry = Entry(1, index, b"x", 0, lambda *_: (operation,))
    sent = message("MsgApp", "n1", "n2", 1, index=index - 1, log_term=1, commit=index, at_ms=at_ms, group=group)
    return dataclasses.replace(sent, entries=(entry,))


def put(index, value, group=""):
    """Return the append of the write of ``value``."""
    return append(index, LoggedOperation("put", b"k", b"%d" % value), 10 * value + 1, group)


def change(index, at_ms, detail=""):
    return append(index, LoggedOperation("conf_change", b"n2", detail=detail), at_ms)


def heartbeat(at_ms):
    return message("MsgHeartbeat", "n1", "n2", 1, at_ms=at_ms)


def call(f, value, at_ms, **extra):
    return Operation(0, f, "k", value, at_ms * MS, (at_ms + 2) * MS, Outcome.OK, extra=extra or None)


HISTORY = [call("write", 1, 10), call("write", 2, 20), call("read", 2, 25), call("cas", [2, 3], 30)]


def check(path, messages, operations=HISTORY, workload="register", **counters):
    """Return the results for these messages by the checkers' names."""
    store = MessageStore(path / "messages.sqlite", {}, live=False)
    store.add_channels([CHANNEL])
    for sent in messages:
        store.add(dataclasses.replace(sent, channel=CHANNEL))
    store.finish([], {}, [])
    folder = RunFolder(path)
    folder.save("monitor.json", {"finished": True, "recorder": {"sinks": {"messages": {"messages": 1}}}, **counters})
    return {result.checker: result for result in check_messages(folder, History(operations), workload)}


@pytest.mark.parametrize(
    ("messages", "unseen"),
    [
        pytest.param([put(3, 3)], 2, id="at the start"),
        pytest.param([put(1, 1), put(3, 3)], 1, id="in the middle"),
        pytest.param([put(1, 1), append(2, LoggedOperation("opaque"), 21), put(3, 3)], 1, id="not understood"),
        pytest.param([put(1, 1), change(2, 15)], 2, id="silent after a change"),
        pytest.param([put(1, 1), change(2, 15, "add_learner"), heartbeat(50)], 2, id="only a learner is left"),
    ],
)
def test_writes_in_a_gap_are_left_out_with_a_caveat(tmp_path, messages, unseen):
    result = check(tmp_path, messages)["wire"]
    assert (result.valid, result.details["unseen"]) == (Valid.YES, unseen)
    assert "not compared: the messages lack a part of the log" in result.sentence


@pytest.mark.parametrize(
    "messages",
    [
        pytest.param([put(1, 1), put(2, 3)], id="no gap"),
        pytest.param([put(5, 1), put(6, 3)], id="before the gap"),
        pytest.param([put(1, 1), put(2, 3), change(9, 50), heartbeat(60)], id="after the gap"),
        pytest.param([put(1, 1)], id="silent without a change"),
        pytest.param([put(1, 1), change(2, 15), heartbeat(50)], id="not silent after a change"),
    ],
)
def test_a_write_that_is_missing_elsewhere_is_lost(tmp_path, messages):
    result = check(tmp_path, messages)["wire"]
    assert result.valid is Valid.NO
    assert {"acked-not-committed", "read-never-committed"} <= set(result.details["anomalies"])


def test_a_stale_read_is_found_across_a_gap(tmp_path):
    result = check(tmp_path, [put(1, 1), put(3, 3)], [*HISTORY, call("read", 1, 40)])["wire"]
    assert list(result.details["anomalies"]) == ["stale-read"]


def test_reads_at_revisions_are_not_derived_from_a_log_with_a_gap(tmp_path):
    operations = [call("write", 1, 10, revision=2), call("write", 2, 20, revision=3), call("read", 2, 25, revision=3)]
    results = check(tmp_path, [put(1, 1), change(2, 15)], operations, "reads")
    assert {name: result.valid for name, result in results.items()} == {"invariants": Valid.YES, "wire": Valid.YES}


def test_a_key_in_several_logs_is_not_compared(tmp_path):
    results = check(tmp_path, [put(1, 1, "old"), put(1, 2, "new"), put(2, 3, "new")])
    assert list(results) == ["invariants"]
    assert "a key was written in several logs" in results["invariants"].sentence


@pytest.mark.parametrize(("lost", "valid"), [(0, Valid.NO), (1, Valid.UNKNOWN)])
def test_lost_messages_may_have_replaced_the_entry_of_a_failed_write(tmp_path, lost, valid):
    failed = dataclasses.replace(call("write", 2, 20), outcome=Outcome.FAIL)
    assert check(tmp_path, [put(1, 1), put(2, 2)], [HISTORY[0], failed], copies_lost=lost)["wire"].valid is valid
