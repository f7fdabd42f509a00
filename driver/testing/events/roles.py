"""Gives a node every role, without a restart. Damage to its state may only show when other nodes depend on it."""

from __future__ import annotations

import time

from raftmon.adapters.capabilities import MoveLeader
from raftmon.adapters.raft_traits import lacks_members, lacks_snapshots
from raftmon.driver.run.cluster.members import read_roles
from raftmon.driver.testing.events.catalog import replace_member
from raftmon.driver.testing.events.scene import REQUEST_S, Scene
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.setup.errors import RaftmonError

_ENTRIES = "entries"
_SNAPSHOT = "a snapshot"
_ATTEMPTS = 8


def take_every_role(scene: Scene) -> str:
    """Let the node lead, and bring a follower up to date in each way. Return a description."""
    ways = [_ENTRIES, _SNAPSHOT] if scene.has_messages and not lacks_snapshots(scene.adapter) else [_ENTRIES]
    missing = list(ways)
    for _ in range(_ATTEMPTS):
        # The server decides: a compaction may come between two writes, and so may an election.
        if (way := _bring_up_to_date(scene, missing[0])) in missing:
            missing.remove(way)
        if not missing:
            return f"{scene.node} then led, and sent {' and '.join(ways)}"
    raise NotSetUp(f"{scene.node} brought no follower up to date by {missing[0]} in {_ATTEMPTS} attempts")


def _bring_up_to_date(scene: Scene, wanted: str) -> str | None:
    """Let a follower fall behind. Return how the node has brought it up to date, or None if it may not have."""
    node = scene.node
    # If the node takes over only after the follower's loss, it must send what it got as a follower itself.
    if wanted == _SNAPSHOT or not isinstance(scene.adapter, MoveLeader):
        scene.hand_over(node)
    follower = scene.find_follower()
    began_ns = time.monotonic_ns()

    if wanted == _SNAPSHOT and not lacks_members(scene.adapter) and scene.keeps_log(node):
        reign = scene.inner.find_leader()
        replace_member(scene, follower)
    else:
        with scene.cluster.isolate(follower, "reject"):
            if wanted == _SNAPSHOT:
                scene.compact_past(follower)
            else:
                scene.write(but=follower)
                scene.hand_over(node)
            reign = scene.inner.find_leader()
    scene.await_recovery()

    senders = {source for source, target in scene.list_snapshots(began_ns) if target == follower}
    if senders:
        return _SNAPSHOT if senders == {node} else None
    latest = scene.inner.find_leader()
    has_led = reign and latest and reign.node == latest.node == node and reign.term == latest.term
    return _ENTRIES if has_led else None


def require_same_members(scene: Scene) -> None:
    """If the members have changed, require that each voter lists them as they were acknowledged."""
    if not scene.inner.member_roles:
        return
    voters = scene.inner.list_voters()

    def do_all_agree() -> bool:
        for voter in voters:
            roles = read_roles(scene.adapter, voter, REQUEST_S)
            if roles != {other.name: "voter" for other in voters}:
                raise RaftmonError(f"{voter.name} has {', '.join(f'{name} ({roles[name]})' for name in sorted(roles))}")
        return True

    scene.require(do_all_agree, f"not every node listed the voters {', '.join(voter.name for voter in voters)}")
