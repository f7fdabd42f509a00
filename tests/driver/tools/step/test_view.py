"""What a session shows of its nodes is what their messages showed last."""

from pathlib import Path

from raftmon.driver.tools.step.view import nodes_now
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.tracker import Tracker
from tests.monitor.raft.wire import message


def record(folder: Path, *messages) -> None:
    store, tracker = MessageStore(folder / "messages.sqlite"), Tracker()
    for one in messages:
        tracker.feed(one)
        store.add(one)
        store.add_states(one.time_ns, tracker)
    store.flush()


def test_a_node_that_votes_on_a_connection_of_its_own_is_shown_once(tmp_path):
    """ZooKeeper's; n3 was down before anybody led."""
    votes = [message("MsgVote", name, "n1", 1, at_ms=1000, group="election") for name in ("n2", "n3")]
    led = [message("MsgHeartbeat", "n1", "n2", 2, at_ms=2000), message("MsgHeartbeatResp", "n2", "n1", 2, at_ms=2001)]
    record(tmp_path, *votes, *led)
    seen = nodes_now(tmp_path, {"n1", "n2"})
    assert [(node.name, node.role, node.group) for node in seen] == [
        ("n1", "leader", ""),
        ("n2", "follower", ""),
        ("n3", "candidate", ""),
    ]


def test_several_groups_are_told_apart(tmp_path):
    first = message("MsgHeartbeat", "n1", "n3", 2, at_ms=2000)
    second = message("MsgHeartbeat", "n2", "n3", 2, at_ms=2000, group="other")
    record(tmp_path, first, second)
    assert [(node.name, node.group) for node in nodes_now(tmp_path, {"n1", "n2"}) if node.role == "leader"] == [
        ("n1", ""),
        ("n2", "other"),
    ]
