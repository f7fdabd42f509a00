"""The cluster as its messages show it."""

from __future__ import annotations

import pytest

from raftmon.monitor.raft.cluster_state import ClusterChange
from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.raft.tracker import Tracker
from tests.monitor.raft.wire import message


def _tracked(*messages: RaftMessage) -> tuple[Tracker, list[ClusterChange]]:
    tracker = Tracker()
    return tracker, [change for one in messages for change in tracker.feed(one)]


ELECTION = (
    message("MsgHeartbeat", "n1", "n2", 2, at_ms=0),
    message("MsgVote", "n2", "n1", 3, at_ms=1200, stream="message"),
    message("MsgVote", "n2", "n3", 3, at_ms=1200, stream="message"),
    message("MsgVoteResp", "n3", "n2", 3, at_ms=1201, stream="message"),
    message("MsgApp", "n2", "n3", 3, index=7, entries=[(3, 8, b"")], commit=7, at_ms=1203, packet=44),
)


def test_an_election_has_its_cause_votes_and_length() -> None:
    tracker, changes = _tracked(*ELECTION)
    (election,) = tracker.elections
    assert (election.term, election.candidate, election.winner, election.votes) == (3, "n2", "n2", {"n3"})
    assert (election.cause, election.silent_ms) == ("silence", 1200.0)
    assert election.end_ns is not None
    assert election.end_ns - election.start_ns == 3_000_000
    assert [(c.node, c.value) for c in changes if c.what == "leader"] == [("n1", 2), ("n2", 3)]
    assert tracker.groups[""].nodes["n1"].role == "superseded", "who led before does not lead any more"


def test_who_asks_for_pre_votes_is_a_pre_candidate_and_stays_in_its_term() -> None:
    follows = message("MsgAppResp", "n2", "n1", 2, index=7, stream="message")
    asks = message("MsgPreVote", "n2", "n3", 3, stream="message")
    tracker, changes = _tracked(ELECTION[0], follows, asks)
    assert [c.value for c in changes if c.what == "role" and c.node == "n2"] == ["follower", "pre-candidate"]
    assert (tracker.groups[""].nodes["n2"].term, tracker.elections) == (2, [])
    stands = message("MsgVote", "n2", "n3", 3, stream="message")
    assert [c.value for c in tracker.feed(stands) if c.what == "role"] == ["candidate"]


def test_a_leader_that_stands_again_was_in_silence_only_since_it_led() -> None:
    tracker, _ = _tracked(*ELECTION, message("MsgVote", "n2", "n1", 4, at_ms=2203, stream="message"))
    assert (tracker.elections[-1].cause, tracker.elections[-1].silent_ms) == ("silence", 1000.0)


def test_what_was_not_delivered_breaks_no_silence() -> None:
    tracker = Tracker()
    tracker.feed(message("MsgHeartbeat", "n1", "n2", 2, at_ms=0))
    tracker.feed(message("MsgHeartbeat", "n1", "n2", 2, at_ms=700), delivered=False)
    tracker.feed(message("MsgVote", "n2", "n3", 3, at_ms=1000, stream="message"))
    assert tracker.elections[0].silent_ms == 1000.0


def test_a_cut_off_follower_shows_by_its_rising_term() -> None:
    stands = [message("MsgVote", "n3", "n1", term, at_ms=term * 1000, stream="message") for term in (3, 4, 5)]
    tracker, changes = _tracked(message("MsgHeartbeat", "n1", "n3", 2), *stands)
    assert [c.value for c in changes if c.what == "term" and c.node == "n3"] == [3, 4, 5]
    assert tracker.groups[""].leader == "n1"
    assert tracker.groups[""].leader_term == 2
    assert [election.end_ns for election in tracker.elections] == [None] * 3


def test_requests_of_terms_that_their_sender_has_left_are_no_elections() -> None:
    """After a heal TCP sends again what was lost: requests of many terms come in one packet, behind newer ones."""
    late = [message("MsgVote", "n3", "n1", term, at_ms=9000, packet=70, stream="message") for term in range(3, 8)]
    tracker, changes = _tracked(
        message("MsgHeartbeat", "n1", "n3", 2), message("MsgVote", "n3", "n2", 10, at_ms=8000, stream="message"), *late
    )
    assert [election.term for election in tracker.elections] == [10]
    assert [change.value for change in changes if change.what == "election"] == [10]


def test_of_two_candidates_in_one_term_each_stands_once_and_the_winner_has_its_votes() -> None:
    tracker, _ = _tracked(
        message("MsgVote", "n3", "n1", 3, at_ms=1000, stream="message"),
        message("MsgVote", "n1", "n2", 3, at_ms=1001, stream="message"),
        message("MsgVote", "n3", "n2", 3, at_ms=1002, stream="message"),
        message("MsgVoteResp", "n2", "n3", 3, at_ms=1003, stream="message"),
        message("MsgHeartbeat", "n3", "n1", 3, at_ms=1004),
    )
    stood = [(election.candidate, election.votes, election.winner) for election in tracker.elections]
    assert stood == [("n3", {"n2"}, "n3"), ("n1", set(), None)]


def test_a_pre_vote_raises_no_term() -> None:
    tracker, _ = _tracked(message("MsgHeartbeat", "n1", "n3", 2), message("MsgPreVote", "n3", "n1", 3))
    assert [tracker.groups[""].nodes[name].term for name in ("n1", "n3")] == [2, 0]


def test_a_transfer_is_told_from_a_silence() -> None:
    tracker, _ = _tracked(
        message("MsgTimeoutNow", "n1", "n2", 2, at_ms=5),
        message("MsgVote", "n2", "n1", 3, at_ms=6, context=b"CampaignTransfer"),
    )
    assert tracker.elections[0].cause == "transfer"


def test_a_vote_request_that_arrives_after_the_election_opens_no_other() -> None:
    tracker, _ = _tracked(*ELECTION, message("MsgVote", "n2", "n4", 3, at_ms=5000, stream="message"))
    assert len(tracker.elections) == 1
    assert tracker.groups[""].nodes["n2"].role == "leader"


def test_commit_and_match_follow_the_messages() -> None:
    tracker, _ = _tracked(
        *ELECTION,
        message("MsgAppResp", "n3", "n2", 3, index=8, stream="message"),
        message("MsgApp", "n2", "n3", 3, index=8, commit=8),
    )
    state = tracker.groups[""]
    assert state.nodes["n2"].commit == 8
    assert (state.nodes["n3"].match, state.nodes["n3"].commit) == (8, 8)


def test_a_name_learnt_late_replaces_the_id() -> None:
    tracker, _ = _tracked(message("MsgHeartbeat", "a1b2", "n2", 2))
    tracker.rename("a1b2", "n1")
    assert tracker.groups[""].leader == "n1"
    assert set(tracker.groups[""].nodes) == {"n1"}


def test_a_vote_that_comes_after_the_election_was_won_is_a_vote_of_it() -> None:
    tracker, _ = _tracked(*ELECTION, message("MsgVoteResp", "n1", "n2", 3, at_ms=9000))
    (election,) = tracker.elections
    assert election.votes == {"n3", "n1"}


def test_a_leader_steps_down_for_an_answer_of_a_newer_term_and_not_for_a_vote_request() -> None:
    asked, changes = _tracked(*ELECTION, message("MsgVote", "n1", "n2", 5))
    assert asked.groups[""].nodes["n2"].role == "leader", "a vote request may be ignored"
    told, changes = _tracked(*ELECTION, message("MsgAppResp", "n1", "n2", 5, index=3))
    assert told.groups[""].nodes["n2"].role == "follower"
    assert ("n2", "follower") in [(c.node, c.value) for c in changes if c.what == "role"]


@pytest.mark.parametrize("term", [2, 3], ids=["its own term", "the next term"])
def test_a_pre_vote_that_a_partition_delayed_does_not_depose_its_sender(term: int) -> None:
    tracker, _ = _tracked(ELECTION[0], message("MsgPreVote", "n2", "n3", term), *ELECTION[1:])
    leader = tracker.groups[""].nodes["n2"]

    tracker.feed(message("MsgPreVote", "n2", "n1", term, at_ms=5000))
    assert leader.role == "leader"
    tracker.feed(message("MsgPreVote", "n2", "n1", term + 1, at_ms=9000))
    assert leader.role == "pre-candidate"
