"""The model of the members, their leader and their alarms."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from raftmon.adapters.etcd.model.outcome import Expected, Refused

NOSPACE, CORRUPT = 1, 2
GET, ACTIVATE, DEACTIVATE = range(3)


class ListedMember(NamedTuple):
    """A member has no ``name`` until it has started."""

    name: str
    peer_urls: frozenset[str]
    is_learner: bool = False


@dataclass
class Membership:
    """Methods that take a request apply it and return the expected response, or raise Refused.

    ``members`` are by ID. ``alarms`` are pairs of a member's ID and a type. The test reports the ``leader``, which is
    empty without a quorum, and the nodes that it has made ``absent``.
    """

    most_learners: int = 1
    members: dict[int, ListedMember] = field(default_factory=dict)
    alarms: set[tuple[int, int]] = field(default_factory=set)
    leader: str = ""
    absent: set[str] = field(default_factory=set)

    @property
    def nodes(self) -> list[str]:
        """The members that run, and are not absent."""
        return sorted({member.name for member in self.members.values()} - {"", *self.absent})

    @property
    def voters(self) -> list[str]:
        """Those of ``nodes`` that vote."""
        return [node for node in self.nodes if not self.members[self.find_id(node)].is_learner]

    def count_missing_voters(self) -> int:
        """Return how many voters are absent, or have never started."""
        return sum(not member.is_learner for member in self.members.values()) - len(self.voters)

    def find_id(self, node: str) -> int:
        """Return the ID of a node, or 0."""
        return next((number for number, member in self.members.items() if node and member.name == node), 0)

    def has_alarm(self, kind: int) -> bool:
        """Whether any member has an alarm of this type."""
        return any(alarm == kind for _member, alarm in self.alarms)

    def _find(self, number: int) -> ListedMember:
        if number not in self.members:
            raise Refused("member not found")
        return self.members[number]

    def _check_urls(self, urls: Sequence[str], owner: int = 0) -> None:
        if not urls or not all(urlsplit(url).port for url in urls):
            raise Refused("member URLs are invalid")
        if any(member.peer_urls & set(urls) for number, member in self.members.items() if number != owner):
            raise Refused("already exist")  # the URLs, or the ID that etcd derives from them

    def _check_quorum(self) -> None:
        """Raise Refused if the change that was just made leaves no quorum of running voters."""
        if len(self.voters) <= self.count_missing_voters():
            raise Refused("unhealthy cluster" if self.absent else "not enough started members")

    def _expect_member(self, number: int) -> Expected:
        member = self.members[number]
        return {"ID": number, "name": member.name, "peerURLs": member.peer_urls, "isLearner": member.is_learner}

    def list_members(self, _request: Any) -> Expected:
        """MemberList lists the members in the order of their IDs."""
        return {"members": list(map(self._expect_member, sorted(self.members)))}

    def add(self, request: Any, response: Any) -> Expected:
        """MemberAdd adds a member that has not started, under the ID that the server chose."""
        self._check_urls(request.peerURLs)
        if request.isLearner and sum(member.is_learner for member in self.members.values()) >= self.most_learners:
            raise Refused("too many learner members")
        self.members[response.member.ID] = ListedMember("", frozenset(request.peerURLs), request.isLearner)
        if len(self.voters) > 1:  # or a single member could never grow
            self._check_quorum()
        return {"member": self._expect_member(response.member.ID), **self.list_members(request)}

    def remove(self, request: Any) -> Expected:
        """MemberRemove must leave a quorum of running voters."""
        self._find(request.ID)
        del self.members[request.ID]
        self._check_quorum()
        return self.list_members(request)

    def update(self, request: Any) -> Expected:
        """MemberUpdate replaces a member's peer URLs."""
        member = self._find(request.ID)
        self._check_urls(request.peerURLs, request.ID)
        self.members[request.ID] = member._replace(peer_urls=frozenset(request.peerURLs))
        return self.list_members(request)

    def promote(self, request: Any) -> Expected:
        """MemberPromote needs a learner that has started."""
        member = self._find(request.ID)
        if not member.is_learner:
            raise Refused("can only promote a learner member")
        if not member.name:
            raise Refused("in sync with leader")
        self.members[request.ID] = member._replace(is_learner=False)
        return self.list_members(request)

    def move_leader(self, request: Any, node: str) -> Expected:
        if node != self.leader:
            raise Refused("not leader")
        if request.targetID not in self.members or self.members[request.targetID].is_learner:
            raise Refused("bad leader transferee")
        self.leader = self.members[request.targetID].name
        return {}

    def change_alarms(self, request: Any) -> Expected:
        """Alarm raises, clears or lists alarms, and returns those that it affected."""
        named = {(request.memberID, request.alarm)}
        if request.action == ACTIVATE:
            self.alarms |= named
        elif request.action == DEACTIVATE:
            named &= self.alarms
            self.alarms -= named
        else:
            named = {(member, kind) for member, kind in self.alarms if request.alarm in (0, kind)}
        return {"alarms": [{"memberID": member, "alarm": kind} for member, kind in sorted(named)]}
