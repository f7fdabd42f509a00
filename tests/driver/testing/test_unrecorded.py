"""A key that a test's own tool has deleted is left out of the checks, also if the tool named a range."""

import dataclasses

import pytest

from raftmon.adapters.etcd.api import rpc_pb2
from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.fixtures.unrecorded import _find_logged_keys
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.message import Entry
from tests.monitor.raft.wire import message

KEYS = ("app/a", "app/b", "other")
PUT, DELETE_RANGE = b"\x22", b"\x2a"  # fields of etcd's InternalRaftRequest


@pytest.mark.parametrize(
    ("first", "end", "since_ms", "deleted"),
    [
        pytest.param(b"app/a", b"", 0, {"app/a"}, id="one key"),
        pytest.param(b"app/", b"app0", 0, {"app/a", "app/b"}, id="a prefix"),
        pytest.param(b"app/a", b"app/b", 0, {"app/a"}, id="a range excludes its end"),
        pytest.param(b"app/a", b"app/b\0", 0, {"app/a", "app/b"}, id="an unprintable end"),
        pytest.param(b"\0", b"\0", 0, set(KEYS), id="all keys"),
        pytest.param(b"app/", b"app0", 100, set(), id="before any tool ran"),
    ],
)
def test_the_keys_in_a_deleted_range_are_found(tmp_path, first, end, since_ms, deleted):
    requests = [(PUT, rpc_pb2.PutRequest(key=key.encode(), value=b"1")) for key in KEYS]
    requests.append((DELETE_RANGE, rpc_pb2.DeleteRangeRequest(key=first, range_end=end)))
    folder = RunFolder(tmp_path)
    store = MessageStore(folder.messages, {}, live=False)
    for index, (tag, request) in enumerate(requests, start=1):
        entry = Entry(2, index, tag + bytes([request.ByteSize()]) + request.SerializeToString(), 0, read_entry_data)
        append = message("MsgApp", "n1", "n2", 2, index=index - 1, at_ms=index)
        store.add(dataclasses.replace(append, entries=(entry,)), None, True)
    store.finish([], {}, [])
    history = History([Operation(0, "write", key, 1, 0, 1, Outcome.OK) for key in KEYS])

    keys, _ = _find_logged_keys(folder, history, since_ms * 1_000_000)

    assert keys == deleted
