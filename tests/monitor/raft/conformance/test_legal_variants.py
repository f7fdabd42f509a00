"""Recordings of what Raft allows after a restart break no rule, and their faulty twins do."""

from __future__ import annotations

import dataclasses

import pytest

from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.directory import Incarnations
from raftmon.monitor.raft.message import APPEND_END, Channel
from raftmon.monitor.recorder.run_notes import RunNotes
from raftmon.setup.util.eventlog import open_event_log
from raftmon.setup.util.events import ClockBegan, MonitorStarted, NodeKilled
from tests.monitor.raft.conformance.test_checker import TERM_2, acknowledge, announce, append, elect
from tests.monitor.raft.wire import message
from tests.support.run_logs import log_of_restarts

MS = 1_000_000
STANDS = message("MsgVote", "n2", "n1", 6, log_term=2, index=11, at_ms=1)
WINS = (message("MsgVoteResp", "n1", "n2", 6, at_ms=2), message("MsgHeartbeat", "n2", "n1", 6, at_ms=3))


def find_broken(*messages, restarts=None):
    incarnations = Incarnations()
    incarnations.restarts = lambda: log_of_restarts(restarts)
    checker = ConformanceChecker({}, incarnations, variants_of())
    return [violation.invariant for one in messages for violation in checker.feed(one)]


def reconnected(kind, target, term, **fields):
    """A message of n2 at 9 ms, on a connection that was opened at 5 ms."""
    channel = Channel(900 + int(target[1]), "message", "etcd", "n2", target, opened_ns=5 * MS)
    return dataclasses.replace(message(kind, "n2", target, term, at_ms=9, **fields), channel=channel)


VOTES_FOR_RIVAL = (
    message("MsgVote", "n3", "n2", 6, log_term=2, index=11, at_ms=8),
    reconnected("MsgVoteResp", "n3", 6),
)


@pytest.mark.parametrize(
    ("restarts", "broken"),
    [({"n2": [4 * MS]}, []), (None, []), ({}, ["vote_own"]), ({"n1": [4 * MS], "n2": [20 * MS]}, ["vote_own"])],
    ids=["restarted", "not known", "no restart", "other restarts"],
)
def test_a_candidate_may_vote_for_a_rival_only_after_a_restart(restarts, broken):
    assert find_broken(STANDS, *VOTES_FOR_RIVAL, restarts=restarts) == broken


def test_a_candidate_that_won_is_bound_after_a_restart():
    assert find_broken(STANDS, *WINS, *VOTES_FOR_RIVAL, restarts={"n2": [4 * MS]}) == ["vote_own"]


@pytest.mark.parametrize(
    ("meanwhile", "broken"),
    [
        ((), []),
        (WINS, ["term_remembered"]),
        ((message("MsgVoteResp", "n2", "n3", 6, reject=True, at_ms=2),), ["term_remembered"]),
    ],
    ids=["asked", "won", "responded"],
)
def test_a_term_may_be_lost_if_only_a_request_for_votes_showed_it(meanwhile, broken):
    assert find_broken(STANDS, *meanwhile, reconnected("MsgHeartbeatResp", "n1", 5)) == broken


def test_the_term_before_a_lost_candidacy_is_still_remembered():
    responds = message("MsgHeartbeatResp", "n2", "n1", 5, stream="message", at_ms=1)
    assert find_broken(responds, STANDS, reconnected("MsgHeartbeatResp", "n1", 4)) == ["term_remembered"]


def test_a_node_that_lost_its_candidacy_may_get_other_entries_from_its_old_leader():
    replaced = (
        message("MsgApp", "n1", "n2", 5, log_term=2, index=10, entries=[(5, 11, b"")]),
        reconnected("MsgAppResp", "n1", 5, index=11),
    )
    continued = (message("MsgApp", "n3", "n2", 7, log_term=5, index=11), reconnected("MsgAppResp", "n3", 7, index=11))

    assert find_broken(STANDS, *replaced, *continued) == []
    assert find_broken(STANDS, *continued) == ["previous_entry"]


@pytest.mark.parametrize(("extra", "broken"), [({APPEND_END: 11}, []), (None, ["commit_majority"])])
def test_a_leader_may_count_the_whole_append_if_a_smaller_index_may_be_a_hint(extra, broken):
    ack = dataclasses.replace(acknowledge("n2", 2, 10), extra=extra)
    assert find_broken(*TERM_2, append(2, 10), ack, announce(2, 11)) == broken


@pytest.mark.parametrize(
    ("first_log", "index", "broken"),
    [((1, 1), 1, []), ((1, 3), 3, []), ((1, 1), 2, ["log_true"]), ((0, 0), 1, ["log_true"])],
)
def test_all_nodes_may_begin_with_the_same_entries_of_term_1(first_log, index, broken):
    leads = message("MsgHeartbeat", "n1", "n2", 1)
    stands = [message("MsgVote", "n3", peer, 2, log_term=1, index=index) for peer in ("n1", "n2")]
    assert find_broken(*elect(1, first_log), leads, *stands) == broken


@pytest.mark.parametrize(("commit", "broken"), [(1, []), (2, ["commit_majority"])])
def test_the_entry_that_all_nodes_begin_with_is_committed_from_the_start(commit, broken):
    assert find_broken(*elect(1, (1, 1)), append(1, 1, commit=commit)) == broken


def test_restarts_are_known_only_from_the_log_of_a_driver(tmp_path):
    events = tmp_path / "events.jsonl"
    notes = RunNotes(events)
    assert notes.read_restarts() is None

    log = open_event_log(events, "monitor")
    log.record(MonitorStarted(queue=0, mode="run", pid=1))
    assert notes.read_restarts() is None

    log.record(ClockBegan(author="driver", at_ns=0))
    assert notes.read_restarts().downtimes == []

    log.record(NodeKilled(node="n2", time_ns=1_000))
    assert [(down.node, down.start_ns) for down in RunNotes(events, 5).read_restarts().downtimes] == [("n2", 1_005)]
    assert RunNotes(events, None).read_restarts() is None
