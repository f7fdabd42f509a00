"""A request with its context, and the way that it takes through the cluster."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Any

from google.protobuf import text_format

from raftmon.adapters.etcd.model.operations import kind_of, walk
from raftmon.driver.testing.server_features.api_findings import short

ANONYMOUS = "no token"
FORGER = "an invalid token"
"""These two stand in for a user's name."""
_LOCAL = ("Watch", "LeaseLeases", "MemberList", "Status", "Defragment", "Hash", "HashKV", "Snapshot", "MoveLeader")
_AT_LEADER = ("LeaseKeepAlive", "LeaseTimeToLive", "Leader", "Observe")


class Route(enum.Enum):
    """What a node needs for a response: only its own state, a word from the leader, or an entry in the log."""

    LOCAL = enum.auto()
    LEADER = enum.auto()
    LOG = enum.auto()


class Behaviour(enum.StrEnum):
    """What the client does."""

    WAITS = "waits"
    REQUIRES_LEADER = "requires a leader"
    USES_GATEWAY = "uses the JSON gateway"
    REPEATS = "sends each request twice"
    GIVES_UP = "gives up before the commit"


@dataclass(frozen=True, slots=True)
class ApiCall:
    """A protobuf ``request`` for the ``method`` of this name. ``user`` is empty while authentication is disabled."""

    method: str
    request: Any
    node: str
    user: str = ""
    behaviour: Behaviour = Behaviour.WAITS

    @property
    def route(self) -> Route:
        """The way that the request takes if it is valid."""
        if kind_of(self.request):
            parts = [part for part, depth in walk(self.request) if depth or kind_of(part) != "txn"]
            if any(kind_of(part) != "get" for part in parts):
                return Route.LOG
            return Route.LOCAL if all(part.serializable for part in parts) else Route.LEADER
        if self.method in _AT_LEADER or getattr(self.request, "linearizable", False):
            return Route.LEADER
        return Route.LOCAL if self.method in _LOCAL else Route.LOG

    def __str__(self) -> str:
        text = f"{self.method} {{{short(text_format.MessageToString(self.request, as_one_line=True), 200)}}}"
        if self.user:
            text += f" with {self.user}" if self.user in (ANONYMOUS, FORGER) else f" of the user {self.user}"
        return text if self.behaviour is Behaviour.WAITS else f"{text} from a client that {self.behaviour}"
