"""Roles and their reasons on small conversations. n1 leads term 2, and is answered for one second."""

from types import SimpleNamespace

import pytest

from raftmon.driver.analysis.account import reading, statistics
from raftmon.driver.analysis.account.reading import read_waits_ns
from raftmon.driver.analysis.account.record import Account, Role
from raftmon.driver.analysis.account.words import (
    describe_change,
    describe_refusals,
    describe_replacement,
)
from raftmon.driver.analysis.messages.voters import RecordedVoters
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.treatment import Fate
from raftmon.setup.util.events import NodeDied, NodeKilled, NodeStarted, RunStarted, SendersCut, SendersJoined, Status
from raftmon.setup.util.run_log import RunLog
from tests.monitor.raft.wire import message

MS = 1_000_000
WAITED = 7
"""A packet whose bytes may have waited for 4 s."""


def lead(leader, followers, term, start_ms, stop_ms, *, is_answered=True):
    for at_ms in range(start_ms, stop_ms + 1, 100):
        for follower in followers:
            yield message("MsgHeartbeat", leader, follower, term, at_ms=at_ms)
            if is_answered:
                yield message("MsgHeartbeatResp", follower, leader, term, at_ms=at_ms + 1)


def elect_n2():
    yield message("MsgVote", "n2", "n3", 3, index=10, log_term=2, at_ms=2290)
    yield message("MsgVoteResp", "n3", "n2", 3, at_ms=2295)
    yield from lead("n2", ["n3"], 3, 2300, 6000)


@pytest.fixture
def read(tmp_path, monkeypatch):
    monkeypatch.setattr(reading, "read_waits_ns", lambda *_: {WAITED: 4000 * MS})

    def read(*messages, events=(), held_ms=lambda _sent: None):
        store = MessageStore(tmp_path / "messages.sqlite", live=False)
        for sent in sorted([*lead("n1", ["n2", "n3"], 2, 100, 1000), *messages], key=lambda each: each.time_ns):
            number = store.add(sent)
            if (late_ms := held_ms(sent)) is not None:
                store.set_fate(number, None, False, Fate.LATE, late_ms * MS, ())
        store.finish([], {}, [])
        log = RunLog(events)
        raft = reading.read_raft(open_store(store.path), None, log)
        return Account(raft=raft, log=log)

    return read


def tell(account, node="n1"):
    return [describe_change(each, 0) for each in account.raft.roles if each.node == node][1:]


def test_a_backlog_shows_no_role_at_the_time_when_it_is_seen(read):
    unanswered = lead("n1", ["n2", "n3"], 2, 1100, 1200, is_answered=False)
    backlog = [message("MsgHeartbeat", "n1", "n2", 2, at_ms=at_ms, packet=WAITED) for at_ms in (4500, 5100)]
    account = read(*unanswered, *elect_n2(), *backlog, message("MsgPreVote", "n1", "n2", 3, at_ms=5100, packet=WAITED))
    assert account.raft.overlaps == []
    assert tell(account) == [
        "n1 stepped down between 1.20 s and 5.10 s: it gave up by itself, and had heard no majority since 1.00 s",
        "n1 became a pre-candidate in term 2 between 1.20 s and 5.10 s; "
        "its messages waited behind a stalled connection",
        "n1 is superseded: another node leads a newer term",
    ]


@pytest.mark.parametrize(("is_answered", "kind"), [(False, "MsgAppResp"), (True, "MsgVote")])
def test_a_request_for_votes_deposes_only_a_leader_that_answers_it(read, is_answered, kind):
    news = [message(kind, "n3", "n1", 5, at_ms=1050) for kind in ("MsgVote", "MsgAppResp")]
    response = [message("MsgVoteResp", "n1", "n3", 5, reject=True, at_ms=1051)] * is_answered
    account = read(*news, *response)
    assert tell(account)[0] == f"n1 steps down: it received {kind} of term 5 from n3"


def test_a_newer_term_is_no_reason_if_the_leader_had_fallen_silent_before(read):
    account = read(*elect_n2(), message("MsgHeartbeat", "n2", "n1", 3, at_ms=2300))
    assert tell(account) == ["n1 stopped leading between 1.00 s and 2.30 s: it sent its last heartbeat at 1.00 s"]


def test_a_silent_leader_that_grants_a_pre_vote_has_given_up(read):
    support = message("MsgPreVoteResp", "n1", "n2", 3, at_ms=2280)
    account = read(support, *elect_n2(), message("MsgHeartbeat", "n2", "n1", 3, at_ms=2300))
    assert tell(account) == ["n1 stepped down between 1.00 s and 2.30 s: it gave up by itself"]


@pytest.mark.parametrize("end", [NodeKilled, NodeDied])
def test_a_leader_whose_process_ended_did_not_step_down(read, end):
    events = [end(node="n1", time_ns=1050 * MS), NodeStarted(node="n1", time_ns=2000 * MS)]
    of_earlier_life = message("MsgHeartbeat", "n1", "n2", 2, at_ms=2100, packet=WAITED)
    account = read(*elect_n2(), of_earlier_life, *lead("n2", ["n1"], 3, 2300, 2400), events=events)
    assert tell(account) == ["n1 is down", "n1 is a follower, because it was restarted", "n1 is a follower in term 3"]


def test_in_a_capture_a_leader_with_new_connections_may_have_been_restarted(read):
    account = read(message("MsgPreVote", "n1", "n2", 3, at_ms=3000, stream="new"))
    assert tell(account)[0] == "n1 stopped leading between 1.00 s and 3.00 s: it sent its last heartbeat at 1.00 s"


def test_in_a_run_a_leader_with_new_connections_has_given_up(read):
    account = read(message("MsgPreVote", "n1", "n2", 3, at_ms=3000, stream="new"), events=[RunStarted(config={})])
    assert tell(account)[0] == "n1 stepped down between 1.00 s and 3.00 s: it gave up by itself"


def test_the_statistics_have_the_silence_before_an_election_and_its_result(read, monkeypatch):
    raft = read(*elect_n2()).raft
    monkeypatch.setattr(statistics, "recall_raft", lambda _recording: raft)
    found = {"nodes": {}}

    statistics.add_account(found, SimpleNamespace(zero_ns=0))

    (election,) = found["elections"]
    assert (election["at_s"], election["silent_ms"]) == (2.29, 1290)
    assert (election["candidate"], election["votes"], election["winner"]) == ("n2", ["n3"], "n2")


def test_the_loser_of_an_election_has_the_winner_of_its_term(read):
    account = read(message("MsgVote", "n1", "n3", 3, at_ms=2292), *elect_n2(), *lead("n3", ["n2"], 4, 7000, 7100))
    winners = {each.candidacy.node: each.winner.node for each in account.raft.elections if each.candidacy.term == 3}
    assert winners == {"n1": "n2", "n2": "n2"}


def test_a_former_candidate_follows_since_the_first_call_after_its_last_request(read):
    rivalry = [message("MsgVote", "n1", "n3", 3, at_ms=2292), message("MsgVote", "n2", "n1", 3, at_ms=2291)]
    account = read(*rivalry, *elect_n2(), *lead("n2", ["n1"], 3, 2400, 2500))
    last = [each for each in account.raft.roles if each.node == "n1"][-1]
    assert (last.role, last.term, last.earliest_ns) == (Role.FOLLOWER, 3, 2400 * MS)


def test_a_pre_vote_may_state_the_term_of_its_sender(read):
    account = read(message("MsgPreVote", "n2", "n3", 2, at_ms=2280), *elect_n2())
    assert [each.term for each in account.raft.roles if each.role is Role.PRE_CANDIDATE] == [2]


def test_a_node_that_has_just_joined_does_not_campaign_because_of_a_silence(read):
    account = read(*lead("n1", ["n4"], 2, 900, 900), message("MsgVote", "n4", "n1", 3, at_ms=950), *elect_n2())
    assert [each.candidacy.reason for each in account.raft.elections] == ["start", "silence"]


def test_a_cluster_that_begins_anew_is_followed(read):
    account = read(*lead("n3", ["n1"], 1, 3000, 4500))
    assert [(each.node, each.term) for each in account.raft.leaders] == [("n1", 2), ("n3", 1)]


@pytest.mark.parametrize(("last_entry", "expected"), [(10, []), (13, ["entries 11 to 13"])])
def test_entries_beyond_the_log_of_the_next_leader_are_replaced(read, last_entry, expected):
    append = message("MsgApp", "n1", "n2", 2, log_term=2, entries=[(2, last_entry, b"")], at_ms=1000)
    account = read(append, *elect_n2(), message("MsgAppResp", "n1", "n2", 3, index=11, at_ms=4000))
    told = [describe_replacement(each, 0) for each in account.raft.replacements]
    assert told == [f"n1 replaces its {entries} of term 2 with the log of n2" for entries in expected]


def test_a_refusal_has_the_grounds_that_messages_show(read):
    ballots = [message("MsgApp", "n1", "n2", 2, log_term=2, entries=[(2, 13, b"")], at_ms=1000)]
    for voter in ("n1", "n2"):
        ballots.append(message("MsgVote", "n3", voter, 3, index=9, log_term=2, at_ms=2000))
        ballots.append(message("MsgVoteResp", voter, "n3", 3, reject=True, at_ms=2001))
    assert describe_refusals(read(*ballots).raft.refusals) == (
        "n3 is refused a vote for term 3 by n1 (the log of n3 is behind: it ends at entry 9 of term 2), and by n2"
    )


@pytest.mark.parametrize(
    ("asked_ms", "grounds"),
    [(2001, "voted for itself"), (2015, "the log of n3 is behind: it ends at entry 10 of term 2")],
)
def test_an_append_that_may_have_overtaken_a_refusal_is_not_its_ground(read, asked_ms, grounds):
    account = read(
        message("MsgVote", "n2", "n1", 3, index=10, log_term=2, at_ms=2000),
        message("MsgVote", "n3", "n2", 3, index=10, log_term=2, at_ms=asked_ms),
        message("MsgVoteResp", "n1", "n2", 3, at_ms=2005),
        message("MsgApp", "n2", "n1", 3, index=10, log_term=2, entries=[(3, 11, b"")], at_ms=2010),
        message("MsgVoteResp", "n2", "n3", 3, reject=True, at_ms=2020),
    )
    assert describe_refusals(account.raft.refusals) == f"n3 is refused a vote for term 3 by n2 ({grounds})"


@pytest.mark.parametrize(("delay_ms", "refused_ms"), [(300, 2300), (1, 2800)])
def test_a_late_refusal_has_waited_for_tcp_only_on_a_slow_link(read, monkeypatch, delay_ms, refused_ms):
    monkeypatch.setattr(reading.Arrivals, "find_time_ns", lambda _, row: row["time_ns"] + delay_ms * MS)
    account = read(
        message("MsgVote", "n3", "n2", 3, index=9, log_term=2, at_ms=2000),
        message("MsgVoteResp", "n2", "n3", 3, reject=True, at_ms=2800),
    )
    assert [refusal.time_ns for refusal in account.raft.refusals] == [refused_ms * MS]


@pytest.mark.parametrize(("term", "packet", "possible"), [(3, WAITED, 3), (3, 1, 2), (6, 1, 5)])
def test_a_term_may_have_begun_before_its_request_for_votes_was_seen(read, term, packet, possible):
    raft = read(message("MsgVote", "n3", "n2", term, at_ms=5000, packet=packet)).raft
    assert [raft.find_newest_term(at_ms * MS) for at_ms in (4000, 5000)] == [2, term]
    assert [raft.find_possible_term(at_ms * MS) for at_ms in (900, 4000)] == [2, possible]


def test_a_run_without_packets_has_an_account_and_no_capture(read, tmp_path):
    read(*elect_n2())
    account = reading.read_account(Recording.open(tmp_path))
    assert ([each.node for each in account.raft.leaders], account.capture) == (["n1", "n2"], None)


@pytest.mark.parametrize(("voters", "stop_ms"), [({"n1", "n2", "n3"}, 2001), ({"n1", "n2"}, 1001)])
def test_the_responses_of_a_learner_make_no_majority(read, monkeypatch, voters, stop_ms):
    monkeypatch.setattr(RecordedVoters, "select", lambda *_: voters)
    assert read(*lead("n1", ["n3"], 2, 1100, 2000), *elect_n2()).raft.tenures[0].stop_ns == stop_ms * MS


def test_only_the_first_burst_after_a_cut_at_the_sender_has_waited(read, tmp_path):
    read(*(message("MsgVote", "n3", "n1", 3, at_ms=at_ms, packet=at_ms) for at_ms in (4010, 4200)))
    log = RunLog(
        [SendersCut(name="a", links=["n3->n1"], time_ns=1000 * MS), SendersJoined(name="a", time_ns=4000 * MS)]
    )
    assert read_waits_ns(open_store(tmp_path / "messages.sqlite"), None, log) == {4010: 3010 * MS}


@pytest.mark.parametrize(("at_ms", "reason"), [(1004, "unknown"), (2004, "silence")])
def test_a_pre_vote_that_crosses_a_heartbeat_follows_no_silence(read, at_ms, reason):
    assert read(message("MsgPreVote", "n3", "n2", 3, at_ms=at_ms)).raft.roles[-1].reason == reason


@pytest.mark.parametrize(
    ("late_ms", "text"),
    [
        (range(1100, 5001, 100), "n1 steps down: it received MsgHeartbeat of term 3 from n2"),
        ([5000], "n1 stepped down between 1.00 s and 5.05 s: it received MsgApp of term 3 from n2"),
    ],
    ids=["punctual", "stalled"],
)
def test_the_heartbeats_of_a_stalled_leader_may_be_older_than_its_step_down(read, late_ms, text):
    late = [message("MsgHeartbeat", "n1", "n3", 2, at_ms=at_ms) for at_ms in late_ms]
    news = [message("MsgApp", "n2", "n1", 3, at_ms=2400), *lead("n2", ["n1"], 3, 5050, 5050)]
    assert tell(read(*elect_n2(), *late, *news))[0] == text


def test_a_heartbeat_after_the_report_that_its_sender_follows_has_waited(read):
    reports = [
        Status(node="n1", role=role, term=2, time_ns=ms * MS) for role, ms in (("leader", 500), ("follower", 2000))
    ]
    account = read(
        message("MsgHeartbeat", "n1", "n3", 2, at_ms=7000), events=[RunStarted(config={}, time_ns=0), *reports]
    )
    assert tell(account)[0].startswith("n1 stepped down between 1.00 s and 2.00 s: it gave up by itself")


@pytest.mark.parametrize(("dialled_ms", "rounds"), [(1501, 1), (1900, 2)])
def test_a_pre_vote_that_waited_from_the_moment_of_another_is_of_the_same_round(read, dialled_ms, rounds):
    prompt = message("MsgPreVote", "n3", "n2", 3, at_ms=1500)
    late = message("MsgPreVote", "n3", "n1", 3, at_ms=dialled_ms + 4000, packet=WAITED)
    account = read(prompt, *lead("n1", ["n2", "n3"], 2, 1600, 1700), late)
    assert [each.role for each in account.raft.roles].count(Role.PRE_CANDIDATE) == rounds


@pytest.mark.parametrize(
    ("held_ms", "voters"),
    [
        ({}, ("n1", "n3")),
        ({"n1": 2}, ("n1", "n3")),
        ({"n1": 50}, ("n3",)),
        ({"n1": 50, "n3": 6}, ("n3",)),  # the report of its delivery follows the first heartbeat
    ],
)
def test_a_vote_that_was_held_until_after_the_election_has_not_won_it(read, held_ms, voters):
    vote = message("MsgVoteResp", "n1", "n2", 3, at_ms=2294)
    account = read(vote, *elect_n2(), held_ms=lambda sent: held_ms.get(sent.source) if "Vote" in sent.kind else None)
    assert account.raft.elections[-1].voters == voters
