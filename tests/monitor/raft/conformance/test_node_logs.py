"""A node shows its log in its appends and its requests for votes, too."""

from __future__ import annotations

import dataclasses

import pytest

from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.message import Channel
from tests.monitor.raft.conformance.test_checker import ACK, FORGED, PIPELINE, TERM_2, append
from tests.monitor.raft.conformance.test_majorities import broken_rules, commit_with
from tests.monitor.raft.wire import message

WORSE_LOG = message("MsgVote", "n3", "n1", 6, log_term=2, index=10)
GRANT = message("MsgVoteResp", "n1", "n3", 6)
GRANT_AFTER_RESTART = dataclasses.replace(GRANT, channel=Channel(999, "message", "etcd", "n1", "n3", opened_ns=10**9))


def test_a_former_leader_must_not_vote_for_less_than_it_sent() -> None:
    assert broken_rules(*TERM_2, append(2, 10), WORSE_LOG, GRANT) == ["vote_log"]
    assert broken_rules(*TERM_2, append(2, 9), WORSE_LOG, GRANT) == []


def test_a_leader_may_lose_entries_in_a_crash_only_if_it_sends_before_it_stores() -> None:
    record = (*TERM_2, append(2, 10), WORSE_LOG, GRANT_AFTER_RESTART)
    assert broken_rules(*record) == []
    assert broken_rules(*record, system="hashicorp-raft") == ["vote_log"]


@pytest.mark.parametrize("kind", ["MsgVote", "MsgPreVote"])
def test_a_former_candidate_must_not_vote_for_less_than_it_had(kind: str) -> None:
    request = message(kind, "n1", "n2", 3, log_term=2, index=11)
    assert broken_rules(request, WORSE_LOG, GRANT) == ["vote_log"]
    assert broken_rules(request, message("MsgApp", "n2", "n1", 3), WORSE_LOG, GRANT) == []


def test_a_pre_vote_on_another_connection_may_be_older_than_an_acknowledgement() -> None:
    acknowledged = (message("MsgPreVote", "n2", "n3", 6), append(5, 10), ACK)
    pre_vote = message("MsgPreVote", "n2", "n1", 6, log_term=5, index=10, stream="message")
    assert broken_rules(*acknowledged, pre_vote) == ["log_kept"]
    assert broken_rules(*acknowledged, dataclasses.replace(pre_vote, channel=PIPELINE)) == []


def test_an_earlier_append_may_have_replaced_the_conflicting_entry() -> None:
    *before, accepted = FORGED["previous_entry"]
    repair = message("MsgApp", "n2", "n1", 4, log_term=2, index=10, entries=[(3, 11, b"")])
    assert broken_rules(*before, repair, accepted) == []


def test_a_voter_does_not_become_a_candidate_in_the_same_term() -> None:
    assert broken_rules(WORSE_LOG, GRANT, message("MsgVote", "n1", "n2", 6)) == ["vote_own"]
    assert broken_rules(WORSE_LOG, GRANT, message("MsgVote", "n1", "n2", 7)) == []


@pytest.mark.parametrize(("term", "rules"), [(2, []), (1, ["snapshot"])])
def test_a_snapshot_has_the_term_of_its_last_entry(term: int, rules: list[str]) -> None:
    snapshot = dataclasses.replace(message("MsgSnap", "n1", "n3", 2), snapshot_index=20, snapshot_term=term)
    assert broken_rules(*TERM_2, *commit_with("n2"), snapshot) == rules


@pytest.mark.parametrize(("index", "rules"), [(9, []), (8, ["leader_append_only"])])
def test_a_leader_keeps_the_log_with_which_it_was_elected(index: int, rules: list[str]) -> None:
    checker = ConformanceChecker(variants=variants_of())
    for sent in (*TERM_2, append(2, index, log_term=1, entries=[(2, index + 1, b"")])):
        checker.feed(sent)
    assert [violation.invariant for violation in checker.violations] == rules
