"""Names the traits that the recorded messages contradict, because they may be why a test was not set up."""

from __future__ import annotations

import itertools
import statistics
from collections.abc import Collection, Iterable, Sequence

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.quantities import enumerated
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.numeric_order import sort_numerically

_LEADS = ("MsgApp", "MsgHeartbeat")
_ASKS = ("MsgVote", "MsgPreVote")
_NS_PER_S = 1e9
_MIN_TIMEOUTS = 4
_TOLERANCE = 1.3
_BURST_NS = 10_000_000
"""Requests that follow each other faster waited in a buffer, and say nothing about the timeout."""
_MIN_SPREAD = 3
"""A declared shortest timeout is pointed out if all measured timeouts are this many times as long."""


def suggest_traits(
    messages: Sequence[Message], traits: RaftTraits, restarted: Collection[str] = (), step_ns: int = 0
) -> list[str]:
    """Return a line for each trait that would fit these messages better. The messages are in the order of time.

    The nodes ``restarted`` show nothing, because a crash also ends a leadership and loses requests. Only a request
    since ``step_ns``, when the step that failed began, can be why a response was awaited in vain.
    """
    sent = group_pairs((message.source, message) for message in messages if message.source not in restarted)
    arrived = [message for message in messages if message.delivered]
    wait_ns = int(traits.election_timeout_s[1] * _NS_PER_S)
    lines = []

    sticky = _find_sticky_node(arrived, sent, wait_ns)
    if sticky and not traits.leader_stickiness:
        lines.append(f"{sticky} kept leading after a request of a later term: try traits.leader_stickiness = true")
    if not traits.check_quorum and (node := _find_resigning_leader(arrived, sent)):
        lines.append(f"{node} gave up its leadership by itself: try traits.check_quorum = true")
    of_step = [message for message in arrived if message.time_ns >= step_ns]
    if not traits.refuses_silently and not sticky and (node := _find_silent_voter(of_step, sent, wait_ns)):
        lines.append(f"{node} did not respond to a request for its vote: try traits.refuses_silently = true")

    timeouts_s = _measure_timeouts(sent)
    if len(timeouts_s) >= _MIN_TIMEOUTS:
        shortest_s, longest_s = traits.election_timeout_s
        median_s = statistics.median(timeouts_s)
        fits = shortest_s / _TOLERANCE <= median_s <= longest_s * _TOLERANCE
        if not fits or min(timeouts_s) > _MIN_SPREAD * shortest_s:
            lines.append(f"nodes campaigned about every {1000 * median_s:.0f} ms: check {describe_timeouts(traits)}")
    return lines


def describe_timeouts(traits: RaftTraits) -> str:
    """Return the declared election timeouts as the line of a TOML file."""
    shortest_s, longest_s = traits.election_timeout_s
    return f"election_timeout_ms = [{1000 * shortest_s:.0f}, {1000 * longest_s:.0f}]"


def list_elections(requests: Iterable[Message]) -> list[Message]:
    """Return the messages of one link without the requests for votes that a candidate repeats in its term."""
    firsts: list[Message] = []
    last_term = None
    for request in requests:
        if request.kind != "MsgVote":
            firsts.append(request)
        elif request.term != last_term:
            firsts.append(request)
            last_term = request.term
    return firsts


def describe_deposed(node: str, term: int) -> str:
    """Say that a former leader has not restarted its election timer."""
    return f"{node} stepped down in term {term}, and started no election"


def describe_missing_election(
    node: str, requests: Sequence[Message], traits: RaftTraits, led_term: int | None = None
) -> str:
    """Return what a step awaited in vain from a node. ``requests`` are those of other candidates meanwhile.

    ``led_term`` is the term in which the node led, if it has neither campaigned nor followed since.
    """
    if others := sort_numerically({request.source for request in requests}):
        if led_term is not None:
            question = "does it restart its timer (test leader_steps_down_at_later_term)?"
            return f"an election: {describe_deposed(node, led_term)}, unlike {enumerated(others)}: {question}"
        return f"{node} to start an election, as {enumerated(others)} did: see the log of {node}"
    return f"{node} to start an election: check {describe_timeouts(traits)}"


def _find_sticky_node(arrived: list[Message], sent: dict[str, list[Message]], wait_ns: int) -> str | None:
    """Return a node that still led an earlier term long after a request for its vote had arrived."""
    for request in arrived:
        if request.kind == "MsgVote":
            later = (own for own in sent.get(request.target, ()) if own.time_ns > request.time_ns + wait_ns)
            if any(own.kind in _LEADS and own.term < request.term for own in later):
                return request.target
    return None


def _find_resigning_leader(arrived: list[Message], sent: dict[str, list[Message]]) -> str | None:
    """Return a leader that campaigned, although it had learned of no later term."""
    for node, own in sent.items():
        roles = (message for message in own if message.kind in (*_LEADS, *_ASKS))
        for leads, asks in itertools.pairwise(roles):
            if leads.kind in _LEADS and asks.kind in _ASKS:
                heard = (other for other in arrived if other.target == node and other.time_ns < asks.time_ns)
                if all(other.term <= leads.term for other in heard):
                    return node
    return None


def _find_silent_voter(arrived: list[Message], sent: dict[str, list[Message]], wait_ns: int) -> str | None:
    """Return a node that kept running after a request for its vote, and never responded to that candidate again."""
    for request in arrived:
        if request.kind == "MsgVote":
            later = [own for own in sent.get(request.target, ()) if own.time_ns > request.time_ns]
            has_responded = any(own.kind == "MsgVoteResp" and own.target == request.source for own in later)
            if later and later[-1].time_ns > request.time_ns + wait_ns and not has_responded:
                return request.target
    return None


def _measure_timeouts(sent: dict[str, list[Message]]) -> list[float]:
    """Return the seconds between a candidate's consecutive elections."""
    timeouts_s = []
    for own in sent.values():
        to_one_peer = (message for message in own if message.target == own[-1].target)
        for earlier, later in itertools.pairwise(list_elections(to_one_peer)):
            is_burst = later.time_ns - earlier.time_ns < _BURST_NS
            if earlier.kind == later.kind and later.kind in _ASKS and not is_burst:
                timeouts_s.append((later.time_ns - earlier.time_ns) / _NS_PER_S)
    return timeouts_s
