"""Finds the proof that elections fail: a voter or a candidate does not do its part, or there are too many rounds."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator, Sequence

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.progress.period import (
    NS_PER_S,
    RESPONSE_KINDS,
    QuorumPeriod,
    Stall,
    StallCause,
    thin_out,
)
from raftmon.driver.testing.progress.rounds import REQUEST_KINDS, Exchange, Round, group_rounds, pair_exchanges
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.util.numeric_order import sort_numerically

MAX_LAPSES = 3
"""In so many rounds, one node must fail to do its part. A broken connection or a late heartbeat explains two."""
MAX_ROUNDS = 20
"""A candidate wins a fair round with a chance of at least 1/2, so it loses so many in less than 1 of 10**6 cases."""
ROUND_GAP = 0.8
"""Requests that are closer than this share of the shortest election timeout count as one round."""


class Elections:
    """The elections in the messages of a period."""

    def __init__(self, messages: Sequence[Message], period: QuorumPeriod) -> None:
        self._messages = messages
        self._period = period
        exchanges = pair_exchanges(messages)
        self._exchanges = [exchange for exchange in exchanges if exchange.request.source not in period.leaving]
        self._rounds = group_rounds(self._exchanges)
        self._gap_ns = ROUND_GAP * period.shortest_timeout_ns
        self._overloaded = self._find_overloaded()

    def find_stalls(self) -> Iterator[Stall]:
        """Yield the stalls, those with the most specific cause first."""
        yield from self.find_voter_lapses()
        yield from self.find_unused_majorities()
        yield from self._find_endless_rounds()

    # Voters.

    def _find_overloaded(self) -> set[str]:
        """Return the voters that took a whole round for a response. Their missing responses may still come."""
        return {
            exchange.response.source
            for exchange in self._exchanges
            if exchange.response and exchange.response.time_ns - exchange.request.time_ns >= self._gap_ns
        }

    def find_voter_lapses(self) -> Iterator[Stall]:
        """Yield a stall for each node without a leader that ignores a candidate, or refuses it for no reason."""
        links: dict[tuple[str, str], list[Exchange]] = {}
        for exchange in self._exchanges:
            if exchange.request.delivered and exchange.request.target not in self._period.leaving:
                links.setdefault((exchange.request.source, exchange.request.target), []).append(exchange)

        for (candidate, voter), exchanges in links.items():
            if not self._period.traits.refuses_silently and voter not in self._overloaded:
                yield from self._find_ignored(candidate, voter, exchanges)
            if self._period.variant.pre_vote:
                yield from self._find_refused(candidate, voter, exchanges)

    def _find_ignored(self, candidate: str, voter: str, exchanges: Sequence[Exchange]) -> Iterator[Stall]:
        proofs: dict[int, list[Message]] = {}
        for place, exchange in enumerate(exchanges):
            request = exchange.request
            passed = None if exchange.response else self._find_later_step(request, exchanges[place + 1 :])
            if passed is not None and (leaderless := self._find_leaderless(request, passed)):
                proofs[request.id] = [leaderless, request, passed]

        ignored = thin_out((proof[1] for proof in proofs.values()), self._gap_ns)
        if len(ignored) >= MAX_LAPSES:
            leaderless = proofs[ignored[0].id][0]
            shown = "asked for votes itself" if leaderless.kind in REQUEST_KINDS else "granted a pre-vote"
            sentence = (
                f"{voter} ignored the {_name_requests(ignored)} of {candidate} in {len(ignored)} rounds, "
                f"although it had {shown} and has heard no leader since"
            )
            yield Stall(
                StallCause.IGNORED_REQUESTS, voter, sentence, [leaderless, *ignored[:3], proofs[ignored[-1].id][2]]
            )

    def _find_later_step(self, request: Message, later: Sequence[Exchange]) -> Message | None:
        """Return a message which shows that a voter is past a request: it answered a later one, or timed out twice."""
        answers = [exchange.response for exchange in later if exchange.response is not None]
        own = (own_round.first for own_round in self._rounds.get(request.target, ()))
        timeouts = thin_out((asked for asked in own if asked.time_ns > request.time_ns), self._gap_ns)
        return min([*answers[:1], *timeouts[1:2]], key=lambda message: message.time_ns, default=None)

    def _find_leaderless(self, request: Message, until: Message) -> Message | None:
        """Return the message by which a voter told a candidate that it has no leader, if that held until ``until``.

        None also if the voter may have been in a later term than the request, which it then need not answer.
        """
        voter = request.target
        shown = None
        for message in self._messages:
            if message.time_ns > until.time_ns:
                break
            if voter not in (message.source, message.target):
                continue
            if message.kind in LEADER_KINDS or message.kind in RESPONSE_KINDS:
                shown = None
            elif _is_past(message, request):
                return None
            elif message.time_ns < request.time_ns and (message.source, message.target) == (voter, request.source):
                is_pre_vote_grant = message.kind == "MsgPreVoteResp" and not message.reject
                shown = message if message.kind in REQUEST_KINDS or is_pre_vote_grant else shown
        return shown

    def _find_refused(self, candidate: str, voter: str, exchanges: Sequence[Exchange]) -> Iterator[Stall]:
        pre_votes = [exchange for exchange in exchanges if exchange.request.kind == "MsgPreVote"]
        # A voter that lags answers older requests than it seems. It keeps their order, so its nth response answers at
        # least the nth request.
        response_ids = sorted(exchange.response.id for exchange in pre_votes if exchange.response)
        oldest_terms = {number: each.request.term for number, each in zip(response_ids, pre_votes, strict=False)}

        proofs: dict[int, list[Message]] = {}
        for exchange in pre_votes:
            request, response = exchange.request, exchange.response
            if response is None or not response.reject or response.term >= min(request.term, oldest_terms[response.id]):
                continue
            own = self._find_leaderless(request, response)
            if own is not None and own.kind in REQUEST_KINDS and _log_end(own) <= _log_end(request):
                proofs[request.id] = [own, request, response]

        refused = thin_out((proof[1] for proof in proofs.values()), self._gap_ns)
        if len(refused) >= MAX_LAPSES:
            sentence = (
                f"{voter} refused {candidate} a pre-vote in {len(refused)} rounds, although it has no leader, "
                "an earlier term and no better log"
            )
            yield Stall(StallCause.NEEDLESS_REFUSALS, voter, sentence, proofs[refused[-1].id])

    # Candidates.

    def find_unused_majorities(self) -> Iterator[Stall]:
        """Yield a stall for each candidate that wins rounds, and does not take the next step."""
        for candidate, rounds in self._rounds.items():
            wasted = {one.first.id: one for one in rounds if self._is_wasted(one)}
            requests = thin_out((one.first for one in wasted.values()), self._gap_ns)
            if len(requests) >= MAX_LAPSES:
                last = wasted[requests[-1].id]
                assert last.following is not None
                won, step = ("pre-votes", "ask for votes") if last.first.kind == "MsgPreVote" else ("votes", "lead")
                sentence = f"{candidate} got a majority of {won} in {len(requests)} rounds, and did not {step}"
                evidence = [last.first, *last.responses, last.following.first]
                yield Stall(StallCause.UNUSED_MAJORITY, candidate, sentence, evidence)

    def _is_wasted(self, one: Round) -> bool:
        """Whether a candidate won a round in its first half, heard of no rival, and began again."""
        first = one.first
        if one.following is None:
            return False
        again = one.following.first
        if (first.kind, again.kind) == ("MsgPreVote", "MsgVote") or again.time_ns - first.time_ns < self._gap_ns:
            return False

        halfway_ns = (first.time_ns + again.time_ns) // 2
        grants = [grant for grant in one.responses if grant.delivered and not grant.reject]
        voters = {first.source} | {grant.source for grant in grants if grant.time_ns <= halfway_ns}
        if 2 * len(voters) <= self._period.most_voters:
            return False

        # A rival's message may have been on its way when the round began.
        return not any(
            first.time_ns - self._gap_ns <= message.time_ns <= again.time_ns and _ends_candidacy(message, first)
            for message in self._messages
        )

    # The bound on all rounds.

    def _find_endless_rounds(self) -> Iterator[Stall]:
        if all(len(rounds) < MAX_ROUNDS for rounds in self._rounds.values()):
            return
        commits_ns = _list_commit_times(self._messages)
        reigns = _list_reigns(self._messages)
        for candidate, rounds in self._rounds.items():
            counted = [one for one in self._select_fair(rounds) if not _is_within(one.first.time_ns, reigns)]
            for _, series in itertools.groupby(counted, lambda one: sum(ns < one.first.time_ns for ns in commits_ns)):
                lost = {one.first.id: one for one in series}
                requests = thin_out((one.first for one in lost.values()), self._gap_ns)
                if requests and len(requests) >= self._bound_rounds(lost[requests[-1].id]):
                    yield self._explain_rounds(candidate, [lost[request.id] for request in requests])

    def _select_fair(self, rounds: Sequence[Round]) -> Iterator[Round]:
        """Yield the completed rounds in which all nodes were running, and so fast that a split vote was unlikely."""
        nodes = self._period.nodes
        awake_ns = dict(self._period.responsive_ns)
        for message in self._messages:
            awake_ns[message.source] = min(message.time_ns, awake_ns.get(message.source, message.time_ns))
        if not nodes <= awake_ns.keys():
            return

        # The second of n uniform timeouts follows the first within a share s of their range with 1 - (1 - s)**n.
        shortest_s, longest_s = self._period.traits.election_timeout_s
        slowest_ns = (longest_s - shortest_s or shortest_s) * NS_PER_S * (1 - 0.5 ** (1 / len(nodes)))
        all_awake_ns = max(awake_ns[node] for node in nodes)
        for one in rounds:
            if one.following is None or one.first.time_ns < all_awake_ns:
                continue
            if not all(exchange.request.delivered for exchange in one.exchanges):
                continue
            if any(each.response is None and each.request.target in self._overloaded for each in one.exchanges):
                continue
            if (one.first.kind, one.following.first.kind) == ("MsgPreVote", "MsgVote"):
                continue  # the election that follows is the round's result
            if all(response.time_ns - one.first.time_ns <= slowest_ns for response in one.responses):
                yield one

    def _bound_rounds(self, last: Round) -> int:
        """Return how many rounds a candidate may lose. One that cannot win must wait for another node's timeout."""
        refusers = {response.source for response in last.responses if response.reject}
        for node in refusers:
            if node not in self._rounds or _log_end(self._rounds[node][-1].first) > _log_end(last.first):
                return MAX_ROUNDS * len(self._period.nodes)
        return MAX_ROUNDS

    def _explain_rounds(self, candidate: str, rounds: Sequence[Round]) -> Stall:
        """Return the stall of a candidate that lost these rounds. It names the voter that did the least for it."""
        granted = Counter(grant.source for one in rounds for grant in one.responses if not grant.reject)
        answered = Counter(response.source for one in rounds for response in one.responses)
        asked = {exchange.request.target for one in rounds for exchange in one.exchanges}
        voter = min(sorted(self._period.nodes - {candidate}), key=lambda node: (granted[node], answered[node]))

        first, last = rounds[0].first, rounds[-1].first
        recent = [message for message in self._messages if message.time_ns > rounds[-2].first.time_ns]
        led = [message for message in recent if message.kind in LEADER_KINDS and message.target == candidate][-1:]
        follows = any(message.kind in RESPONSE_KINDS and message.source == candidate for message in recent)

        if led and not follows:
            node, cause = candidate, f"it does not respond to {led[0].source}, leader of term {led[0].term}"
        elif voter not in asked:
            node, cause = candidate, f"it never asked {voter}"
        elif not answered[voter]:
            node, cause = voter, f"{voter} is running and answered none"
        elif 2 * granted[voter] < len(rounds):
            never_stood = "" if voter in self._rounds else ", and never started an election"
            node, cause = voter, f"{voter} granted {granted[voter]} and answered {answered[voter]}{never_stood}"
        else:
            node, cause = candidate, "it got votes, but did not remain the leader"

        terms = f"term {first.term}" if first.term == last.term else f"terms {first.term} to {last.term}"
        sentence = (
            f"{', '.join(sort_numerically(self._period.nodes))} are a connected majority, and got no working leader "
            f"in {len(rounds)} election rounds of {candidate} ({terms}): {cause}"
        )
        return Stall(StallCause.NO_LEADER, node, sentence, [first, last, *rounds[-1].responses, *led])


def _log_end(request: Message) -> tuple[int, int]:
    return request.log_term, request.index


def _name_requests(requests: Sequence[Message]) -> str:
    names = {"MsgPreVote": "pre-votes", "MsgVote": "votes"}
    return "requests for " + " and ".join(sorted({names[request.kind] for request in requests}))


def _is_past(message: Message, request: Message) -> bool:
    """Whether a message to or from a voter may have taken it beyond the term of a request, before it got to that."""
    is_pre_vote = message.kind == "MsgPreVote" or (message.kind == "MsgPreVoteResp" and not message.reject)
    is_later_on_link = (message.source, message.target) == (request.source, request.target)
    is_later_answer = (message.source, message.target, message.kind) == (request.target, request.source, "MsgVoteResp")
    if message.time_ns > request.time_ns and (is_later_on_link or (is_later_answer and not message.reject)):
        return False  # the candidate's next term, which reaches the voter after the request
    return message.term > request.term and not is_pre_vote


def _ends_candidacy(message: Message, request: Message) -> bool:
    """Whether a message shows that the sender of a request led, or may have had to give way to another node."""
    candidate = request.source
    if candidate not in (message.source, message.target):
        return False
    if message.kind in LEADER_KINDS:
        return True
    if message.target != candidate or message.kind == "MsgPreVote":
        return False
    if message.kind == "MsgPreVoteResp" and not message.reject:
        return False
    # A pre-candidate may still be in the term before that of its request.
    return message.term >= request.term if request.kind == "MsgPreVote" else message.term > request.term


def _list_commit_times(messages: Sequence[Message]) -> list[int]:
    """Return for each term the time at which its leader first raised the commit index."""
    highest: int | None = None
    times_ns: dict[int, int] = {}
    for message in messages:
        if message.kind in LEADER_KINDS:
            if highest is not None and message.commit > highest:
                times_ns.setdefault(message.term, message.time_ns)
            highest = max(highest or 0, message.commit)
    return list(times_ns.values())


def _list_reigns(messages: Sequence[Message]) -> list[tuple[int, int]]:
    """Return for each term the times of the first and the last response that accepted its leader."""
    reigns: dict[tuple[str, int], tuple[int, int]] = {}
    for message in messages:
        if message.kind in RESPONSE_KINDS and not message.reject:
            began_ns, _ = reigns.get((message.target, message.term), (message.time_ns, 0))
            reigns[message.target, message.term] = (began_ns, message.time_ns)
    return list(reigns.values())


def _is_within(time_ns: int, spans: Sequence[tuple[int, int]]) -> bool:
    return any(began_ns <= time_ns <= ended_ns for began_ns, ended_ns in spans)
