"""A directed test is not set up if a node had no choice, or lacked what the rule is about."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftmon.driver.testing.scripts.raft import test_commitment, test_membership, test_timer_resets
from raftmon.driver.testing.scripts.raft.ballots import Ballot, check_refused
from raftmon.driver.testing.scripts.raft.timer_resets import find_role, list_role_changes
from raftmon.testing import NotSetUp

S = 1_000_000_000


def message(kind="MsgVote", term=5, *, time_s=0.0, index=10, reject=False):
    ends = {"source": "n2", "target": "n1"}
    return SimpleNamespace(
        kind=kind, term=term, time_ns=int(time_s * S), index=index, log_term=2, reject=reject, **ends
    )


def make_raft(*messages):
    """Return a fixture in which every query finds these messages."""

    def need(condition, otherwise):
        if not condition:
            raise NotSetUp(otherwise)

    def select(_condition, where=bool, **_):
        return list(filter(where, messages))

    return Mock(need=need, peek=select, traits=SimpleNamespace(election_timeout_s=(0.5, 1.0)))


@pytest.mark.parametrize(
    ("own", "response", "reason"),
    [
        (message(), message("MsgVoteResp", 6, reject=True), "had left term 5"),
        (message(term=6), None, "had left term 5"),
        (message(index=11), message("MsgVoteResp", reject=True), "had a better log"),
    ],
)
def test_a_refusal_for_another_reason_keeps_no_rule(own, response, reason):
    with pytest.raises(NotSetUp, match=reason):
        check_refused(make_raft(own), Ballot(message(), response, S), "n1 voted")


def test_an_election_after_a_silent_refusal_is_no_reason_for_it():
    raft = make_raft(message(), message(term=6, time_s=2))

    check_refused(raft, Ballot(message(), None, S), "n1 voted")

    raft.kept.assert_called_once()


@pytest.mark.parametrize(
    ("ended_s", "duration_s", "counts"),
    [
        (1.1, 1.6, True),  # together with the first write, as the node stepped down
        (1.1, 2.0, False),  # by the same timeout as the first write
        (3.0, 1.6, False),  # both timeouts expired during a pause
        (5.1, 1.6, True),  # as the successor's append arrived
    ],
)
def test_only_a_write_that_no_timeout_ended_has_faced_the_end_of_its_term(ended_s, duration_s, counts):
    raft = make_raft(message("MsgHeartbeat", time_s=1))
    raft.expect.return_value = message("MsgApp", time_s=5)
    write = SimpleNamespace(ended_ns=ended_s * S, duration_s=duration_s)

    assert test_commitment._has_ended_with_term(raft, write, SimpleNamespace(duration_s=2.0)) == counts


def test_a_slow_request_does_not_change_the_role_of_its_node():
    raft = make_raft(
        message("MsgVoteResp", 7, time_s=1),
        message("MsgVote", 6, time_s=2),  # older than the vote
        message("MsgVoteResp", 8, time_s=3, reject=True),  # it overtook the node's own request
        message("MsgVote", 8, time_s=4),
    )

    changes = list_role_changes(raft, "n1")

    assert [change.time_ns // S for change in changes] == [1, 4]
    assert [find_role(changes, seconds * S) for seconds in (3, 5)] == ["follower", "candidate"]


@pytest.mark.parametrize(
    ("operations", "last_index", "is_second"),
    [
        ("conf_change noop conf_change", 3, False),  # the leader went back to the first members
        ("conf_change noop conf_change put", 4, False),
        ("conf_change conf_change", 4, True),
        ("conf_change", 5, True),
    ],
)
def test_only_a_change_behind_the_open_one_is_a_second_change(operations, last_index, is_second):
    append = SimpleNamespace(last_index=last_index, head=SimpleNamespace(operations=operations.split()))
    assert test_membership._has_change_after(3, append) == is_second


def test_separate_heartbeats_are_awaited_before_a_timer_is_judged_without_them():
    raft = SimpleNamespace(quiet_s=1.0, sent=lambda _kind, after, within_s=0.0: within_s >= 0.1)
    with pytest.raises(pytest.skip.Exception, match="separate heartbeats"):
        test_timer_resets.test_refused_append_resets_timer(raft)
