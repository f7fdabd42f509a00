"""The events, and which two of them can exist together.

One event passes through ``begin``, ``await_effect``, ``end`` and ``conclude``. If two overlap, the first one is begun
by ``hold``, which keeps it in force or under way. The second one begins meanwhile, and outlasts the first.
Each step raises NotSetUp unless the event provably acted.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping
from typing import ClassVar

from raftmon.adapters.capabilities import Compact, Defragment, Learners, MoveLeader, Snapshot
from raftmon.adapters.hooks import CRASH, POWER_CUT, why_not_survived
from raftmon.adapters.raft_traits import lacks_learners, lacks_members, lacks_snapshots, lacks_transfer, traits_of
from raftmon.driver.run.faults.base import Unavailable
from raftmon.driver.run.faults.versions import CALL_S
from raftmon.driver.testing.clients.power_cuts import draw_power_cut
from raftmon.driver.testing.events.scene import Scene
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.server_features.features import require_no_crash
from raftmon.driver.testing.steering.pending import Pending
from raftmon.setup.util.waiting import until

LEADER = "leader"
FOLLOWER = "follower"
ROLES = (LEADER, FOLLOWER)
_EFFECT_S = 20.0
_RESPONSE_S = 90.0
"""More than the time limits that a request has itself."""
_SLOW_SYNC_MS = 40
_MAX_PASSING_SYNCS = 6
_UNDER_WAY_S = 0.2


class _Fault:
    """A fault of the catalogue, in force from now until ``heal``. Unlike blocks, two may end in any order."""

    def __init__(self, scene: Scene, text: str) -> None:
        self._cluster = scene.cluster
        self._text = text
        self._stack = scene.faults.enter_context(contextlib.ExitStack())
        self._effect = self._stack.enter_context(scene.cluster.fault(text))

    def has_acted(self) -> bool:
        return self._cluster.receipt(self._effect).verdict == "confirmed"

    def await_effect(self) -> None:
        if not until(self.has_acted, _EFFECT_S):
            require_no_crash(self._cluster, f"the fault {self._text} had no effect")
            raise NotSetUp(f"the fault {self._text} had no effect: {self._cluster.receipt(self._effect).sentence}")

    def heal(self) -> None:
        self._stack.close()


def _isolate(scene: Scene, node: str, how: str) -> _Fault:
    others = {*scene.cluster.nodes, *scene.inner.node_processes} - {node}
    links = "+".join(f"{node}<->{other}" for other in sorted(others))
    return _Fault(scene, f"cut(links={links},how={how})")


def _stall_syncs(scene: Scene, node: str) -> _Fault:
    return _Fault(scene, f"slow-disk(node={node},delay=forever,calls=fsync)")


def _lacks_syncs(adapter: object) -> str | None:
    """Return why a system's syncs cannot be stalled: only one that survives a power cut must make any."""
    return why_not_survived(adapter, POWER_CUT)


class Event:
    """Something that happens to the node of a scene."""

    roles: ClassVar[tuple[str, ...]] = ROLES
    """The roles that the node can have when the event begins."""
    needs_process: ClassVar[bool] = False
    ends_process: ClassVar[bool] = False
    needs_disks: ClassVar[bool] = False
    needs_messages: ClassVar[bool] = False
    is_held_by_messages: ClassVar[bool] = False
    is_held_by_disk: ClassVar[bool] = False
    """Whether ``hold`` stalls a node's syncs."""
    can_overlap: ClassVar[bool] = True

    def __init__(self, scene: Scene) -> None:
        self.scene = scene

    @staticmethod
    def find_obstacle(adapter: object) -> str | None:
        """Return why an adapter cannot cause the event, or None."""
        return None

    @classmethod
    def find_obstacle_to_hold(cls, adapter: object) -> str | None:
        """Return what else keeps another event from happening during this one, or None."""
        return _lacks_syncs(adapter) if cls.is_held_by_disk else None

    def begin(self, *, is_alone: bool) -> None:
        """Begin the event. Unless it ``is_alone``, the node may be dead or out of reach."""
        raise NotImplementedError

    def await_effect(self) -> None:
        """Wait until the event has acted. No other event is in force."""

    def hold(self) -> None:
        """Begin the event, wait until it has acted, and keep it from ending before ``end``."""
        self.begin(is_alone=True)
        self.await_effect()

    def end(self) -> None:
        """End the event's faults, and do not wait for the cluster. Another event may be in force."""

    def conclude(self) -> None:
        """Complete the event, once all voters have recovered."""


class _FaultEvent(Event):
    """A fault, under which the cluster is asked for writes. If it ``silences`` the node, the others must serve."""

    silences: ClassVar[bool] = False
    _fault: _Fault

    def _inject(self) -> _Fault:
        raise NotImplementedError

    def begin(self, *, is_alone: bool) -> None:
        self.scene.begin_write()
        self._fault = self._inject()

    def await_effect(self) -> None:
        scene = self.scene
        scene.begin_write()  # a leader gets an entry that it cannot commit
        if self.silences:
            scene.write(2, but=scene.node)
        else:
            scene.try_write()
        self._fault.await_effect()

    def end(self) -> None:
        self._fault.heal()


class _Cut(_FaultEvent):
    """The node is cut off from the others. The seed decides whether its connections are reset."""

    silences = True

    def _inject(self) -> _Fault:
        return _isolate(self.scene, self.scene.node, self.scene.cluster.make_random().choice(["drop", "reject"]))


class _LostAppends(_FaultEvent):
    """The appends from and to the node are lost. Heartbeats pass."""

    kind = "MsgApp"
    needs_messages = True

    def _inject(self) -> _Fault:
        return _Fault(self.scene, f"lose-messages(kind={self.kind},where={self.scene.node})")


class _LostAcks(_LostAppends):
    """The responses to appends from and to the node are lost."""

    kind = "MsgAppResp"


class _Crash(_FaultEvent):
    """The node is killed, and later starts from its files."""

    silences = needs_process = ends_process = True

    @staticmethod
    def find_obstacle(adapter: object) -> str | None:
        return why_not_survived(adapter, CRASH)

    def _inject(self) -> _Fault:
        return _Fault(self.scene, f"kill-{self.scene.node}")


class _PowerCut(_Crash):
    """The node is killed, and loses data that it has not synced, as the seed draws it."""

    needs_disks = True
    find_obstacle = staticmethod(_lacks_syncs)

    def _inject(self) -> _Fault:
        return _Fault(self.scene, draw_power_cut(self.scene.cluster, self.scene.node))


class _StalledSync(_FaultEvent):
    """The node's syncs do not return."""

    needs_disks = True
    find_obstacle = staticmethod(_lacks_syncs)

    def _inject(self) -> _Fault:
        return _stall_syncs(self.scene, self.scene.node)


class _ReceivedSnapshot(Event):
    """The node misses entries that the others compact, and gets a snapshot. It is held while the node saves it."""

    is_held_by_disk = True
    needs_messages = True
    find_obstacle = staticmethod(lacks_snapshots)
    _receiver: str
    _began_ns: int
    _fault: _Fault

    @classmethod
    def find_obstacle_to_hold(cls, adapter: object) -> str | None:
        if not traits_of(adapter).always_pre_votes:
            return "a node that is behind may sync a new term before it gets a snapshot (trait always_pre_votes)"
        return super().find_obstacle_to_hold(adapter)

    def begin(self, *, is_alone: bool) -> None:
        scene = self.scene
        self._cut_off(scene.node)
        for peer in filter(scene.keeps_log, [peer for peer in scene.inner.alive() if peer != scene.node]):
            scene.cluster.restart(peer)
        scene.compact_past(scene.node)

    def _cut_off(self, receiver: str) -> None:
        self._receiver = receiver
        self._fault = _isolate(self.scene, receiver, "reject")  # which also empties the leader's queues
        self._began_ns = time.monotonic_ns()

    def hold(self) -> None:
        self.begin(is_alone=True)
        # Until the first snapshot, the receiver may have to sync something else, such as a new term.
        loss = _Fault(self.scene, f"lose-messages(kind=MsgSnap,where={self._receiver})")
        self._fault.heal()
        loss.await_effect()
        self._fault = _stall_syncs(self.scene, self._receiver)
        self._began_ns = time.monotonic_ns()
        loss.heal()
        if not until(self._was_sent, _EFFECT_S):
            raise NotSetUp(f"{self._receiver} was sent no snapshot while its syncs stalled")
        self._fault.await_effect()

    def _was_sent(self) -> bool:
        return any(target == self._receiver for _, target in self.scene.list_snapshots(self._began_ns))

    def end(self) -> None:
        self._fault.heal()

    def conclude(self) -> None:
        if not self._was_sent():
            raise NotSetUp(f"{self._receiver} caught up without a snapshot")


class _SentSnapshot(_ReceivedSnapshot):
    """The node sends a snapshot to a follower. It is held while that one saves it."""

    roles = (LEADER,)

    def begin(self, *, is_alone: bool) -> None:
        self._cut_off(self.scene.find_follower())
        self.scene.compact_past(self._receiver)

    def conclude(self) -> None:
        if (self.scene.node, self._receiver) not in self.scene.list_snapshots(self._began_ns):
            raise NotSetUp(f"{self.scene.node} sent no snapshot to {self._receiver}")


class _Maintenance(Event):
    """An operator's request that rewrites files. It is held at one of its syncs, which the seed chooses."""

    is_held_by_disk = True
    _operation: str  # the adapter's method
    _receiver: str
    _request: Pending
    _stall: _Fault | None = None

    def _choose(self, *, is_alone: bool) -> tuple[str, str]:
        """Return the operation, and the node that is asked."""
        raise NotImplementedError

    def _send(self) -> bool:
        """Call the adapter itself, because a fault whose request is interrupted would make the run unknown."""
        inner = self.scene.inner
        call_ns = time.monotonic_ns()
        try:
            getattr(inner.adapter, self._operation)(inner.topology.host(self._receiver), CALL_S)
        finally:
            inner.record_call(self._operation, [self._receiver], time.monotonic_ns() - call_ns)
        return True

    def begin(self, *, is_alone: bool) -> None:
        self._operation, self._receiver = self._choose(is_alone=is_alone)
        self._request = Pending(self._send)

    def await_effect(self) -> None:
        def repeat() -> bool:
            self.scene.write()  # a server may refuse if there is nothing new
            return self._send()

        if not self._request.succeeded(_RESPONSE_S):
            self.scene.require(repeat, f"{self._receiver} did not carry out the request {self._operation}")

    def hold(self) -> None:
        scene = self.scene
        for passing_syncs in (scene.cluster.make_random().randint(0, _MAX_PASSING_SYNCS), 0):
            scene.write()
            if passing_syncs:
                slow = _Fault(scene, f"slow-disk(node={scene.node},delay={_SLOW_SYNC_MS}ms,calls=fsync)")
                self.begin(is_alone=True)
                self._provoke(slow)
                self._request.succeeded(passing_syncs * _SLOW_SYNC_MS / 1000)
                self._stall = _stall_syncs(scene, scene.node)
                slow.heal()
            else:
                self._stall = _stall_syncs(scene, scene.node)
                self.begin(is_alone=True)
            if self._is_under_way(self._stall):
                return
            self._provoke(self._stall)
            self._stall.heal()
        raise NotSetUp(f"the request {self._operation} was not held at a sync: {self._request.error or 'it made none'}")

    def _provoke(self, fault: _Fault) -> None:
        """See to it that a fault of the disk meets a sync. One without an effect would make the run unknown."""
        self.scene.begin_write()
        fault.await_effect()

    def _is_under_way(self, stall: _Fault) -> bool:
        has_stalled = until(lambda: self._request.ended_ns or stall.has_acted(), _EFFECT_S)
        self._request.succeeded(_UNDER_WAY_S)  # another sync may have met the stall
        return bool(has_stalled) and not self._request.ended_ns

    def end(self) -> None:
        if self._stall is not None:
            self._stall.heal()

    def conclude(self) -> None:
        self._request.succeeded(_RESPONSE_S)  # one that was held may fail


class _Compaction(_Maintenance):
    """The node is asked to discard old revisions or entries. During another event, the leader is asked."""

    @staticmethod
    def find_obstacle(adapter: object) -> str | None:
        # Without a log that snapshots shorten, a snapshot is only a copy that the node sends.
        can_compact = isinstance(adapter, Compact) or (isinstance(adapter, Snapshot) and not lacks_snapshots(adapter))
        return None if can_compact else "the adapter cannot compact (capability Compact)"

    def _choose(self, *, is_alone: bool) -> tuple[str, str]:
        scene = self.scene
        operation = "compact" if isinstance(scene.adapter, Compact) else "snapshot"
        return operation, scene.node if is_alone else scene.find_leader()


def lacks_defragmentation(adapter: object) -> str | None:
    """Return why a node cannot be asked to rewrite its database, or None."""
    return None if isinstance(adapter, Defragment) else "the adapter cannot defragment a node (capability Defragment)"


class _Defragmentation(_Maintenance):
    """The node is asked to rewrite its database."""

    needs_process = True
    find_obstacle = staticmethod(lacks_defragmentation)

    def _choose(self, *, is_alone: bool) -> tuple[str, str]:
        return "defragment", self.scene.node


class _Transfer(Event):
    """The node hands the leadership over if it has it, and else takes it. It is held by the loss of TimeoutNow."""

    needs_process = is_held_by_messages = True
    _successor: str
    _request: Pending
    _loss: _Fault | None = None

    @staticmethod
    def find_obstacle(adapter: object) -> str | None:
        return None if isinstance(adapter, MoveLeader) else lacks_transfer(adapter)

    @classmethod
    def find_obstacle_to_hold(cls, adapter: object) -> str | None:
        return lacks_transfer(adapter)

    def begin(self, *, is_alone: bool) -> None:
        scene = self.scene
        leader = scene.find_leader()
        self._successor = scene.cluster.make_random().choice(scene.peers) if leader == scene.node else scene.node
        hosts = map(scene.inner.topology.host, (leader, self._successor))
        timeout_s = 2 * scene.traits.election_timeout_s[1]
        self._request = Pending(lambda: scene.inner.capability(MoveLeader).move_leader(*hosts, timeout_s))

    def await_effect(self) -> None:
        self._request.succeeded(_RESPONSE_S)
        self.scene.hand_over(self._successor)

    def hold(self) -> None:
        self._loss = _Fault(self.scene, f"lose-messages(kind=MsgTimeoutNow,where={self.scene.node})")
        self.begin(is_alone=True)
        self._loss.await_effect()
        if self._request.ended_ns:
            raise NotSetUp("the transfer was over before the next event")

    def end(self) -> None:
        if self._loss is not None:
            self._loss.heal()

    def conclude(self) -> None:
        self._request.succeeded(_RESPONSE_S)  # one that was held may fail


class _MemberChange(Event):
    """The spare joins, or leaves if it is a member. It joins as a learner if it can, and is held before its start."""

    find_obstacle = staticmethod(lacks_members)
    _spare: str
    _is_learner = False
    _request: Pending

    @classmethod
    def find_obstacle_to_hold(cls, adapter: object) -> str | None:
        return lacks_learners(adapter)

    def begin(self, *, is_alone: bool) -> None:
        scene = self.scene
        members = scene.cluster.members
        spare = self._spare = scene.inner.topology.spares[0].name
        if spare in scene.inner.alive():
            self._request = Pending(lambda: members.remove(spare))
        else:
            # A server that joins may give up if it asks a node that has missed the change.
            is_learner = self._is_learner = isinstance(scene.adapter, Learners)
            self._request = Pending(lambda: members.add(spare, learner=is_learner, start=not is_learner))

    def await_effect(self) -> None:
        if not self._request.succeeded(_RESPONSE_S):
            require_no_crash(self.scene.cluster, "the members were not changed")
            raise NotSetUp(f"the members could not be changed: {self._request.error}")

    def conclude(self) -> None:
        if not self._is_learner:
            return
        cluster = self.scene.cluster
        cluster.start(self._spare)

        def promote() -> bool:
            with contextlib.suppress(Unavailable):
                cluster.members.promote(self._spare, _UNDER_WAY_S)
                return True
            return False

        self.scene.require(promote, f"the learner {self._spare} was not promoted")
        self.scene.await_recovery()


class _Rejoining(Event):
    """The node is removed from the members, and joins again with an empty disk."""

    can_overlap = False  # a server that joins must reach the others, and is then a new node
    find_obstacle = staticmethod(lacks_members)

    def begin(self, *, is_alone: bool) -> None:
        replace_member(self.scene, self.scene.node)


def replace_member(scene: Scene, node: str) -> None:
    """Remove a node from the members, and add it again with an empty disk. Raises NotSetUp."""
    try:
        fault = _Fault(scene, f"member-replace(node={node})")
        fault.await_effect()
    except Unavailable as error:
        require_no_crash(scene.cluster, f"{node} was not replaced")
        raise NotSetUp(f"{node} was not replaced: {error}") from error
    fault.heal()


EVENTS: Mapping[str, type[Event]] = {
    "cut": _Cut,
    "lost-appends": _LostAppends,
    "lost-acks": _LostAcks,
    "crash": _Crash,
    "power-cut": _PowerCut,
    "stalled-sync": _StalledSync,
    "snapshot": _ReceivedSnapshot,
    "sent-snapshot": _SentSnapshot,
    "compaction": _Compaction,
    "defragment": _Defragmentation,
    "transfer": _Transfer,
    "member-change": _MemberChange,
    "rejoin": _Rejoining,
}


def why_not_during(name: str, during: str) -> str | None:
    """Return why an event cannot begin during another one on any system, or None."""
    event, first = EVENTS[name], EVENTS[during]
    if not (event.can_overlap and first.can_overlap) or event.roles != ROLES:
        return "one of them can only happen alone"
    stalls_node = first.is_held_by_disk and first is not _SentSnapshot
    if event is first or (event is _StalledSync and stalls_node) or (event, first) == (_ReceivedSnapshot, _Cut):
        return "it would repeat a fault that is in force"
    if event.needs_process and first.ends_process:
        return "the node has no process"
    if event is _ReceivedSnapshot and first is _SentSnapshot:
        return "no majority would remain"
    return None
