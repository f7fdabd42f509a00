"""A small recorded run: n1 leads and is killed at 1 s, n2 is elected at 2 s, and n4 never sends a message."""

import base64
import zlib
from itertools import accumulate

import orjson

from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.message import LoggedOperation
from raftmon.monitor.raft.tracker import Tracker
from tests.driver.analysis.report.test_report import MS, whole_run
from tests.monitor.raft.wire import message

ELECTION = ["MsgPreVote", "MsgPreVoteResp", "MsgVote", "MsgVoteResp", "MsgApp", "MsgAppResp"]


def _replicate(leader, follower, term, index, write, at_ms):
    append = message("MsgApp", leader, follower, term, index=index - 1, entries=[(term, index, write)], at_ms=at_ms)
    append.entries[0].reader = lambda _type, data: (LoggedOperation("put", *data.split(b"=")),)
    return [append, message("MsgAppResp", follower, leader, term, index=index, at_ms=at_ms + 0.5)]


def _list_messages():
    yield from _replicate("n1", "n2", 2, 1, b"k=0", at_ms=1)
    yield from _replicate("n1", "n3", 2, 1, b"k=0", at_ms=2)
    yield message("MsgPreVote", "n2", "n3", 3, at_ms=50)  # an attempt that leads to nothing
    for at_ms in range(100, 1000, 100):
        yield message("MsgHeartbeat", "n1", "n2", 2, commit=1, at_ms=at_ms)
        yield message("MsgHeartbeatResp", "n2", "n1", 2, at_ms=at_ms + 1)
        yield message("MsgHeartbeat", "n1", "n3", 2, commit=1, at_ms=at_ms + 2)

    yield message("MsgProp", "n3", "n1", 0, at_ms=1100)
    for at_ms, kind in ((2000, "MsgPreVote"), (2002, "MsgVote")):
        yield message(kind, "n2", "n3", 3, index=1, log_term=2, at_ms=at_ms)
        yield message(f"{kind}Resp", "n3", "n2", 3, at_ms=at_ms + 1)
    for index in range(2, 102):
        yield from _replicate("n2", "n3", 3, index, b"key%d=v" % index, at_ms=2000 + index * 5)


def record_failover(folder):
    whole_run(folder)
    nodes = dict.fromkeys(("n1", "n2", "n3", "n4"), ("10.0.0.1", None))
    (folder / "config.json").write_bytes(orjson.dumps({"config": {"system": "etcd"}, "nodes": nodes}))
    kill = {"time_ns": 1000 * MS, "event": "node killed", "node": "n1"}
    (folder / "events.jsonl").write_bytes(orjson.dumps(kill) + b"\n")

    store = MessageStore(folder / "messages.sqlite")
    tracker = Tracker()
    channels = {}
    for number, sent in enumerate(_list_messages()):
        store.add(sent, *(("drop MsgProp term 0 index 0", False) if sent.kind == "MsgProp" else (None, True)))
        store.add_changes(tracker.feed(sent))
        channels[sent.channel.stream] = sent.channel
        if number % 100 == 3:
            store.add_states(sent.time_ns, tracker)
    store.finish(tracker.elections, {}, channels.values())
    return folder


def unpack_column(blocks, name):
    """Return a column of a table that ``pack_messages`` made."""
    values = []
    for text in blocks:
        block = orjson.loads(zlib.decompress(base64.b64decode(text)))
        column = block["columns"][name]
        if "same" in column:
            values += [column["same"]] * block["length"]
        else:
            values += column.get("values") or accumulate(column["steps"])
    return values
