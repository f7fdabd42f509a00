"""Elections in a frozen cluster. The nodes' own timers start them, and nothing is forged."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.analysis.account.record import Role
from raftmon.driver.testing.fixtures.recorded_messages import Message
from raftmon.driver.testing.frozen.cluster import FrozenCluster
from raftmon.driver.testing.frozen.journal import HeldMessage, Outcome
from raftmon.driver.testing.frozen.states import NodeState, NodeStates
from raftmon.driver.testing.outcomes import NotSetUp

_REQUESTS = ("MsgPreVote", "MsgVote")
_BALLOTS = (*_REQUESTS, "MsgPreVoteResp", "MsgVoteResp")
_MAX_TIMEOUTS = 3  # a leader may need one to miss its quorum, and then its own
_MAX_CAMPAIGNS = 20


class Elections:
    """Lets nodes time out and win. ``term`` is the current one."""

    def __init__(self, cluster: FrozenCluster, traits: RaftTraits, nodes: list[str], term: int) -> None:
        self._cluster = cluster
        self._journal = cluster.journal
        self._traits = traits
        self._states = NodeStates(cluster.journal, nodes, term)

    def read_state(self, node: str) -> NodeState:
        """Return a node's role and term."""
        self._cluster.catch_up()
        return self._states.read(node)

    def campaign(self, node: str) -> list[Message]:
        """Advance a node's clock until it asks for votes, and return its requests. Raises NotSetUp if it does not."""
        self._cluster.note(node, "times out")
        requests = self._time_out([node], shown_kinds=_REQUESTS)
        if not requests:
            raise NotSetUp(f"{node} did not campaign within {_MAX_TIMEOUTS} election timeouts: is it a voter?")
        return requests

    def _time_out(self, nodes: Collection[str], shown_kinds: Sequence[str]) -> list[Message]:
        """Tick each node until it asks for votes. What they send is lost without a trace, except ``shown_kinds``."""
        waiting = set(nodes)
        requests: list[Message] = []
        for _ in range(math.ceil(_MAX_TIMEOUTS * self._traits.election_timeout_s[1] / self._cluster.network.tick_s)):
            if not waiting:
                break
            step = self._cluster.tick(waiting)
            step.is_hidden, step.shown_kinds = True, shown_kinds
            self._cluster.catch_up()
            requests += [each for each in self._journal.list_sent(step) if each.kind in _REQUESTS]
            in_flight = [held for held in step.sent if held.outcome is Outcome.IN_FLIGHT]
            self._cluster.hide([held for held in in_flight if held.taken.kind not in shown_kinds])
            waiting -= {request.source for request in requests}
        return requests

    def elect(self, node: str, voters: Sequence[str]) -> int:
        """Make a node the leader by these votes, and return its term. Raises NotSetUp if they do not elect it."""
        if self._traits.leader_stickiness:
            self._end_leases([voter for voter in voters if self.read_state(voter).has_lease])

        for _ in range(_MAX_CAMPAIGNS):
            highest_term = max((self.read_state(voter).term for voter in voters), default=0)
            is_behind = self.read_state(node).term < highest_term
            older = set(self._journal.in_flight)
            self.campaign(node)
            self._exchange_votes(node, voters, older)
            if (state := self.read_state(node)).role is Role.LEADER:
                return state.term
            if not is_behind:  # else the voters had voted in that term already
                break
        raise NotSetUp(f"{node} did not win with {', '.join(voters)}: they are no majority, or have newer entries")

    def _end_leases(self, voters: Sequence[str]) -> None:
        for voter in voters:
            self._cluster.note(voter, "times out unheard")
        self._time_out(voters, shown_kinds=())

    def _exchange_votes(self, node: str, voters: Sequence[str], older: Collection[HeldMessage]) -> None:
        """Deliver the new requests and votes between a node and its voters, and drop its requests to others."""
        while ballots := [
            held
            for held in self._journal.in_flight
            if held not in older and held.taken.kind in _BALLOTS and node in (held.taken.source, held.taken.target)
        ]:
            if {ballots[0].taken.source, ballots[0].taken.target} <= {node, *voters}:
                self._cluster.deliver(ballots[:1])
            else:
                self._cluster.drop(ballots[:1])
