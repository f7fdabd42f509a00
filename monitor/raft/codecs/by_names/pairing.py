"""Finds the request that a response answers: by its id, by its call, or among the open requests of its link."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field

from raftmon.monitor.raft.codecs.by_names.names import APPEND, HEARTBEAT, PRE_VOTE, SNAPSHOT, VOTE, VOTES, RoleFields

_MAX_CALLS = 20_000
_MAX_UNANSWERED = 32  # of one link, if nothing identifies the request of a response


@dataclass(frozen=True, slots=True)
class Envelope:
    """What a transport knows about a message.

    ``label`` is its method or path. ``ends`` are its sender and its receiver. ``call`` is the same for requests and
    the responses that follow in their order. ``answers``: the side that accepted the connection sent it. ``typed``:
    the content has all fields of its type, so none was left out for being zero. ``clues`` may name its group.
    """

    transport: str
    label: str
    ends: tuple[str, str]
    call: Hashable
    answers: bool
    typed: bool = False
    clues: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class PendingRequest:
    """``end`` is the index that an acceptance acknowledges, or None if it acknowledges no entry.

    ``is_contested``: an earlier response fitted this request and another one, so it may have been answered already.
    """

    rpc: str
    term: int
    group: str
    previous: int = 0
    end: int | None = None
    answered: bool = False
    is_contested: bool = False
    clues: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class Candidates:
    """The ``requests`` that a response may answer, the most likely first.

    ``is_certain``: the transport or an id links the response to the only one. ``highest_term`` is that of all
    requests that it may answer, also as a copy, or None if the first request's term counts.
    """

    requests: list[PendingRequest] = field(default_factory=list)
    is_certain: bool = False
    highest_term: int | None = None

    def may_have_term(self, term: int) -> bool:
        """Whether a response's term may be that of its request, or lower."""
        return not self.requests or term <= (self.highest_term or self.requests[0].term)

    def prefer_end(self, index: int) -> None:
        """Put a request first whose entries end at ``index``."""
        self.requests.sort(key=lambda request: request.end != index)

    def close_first(self) -> None:
        """Count the most likely request as answered."""
        for request in self.requests:
            request.is_contested |= len(self.requests) > 1
        if self.requests:
            self.requests[0].answered = True


def _select_group(requests: Iterable[PendingRequest], group: str) -> list[PendingRequest]:
    """Return the requests that may be of a group. An empty name, of the group or of a request's, fits any."""
    return [request for request in requests if not group or request.group in ("", group)]


class OpenRequests:
    """The recent requests of a cluster, filed under the keys by which responses look for them."""

    def __init__(self) -> None:
        self._requests: OrderedDict[Hashable, deque[PendingRequest]] = OrderedDict()
        self._kinds_sent: set[str] = set()
        self._kinds_with_own_response: set[str] = set()
        self._pre_votes_share_response = False

    def add(self, request: PendingRequest, envelope: Envelope, identifier: object) -> None:
        """Remember a request. ``identifier`` is its id, or None."""
        self._kinds_sent.add(request.rpc)
        keys: list[Hashable] = [("call", envelope.call), ("link", envelope.ends, request.rpc in VOTES)]
        if identifier is not None:
            keys += [("id", scope, str(identifier)) for scope in (envelope.ends, envelope.call)]

        for key in keys:
            self._requests.setdefault(key, deque(maxlen=_MAX_UNANSWERED)).append(request)
            self._requests.move_to_end(key)
        while len(self._requests) > _MAX_CALLS:
            self._requests.popitem(last=False)

    def find_latest(self, call: Hashable) -> PendingRequest | None:
        """Return the latest request of a call, or None."""
        requests = self._requests.get(("call", call))
        return requests[-1] if requests else None

    def find(self, asked: str | None, envelope: Envelope, fields: RoleFields, group: str = "") -> Candidates:
        """Return the requests that a message may answer. ``asked`` is their kind if the message's type names it.

        ``group`` is the message's Raft group, if it shows that by itself.
        """
        if asked is not None:
            self._kinds_with_own_response.add(PRE_VOTE if "preVote" in fields.names else asked)
        if (identified := self._find_by_id(asked, envelope, fields, group)) is not None:
            return Candidates(identified, is_certain=bool(identified))

        # Otherwise, take the unanswered requests of the same call, or else of the same link.
        of_call = self._requests.get(("call", envelope.call)) if envelope.answers else None
        requests: Iterable[PendingRequest] = of_call or ()
        if of_call is None and asked is not None:
            requests = self._requests.get(("link", envelope.ends[::-1], asked in VOTES), ())
        requests = _select_group(requests, group)
        waiting = [request for request in requests if not request.answered]

        is_single_vote = of_call is not None and len(of_call) == 1 and of_call[0].rpc in VOTES and asked in VOTES
        if asked is not None and not is_single_vote:
            waiting = self._select_kind(asked, waiting, fields.values.get("term"))
        if of_call is not None and envelope.typed and (asked is None or "matchIndex" not in fields.names):
            return Candidates(waiting[:1], is_certain=bool(waiting))  # a stream's responses follow its requests

        # Prefer the newest, and those of the message's term.
        waiting.reverse()
        if len({request.rpc for request in waiting} & set(VOTES)) < 2:
            waiting = [request for request in waiting if request.term == fields.values.get("term")] or waiting
        if envelope.answers and len(waiting) == 1 and not waiting[0].is_contested:
            return Candidates(waiting, is_certain=True)
        return Candidates(waiting, highest_term=max((request.term for request in requests), default=None))

    def _find_by_id(
        self, asked: str | None, envelope: Envelope, fields: RoleFields, group: str
    ) -> list[PendingRequest] | None:
        """Return the request whose id a message has, or an empty list. None if no id decides."""
        identifier = fields.values.get("inReplyTo")
        if identifier is not None:
            return _select_group(self._requests.get(("id", envelope.ends[::-1], str(identifier)), ()), group)[-1:]

        identifier = fields.values.get("requestId")
        if identifier is not None and envelope.answers:
            if identified := _select_group(self._requests.get(("id", envelope.call, str(identifier)), ()), group):
                return [identified[-1]]
            if asked is None and "term" not in fields.names:
                return []
        return None

    def _select_kind(self, asked: str, waiting: list[PendingRequest], term: object) -> list[PendingRequest]:
        """Return the requests of the kind ``asked``, and those of a related kind that has no response of its own."""
        if asked == VOTE:
            return self._select_votes(waiting, term)
        if asked == HEARTBEAT and HEARTBEAT not in self._kinds_sent:  # heartbeats are appends without entries
            return [request for request in waiting if request.rpc == APPEND and request.end == request.previous]

        related = {HEARTBEAT, SNAPSHOT} - self._kinds_with_own_response if asked == APPEND else set()
        return [request for request in waiting if request.rpc == asked or request.rpc in related]

    def _select_votes(self, waiting: list[PendingRequest], term: object) -> list[PendingRequest]:
        """Return the requests that a response to RequestVote may answer. Some servers send it for pre-votes, too."""
        votes = [request for request in waiting if request.rpc == VOTE]
        pre_votes = [request for request in waiting if request.rpc == PRE_VOTE]
        if PRE_VOTE in self._kinds_with_own_response or not pre_votes:
            return votes

        # A pre-vote is answered before the first vote is requested, so that response shows whether the type is shared.
        self._pre_votes_share_response |= VOTE not in self._kinds_sent
        if not self._pre_votes_share_response:
            return votes
        return [*pre_votes, *(request for request in votes if request.term == term)]
