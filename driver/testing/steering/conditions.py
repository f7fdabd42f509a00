"""Conditions of the rule language for Raft's exchanges, and tests of recorded messages."""

from __future__ import annotations

from raftmon.driver.testing.fixtures.message_log import Message

ASKS = "(MsgVote or MsgPreVote)"
"""The messages of a node that starts an election."""
LEADS = "(MsgApp or MsgHeartbeat)"
"""The messages that a leader sends all the time."""
FOLLOWS = "(MsgAppResp or MsgHeartbeatResp)"
"""The responses to a leader's appends and heartbeats."""


def pre_votes(candidate: str, *voters: str) -> str:
    """Return the condition for a candidate's requests for pre-votes, and the responses."""
    return exchange(candidate, voters, "MsgPreVote", "MsgPreVoteResp")


def votes(candidate: str, *voters: str) -> str:
    """Return the condition for a candidate's requests for votes, and the responses."""
    return exchange(candidate, voters, "MsgVote", "MsgVoteResp")


def replication(leader: str, *followers: str) -> str:
    """Return the condition for a leader's appends, heartbeats and snapshots, and the responses."""
    return exchange(leader, followers, f"({LEADS} or MsgSnap)", FOLLOWS)


def exchange(node: str, peers: tuple[str, ...], requests: str, responses: str) -> str:
    """Return the condition for a node's requests to its peers, and their responses."""
    names = ",".join(peers)
    return f"({node}->{names} {requests} or {names}->{node} {responses})"


def accepted(response: Message) -> bool:
    """Whether a response grants a vote or acknowledges an append."""
    return not response.reject


def rejected(response: Message) -> bool:
    """Whether a response refuses a vote or an append."""
    return response.reject


def delivered(message: Message) -> bool:
    """Whether no rule dropped or held the message."""
    return message.delivered
