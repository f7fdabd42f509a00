"""The oracle of progress on hand-made recordings: each finding has a case, and controls that must pass."""

from __future__ import annotations

import random
from dataclasses import replace
from unittest.mock import Mock

import pytest

from raftmon.adapters.etcd.codec import CODEC
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import Stuck
from raftmon.driver.testing.progress.elections import MAX_LAPSES, MAX_ROUNDS
from raftmon.driver.testing.progress.oracle import find_stall
from raftmon.driver.testing.progress.period import FailedWrite, QuorumPeriod, StallCause
from raftmon.driver.testing.progress.replication import MAX_BEATS
from raftmon.driver.testing.progress.watch import ProgressWatch

PERIOD = QuorumPeriod(
    nodes=frozenset({"n1", "n2"}),
    began_ns=0,
    most_voters=3,
    traits=RaftTraits(election_timeout_s=(1.0, 2.0)),
    variant=CODEC.variant,
)
RESPONSIVE = {"n1": 0, "n2": 0}


class Recording:
    def __init__(self):
        self.messages = []
        self.now_s = 0.0

    def send(self, link, kind, term, after_s=0.001, **fields):
        self.now_s += after_s
        source, target = link.split("->")
        numbers = dict.fromkeys(("log_term", "index", "commit", "last_index", "snapshot_index"), 0)
        fields = {**numbers, "reject": False, "delivered": True, "group": "", "head": None, **fields}
        number = len(self.messages) + 1
        self.messages.append(Message(number, int(self.now_s * 1e9), kind, source, target, term, **fields))

    def ask(self, link, kind, term, answer=None, after_s=0.001, latency_s=0.001, index=9, delivered=True):
        """Add a request. ``answer`` is None, "grant" or "refuse"."""
        self.send(link, kind, term, after_s, index=index, log_term=2, delivered=delivered)
        if answer is not None:
            own_term = term - 1 if (kind, answer) == ("MsgPreVote", "refuse") else term
            back = "->".join(reversed(link.split("->")))
            self.send(back, f"{kind}Resp", own_term, latency_s, reject=answer == "refuse")

    def elect(self):
        """Let n1 win term 3 with a log up to entry 9, and commit its entry 10."""
        self.ask("n1->n2", "MsgVote", 3, "grant")
        self.send("n1->n2", "MsgApp", 3, index=9, log_term=2, last_index=10, commit=9)
        self.send("n2->n1", "MsgAppResp", 3, index=10)
        self.send("n1->n2", "MsgApp", 3, index=10, log_term=3, commit=10)

    def beat(self, count, every_s=0.3):
        for _ in range(count):
            self.send("n1->n2", "MsgHeartbeat", 3, every_s, commit=10)
            self.send("n2->n1", "MsgHeartbeatResp", 3)

    def judge(self, **changes):
        return find_stall(self.messages, replace(PERIOD, **changes))


@pytest.fixture
def recording():
    return Recording()


def ignore_pre_votes(recording, rounds, **request):
    for _ in range(rounds + 2):
        recording.ask("n2->n1", "MsgPreVote", 3, after_s=0.7, delivered=False)
        recording.ask("n1->n2", "MsgPreVote", 3, after_s=0.7, **request)


def test_a_pre_candidate_that_ignores_requests_is_named_with_the_messages(recording):
    ignore_pre_votes(recording, MAX_LAPSES)

    stall = recording.judge()

    assert (stall.cause, stall.node) == (StallCause.IGNORED_REQUESTS, "n2")
    assert str(stall).splitlines()[:3] == [
        "n2 ignored the requests for pre-votes of n1 in 3 rounds, although it had asked for votes itself and has heard "
        "no leader since",
        "#1 n2->n1 MsgPreVote term 3, last entry 9 of term 2",
        "#2 n1->n2 MsgPreVote term 3, last entry 9 of term 2",
    ]


@pytest.mark.parametrize(
    ("rounds", "request_fields", "period"),
    [
        pytest.param(MAX_LAPSES - 1, {}, {}, id="too few"),
        pytest.param(9, {"delivered": False}, {}, id="dropped"),
        pytest.param(9, {}, {"traits": replace(PERIOD.traits, refuses_silently=True)}, id="silent refusals"),
        pytest.param(9, {}, {"leaving": frozenset({"n1"})}, id="removed candidate"),
        pytest.param(9, {}, {"began_ns": 12 * 10**9}, id="before the period"),
    ],
)
def test_some_requests_need_no_response(recording, rounds, request_fields, period):
    ignore_pre_votes(recording, rounds, **request_fields)
    assert recording.judge(**period) is None


@pytest.mark.parametrize(("kind", "term"), [("MsgHeartbeat", 2), ("MsgVote", 7)])
def test_a_voter_that_hears_a_leader_or_a_later_term_may_ignore_requests(recording, kind, term):
    for _ in range(9):
        recording.ask("n2->n1", "MsgPreVote", 3, after_s=0.7, delivered=False)
        recording.send("n3->n2", kind, term)
        recording.ask("n1->n2", "MsgPreVote", 3, after_s=0.7)
    assert recording.judge(nodes=frozenset({"n1", "n2", "n3"})) is None


@pytest.mark.parametrize("answer", [None, "refuse"])
def test_a_voter_that_granted_a_pre_vote_answers_the_vote(recording, answer):
    for term in range(3, 4 + MAX_LAPSES):
        recording.ask("n1->n2", "MsgPreVote", term, "grant", after_s=1.2)
        recording.ask("n1->n2", "MsgVote", term, answer)

    stall = recording.judge()

    assert (stall and (stall.cause, stall.node)) == (None if answer else (StallCause.IGNORED_REQUESTS, "n2"))


@pytest.mark.parametrize(("latency_s", "cause"), [(0.001, StallCause.IGNORED_REQUESTS), (1.5, None)])
def test_a_voter_whose_response_took_a_whole_round_may_still_answer(recording, latency_s, cause):
    recording.ask("n1->n2", "MsgPreVote", 3, "refuse", after_s=1.0, latency_s=latency_s)
    ignore_pre_votes(recording, 2 * MAX_ROUNDS)

    stall = recording.judge()

    assert (stall and stall.cause) == cause


@pytest.mark.parametrize(("voters_index", "cause"), [(9, StallCause.NEEDLESS_REFUSALS), (10, None)])
def test_only_a_better_log_is_a_reason_to_refuse_a_pre_vote(recording, voters_index, cause):
    for _ in range(MAX_LAPSES):
        recording.ask("n2->n1", "MsgPreVote", 3, after_s=0.7, index=voters_index, delivered=False)
        recording.ask("n1->n2", "MsgPreVote", 3, "refuse", after_s=0.7)

    stall = recording.judge()

    assert (stall and stall.cause) == cause


@pytest.mark.parametrize(("rounds", "cause"), [(MAX_LAPSES + 1, None), (MAX_LAPSES + 2, StallCause.NEEDLESS_REFUSALS)])
def test_each_outdated_request_explains_one_late_refusal(recording, rounds, cause):
    for _ in range(2):
        recording.ask("n1->n2", "MsgPreVote", 1, after_s=0.7)
    for _ in range(rounds):
        recording.ask("n2->n1", "MsgPreVote", 3, after_s=0.7, delivered=False)
        recording.ask("n1->n2", "MsgPreVote", 3, "refuse", after_s=0.7)

    stall = recording.judge()

    assert (stall and stall.cause) == cause


def win_rounds(recording, kind, latency_s=0.001):
    for number in range(MAX_LAPSES + 1):
        term = 3 + number * (kind == "MsgVote")
        recording.ask("n1->n2", kind, term, "grant", after_s=1.2 - latency_s, latency_s=latency_s)


@pytest.mark.parametrize(("kind", "step"), [("MsgPreVote", "ask for votes"), ("MsgVote", "lead")])
def test_a_won_round_leads_to_the_next_step(recording, kind, step):
    win_rounds(recording, kind)

    stall = recording.judge()

    assert (stall.cause, stall.node) == (StallCause.UNUSED_MAJORITY, "n1")
    assert stall.sentence.endswith(f"in 3 rounds, and did not {step}")
    assert recording.judge(most_voters=4) is None


@pytest.mark.parametrize("kind", ["MsgPreVote", "MsgVote"])
def test_votes_that_come_late_win_nothing(recording, kind):
    win_rounds(recording, kind, latency_s=1.1)
    assert recording.judge() is None


def split_votes(recording, terms, latency_s=0.001, first_term=3):
    for term in range(first_term, first_term + terms):
        recording.ask("n1->n2", "MsgVote", term, after_s=1.2)
        recording.ask("n2->n1", "MsgVote", term, "refuse", latency_s=latency_s)
        recording.send("n2->n1", "MsgVoteResp", term, reject=True)


def test_votes_are_not_split_for_ever(recording):
    split_votes(recording, MAX_ROUNDS)
    assert recording.judge(responsive_ns=RESPONSIVE) is None

    split_votes(recording, 1, first_term=3 + MAX_ROUNDS)
    stall = recording.judge(responsive_ns=RESPONSIVE)

    assert stall.cause is StallCause.NO_LEADER
    assert "no working leader in 20 election rounds of n1 (terms 3 to 22)" in stall.sentence


def test_rounds_on_a_slow_machine_do_not_count(recording):
    split_votes(recording, 5 * MAX_ROUNDS, latency_s=0.4)
    assert recording.judge() is None


def test_a_commit_begins_the_count_anew(recording):
    split_votes(recording, MAX_ROUNDS - 1)
    recording.send("n1->n2", "MsgApp", 30, commit=9)
    recording.send("n1->n2", "MsgApp", 30, commit=10)
    split_votes(recording, MAX_ROUNDS - 1, first_term=31)
    assert recording.judge() is None


def test_a_silent_voter_is_accused_only_if_it_is_known_to_run(recording):
    for _ in range(MAX_ROUNDS + 1):
        recording.ask("n1->n2", "MsgPreVote", 3, after_s=1.2)

    stall = recording.judge(responsive_ns=RESPONSIVE)

    assert (stall.cause, stall.node) == (StallCause.NO_LEADER, "n2")
    assert stall.sentence.endswith("n2 is running and answered none")
    assert recording.judge() is None
    assert recording.judge(responsive_ns={"n2": 10 * 10**9}) is None


def test_a_burst_of_queued_requests_is_one_round(recording):
    for term in range(3, 100):
        recording.ask("n1->n2", "MsgVote", term)
    assert recording.judge(responsive_ns=RESPONSIVE) is None


def test_a_candidate_that_cannot_win_waits_longer_for_the_one_that_can(recording):
    for _ in range(2 * MAX_ROUNDS):
        recording.ask("n1->n2", "MsgPreVote", 3, "refuse", after_s=1.2)
    assert recording.judge(responsive_ns=RESPONSIVE) is None

    recording.ask("n1->n2", "MsgPreVote", 3, "refuse", after_s=1.2)
    assert recording.judge(responsive_ns=RESPONSIVE).sentence.endswith("and never started an election")


@pytest.mark.parametrize("size", [2, 3, 4])
@pytest.mark.parametrize("latency_s", [0.01, 0.15, 0.28, 0.6])
def test_random_timeouts_are_not_accused_at_any_latency(size, latency_s):
    """A bare majority needs every vote, so each second timeout within the latency splits the vote."""
    draw = random.Random(size)
    nodes = [f"n{number}" for number in range(1, size + 1)]
    for _ in range(50):
        recording = Recording()
        for term in range(3, 200):
            timeouts = sorted((draw.uniform(1.0, 2.0), node) for node in nodes)
            candidates = [node for timeout_s, node in timeouts if timeout_s < timeouts[0][0] + latency_s]
            if len(candidates) == 1:
                break
            links = [(candidate, voter) for candidate in candidates for voter in nodes if voter != candidate]
            recording.now_s += timeouts[0][0]
            for candidate, voter in links:
                recording.ask(f"{candidate}->{voter}", "MsgVote", term)
            recording.now_s += latency_s
            for candidate, voter in links:
                refuses = voter in candidates or candidate != candidates[0]
                recording.send(f"{voter}->{candidate}", "MsgVoteResp", term, reject=refuses)
        assert recording.judge(nodes=frozenset(nodes), most_voters=2 * size - 1) is None


def test_an_idle_cluster_is_not_stuck(recording):
    recording.elect()
    recording.beat(3 * MAX_BEATS)
    assert recording.judge() is None


@pytest.mark.parametrize(
    ("lost", "cause"),
    [
        ({"kind": "MsgSnap", "snapshot_index": 40}, "only heartbeats since a snapshot that was not acknowledged"),
        ({"kind": "MsgApp", "index": 10, "last_index": 40}, "neither the entries nor a snapshot"),
    ],
)
def test_a_follower_that_answers_heartbeats_catches_up(recording, lost, cause):
    recording.elect()
    recording.send("n1->n2", term=3, delivered=False, **lost)
    recording.beat(MAX_BEATS - 1)
    assert recording.judge() is None

    recording.beat(2)
    stall = recording.judge()

    assert (stall.cause, stall.node) == (StallCause.NO_CATCH_UP, "n1")
    assert stall.sentence.startswith("n2 does not catch up with n1, leader of term 3: it still lacks entry 40")
    assert stall.sentence.endswith(cause)
    assert recording.judge(began_ns=5 * 10**9) is None
    assert recording.judge(leaving=frozenset({"n2"})) is None


def test_heartbeats_count_from_the_end_of_a_transfer(recording):
    recording.elect()
    recording.send("n1->n2", "MsgSnap", 3, snapshot_index=40)
    recording.beat(2 * MAX_BEATS)
    receiving = {"n2": recording.messages[-1].time_ns}
    assert recording.judge(receiving_until_ns=receiving) is None

    recording.beat(MAX_BEATS + 1)
    assert recording.judge(receiving_until_ns=receiving).cause is StallCause.NO_CATCH_UP


def test_the_heartbeats_of_many_reads_count_as_few(recording):
    recording.elect()
    recording.send("n1->n2", "MsgSnap", 3, snapshot_index=40)
    recording.beat(20 * MAX_BEATS, every_s=0.005)
    assert recording.judge() is None


@pytest.mark.parametrize("step", [0, 1])
def test_a_leader_goes_back_after_each_refusal(recording, step):
    recording.ask("n1->n2", "MsgVote", 3, "grant", index=500)
    recording.send("n1->n2", "MsgApp", 3, index=500, last_index=501)
    for number in range(2 * MAX_BEATS):
        recording.send("n1->n2", "MsgApp", 3, 0.3, index=500 - step * number, last_index=501)
        recording.send("n2->n1", "MsgAppResp", 3, index=500 - step * number, reject=True)

    stall = recording.judge()

    assert (stall and stall.cause) == (None if step else StallCause.NO_REPAIR)
    assert step or stall.sentence.endswith("n1 does not repair its log")


def test_a_slow_follower_that_advances_is_not_stuck(recording):
    recording.elect()
    recording.send("n1->n2", "MsgApp", 3, index=10, last_index=40)
    for index in range(11, 15):
        recording.beat(MAX_BEATS - 5)
        recording.send("n2->n1", "MsgAppResp", 3, index=index)
        recording.send("n1->n2", "MsgApp", 3, index=40, commit=index)
    assert recording.judge() is None


@pytest.mark.parametrize(("size", "cause"), [(100, StallCause.NO_CATCH_UP), (1_000_000, None)])
def test_entries_may_wait_behind_copies_of_a_large_append(recording, size, cause):
    recording.elect()
    recording.send("n1->n2", "MsgApp", 3, index=16, last_index=17)
    for _ in range(MAX_BEATS):
        recording.send("n1->n2", "MsgApp", 3, index=9, last_index=10, size=size)
        recording.send("n2->n1", "MsgAppResp", 3, index=10)
        recording.beat(4)

    stall = recording.judge()

    assert (stall and stall.cause) == cause


def test_a_node_in_a_later_term_tells_the_leader(recording):
    recording.elect()
    recording.send("n1->n2", "MsgApp", 3, index=10, last_index=11)
    for _ in range(MAX_BEATS + 1):
        recording.send("n1->n2", "MsgHeartbeat", 3, 1.2, commit=10)
        recording.ask("n2->n1", "MsgPreVote", 9)

    assert recording.judge().sentence.endswith("it does not respond to n1, leader of term 3")


@pytest.mark.parametrize(("commit", "cause"), [(10, StallCause.NO_COMMIT), (11, None)])
def test_an_entry_that_all_have_is_committed(recording, commit, cause):
    recording.elect()
    recording.send("n1->n2", "MsgApp", 3, index=10, last_index=11, commit=10)
    recording.send("n2->n1", "MsgAppResp", 3, index=11)
    recording.send("n1->n2", "MsgApp", 3, index=11, commit=commit)
    recording.beat(MAX_BEATS + 1)

    stall = recording.judge()

    assert (stall and stall.cause) == cause


@pytest.mark.parametrize(("node", "cause"), [("n1", StallCause.NO_APPEND), ("n2", None)])
def test_a_leader_in_office_appends_writes(recording, node, cause):
    recording.elect()
    recording.beat(MAX_BEATS + 10)
    writes = [FailedWrite(node, seconds * 10**9, "proposal dropped") for seconds in (1, 5, 9)]

    stall = recording.judge(failed_writes=writes)

    assert (stall and stall.cause) == cause


def test_a_stuck_group_is_named_in_the_sentence_and_in_each_message(recording):
    recording.beat(3)
    healthy = [replace(message, group="1") for message in recording.messages]
    ignore_pre_votes(recording, MAX_ROUNDS)
    stuck = [replace(message, group="2") for message in recording.messages[len(healthy) :]]
    log = Mock(list_all=lambda: [*healthy, *stuck], list_doubts=list)
    cluster = Mock(adapter=object(), codecs=(), monitor=None, alive=lambda: ["n1", "n2"], restarted=dict)
    cluster.configure_mock(**{"topology.nodes": "123", "topology.spares": "", "spec.start_timeout_s": 1})
    watch = ProgressWatch(cluster, log, ["n1", "n2"])
    watch.period = PERIOD

    with pytest.raises(Stuck, match=r"^group 2: ") as raised:
        watch.check()
    _, *quoted = str(raised.value).splitlines()
    assert quoted
    assert all(", group 2" in line for line in quoted)
