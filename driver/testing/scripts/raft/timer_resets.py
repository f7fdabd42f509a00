"""Decides from the times of a node's elections whether some messages reset its election timer.

If they do, the node never starts an election shortly after one, and a series of them keeps it from starting any.
"""

from __future__ import annotations

import itertools
import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.progress.period import thin_out
from raftmon.driver.testing.scripts.raft.situations import NS_PER_S
from raftmon.driver.testing.steering.advice import list_elections
from raftmon.driver.testing.steering.conditions import ASKS
from raftmon.driver.testing.steering.fixture import TestRaft

_RACE_SHARE = 0.15
"""For this share of ``early_ns`` after a response, an election may stem from a timer that had already expired."""
_LATE_FACTOR = 1.25  # of the longest measured timeout
_LULL_TIMEOUTS = 3
_LULL_MESSAGES = 4


class Stimulus(NamedTuple):
    """A message that arrived, and the one that shows that the node has handled it."""

    request: Message
    response: Message


class EarlyElection(NamedTuple):
    """An election that began so soon after a stimulus that this cannot have reset the timer."""

    request: Message
    response: Message
    election: Message

    @property
    def delay_ms(self) -> int:
        """The time from the request to the election."""
        return (self.election.time_ns - self.request.time_ns) // 1_000_000


@dataclass(frozen=True, slots=True)
class Timeouts:
    """The ``usual_ns`` election timeout of a node. All its timeouts lie well between ``early_ns`` and ``late_ns``."""

    usual_ns: float
    early_ns: float
    late_ns: float

    @classmethod
    def estimate(cls, measured_s: Sequence[float], declared_shortest_s: float) -> Timeouts:
        """Estimate them from measured timeouts. A busy machine may have shortened some."""
        usual_s = statistics.median(measured_s)
        shortest_s = min(usual_s, max(min(measured_s), declared_shortest_s))
        return cls(usual_s * NS_PER_S, shortest_s * NS_PER_S / 2, _LATE_FACTOR * max(measured_s) * NS_PER_S)

    def find_early(self, stimuli: Sequence[Stimulus], elections: Sequence[Message]) -> list[EarlyElection]:
        """Return the elections that show that a stimulus did not reset the timer."""
        early = []
        for election in elections:
            for request, response in stimuli:
                if election.kind == "MsgVote" and election.term <= response.term:
                    continue  # it began before the response, and its request was slow
                if response.time_ns + _RACE_SHARE * self.early_ns < election.time_ns < request.time_ns + self.early_ns:
                    early.append(EarlyElection(request, response, election))
                    break
        return early

    def predict_early(self, stimuli: Sequence[Stimulus]) -> float:
        """Return about how many early elections these stimuli would precede by chance, if they reset nothing."""
        covered_ns = 0.0
        end_ns = 0.0
        for request, response in stimuli:
            start_ns = max(end_ns, response.time_ns + _RACE_SHARE * self.early_ns)
            end_ns = max(end_ns, request.time_ns + self.early_ns)
            covered_ns += max(0.0, end_ns - start_ns)
        return covered_ns / self.usual_ns

    def count_late(self, stimuli: Sequence[Stimulus], elections: Sequence[Message]) -> int:
        """Return how many elections came too late even if the first stimulus after a candidacy may reset the timer."""
        count = 0
        for previous, election in itertools.pairwise(elections):
            responses = [response for _, response in stimuli if previous.time_ns < response.time_ns < election.time_ns]
            if len(responses) > 1 and election.time_ns - responses[0].time_ns > self.late_ns:
                count += 1
        return count

    def find_lull(self, stimuli: Sequence[Stimulus], elections: Sequence[Message]) -> list[Message]:
        """Return the responses of the longest period without an election, if it lasted for several timeouts."""

        def count_earlier_elections(response: Message) -> int:
            return sum(election.time_ns < response.time_ns for election in elections)

        responses = [stimulus.response for stimulus in stimuli]
        periods = [list(period) for _, period in itertools.groupby(responses, count_earlier_elections)]
        # A node that was only stalled responds in one burst.
        steady = [period for period in periods if len(thin_out(period, self.early_ns)) >= _LULL_MESSAGES]
        longest = max(steady, key=measure_span_s, default=[])
        return longest if longest and measure_span_s(longest) * NS_PER_S >= _LULL_TIMEOUTS * self.usual_ns else []


def measure_span_s(messages: Sequence[Message]) -> float:
    """Return the seconds from the first message to the last."""
    return (messages[-1].time_ns - messages[0].time_ns) / NS_PER_S


def list_own_elections(raft: TestRaft, node: str, after: int | None = None) -> list[Message]:
    """Return one request of each election that a node has started in this step, or ``after`` a time."""
    start = raft.step_ns if after is None else after
    return list_elections(raft.peek(f"{node}->{raft.cluster.others(node)[0]} {ASKS}", after=start))


def list_role_changes(raft: TestRaft, node: str) -> list[Message]:
    """Return a node's own requests, and the responses by which it became a follower of a new term."""
    own = raft.peek(f"source {node} ({ASKS} or MsgVoteResp)")
    candidacies = {message.term for message in own if message.kind == "MsgVote"}
    changes = []
    term = 0
    for message in own:
        if message.kind == "MsgPreVote":
            changes.append(message)
        elif message.term > term and (message.kind == "MsgVote" or message.term not in candidacies):
            changes.append(message)
            term = message.term
    return changes


def find_role(changes: Sequence[Message], time_ns: int) -> str:
    """Return ``follower`` or ``candidate``: what a node that has campaigned was at a time, by its changes."""
    last = next(change for change in reversed(changes) if change.time_ns < time_ns)
    return "follower" if last.kind == "MsgVoteResp" else "candidate"


def measure_timeouts(raft: TestRaft, node: str) -> list[float]:
    """Return the seconds between the elections of a node in this step."""
    return [measure_span_s(pair) for pair in itertools.pairwise(list_own_elections(raft, node))]
