"""Leaves out the messages whose number depends only on timers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from raftmon.monitor.raft.treatment import Fate, RuleEffect

Message = Mapping[str, Any]
Link = tuple[str, str, str]  # the group, the sender and the receiver

_RESPONSES = ("MsgAppResp", "MsgHeartbeatResp")
_CONTENT = ("kind", "from", "term", "log_term", "index", "commit", "last_index", "reject", "snapshot_index", "context")


def get_link(message: Message) -> Link:
    """Return the link of a message."""
    return message["group"], message["from"], message["to"]


def get_reverse_link(message: Message) -> Link:
    """Return the link on which a message is answered."""
    return message["group"], message["to"], message["from"]


def get_content(message: Message) -> tuple[Any, ...]:
    """Return what is equal in the copies of a message to several nodes, and in its repetitions."""
    operations = tuple((each["op"], each["key"], each["value"], each["request"]) for each in message["operations"])
    return *(message[name] for name in _CONTENT), message["group"], operations


def drop_idle(messages: Iterable[Message]) -> Iterator[Message]:
    """Yield all but heartbeats without news, the responses to them, and further copies of a lost message."""
    news = _News()
    return filter(news.is_new, messages)


class _News:
    """Remembers what each link has carried."""

    def __init__(self) -> None:
        self._known: dict[Link, tuple[int, int, int]] = {}  # a leader's term, last index and commit index
        self._has_election: set[str] = set()  # groups
        self._contexts: set[tuple[Link, str]] = set()
        self._acknowledged: dict[Link, tuple[int, int]] = {}
        self._awaited: Counter[tuple[Link, str]] = Counter()  # responses to shown messages, by their link and kind
        self._lost: dict[Link, set[tuple[Any, ...]]] = {}  # since a shown message last arrived

    def is_new(self, message: Message) -> bool:
        link, kind = get_link(message), message["kind"]
        if kind in ("MsgApp", "MsgHeartbeat"):
            is_new = self._is_new_request(message)
        elif kind in _RESPONSES:
            is_new = self._is_new_response(message)
        else:
            is_new = True
            if kind == "MsgVote":
                self._has_election.add(message["group"])

        is_new |= message["action"] == RuleEffect.REWRITE
        if is_new and message["arrival"] == Fate.LOST:
            lost = self._lost.setdefault(link, set())
            is_new = get_content(message) not in lost
            lost.add(get_content(message))
        elif is_new and not kind.startswith("MsgHeartbeat"):
            self._lost.pop(link, None)
        return is_new

    def _is_new_request(self, message: Message) -> bool:
        link, context = get_link(message), message["context"]
        state = (message["term"], message["last_index"] or message["index"], message["commit"])
        # The first heartbeat on a link is news only after an election. Otherwise the transcript began in between.
        term, index, commit = before = self._known.get(
            link, (0, 0, 0) if message["group"] in self._has_election else state
        )
        is_new = bool(message["entries"]) or state[0] != term or state[1] not in (0, index) or state[2] > commit
        is_new |= bool(context) and (link, context) not in self._contexts
        is_new |= message["kind"] == "MsgApp" and link not in self._known
        if message["arrival"] == Fate.LOST:
            self._known[link] = before
            return is_new

        self._known[link] = (state[0], state[1] or index, max(state[2], commit))
        self._contexts.add((link, context))
        if is_new:
            response = "MsgAppResp" if message["kind"] == "MsgApp" or message["index"] else "MsgHeartbeatResp"
            self._awaited[get_reverse_link(message), response] += 1
        return is_new

    def _is_new_response(self, message: Message) -> bool:
        link, kind = get_link(message), message["kind"]
        is_awaited = self._awaited[link, kind] > 0
        self._awaited[link, kind] -= is_awaited
        if kind == "MsgHeartbeatResp" or message["reject"]:
            return is_awaited or bool(message["reject"])
        state = (message["term"], message["index"])
        before, self._acknowledged[link] = self._acknowledged.get(link), state
        return is_awaited or (state != before and (before is not None or not message["index"]))
