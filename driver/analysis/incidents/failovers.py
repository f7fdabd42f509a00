"""Divides the time between two leaders into the election timeout, failed elections, and the one that was won.

If a node deposes the leader with a later term, the cause is the fault that had kept that node from the leader.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.account.bursts import RESPONSES, Burst, select_between, walk_back, walk_forward
from raftmon.driver.analysis.account.overlaps import QUERY_NS
from raftmon.driver.analysis.account.record import MOMENT_NS, Account, DatedElection, Packets, Reason, Tenure
from raftmon.driver.analysis.incidents.obstacles import (
    NO_END,
    OUTAGE_NS,
    WHOLE_CLUSTER,
    Obstacle,
    PeriodIndex,
    Strength,
    TimedFact,
    add_slow,
    cite,
    find_culprits,
    find_strongest,
    list_causes,
    select_slow,
)
from raftmon.driver.analysis.incidents.recovery import cite_victory
from raftmon.driver.analysis.messages.links import SEVERE_NS
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.quantities import counted, enumerate_nodes
from raftmon.driver.storage.incidents import PhaseKind
from raftmon.setup.util.events import Status
from raftmon.setup.util.mechanisms import Mechanism

_CAMPAIGNS = ("MsgPreVote", "MsgVote")
_VOTES = ("MsgPreVoteResp", "MsgVoteResp")


def list_failovers(account: Account, packets: Packets, acts: PeriodIndex[Obstacle]) -> Iterator[Obstacle]:
    """Yield the parts of each time from a leader's last majority to the first commit of the next.

    ``acts`` has what faults and rules did, and the backoffs after them.
    """
    raft = account.raft
    won = (each for each in raft.elections if each.candidacy.group == raft.group)
    victories = {(each.victory.node, each.victory.latest_ns): each for each in won if each.victory}
    for old, new in itertools.zip_longest(raft.tenures, raft.tenures[1:]):
        if old.stop_ns < NEVER:
            election = victories.get((new.node, new.start_ns)) if new else None
            yield from _Failover(account, acts, old, new, election).divide(packets)


class _Failover:
    """The time between the ``old`` leader and the ``new`` one. ``election`` is None unless the messages show it."""

    def __init__(
        self,
        account: Account,
        acts: PeriodIndex[Obstacle],
        old: Tenure,
        new: Tenure | None,
        election: DatedElection | None,
    ) -> None:
        self._account = account
        self._raft = account.raft
        self._acts = acts
        self._old, self._new, self._election = old, new, election
        self._is_transfer = election is not None and election.candidacy.reason is Reason.TRANSFER

    def divide(self, packets: Packets) -> Iterator[Obstacle]:
        """Yield its phases."""
        old, new = self._old, self._new
        lost = TimedFact(old.stop_ns, f"{old.node} last had a majority")
        led = won = cite_victory(new) if new else NO_END
        if self._election:
            candidacy = self._election.candidacy
            first = next(walk_forward(self._raft.bursts, self._election.start_ns), None)
            packet = first.packet if first and first.source == candidacy.node else 0
            won = TimedFact(self._election.start_ns, f"{candidacy.node} campaigned for term {candidacy.term}", packet)
        campaigns = self._list_campaigns(won.time_ns)
        timeout = cite(campaigns[0]) if campaigns else won
        loss, culprits = self._explain_loss(timeout.time_ns)
        causes, grounds = list_causes(culprits), tuple(each.begin for each in culprits)
        whole = Obstacle(PhaseKind.FAILOVER, lost, led, "", causes, WHOLE_CLUSTER, grounds=grounds)

        if not self._election and (new or not self._raft.elections):
            yield from self._divide_unseen(whole, packets)
            return
        if not self._is_transfer:
            silence = min(max([lost, *self._list_last_contacts(timeout.time_ns, culprits)]), timeout)
            yield whole._replace(kind=PhaseKind.NO_MAJORITY, end=silence, text="no leader heard a majority")
            was_deposed = old.end is not None and old.end.latest_ns < timeout.time_ns - MOMENT_NS
            text = f"the election timeout{loss if was_deposed else ''}"
            yield whole._replace(kind=PhaseKind.ELECTION_TIMEOUT, begin=silence, end=timeout, text=text)
        if campaigns:
            is_sudden = timeout.time_ns - old.stop_ns < OUTAGE_NS  # the clients may not notice the timeout
            failures = self._explain_failures(campaigns, won, causes, loss if is_sudden else "")
            yield self._add_slow_voters(failures, sorted({campaign.source for campaign in campaigns}))
        if new:
            text = f"the {'handover to' if self._is_transfer else 'election of'} {new.node} in term {new.term}"
            end = led
            if commit_ns := self._raft.first_commits_ns.get(new.term):
                text += ", and its first commit"
                end = TimedFact(commit_ns, f"{new.node} announced its first commit")
            begin = lost if self._is_transfer else won
            if self._election and (sent := self._find_late_request()):
                text_of_wait = f"TCP's backoff, until the requests of {new.node} for votes got through"
                yield whole._replace(kind=PhaseKind.BACKOFF, begin=begin, end=sent, text=text_of_wait)
            election = Obstacle(PhaseKind.ELECTION, begin, end, text, causes, WHOLE_CLUSTER, grounds=(won,))
            election = self._add_slow_voters(election, [new.node])
            yield election._replace(end=led)
            yield election._replace(begin=led, strength=Strength.HOLDS_UP)

    def _find_late_request(self) -> TimedFact | None:
        """Return the winner's request for votes if it waited in TCP. The election began only with its arrival."""
        assert self._election is not None
        candidacy = self._election.candidacy
        if candidacy.latest_ns - self._election.start_ns < OUTAGE_NS or candidacy.packet not in self._raft.waits_ns:
            return None
        if any(
            each.kind is PhaseKind.BACKOFF for each in self._acts.select(self._election.start_ns, candidacy.latest_ns)
        ):
            return None  # that names the link too
        return TimedFact(candidacy.latest_ns, f"{candidacy.node} sent MsgVote", candidacy.packet)

    def _divide_unseen(self, whole: Obstacle, packets: Packets) -> Iterator[Obstacle]:
        """Yield a failover whose election no message shows. Only its part after the timeout can wait for a voter."""
        noticed = self._find_notice(whole, packets)
        shortest_ns = round(self._account.election_timeout_s * 1e9 / 2)
        due = noticed or TimedFact(whole.start_ns + shortest_ns, "the shortest election timeout was over")
        rest = whole._replace(begin=due, text=self._describe_unseen_election(has_timeout=False))
        slowed = self._add_slow_voters(rest, [self._new and self._new.node])
        if noticed or slowed != rest:
            text = f"until the followers {'noticed' if noticed else 'could notice'} the loss of {self._old.node}"
            yield from (whole._replace(end=due, text=text), slowed)
        else:
            yield whole._replace(text=self._describe_unseen_election(has_timeout=True))

    def _find_notice(self, whole: Obstacle, packets: Packets) -> TimedFact | None:
        """Return when a follower ceased to report its role, and dialled its peers, as ZooKeeper's do to elect."""
        for status in self._account.log.select(Status):
            if status.role != "silent" or status.node == self._old.node or status.time_ns < whole.start_ns:
                continue
            for contact in packets.contacts.get(status.node, ()):
                is_meanwhile = whole.start_ns < contact.time_ns < whole.stop_ns
                if is_meanwhile and not contact.is_answer and abs(contact.time_ns - status.time_ns) < QUERY_NS:
                    return TimedFact(contact.time_ns, f"{status.node} gave up its role, and dialled", contact.packet)
        return None

    def _add_slow_voters(self, phase: Obstacle, candidates: Sequence[str | None]) -> Obstacle:
        """Add the faults inside nodes, such as a slow disk, that a candidate could not avoid during a phase."""
        slow = select_slow(self._acts, phase, self._account.election_timeout_s)
        obstacles = [*self._select_blocks(phase.start_ns, phase.start_ns), *slow]
        voters = self._account.list_voters(phase.start_ns)
        culprits = [culprit for node in candidates for culprit in find_culprits(obstacles, None, node, voters)]
        return add_slow(phase, [act for act in slow if act in culprits])

    def _describe_unseen_election(self, *, has_timeout: bool) -> str:
        old, new = self._old, self._new
        if new is None:
            return f"no leader was seen after {old.node}"
        text = f"the failover from {old.node} to {new.node}"
        if new.node == old.node:
            text = f"no leader, until {old.node} led again"
        is_reported = has_timeout and not self._raft.bursts and 0 < old.term < new.term
        if is_reported and new.start_ns - old.stop_ns >= OUTAGE_NS:  # a handover takes only a moment
            text += f": the election timeout and the election of term {new.term}"
        return text

    def _list_last_contacts(self, timeout_ns: int, culprits: Sequence[Obstacle]) -> Iterator[TimedFact]:
        """Yield the facts after which the election timeout can have begun.

        These are when the candidate last heard the leader, and the end of a fault that held earlier campaigns back.
        """
        if role := self._raft.silent_candidacies.get(timeout_ns):
            yield TimedFact(role.unheard_since_ns or 0, f"{role.node} last heard the leader")
        later = walk_forward(self._raft.bursts, self._old.stop_ns, self._new.stop_ns if self._new else NEVER)
        hidden = (each for each in later if each.kind in _CAMPAIGNS and each.has_waited)
        if any(each.written_ns < timeout_ns and each.source != self._old.node for each in hidden):
            yield from (each.end for each in culprits if each.strength is not Strength.BLOCKS)

    def _select_blocks(self, since_ns: int, until_ns: int) -> list[Obstacle]:
        return [each for each in self._acts.select(since_ns, until_ns) if each.strength is Strength.BLOCKS]

    def _list_campaigns(self, until_ns: int) -> list[Burst]:
        """Return the first vote request of each round, except those of candidates that could reach no majority."""
        campaigns = []
        last: dict[str, Burst] = {}
        counted_nodes: set[str] = set()  # the nodes whose last round is among the campaigns
        for burst in walk_forward(self._raft.bursts, self._old.stop_ns, until_ns):
            if burst.kind not in _CAMPAIGNS or burst.has_waited:
                continue
            before, last[burst.source] = last.get(burst.source), burst
            if before is not None and (before.kind, burst.kind) == ("MsgPreVote", "MsgVote"):
                # A majority has granted the pre-vote. If that round looked hopeless, its requests arrived after a heal.
                if burst.source not in counted_nodes:
                    campaigns.append(burst)
                    counted_nodes.add(burst.source)
                continue
            if before is not None:
                is_repeated = burst.kind == "MsgVote" and before.term == burst.term
                if is_repeated or burst.seen_ns - before.seen_ns <= MOMENT_NS:
                    continue
            counted_nodes.discard(burst.source)
            blocks = self._select_blocks(burst.seen_ns, burst.seen_ns)
            if not find_culprits(blocks, None, burst.source, self._account.list_voters(burst.seen_ns)):
                campaigns.append(burst)
                counted_nodes.add(burst.source)
        return campaigns

    def _explain_loss(self, until_ns: int) -> tuple[str, list[Obstacle]]:
        """Return a clause on how the old leader lost its majority, and the acts that led to that."""
        old = self._old
        until_ns = min(until_ns, old.end.latest_ns if old.end else NEVER)
        if not self._raft.bursts:  # no campaign shows by when it had lost, and a later fault cannot be why
            until_ns = min(until_ns, old.stop_ns + OUTAGE_NS)
        if self._is_transfer and (movers := self._account.list_in_force(Mechanism.TRANSFER, old.stop_ns, until_ns)):
            names = {each.name for each in movers}
            earlier = self._acts.select(movers[0].start_ns, until_ns)
            return "", [each for each in earlier if not names.isdisjoint(each.causes)]

        meanwhile = self._acts.select(old.stop_ns, until_ns)
        voters = self._account.list_voters(until_ns)
        culprits = find_strongest(meanwhile, None, old.node, voters)
        is_cut_off = bool(culprits) and all(each.strength is Strength.BLOCKS for each in culprits)
        if is_cut_off:
            first_ns = min(each.start_ns for each in culprits)
            if first_ns - old.stop_ns < SEVERE_NS:  # it had its majority until the cut, so nothing else took that
                return "", culprits
            earlier = [each for each in meanwhile if old.stop_ns - MOMENT_NS <= each.start_ns < first_ns - MOMENT_NS]
            return "", find_strongest(earlier, None, old.node, voters) + culprits
        if self._is_transfer or not old.end or not old.end.deposers:
            return "", culprits

        deposer = old.end.deposers[0]
        if deposer.how:
            text = f"a {deposer.kind} that was {deposer.alteration} deposed {old.node}"
            received = TimedFact(old.end.latest_ns, text, old.end.packet or 0)
            rules = tuple(f"rule {rule}" for rule in deposer.rules)
            return f", after {text}", [
                Obstacle(PhaseKind.FAULT, received, received, text, rules, frozenset([old.node]))
            ]
        campaigns = (each for each in walk_forward(self._raft.bursts, old.stop_ns, until_ns) if each.kind in _CAMPAIGNS)
        of_rivals = []
        for rival in sorted({deposer.source, *(each.source for each in campaigns)}):
            silent_ns = self._find_last_response_ns(rival, until_ns)
            of_rivals += find_strongest(self._acts.select(silent_ns, until_ns), rival, old.node, [old.node])
        return f", after {deposer.source} deposed {old.node} with term {deposer.term}", of_rivals or culprits

    def _find_last_response_ns(self, node: str, until_ns: int) -> int:
        """Return when a node last followed the old leader."""
        old = self._old
        for burst in walk_back(self._raft.bursts, until_ns):
            is_response = burst.kind in RESPONSES and burst.term in (0, old.term) and not burst.has_waited
            if burst.seen_ns < old.start_ns or (is_response and burst.source == node):
                return burst.seen_ns
        return old.start_ns

    def _explain_failures(
        self, campaigns: Sequence[Burst], won: TimedFact, causes: tuple[str, ...], loss: str
    ) -> Obstacle:
        """Return the phase of failed elections, with the reason of each defeat that has one."""
        reasons: list[Obstacle] = []
        next_round_ns: dict[str, int] = {}
        for campaign in reversed(campaigns):
            reasons[:0] = self._explain_defeat(campaign, next_round_ns.get(campaign.source, won.time_ns))
            next_round_ns[campaign.source] = campaign.seen_ns
        text = f"{counted(len(campaigns), 'failed election')}{loss}"
        text_by_fact = {each.begin: each.text for each in reasons}  # one kill may defeat two candidates
        if reasons:
            text += f": {'; '.join(dict.fromkeys(text_by_fact.values()))}"
        grounds = tuple(text_by_fact)
        causes += list_causes(reasons)
        return Obstacle(
            PhaseKind.FAILED_ELECTIONS, cite(campaigns[0]), won, text, causes, WHOLE_CLUSTER, grounds=grounds
        )

    def _explain_defeat(self, campaign: Burst, until_ns: int) -> list[Obstacle]:
        """Return the earliest setbacks that together cost a candidate its majority. Empty if they do not suffice."""
        voters = self._account.list_voters(campaign.seen_ns)
        known = self._select_blocks(campaign.seen_ns, campaign.seen_ns)
        setbacks = sorted(self._list_setbacks(campaign, until_ns), key=lambda each: each.stop_ns)
        setbacks = [each for each in setbacks if not any(block.ends <= each.ends for block in known)]
        for count in range(1, len(setbacks) + 1):
            if culprits := find_culprits([*known, *setbacks[:count]], None, campaign.source, voters):
                return [each for each in culprits if each not in known]
        return []

    def _list_setbacks(self, campaign: Burst, until_ns: int) -> Iterator[Obstacle]:
        """Yield each way in which a candidate lost a vote: a fault, a refusal, a lost response, or a silent voter.

        The ``end`` of each is when the vote was lost for certain.
        """
        candidate = campaign.source
        over = TimedFact(until_ns, "the round was over")
        for act in self._acts.select(campaign.seen_ns, until_ns):
            if act.strength is Strength.HOLDS_UP and act.wait_ns is None:  # see ``_add_slow_voters``
                yield act._replace(end=over)
            elif act.strength is Strength.BLOCKS and act.start_ns > campaign.seen_ns:
                whose = "its" if act.ends == {candidate} else "the"
                what = "TCP's backoff" if act.kind is PhaseKind.BACKOFF else act.begin.text
                yield act._replace(end=act.begin, text=f"{what} during {whose} election")

        for refusal in select_between(self._raft.refusals, campaign.seen_ns, until_ns, key=lambda each: each.time_ns):
            if (refusal.group, refusal.candidate) == (self._raft.group, candidate):
                text = "the votes were split" if refusal.voted_for else f"{refusal.voter} refused its vote"
                text = f"the log of {candidate} was behind" if refusal.longer_log else text
                fact = TimedFact(refusal.time_ns, f"{refusal.voter} refused to vote for {candidate}", refusal.packet)
                yield Obstacle(PhaseKind.FAILED_ELECTIONS, fact, fact, text, (), frozenset([candidate, refusal.voter]))

        for election in self._raft.select_elections(campaign.seen_ns, until_ns):
            for voter in election.lost_voters if election.candidacy.node == candidate else ():
                fact = over._replace(text=f"the vote of {voter} had not reached {candidate}")
                yield Obstacle(
                    PhaseKind.FAILED_ELECTIONS, fact, fact, "votes were lost", (), frozenset([candidate, voter])
                )

        bursts = list(walk_forward(self._raft.bursts, campaign.seen_ns, until_ns))
        asked = {each.target for each in bursts if each.source == candidate and each.kind in _CAMPAIGNS}
        silent = asked - {each.source for each in bursts if each.target == candidate and each.kind in _VOTES}
        blocks = self._select_blocks(campaign.seen_ns, until_ns)
        silent = {voter for voter in silent if not any(each.ends <= {candidate, voter} for each in blocks)}
        fact = over._replace(text=f"{enumerate_nodes(silent)} did not answer {candidate}")
        for voter in sorted(silent) if until_ns - campaign.seen_ns > MOMENT_NS else ():
            yield Obstacle(PhaseKind.FAILED_ELECTIONS, fact, fact, fact.text, (), frozenset([candidate, voter]))
