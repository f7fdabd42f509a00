"""Two nodes that lead at once, by Raft's messages or by their own word."""

from __future__ import annotations

from raftmon.driver.analysis.account.overlaps import find_leader_overlaps
from raftmon.driver.analysis.account.reading import read_raft
from raftmon.monitor.raft.database.store import MessageStore, open_store
from tests.monitor.raft.wire import message
from tests.support.run_logs import parse_log

MS = 1_000_000


def wire(tmp_path, *reigns):
    """A record in which each (node, term, from_ms, to_ms, group) sends a heartbeat every 100 ms."""
    record = MessageStore(tmp_path / "messages.sqlite")
    sent = [(at, *reign) for reign in reigns for at in range(reign[2], reign[3] + 1, 100)]
    for at, node, term, _, _, group in sorted(sent):
        heartbeat = message("MsgHeartbeat", node, "n9", term, at_ms=at)
        heartbeat.group = group
        record.add(heartbeat)
    record.flush()
    return open_store(tmp_path / "messages.sqlite")


def test_an_old_leader_that_goes_on_is_told_with_both_terms_and_how_long(tmp_path):
    record = wire(tmp_path, ("n1", 2, 1000, 6000, ""), ("n2", 3, 4000, 9000, ""))
    (found,) = read_raft(record, None, parse_log([])).overlaps
    assert found.sentence(0) == "n1 (term 2) and n2 (term 3) both acted as leader from 4.0 s to 6.0 s, for 2.0 s"


def test_a_handover_a_pause_and_leaders_of_different_groups_are_none(tmp_path):
    record = wire(
        tmp_path,
        ("n1", 2, 1000, 4100, ""),
        ("n1", 2, 8000, 8100, ""),  # it was paused, and speaks once before it hears of the other
        ("n2", 3, 4000, 9000, ""),
        ("n3", 7, 1000, 9000, "shard 1"),
    )
    assert read_raft(record, None, parse_log([])).overlaps == []


def test_what_the_kernel_sends_for_a_killed_leader_does_not_count(tmp_path):
    record = wire(tmp_path, ("n1", 2, 1000, 6000, ""), ("n2", 3, 4000, 9000, ""))
    log = parse_log([{"event": "node killed", "node": "n1", "time_ns": 4100 * MS}])
    assert read_raft(record, None, log).overlaps == []


def said(at_ms, node, role, term=0):
    return {"event": "status", "time_ns": at_ms * MS, "node": node, "role": role, "term": term}


def test_the_nodes_own_word_counts_where_no_message_tells():
    events = [
        said(500, "n1", "leader"),
        said(4900, "n2", "leader"),
        said(20_000, "n1", "follower"),
        {"event": "workload ended", "time_ns": 30_000 * MS},
    ]
    (found,) = find_leader_overlaps([], [], parse_log(events))
    assert (found.nodes, found.witness, found.ms) == (("n1", "n2"), "status", 14_200.0)


def test_the_first_report_of_a_follower_does_not_show_that_it_led_until_then():
    events = [said(0, "n1", "leader"), said(2210, "n3", "leader"), said(3280, "n1", "follower")]
    assert find_leader_overlaps([], [], parse_log([*events, said(8000, "n3", "silent")])) == []


def test_one_that_was_asked_a_moment_earlier_than_the_other_is_none():
    events = [said(500, "n1", "leader"), said(4900, "n2", "leader"), said(5400, "n1", "silent")]
    assert find_leader_overlaps([], [], parse_log(events)) == []
