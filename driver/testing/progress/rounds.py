"""Groups the requests for votes and pre-votes into rounds, and pairs each with its response."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from raftmon.driver.testing.fixtures.message_log import Message

REQUEST_KINDS = ("MsgVote", "MsgPreVote")
_REQUEST_KIND_OF = {"MsgVoteResp": "MsgVote", "MsgPreVoteResp": "MsgPreVote"}


@dataclass(slots=True)
class Exchange:
    """A request for a vote or a pre-vote, and its response if there was one."""

    request: Message
    response: Message | None = None


@dataclass(slots=True)
class Round:
    """The requests of one kind and term that a candidate sends together. ``following`` is its next round."""

    exchanges: list[Exchange] = field(default_factory=list)
    following: Round | None = None

    @property
    def first(self) -> Message:
        """The first request."""
        return self.exchanges[0].request

    @property
    def responses(self) -> list[Message]:
        """The responses, granted or not."""
        return [exchange.response for exchange in self.exchanges if exchange.response is not None]

    def takes(self, request: Message) -> bool:
        """Whether a later request of the candidate belongs to this round. Pre-votes repeat their term in each round."""
        if (request.kind, request.term) != (self.first.kind, self.first.term):
            return False
        is_repeated = any(exchange.request.target == request.target for exchange in self.exchanges)
        return request.kind == "MsgVote" or not is_repeated


def pair_exchanges(messages: Sequence[Message]) -> list[Exchange]:
    """Return the requests in order. A response belongs to the newest open request that arrived, of its term if any."""
    exchanges = []
    unanswered: dict[tuple[str, str, str], list[Exchange]] = {}
    for message in messages:
        if message.kind in REQUEST_KINDS:
            exchanges.append(Exchange(message))
            if message.delivered:
                unanswered.setdefault((message.kind, message.source, message.target), []).append(exchanges[-1])
        elif message.kind in _REQUEST_KIND_OF:
            waiting = unanswered.get((_REQUEST_KIND_OF[message.kind], message.target, message.source), [])
            of_term = [place for place, exchange in enumerate(waiting) if exchange.request.term == message.term]
            if waiting:
                waiting.pop(of_term[-1] if of_term else -1).response = message
    return exchanges


def group_rounds(exchanges: Sequence[Exchange]) -> dict[str, list[Round]]:
    """Return the rounds of each candidate, in order."""
    rounds: dict[str, list[Round]] = {}
    for exchange in exchanges:
        own = rounds.setdefault(exchange.request.source, [])
        if not own or not own[-1].takes(exchange.request):
            own.append(Round())
            if len(own) > 1:
                own[-2].following = own[-1]
        own[-1].exchanges.append(exchange)
    return rounds
