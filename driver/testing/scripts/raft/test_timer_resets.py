"""Timer resets (figure 2): only the current leader, a granted vote and a candidacy reset the election timer."""

from __future__ import annotations

import itertools
import statistics
from collections.abc import Callable
from dataclasses import replace

import pytest

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import NotSetUp, not_applicable
from raftmon.driver.testing.progress.rounds import pair_exchanges
from raftmon.driver.testing.scripts.raft.ballots import ask_free_voter
from raftmon.driver.testing.scripts.raft.situations import (
    NS_PER_S,
    SURE_SHARE,
    leave_orphans,
    need_orphans,
    outrun_leader,
    require_all_vote,
    stand_in_one_term,
)
from raftmon.driver.testing.scripts.raft.timer_resets import (
    EarlyElection,
    Stimulus,
    Timeouts,
    find_role,
    list_own_elections,
    list_role_changes,
    measure_span_s,
    measure_timeouts,
)
from raftmon.driver.testing.steering.advice import describe_timeouts, list_elections
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    pre_votes,
    rejected,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)

_MEASURED_TIMEOUTS = 3
_EARLY_TO_KEEP = 2
_EARLY_TO_BREAK = 3  # a busy machine can make single elections look early
_PREDICTED_EARLY = 8  # fewer than two occur instead in 1 of 300 series, so a broken property also needs a lull
_MANY_ELECTIONS = 20
_PREDICTED_IN_TIME = 5  # and as many again for each late election, which a busy machine can cause
_MAX_ROUNDS = 8
_TERMS_AHEAD = 5
_SILENT_TIMEOUTS = 3
_WATCH_PATIENCES = 8


def _measure(raft: TestRaft, *nodes: str) -> Timeouts:
    """Wait for several timeouts of nodes that receive nothing in this step."""

    def collect() -> list[float] | None:
        measured_s = [timeout_s for node in nodes for timeout_s in measure_timeouts(raft, node)]
        return measured_s if len(measured_s) >= max(_MEASURED_TIMEOUTS, 2 * len(nodes)) else None

    return Timeouts.estimate(raft.until(collect, "several elections"), raft.traits.election_timeout_s[0])


def _limit_to_declared(raft: TestRaft, timeouts: Timeouts) -> Timeouts:
    """Return timeouts by which a follower may be accused. The measured ones are a candidate's, and may be longer."""
    return replace(timeouts, early_ns=min(timeouts.early_ns, SURE_SHARE * raft.traits.election_timeout_s[0] * NS_PER_S))


def _watch(raft: TestRaft, node: str, is_decided: Callable[[], bool]) -> None:
    is_known = raft.within(is_decided, _WATCH_PATIENCES * raft.patience_s)
    raft.need(is_known, f"the elections of {node} do not show whether its timer was reset")


def _besiege_leader(raft: TestRaft) -> None:
    """Let the followers ask the former leader for its vote again and again. They get no vote, only its term."""
    voter, first, second = raft.nodes
    requests = f"target {voter} MsgVote"
    with_term = "MsgVote" if raft.traits.refuses_silently else "MsgVoteResp reject"
    raft.only(pre_votes(first, second), pre_votes(second, first), requests, f"source {voter} {with_term}")


def _list_ballots(raft: TestRaft, voter: str) -> list[Stimulus]:
    exchanges = pair_exchanges(raft.peek(f"target {voter} MsgVote or source {voter} MsgVoteResp", after=raft.step_ns))
    return [Stimulus(each.request, each.response) for each in exchanges if each.response is not None]


def test_granted_vote_resets_timer(raft: TestRaft) -> None:
    """A node that grants a vote gives the candidate a whole election timeout (figure 2, Followers)."""
    voter = raft.leader
    raft.stand(*raft.nodes)
    timeouts = _limit_to_declared(raft, _measure(raft, *raft.nodes))
    _besiege_leader(raft)

    def is_decided() -> bool:
        # A node may repeat its vote without a reset.
        of_term = {each.request.term: each for each in reversed(_list_ballots(raft, voter)) if accepted(each.response)}
        grants = [of_term[term] for term in sorted(of_term)]
        elections = list_own_elections(raft, voter)
        early = timeouts.find_early(grants, elections)
        if len(early) >= _EARLY_TO_BREAK:
            raft.broken(f"{_describe_early(early)} after it had granted a vote", *early[-1])

        if lull := timeouts.find_lull(grants, elections):
            raft.kept(f"{_describe_lull(voter, lull)} while it granted {len(lull)} votes", lull[0], lull[-1])
            return True
        if not early and timeouts.predict_early(grants) >= _PREDICTED_EARLY:
            raft.kept(f"{voter} started no election soon after any of its {len(grants)} votes", *grants[-1])
            return True
        return False

    _watch(raft, voter, is_decided)


def _describe_early(early: list[EarlyElection]) -> str:
    longest_ms = max(each.delay_ms for each in early)
    return f"{len(early)} times, {early[0].election.source} started an election within {longest_ms + 1} ms"


def _describe_lull(node: str, lull: list[Message]) -> str:
    return f"{node} started no election for {measure_span_s(lull):.1f} s"


def test_candidacy_resets_timer(raft: TestRaft) -> None:
    """A candidate waits for a new election timeout before it starts the next election (figure 2, Candidates)."""
    _, candidate, third = raft.nodes
    raft.only(pre_votes(candidate, third))
    silent_ns = raft.now()
    first_s = (raft.expect(f"source {candidate} {ASKS}").time_ns - silent_ns) / NS_PER_S

    def collect() -> list[Message] | None:
        elections = list_elections(raft.peek(f"{candidate}->{third} MsgVote", after=raft.step_ns))
        return elections if len(elections) > _MEASURED_TIMEOUTS else None

    elections = raft.until(collect, f"several elections of {candidate}")
    later_s = [measure_span_s(pair) for pair in itertools.pairwise(elections)]
    waits = f"{candidate} waited {first_s:.2f} s for its leader, and about {statistics.median(later_s):.2f} s for votes"
    if max(later_s) < raft.traits.election_timeout_s[0] / 2:
        raft.need(max(later_s) < first_s / 3, f"{waits}: check {describe_timeouts(raft.traits)}")
        raft.broken(waits, *elections[:2])
    raft.kept(waits, *elections[:2])


def test_refused_append_resets_timer(raft: TestRaft) -> None:
    """An append of the current leader resets the timer, even if it does not match the log (figure 2, Followers)."""
    if raft.sent("MsgHeartbeatResp", after=0, within_s=raft.quiet_s):  # a new cluster may not have sent one yet
        not_applicable("a leader has separate heartbeats, which no follower refuses")

    early: list[EarlyElection] = []
    for _ in range(_MAX_ROUNDS):
        leader, follower, third = raft.nodes
        raft.only(replication(leader, third), raft.heartbeats(leader))
        raft.write(leader)
        stand_in_one_term(raft)
        timeouts = _limit_to_declared(raft, _measure(raft, *raft.nodes))

        # The refusals are dropped, so the leader does not go back in its log.
        appends = f"{leader}->{follower} {LEADS} index > {raft.index}"
        term = raft.elect(leader, third, also=[replication(leader, third), appends])
        responses = f"{follower}->{leader} {FOLLOWS} term <= {term}"
        first = raft.sent(responses, rejected, within_s=raft.patience_s / 4)
        if first is None:
            raft.settle()
            continue

        watched_s = 2 * timeouts.usual_ns / NS_PER_S
        election = raft.sent(f"source {follower} {ASKS}", after=first, within_s=watched_s)
        refusals = raft.peek(responses, rejected, after=raft.step_ns)
        if election is None and measure_span_s(refusals) > watched_s / 2:
            raft.kept(f"{follower} started no election for {watched_s:.1f} s while it refused appends", *refusals[-1:])
            return

        requests = raft.peek(appends, delivered, after=raft.step_ns)
        stimuli = [Stimulus(*pair) for pair in zip(requests, refusals, strict=False)]
        early += timeouts.find_early(stimuli, [election] if election else [])
        if len(early) >= _EARLY_TO_KEEP:
            raft.broken(f"{_describe_early(early)} after it had refused an append of its leader", *early[-1])
        raft.settle()
    raise NotSetUp("the leader repeats an unanswered append too rarely to keep a follower from starting an election")


def _why_refusals_prove_nothing(adapter: object) -> str | None:
    traits = traits_of(adapter)
    if traits.later_term_resets_timer:
        return "a node resets its timer whenever it adopts a later term (trait later_term_resets_timer)"
    return "a node may refuse without a response (trait refuses_silently)" if traits.refuses_silently else None


@pytest.mark.cluster(unless=_why_refusals_prove_nothing)
def test_worse_log_in_later_term_keeps_timer(raft: TestRaft) -> None:
    """A follower that refuses a vote keeps its timer, even if it adopts the candidate's term (figure 2, Followers)."""
    orphans = leave_orphans(raft)
    voter = raft.leader
    timeouts = _measure(raft, *raft.nodes)
    _besiege_leader(raft)

    def list_refusals() -> list[Stimulus]:
        need_orphans(raft, orphans)
        return [ballot for ballot in _list_ballots(raft, voter) if rejected(ballot.response)]

    def list_adoptions() -> list[Stimulus]:
        changes = list_role_changes(raft, voter)
        # A ranked term is adopted only with a vote.
        return [ballot for ballot in list_refusals() if raft.has_ranked_terms or ballot.response in changes]

    watch = _TimerWatch(raft, voter, timeouts)
    advice = "\nif every later term resets the timer by design, as in etcd, set traits.later_term_resets_timer = true"
    watch.check(list_adoptions, "refusing votes", advice, may_step_down=True)
    if not raft.has_ranked_terms:  # most of those requests have met a candidate
        watch.check_as("follower", list_refusals, "refusing votes")
    watch.report("" if raft.has_ranked_terms else ", also as a follower")


@pytest.mark.cluster(nodes=5)
def test_old_candidate_keeps_timer(raft: TestRaft) -> None:
    """Neither a follower nor a candidate resets its timer at a request of an earlier or a used term (figure 2)."""
    require_all_vote(raft)
    first, voter, herald, *others = raft.nodes
    behind = [first, *others]
    names = ",".join(behind)
    raft.stand(*raft.nodes)
    watch = _TimerWatch(raft, voter, _measure(raft, *raft.nodes))

    def grant_later_term() -> None:
        _take_lead(raft, herald, *behind)
        ask_free_voter(raft, herald, voter, *behind)
        raft.only(f"{names}->{names} (MsgPreVote or MsgPreVoteResp)", f"{names}->{voter} MsgVote")

    def list_requests() -> list[Stimulus]:
        if raft.newest_term(*behind) >= raft.newest_term(voter):
            grant_later_term()
        return watch.list_outdated(f"{names}->{voter} MsgVote")

    watch.check_as("follower", list_requests, "getting outdated requests", grant_later_term)
    watch.check_as("candidate", list_requests, "getting outdated requests")
    watch.report(", also as a candidate")


def _take_lead(raft: TestRaft, node: str, *others: str) -> None:
    """Bring a node several terms ahead of the others."""
    if raft.has_pre_vote:
        raft.only(pre_votes(node, *others))
        raft.await_term(node, raft.advance_term(raft.newest_term(*others), _TERMS_AHEAD))
    if raft.newest_term(node) < raft.advance_term(raft.newest_term(*others), _TERMS_AHEAD - 1):
        # These candidates raise their terms without pre-votes.
        raft.only()
        raft.overtake(node, *others, terms=_TERMS_AHEAD)


@pytest.mark.cluster(nodes=lambda adapter: 5 if traits_of(adapter).check_quorum else 3)
def test_old_leader_keeps_timer(raft: TestRaft) -> None:
    """The messages of an earlier term's leader keep neither a follower nor a candidate from an election (figure 2)."""
    require_all_vote(raft)
    voter = raft.nodes[1]
    requests = f"target {voter} {LEADS}"
    raft.stand(*raft.nodes)
    timeouts = _measure(raft, *raft.nodes)
    watch = _TimerWatch(raft, voter, timeouts)

    def grant_later_term() -> None:
        # A leader may back off from a node that does not respond. So each round has a new term, and cuts the node late.
        raft.settle()
        while raft.leader == voter:
            raft.elect(raft.nodes[1])
            raft.settle()
        leader, herald, *loyal = (node for node in raft.nodes if node != voter)
        if not raft.has_pre_vote:
            raft.only(replication(leader, voter, *loyal))
            raft.await_term(herald, raft.advance_term(raft.term, 2))

        began_ns = raft.now()
        allowed = [f"{herald}->{voter} MsgVote", f"{voter}->{leader} {FOLLOWS} term <= {raft.term}"]
        if loyal:
            outrun_leader(raft, herald, *loyal, also=allowed)
        else:
            raft.only(pre_votes(herald, voter), *allowed)
        raft.sent(f"{voter}->{herald} MsgVoteResp", accepted, after=began_ns, within_s=raft.patience_s / 4)
        raft.only(requests, *(replication(leader, node) for node in loyal))

    def list_requests() -> list[Stimulus]:
        if not raft.peek(requests, after=raft.now() - int(_SILENT_TIMEOUTS * timeouts.usual_ns)):
            grant_later_term()
        return watch.list_outdated(requests)

    doing = "hearing the leader of an earlier term"
    watch.check_as("follower", list_requests, doing, grant_later_term)
    watch.check_as("candidate", list_requests, doing)
    watch.report(", also as a candidate")


class _TimerWatch:
    """Watches a node from now on, until its elections show whether some messages leave its timer running."""

    def __init__(self, raft: TestRaft, node: str, timeouts: Timeouts) -> None:
        self._raft = raft
        self._node = node
        self._timeouts = timeouts
        self._began_ns = raft.now()
        self._findings: list[tuple[str, Message, Message]] = []

    def list_outdated(self, requests: str) -> list[Stimulus]:
        """Return the requests that arrived after the node had voted in their term, or had entered a later one."""
        raft = self._raft
        own = [each for each in list_role_changes(raft, self._node) if each.kind != "MsgPreVote"]
        responses = raft.peek(f"source {self._node} (MsgVoteResp or {FOLLOWS})", after=self._began_ns)
        stimuli = []
        for request in raft.peek(requests, delivered, after=self._began_ns):
            term = max((each.term for each in own if each.time_ns < request.time_ns), default=0)
            if term > request.term or (term == request.term and request.kind == "MsgVote"):
                due_ns = request.time_ns + self._timeouts.usual_ns
                timely = (each for each in responses if request.time_ns < each.time_ns < due_ns)
                response = next((each for each in timely if each.target == request.source), None)
                if response or due_ns < raft.now():  # it need not respond
                    stimuli.append(Stimulus(request, response or request))
        return stimuli

    def check_as(
        self, role: str, list_stimuli: Callable[[], list[Stimulus]], doing: str, assume: Callable[[], None] = bool
    ) -> None:
        """Do ``check`` with the stimuli that met the node in a role. ``assume`` is called while it has another one."""

        def list_in_role() -> list[Stimulus]:
            if find_role(list_role_changes(self._raft, self._node), self._raft.now()) != role:
                assume()
            stimuli = list_stimuli()
            changes = list_role_changes(self._raft, self._node)
            return [each for each in stimuli if find_role(changes, each.request.time_ns) == role]

        self.check(list_in_role, f"{doing} as a {role}")

    def check(
        self, list_stimuli: Callable[[], list[Stimulus]], doing: str, advice: str = "", *, may_step_down: bool = False
    ) -> None:
        """Wait for early elections. With ``may_step_down``, a stimulus may end a candidacy, and with it the timer."""
        raft, node, timeouts = self._raft, self._node, self._timeouts

        def is_decided() -> bool:
            stimuli = list_stimuli()
            elections = list_own_elections(raft, node, self._began_ns)
            early = timeouts.find_early(stimuli, elections)
            if len(early) >= _EARLY_TO_KEEP:
                self._findings.append((f"{_describe_early(early)} of {doing}", early[-1].response, early[-1].election))
                return True

            lull = timeouts.find_lull(stimuli, elections)
            if lull and timeouts.predict_early(stimuli) >= _PREDICTED_EARLY:
                (alone,) = raft.stand(node)  # its timer still works
                raft.broken(f"{_describe_lull(node, lull)} while {doing}{advice}", lull[0], lull[-1], alone)

            # Early elections are rare if a candidate starts a new timer when it steps down, but none is late.
            needed = _PREDICTED_IN_TIME * (1 + timeouts.count_late(stimuli, elections))
            if may_step_down and len(elections) >= _MANY_ELECTIONS and timeouts.predict_early(stimuli) >= needed:
                text = f"{node} started {len(elections)} elections in time while {doing}"
                self._findings.append((text, stimuli[-1].response, elections[-1]))
                return True
            return False

        _watch(raft, node, is_decided)

    def report(self, more: str) -> None:
        """Report that the property was kept in all checks: with the words of the first, and ``more`` for the others."""
        evidence = [message for _, *messages in self._findings for message in messages]
        self._raft.kept(self._findings[0][0] + more, *evidence)
