"""A rule is at stake only if a node had an occasion to break it."""

from __future__ import annotations

import dataclasses
from pathlib import Path

import pytest

from raftmon.monitor.raft.checks import MessageChecks, list_never_at_stake
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.stakes import OCCASIONS
from raftmon.monitor.raft.message import Channel, RaftMessage
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.monitor.raft.conformance.test_checker import (
    ACK,
    FORGED,
    TERM_2,
    acknowledge,
    append,
    change_member,
    commit_older_entry,
    elect,
)
from tests.monitor.raft.wire import DATA, message


def refuse_last(rule: str) -> tuple[RaftMessage, ...]:
    *before, response = FORGED[rule]
    return (*before, dataclasses.replace(response, reject=True))


RIVAL = (*TERM_2, message("MsgVote", "n4", "n2", 2))
OLD_LEADER = (*TERM_2, acknowledge("n2", 3, 0))
RECONNECTED = (append(5, 10), ACK, dataclasses.replace(ACK, channel=Channel(10**6, "message", "etcd", "n2", "n1")))
RECORDS = {
    "election_safety": RIVAL,
    "leader_majority": RIVAL,
    "one_vote": (*RIVAL, message("MsgVoteResp", "n2", "n4", 2, reject=True)),
    "vote_own": refuse_last("vote_own"),
    "vote_log": refuse_last("vote_log"),
    "previous_entry": refuse_last("previous_entry"),
    "old_term": OLD_LEADER,
    "no_stale_append": OLD_LEADER,
    "commit_own_term": (*commit_older_entry()[:-1], append(4, 10, entry_term=2), acknowledge("n2", 4, 11)),
    "term_remembered": RECONNECTED,
    "ack_kept": RECONNECTED,
    "learner_passive": (*TERM_2, change_member(2, 10, "add_learner", 4), *elect(3, (2, 11))),
}


@pytest.mark.parametrize("rule", sorted({*OCCASIONS, *RECORDS}))
def test_the_last_message_puts_the_rule_at_stake(rule: str) -> None:
    checks = MessageChecks(variants=variants_of())
    *before, last = RECORDS[rule]
    for sent in before:
        checks.feed(sent, None, None)
    assert rule in list_never_at_stake(checks.summary())

    checks.feed(last, None, None)
    assert rule not in list_never_at_stake(checks.summary())
    assert checks.conformance.violations == []


def test_rules_that_do_not_apply_to_a_system_are_not_listed(tmp_path: Path) -> None:
    summary = decode_capture(DATA / "hashicorp-raft-1.8.0.pcap.gz", tmp_path / "messages.sqlite")
    never_at_stake = list_never_at_stake(summary)
    assert "previous_entry" in never_at_stake
    assert not {"commit_majority", "read_index", "named_leader"}.intersection(never_at_stake)


def test_a_recording_without_counts_lists_nothing() -> None:
    assert list_never_at_stake({"invariants": {"one_vote": {"checked": 0, "broken": 0}}}) == []
