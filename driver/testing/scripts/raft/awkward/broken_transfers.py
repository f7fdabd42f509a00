"""States in which the transfer of a snapshot or of the leadership broke half-way.

The cluster must recover: a majority is left, the members are not in doubt, a leader resends what a follower lacks
(3.5, 5.1), and it aborts a transfer of its leadership that does not complete (3.10).
"""

from __future__ import annotations

import enum
import random
from dataclasses import dataclass, replace

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.scripts.raft.awkward.reached import Reached
from raftmon.driver.testing.scripts.raft.situations import need_in_office
from raftmon.driver.testing.scripts.raft.transfers import begin_transfer, fall_behind
from raftmon.driver.testing.steering.conditions import ASKS, accepted, delivered, replication
from raftmon.driver.testing.steering.fixture import TestRaft

_LARGE_PACKET = 1000
_VALUE_BYTES = 100
"""Random bytes in each value, so that a snapshot needs a large packet and a single entry does not."""


class SnapshotBreak(enum.StrEnum):
    """Where the transfer of a snapshot breaks."""

    RESET = "its connection is reset"
    LOST = "it is lost"
    RECEIVER_CRASHES = "the follower crashes as it arrives"
    ACK_LOST = "it is installed, and the response is lost"


class HandoverBreak(enum.StrEnum):
    """Where the transfer of the leadership breaks."""

    TARGET_LOST = "the target fails permanently before TimeoutNow arrives"
    REQUESTS_LOST = "the target starts an election, and its requests are lost"


@dataclass(frozen=True, slots=True)
class BrokenSnapshot:
    """A follower needs a snapshot. If the leader is lost, the other follower has to be elected and send its own."""

    name: str
    breaks: SnapshotBreak
    leader_stays: bool

    def reach(self, raft: TestRaft) -> Reached:
        """Steer the cluster into this state. The transfer stays blocked."""
        leader, follower, _ = raft.nodes
        description, evidence = _BREAK_SNAPSHOT[self.breaks](raft, leader, follower)
        return _keep_or_lose_leader(raft, Reached(description, evidence), stays=self.leader_stays)


def _reset_snapshot(raft: TestRaft, leader: str, follower: str) -> tuple[str, list[Message]]:
    with raft.monitor.rule(f"{leader}->{follower} payload > {_LARGE_PACKET} reject"):
        fall_behind(raft, follower, random.Random(0).randbytes(_VALUE_BYTES).hex())
        snapshot = raft.expect(f"{leader}->{follower} MsgSnap")
        _block_entries(raft, follower)
    installed = raft.sent(f"{follower}->{leader} MsgAppResp index > {raft.index}", accepted, after=snapshot)
    raft.need(not installed, f"the snapshot reached {follower} in small packets")
    return f"the connection of a snapshot for {follower} was reset", [snapshot]


def _lose_snapshot(raft: TestRaft, leader: str, follower: str) -> tuple[str, list[Message]]:
    snapshots = f"{leader}->{follower} MsgSnap"
    loss = raft.intercept(snapshots, "drop")
    fall_behind(raft, follower)
    snapshot = raft.expect(snapshots)
    _block_entries(raft, follower)
    raft.monitor.remove(loss)
    return f"a snapshot for {follower} was lost", [snapshot]


def _crash_receiver(raft: TestRaft, leader: str, follower: str) -> tuple[str, list[Message]]:
    snapshots = f"{leader}->{follower} MsgSnap"
    pause = raft.intercept(snapshots, f"pause {follower}")
    fall_behind(raft, follower)
    snapshot = raft.expect(snapshots)
    _block_entries(raft, follower)
    raft.monitor.remove(pause)
    fault = raft.crash(follower)

    installed = raft.sent(f"{follower}->{leader} MsgAppResp index > {raft.index}", accepted, after=snapshot)
    raft.need(not installed, f"{follower} installed the snapshot before its {fault}")
    return f"{follower} had a {fault} while a snapshot arrived", [snapshot]


def _lose_ack(raft: TestRaft, leader: str, follower: str) -> tuple[str, list[Message]]:
    acks = f"{follower}->{leader} MsgAppResp index > {raft.index} and not reject"
    loss = raft.intercept(acks, "drop")
    fall_behind(raft, follower)
    snapshot = raft.expect(f"{leader}->{follower} MsgSnap", delivered)
    ack = raft.expect(acks, after=snapshot)
    _block_entries(raft, follower)
    raft.monitor.remove(loss)
    return f"{follower} installed a snapshot, and its response was lost", [snapshot, ack]


_BREAK_SNAPSHOT = {
    SnapshotBreak.RESET: _reset_snapshot,
    SnapshotBreak.LOST: _lose_snapshot,
    SnapshotBreak.RECEIVER_CRASHES: _crash_receiver,
    SnapshotBreak.ACK_LOST: _lose_ack,
}


def _block_entries(raft: TestRaft, follower: str) -> None:
    """Keep the leader in office, and let only heartbeats pass between it and a follower."""
    (third,) = set(raft.nodes) - {raft.leader, follower}
    raft.only(replication(raft.leader, third), raft.heartbeats(raft.leader, follower))


@dataclass(frozen=True, slots=True)
class BrokenHandover:
    """The leader has begun to transfer its leadership to a follower, the target."""

    name: str
    breaks: HandoverBreak
    leader_stays: bool

    def reach(self, raft: TestRaft) -> Reached:
        """Steer the cluster into this state. The transfer stays blocked."""
        leader, target, _ = raft.nodes
        orders = f"{leader}->{target} MsgTimeoutNow"
        if self.breaks is HandoverBreak.TARGET_LOST:
            raft.only("not MsgTimeoutNow")
            begin_transfer(raft, target)
            order = raft.expect(orders)
            raft.cluster.kill(target, peers="silence")  # the held order must not arrive
            reached = Reached(f"{leader} was transferring its leadership to {target}", [order], [target])
            return _keep_or_lose_leader(raft, reached, stays=self.leader_stays)

        raft.only(f"not source {target} or not ({ASKS} or term > {raft.term})")
        begin_transfer(raft, target)
        order = raft.expect(orders, delivered)
        request = raft.expect(f"source {target} {ASKS}", after=order)
        description = f"{target} started an election after TimeoutNow, and its requests were lost"
        return _keep_or_lose_leader(raft, Reached(description, [order, request]), stays=self.leader_stays)


def _keep_or_lose_leader(raft: TestRaft, reached: Reached, *, stays: bool) -> Reached:
    if stays:
        need_in_office(raft, raft.leader, raft.term, reached.evidence[-1])
        return reached
    raft.cluster.kill(raft.leader, peers="silence")  # its undelivered messages are lost
    return replace(reached, gone=[*reached.gone, raft.leader])
