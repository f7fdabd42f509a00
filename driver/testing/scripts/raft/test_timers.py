"""Timers (3.4, 4.2.3, 6.2): when nodes start elections, and when they must not."""

from __future__ import annotations

import itertools
import statistics
import time

import pytest

from raftmon.driver.testing.outcomes import NotSetUp, not_applicable
from raftmon.driver.testing.progress.elections import MAX_LAPSES, ROUND_GAP, Elections
from raftmon.driver.testing.progress.period import QuorumPeriod, thin_out
from raftmon.driver.testing.progress.rounds import Exchange, pair_exchanges
from raftmon.driver.testing.reporting.starvation import was_starved
from raftmon.driver.testing.scripts.raft.situations import (
    NS_PER_S,
    heard_leader_until,
    leave_orphans,
    outrun_leader,
    require_pre_vote,
    stand_in_one_term,
)
from raftmon.driver.testing.scripts.raft.timer_resets import measure_timeouts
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
from raftmon.driver.testing.steering.network import ANY

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)

_SILENT_TERMS = 3
_OWN_ROUNDS = 3
_MISSED_TIMEOUTS = 5  # for so many of its longest timeouts, a node must show that it runs and not campaign
_MAX_SERIES = 6  # a node with ten possible timeouts draws the same one so often in 1 of 100,000 tests
_TIMEOUTS_PER_NODE = 5
_SAME_TIMEOUT = 0.05  # the relative difference up to which two measured timeouts count as equal
_SAME_TIMEOUT_IF_STARVED = 0.25
_JITTER_S = 0.01  # how far apart most measurements of one timeout are, even on a busy machine


def test_idle_leader_sends_heartbeats(raft: TestRaft) -> None:
    """A leader repeats empty appends while it is idle, before its followers time out (3.4)."""
    began_ns = raft.now()  # earlier heartbeats may have confirmed the reads by which the start was checked
    for _ in range(_SILENT_TERMS):
        leader, follower, _ = raft.nodes
        # The first empty appends may only announce the last commit.
        idle_ns = raft.now() + int(raft.traits.election_timeout_s[0] * NS_PER_S / 2)
        message = raft.expect(f"{leader}->{follower} {LEADS} term = {raft.term} or {ASKS}", after=idle_ns)
        if message.kind in ("MsgApp", "MsgHeartbeat"):
            raft.kept(f"{leader} sent a heartbeat without a write", message)
            return
        raft.settle()

    raft.need(not raft.peek("MsgHeartbeat", after=began_ns), "the heartbeats were late")
    raft.broken(f"{_SILENT_TERMS} times, an idle leader was silent until a node started an election", message)


def test_heartbeats_keep_peace(raft: TestRaft) -> None:
    """A follower that receives heartbeats starts no election (3.4)."""
    shortest_s, longest_s = raft.traits.election_timeout_s
    leader, *followers = raft.nodes
    raft.only(replication(leader, *followers))

    watched_s = 3 * longest_s
    time.sleep(watched_s)
    raft.catch_up()
    for request in raft.peek(ASKS, after=raft.step_ns):
        if request.source != leader and heard_leader_until(raft, request.source, request, shortest_s):
            raft.broken(f"{request.source} started an election while it was responding to {leader}", request)

    raft.need(not raft.peek(ASKS, after=raft.step_ns), f"the heartbeats of {leader} were late or missing")
    heartbeats = raft.peek(f"source {leader} {LEADS}", after=raft.step_ns)
    raft.need(heartbeats, f"{leader} sent no heartbeat")
    raft.kept(f"no election in {watched_s:.1f} s with {len(heartbeats)} heartbeats", heartbeats[-1])


def test_timeout_starts_election(raft: TestRaft) -> None:
    """A follower without a leader starts an election in a new term, and tries again if no node wins (3.4)."""
    _, candidate, third = raft.nodes
    raft.only(pre_votes(candidate, third))
    began_ns = raft.now()
    if not raft.sent(f"source {candidate} {ASKS}", within_s=raft.patience_s):
        raft.only(f"target {candidate}")
        alive = raft.expect(f"source {candidate} not {ASKS}")
        raft.need(not raft.sent(f"source {candidate} {ASKS}"), f"{candidate} was slow")
        raft.broken(f"{candidate} started no election in {raft.patience_s:g} s without a leader", alive)

    first = raft.expect(f"source {candidate} MsgVote")
    if first.term <= raft.term:
        raft.broken(f"{candidate} started an election without a new term", first)

    waited_s = max(raft.patience_s, 10 * (first.time_ns - began_ns) / NS_PER_S)
    second = raft.sent(f"source {candidate} MsgVote term > {first.term}", within_s=waited_s)
    if second is None:
        raft.need(not raft.sent(f"source {candidate} MsgPreVote", after=first), f"{candidate} got no second pre-vote")
        raft.broken(f"{candidate} stayed a candidate of term {first.term} for {waited_s:.0f} s", first)
    raft.kept(f"{candidate} was a candidate in terms {first.term} and {second.term}", first, second)


def test_timeouts_are_random(raft: TestRaft) -> None:
    """Each node chooses its election timeouts at random, so that split votes do not repeat (3.4).

    This shows that the timeouts differ, and not that they are well distributed. Scheduling delays make a fixed timeout
    vary too, so on a starved machine they must differ much more.
    """
    series: dict[str, list[list[float]]] = {node: [] for node in raft.nodes}
    suspects = list(raft.nodes)
    for number in range(_MAX_SERIES):
        if number and raft.has_pre_vote:  # a node may keep one timeout for a whole term
            raft.elect(raft.leader)
            raft.settle()
        for node, timeouts_s in _collect_timeouts(raft).items():
            series[node].append(timeouts_s)
        suspects = [node for node in suspects if not _differ(raft, series[node], _SAME_TIMEOUT)]
        is_starved = was_starved(raft.cluster.inner)
        unclear = [node for node in series if is_starved and not _differ(raft, series[node], _SAME_TIMEOUT_IF_STARVED)]
        if not (suspects or unclear):
            break

    measured = {node: sorted(itertools.chain(*series[node])) for node in sorted(series)}
    for node in suspects:
        # The range may be much narrower than the adapter declares, and so many measurements can show that.
        if _is_one_value(measured[node]):
            evidence = raft.peek(f"{node}->{raft.cluster.others(node)[0]} {ASKS}", after=raft.step_ns)[:2]
            count = len(measured[node])
            median_s = statistics.median(measured[node])
            raft.broken(f"nearly all of {count} election timeouts of {node} were {median_s:.2f} s", *evidence)
    for node in suspects:
        lower_s, _, upper_s = statistics.quantiles(measured[node], n=4)
        if upper_s - lower_s < 3 * _JITTER_S:
            unclear.append(node)
    if unclear:
        raise NotSetUp(f"the election timeouts of {unclear[0]} differ so little that a busy machine could be the cause")

    ranges = [f"{node} {timeouts_s[0]:.2f} to {timeouts_s[-1]:.2f} s" for node, timeouts_s in measured.items()]
    evidence = raft.peek(f"{raft.leader}->{raft.nodes[1]} {ASKS}", after=raft.step_ns)[:2]
    raft.kept(f"the election timeouts of each node differ: {', '.join(ranges)}", *evidence)


def _collect_timeouts(raft: TestRaft) -> dict[str, list[float]]:
    """Drop all messages until each node has started several elections, and return its timeouts in seconds."""
    raft.stand(*raft.nodes)
    raft.until(
        lambda: all(len(measure_timeouts(raft, node)) >= _TIMEOUTS_PER_NODE for node in raft.nodes),
        f"{_TIMEOUTS_PER_NODE} elections of each node",
    )
    return {node: measure_timeouts(raft, node) for node in raft.nodes}


def _differ(raft: TestRaft, series: list[list[float]], share: float) -> bool:
    """Whether one node's timeouts differ by this share, within a series or between them, apart from outliers."""
    timeouts_s = list(itertools.chain(*series))
    median_s = statistics.median(timeouts_s)
    shortest_s, longest_s = raft.traits.election_timeout_s
    tolerance_s = share * min(median_s, longest_s - shortest_s or median_s)

    equal = [timeout_s for timeout_s in timeouts_s if abs(timeout_s - median_s) < tolerance_s]
    has_other_series = any(abs(statistics.median(one) - median_s) >= tolerance_s for one in series)
    return has_other_series or len(equal) < 0.8 * len(timeouts_s)


def _is_one_value(timeouts_s: list[float]) -> bool:
    """Whether half of these sorted timeouts are as close together as measurements of one value."""
    half = len(timeouts_s) // 2
    return any(high_s - low_s <= _JITTER_S for low_s, high_s in zip(timeouts_s, timeouts_s[half:], strict=False))


def test_isolated_leader_steps_down(raft: TestRaft) -> None:
    """A leader that gets no responses from a majority steps down, so that clients look for another one (6.2)."""
    if not raft.traits.check_quorum:
        not_applicable("the adapter does not declare that a leader steps down (trait check_quorum)")
    leader = raft.leader
    raft.only(f"source {leader} {LEADS}")

    stood = raft.sent(f"source {leader} {ASKS}", within_s=raft.patience_s)
    if stood is None:
        leads = raft.expect(f"source {leader} {LEADS}", after=raft.now())
        raft.broken(f"{leader} still leads after {raft.patience_s:g} s without a response", leads)
    raft.kept(f"{leader} stepped down without responses", stood)


def test_leader_is_not_disrupted(raft: TestRaft) -> None:
    """A node that still hears from its leader grants no vote, and keeps its term (4.2.3)."""
    if not raft.traits.leader_stickiness:
        not_applicable("the adapter does not declare that followers stay with a leader (trait leader_stickiness)")
    leader, candidate, voter = raft.nodes
    shortest_s = raft.traits.election_timeout_s[0]

    # With pre-vote, only a late request shows what the voter does with a real one.
    late = None
    if raft.has_pre_vote and not raft.codec.in_order:
        late = raft.hold(f"{candidate}->{voter} MsgVote", 1)
        outrun_leader(raft, candidate, voter)
    raft.only(replication(leader, voter))
    heard = raft.expect(f"{voter}->{leader} {FOLLOWS}", accepted)
    raft.expect(f"{voter}->{leader} {FOLLOWS}", accepted, after=heard.time_ns + int(shortest_s * NS_PER_S))

    raft.only(replication(leader, voter), f"{candidate}->{voter} {ASKS}")
    if late is not None:
        raft.release(late)
    request = raft.expect(f"{candidate}->{voter} {ASKS}", delivered)

    if vote := raft.sent(f"{voter}->{candidate} (MsgVoteResp or MsgPreVoteResp)", accepted, within_s=raft.quiet_s):
        raft.need(heard_leader_until(raft, voter, vote, shortest_s), f"the heartbeats of {leader} were late")
        raft.broken(f"{voter} voted for {candidate} while it was responding to {leader}", vote)
    follows = raft.expect(f"{voter}->{leader} {FOLLOWS} term <= {raft.term}", accepted, after=raft.now())
    raft.kept(f"{voter} stayed with {leader} when {candidate} asked for its vote", request, follows)


def test_leaderless_node_answers(raft: TestRaft) -> None:
    """A node that has asked for pre-votes has no leader, so it answers the requests of all others (4.2.3, 9.6)."""
    require_pre_vote(raft)
    if raft.traits.refuses_silently:
        not_applicable("a node may refuse without a response (trait refuses_silently)")
    stand_in_one_term(raft)
    raft.only("MsgPreVote")
    period = QuorumPeriod(
        nodes=frozenset(raft.nodes), began_ns=raft.now(), most_voters=len(raft.nodes), traits=raft.traits
    )

    def is_decided() -> bool:
        messages = period.select(raft.peek(ANY, after=raft.step_ns))
        for stall in Elections(messages, period).find_voter_lapses():
            raft.broken(stall.sentence, *stall.evidence)
        return _answers_all(raft, pair_exchanges(messages))

    raft.need(raft.within(is_decided, 2 * raft.patience_s), "some requests got no response, but too few to be sure")
    responses = raft.peek("MsgPreVoteResp", after=raft.step_ns)
    raft.kept(f"each node answered {MAX_LAPSES} rounds of each other one between its own rounds", responses[-1])


def _answers_all(raft: TestRaft, exchanges: list[Exchange]) -> bool:
    """Whether on each link several requests in a row got their responses."""
    for link in itertools.permutations(raft.nodes, 2):
        on_link = [one for one in exchanges if (one.request.source, one.request.target) == link]
        series = itertools.groupby(on_link, lambda one: one.response is not None)
        if not any(is_answered and len(list(run)) >= MAX_LAPSES for is_answered, run in series):
            return False
    return True


@pytest.mark.parametrize("answer", ["granted", "refused"])
def test_pre_vote_keeps_timer(raft: TestRaft, answer: str) -> None:
    """A node that answers requests for pre-votes still starts its own elections in time (3.4, 9.6)."""
    require_pre_vote(raft)
    voters = list(raft.nodes)
    if answer == "refused":
        if raft.traits.refuses_silently:
            not_applicable("a node may refuse without a response (trait refuses_silently)")
        leave_orphans(raft)
        voters = [raft.leader]
    raft.stand(*raft.nodes)
    # A node may treat requests differently once it asks for pre-votes itself. A later term makes it a follower.
    first, herald, third = raft.nodes
    raft.only(pre_votes(herald, third), f"source {herald} MsgVote")
    raft.expect(f"{herald}->{first} MsgVote", delivered)
    raft.only("MsgPreVote")

    def have_stood() -> bool:
        return min(_count_own_rounds(raft, voter, answer) for voter in voters) >= _OWN_ROUNDS

    raft.need(raft.within(have_stood, 2 * raft.patience_s), "the nodes started too few elections")
    response = raft.expect(f"source {voters[0]} MsgPreVoteResp", accepted if answer == "granted" else rejected)
    request = raft.expect(f"source {voters[0]} MsgPreVote", after=response)
    raft.kept(f"{', '.join(voters)} {answer} pre-votes, and still started {_OWN_ROUNDS} elections", response, request)


def _count_own_rounds(raft: TestRaft, voter: str, answer: str) -> int:
    """Return how often a node campaigned since its first response. It must not only respond for too long."""
    shortest_s, longest_s = raft.traits.election_timeout_s
    responses = raft.peek(f"source {voter} MsgPreVoteResp", after=raft.step_ns)
    if not responses:
        return 0
    gap_ns = ROUND_GAP * shortest_s * NS_PER_S
    rounds = thin_out(raft.peek(f"source {voter} {ASKS}", after=responses[0]), gap_ns)

    since_ns = rounds[-1].time_ns if rounds else 0
    meanwhile = thin_out((response for response in responses if response.time_ns > since_ns), gap_ns)
    if len(meanwhile) >= _MISSED_TIMEOUTS * longest_s / (ROUND_GAP * shortest_s):
        text = f"{voter} started no election while it {answer} pre-votes in {len(meanwhile)} rounds"
        raft.broken(f"{text}: they reset its election timer", *rounds[-1:], meanwhile[0], meanwhile[-1])
    return len(rounds)


def test_pre_vote_keeps_term(raft: TestRaft) -> None:
    """Asking for a pre-vote and granting one change no term. An election needs a majority of pre-votes (4.2.3, 9.6)."""
    require_pre_vote(raft)
    _, candidate, voter = raft.nodes
    before = raft.stand(candidate, voter)
    raft.need(raft.newest_term(raft.leader) == raft.term, "another election intervened")

    raft.only(f"{candidate}->{voter} MsgPreVote")
    grant = raft.expect(f"{voter}->{candidate} MsgPreVoteResp", accepted)
    for earlier, later in zip(before, raft.stand(candidate, voter), strict=True):
        if later.kind != "MsgPreVote" or later.term != earlier.term:
            raft.broken(f"{later.source} raised its term, although no node won a pre-vote", earlier, grant, later)
    raft.kept(f"{candidate} and {voter} stayed in term {raft.term}", before[0], grant)
