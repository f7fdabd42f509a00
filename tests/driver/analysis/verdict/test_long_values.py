"""Values of which only the beginning and the size are recorded are compared with the log as far as that goes."""

from __future__ import annotations

import dataclasses
import json

import orjson
import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.message import Channel, Entry, LoggedOperation
from tests.monitor.raft.wire import message
from tests.support.recordings import check_messages

A, B, C = ("a" * 300, "b" * 300, "c" * 300)


def compare(folder, logged, operations, *, workload="register", options=(), key="k"):
    """Return the result for a log with these (operation, bytes), and for these (f, value[, outcome]) in a row."""
    store = MessageStore(folder / "messages.sqlite", {}, live=False)
    channel = Channel(1, "msgapp", "etcd", "n1", "n2")
    store.add_channels([channel])
    entries = tuple(
        Entry(1, index, data, 0, lambda _kind, data, name=name: (LoggedOperation(name, key.encode(), data),))
        for index, (name, data) in enumerate(logged, 1)
    )
    sent = message("MsgApp", "n1", "n2", 1, commit=len(entries), at_ms=100)
    store.add(dataclasses.replace(sent, entries=entries, channel=channel))
    store.finish([], {}, [])
    counters = {"finished": True, "recorder": {"sinks": {"messages": {"messages": 1}}}}
    (folder / "monitor.json").write_text(json.dumps(counters))

    rows = [
        Operation(0, f, key, value, 10 * number, 10 * number + 5, outcome[0] if outcome else Outcome.OK)
        for number, (f, value, *outcome) in enumerate(operations)
    ]
    RunFolder(folder).save(CONFIG, {"config": {"workload_options": list(options)}})
    _invariants, result = check_messages(RunFolder(folder), History(rows), workload)
    return result


def put(value):
    return "put", orjson.dumps(value)


@pytest.mark.parametrize("key", ["k", "k" * 1000], ids=["short key", "long key"])
def test_long_values_agree_and_the_verdict_says_what_was_not_compared(tmp_path, key):
    logged = [put(1), put(A), ("txn_put", orjson.dumps(B)), ("txn_put", orjson.dumps(C))]
    done = [("write", 1), ("write", A), ("cas", [A, B]), ("cas", [A, C], Outcome.FAIL), ("read", B)]
    result = compare(tmp_path, logged, done, key=key)
    assert (result.valid, result.details["entries"], result.details["truncated"]) == (Valid.YES, 3, 2)
    assert "of 2 long values, the bytes after the first 256 are not recorded and were not compared" in result.sentence


@pytest.mark.parametrize(
    ("logged", "read", "anomaly"),
    [
        ([A, "x" + B[1:]], B, "phantom-commit"),
        ([A, B + "b"], B, "phantom-commit"),
        ([A], B, "acked-not-committed"),
        ([A, B], A, "stale-read"),
        ([A, B], B[:-1] + "x", "read-never-committed"),
        ([B, A], B, "order-contradicted"),
    ],
    ids=["beginning", "size", "missing", "stale", "end of a read", "order"],
)
def test_a_wrong_long_value_is_found(tmp_path, logged, read, anomaly):
    result = compare(tmp_path, list(map(put, logged)), [("write", A), ("write", B), ("read", read)])
    assert result.valid is Valid.NO
    assert anomaly in result.details["anomalies"]


@pytest.mark.parametrize(
    ("options", "second", "valid"),
    [
        (["payload_size=300"], "2".ljust(300, "-"), Valid.YES),
        (["payload_size=300"], "2".ljust(299, "-"), Valid.NO),
        (["payload_size=300"], "2-x".ljust(300, "-"), Valid.NO),
        ([], "2".ljust(300, "-"), Valid.YES),  # as in a test, which does not record the options
        ([], "3".ljust(300, "-"), Valid.NO),
    ],
    ids=["right", "size", "padding", "no options", "no options, other number"],
)
def test_payloads_of_the_uniform_workload_are_compared(tmp_path, options, second, valid):
    logged = [put("1".ljust(300, "-")), put(second)]
    done = [("write", 1), ("write", 2), ("read", 2)]
    assert compare(tmp_path, logged, done, workload="uniform", options=options).valid is valid


def test_values_that_differ_only_in_what_is_not_recorded_accuse_nobody(tmp_path):
    first, second, refused = (A + end for end in "123")
    logged = [put(first), put(second), put(B), ("txn_put", orjson.dumps(refused))]
    done = [("write", first), ("write", second), ("write", B), ("cas", [1, refused], Outcome.FAIL), ("read", B)]
    assert compare(tmp_path, logged, done).valid is Valid.YES


@pytest.mark.parametrize(
    ("encode", "valid"),
    [(orjson.dumps, Valid.YES), (json.dumps, Valid.YES), (lambda value: json.dumps(value, indent=1), Valid.UNKNOWN)],
    ids=["compact", "spaces", "not known"],
)
def test_the_spelling_of_json_accuses_nobody(tmp_path, encode, valid):
    value = {"é": [A, 1]}
    data = encode(value)
    logged = [put(1), ("put", data if isinstance(data, bytes) else data.encode())]
    assert compare(tmp_path, logged, [("write", 1), ("write", value), ("read", value)]).valid is valid
