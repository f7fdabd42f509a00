"""``follow_node``: a test lets events hit one node, which must then take every role."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from raftmon.adapters.capabilities import MoveLeader
from raftmon.adapters.hooks import hooks, leave_backup_out
from raftmon.adapters.raft_traits import traits_of, with_defaults, with_early_snapshots
from raftmon.driver.analysis.anomalies.known_bugs import known_bugs_of
from raftmon.driver.run.cluster.group_choice import choose_group
from raftmon.driver.testing.clients.load import register_options, require_settled
from raftmon.driver.testing.clients.writers import Writers
from raftmon.driver.testing.events.catalog import EVENTS, LEADER, ROLES, Event, why_not_during
from raftmon.driver.testing.events.roles import require_same_members, take_every_role
from raftmon.driver.testing.events.scene import REQUEST_S, Scene
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.blocks import block
from raftmon.driver.testing.fixtures.client_host import stays_on_router
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken, not_applicable, note
from raftmon.driver.testing.server_features.features import await_result, lacks_message_rules, use_features
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import unknown

LOST_WRITE = "lost write"
"""The symptom of a ``KnownBug``."""


def _check_names(call: str, name: str, during: str | None) -> None:
    for each in (name, during or name):
        if each not in EVENTS:
            raise InputError(f"{call}: {unknown('event', each, EVENTS)}")
    if during and (reason := why_not_during(name, during)):
        raise InputError(f"{call}: {name} cannot begin during {during}, because {reason}: leave during out")


def _find_adapter_obstacle(adapter: object, name: str, during: str | None) -> str | None:
    if hooks(adapter).needs_majority is False:
        return "the system does not wait for a majority"
    if during and (reason := EVENTS[during].find_obstacle(adapter) or EVENTS[during].find_obstacle_to_hold(adapter)):
        return reason
    return EVENTS[name].find_obstacle(adapter)


def find_obstacle(adapter: object, codecs: Sequence[str], name: str, during: str | None = None) -> str | None:
    """Return why a node of this system cannot undergo an event and then take every role, or None."""
    if reason := _find_adapter_obstacle(adapter, name, during):
        return reason
    if not (reason := lacks_message_rules(adapter, codecs)):
        return None
    if not isinstance(adapter, MoveLeader):
        return f"no node can be made the leader, because {reason}"
    first_needs_them = during is not None and (EVENTS[during].needs_messages or EVENTS[during].is_held_by_messages)
    return reason if first_needs_them or EVENTS[name].needs_messages else None


def _needs_disks(name: str, during: str | None) -> bool:
    is_first_on_disks = during is not None and (EVENTS[during].needs_disks or EVENTS[during].is_held_by_disk)
    return is_first_on_disks or EVENTS[name].needs_disks


def configure(adapter: object, given: dict[str, Any]) -> dict[str, Any]:
    """Return the adapter's options: those of the directed tests, such as short timeouts, and early snapshots."""
    return with_early_snapshots(adapter, with_defaults(leave_backup_out(given), traits_of(adapter).options))


def needs_events(*events: str, during: str | None = None) -> pytest.MarkDecorator:
    """Return the marker of a test in which a node undergoes these events, each perhaps ``during`` another one.

    It gives the cluster three nodes and what else the events need, and skips a system that lacks one. The events are
    in docs/reference/pairs.md. Raises InputError.
    """
    for name in events:
        _check_names("needs_events", name, during)

    def find_first_obstacle(adapter: object) -> str | None:
        return next(filter(None, (_find_adapter_obstacle(adapter, name, during) for name in events)), None)

    return pytest.mark.cluster.with_args(
        nodes=3,
        spares=int("member-change" in (*events, during)),
        disks=any(_needs_disks(name, during) for name in events),
        unless=find_first_obstacle,
        configure=configure,
        needs_registers=True,
        thorough=True,
    )


@stays_on_router()
class FollowedNode:
    """The node of ``follow_node``. ``name`` is its name."""

    def __init__(self, scene: Scene, role: str) -> None:
        self.name = scene.node
        self._scene = scene
        self._first_role: str | None = role

    def undergo(self, event: str, *, during: str | None = None) -> None:
        """Let an event hit the node, and wait until all voters have recovered. Raises NotSetUp if it had no effect.

        The event ``during`` begins first, and ends while ``event`` is still in force.
        """
        scene = self._scene
        self._check(event, during)
        second = EVENTS[event](scene)
        first = EVENTS[during](scene) if during else None
        self._take_role(first or second)

        scene.occasion = f"during {f'{during} and ' if during else ''}{event} of {self.name}"
        if first is not None:
            first.hold()
        second.begin(is_alone=first is None)
        if first is not None:
            scene.try_write()
            first.end()
        second.await_effect()
        second.end()

        scene.occasion = scene.occasion.replace("during", "after", 1)
        scene.await_recovery()
        for each in filter(None, (first, second)):
            each.conclude()

    def _check(self, event: str, during: str | None) -> None:
        _check_names("undergo", event, during)
        inner = self._scene.inner
        if reason := find_obstacle(inner.adapter, inner.spec.codecs, event, during):
            not_applicable(reason)
        lacks_spare = "member-change" in (event, during) and not inner.topology.spares
        if lacks_spare or (_needs_disks(event, during) and not inner.spec.disks):
            arguments = repr(event) + (f", during={during!r}" if during else "")
            raise InputError(f"undergo: the cluster lacks disks or a spare: mark the test needs_events({arguments})")

    def _take_role(self, event: Event) -> None:
        """Give the node the role that the test or the event demands. Otherwise it keeps what the last event left."""
        scene = self._scene
        role = self._first_role if event.roles == ROLES else event.roles[0]
        self._first_role = None
        if role is not None and (scene.find_leader() == self.name) != (role == LEADER):
            scene.hand_over(self.name if role == LEADER else scene.peers[0])


@block("follow_node")
def follow_node(cluster: TestCluster, role: str) -> Iterator[FollowedNode]:
    """Choose the ``leader`` or a ``follower`` for the events of a block. The test needs the marker ``needs_events``.

    After the block, that node leads without a restart, and brings a follower up to date: by entries, and by a snapshot
    if the system can send one early. Every acknowledged write must then be there. Raises RuleBroken and NotSetUp.
    """
    if role not in ROLES:
        raise InputError(f"follow_node: the role is {role!r}: give {' or '.join(ROLES)}")
    register_options(cluster)
    cluster.spent = True
    with (
        contextlib.closing(Writers(cluster.inner, REQUEST_S)) as writers,
        use_features(cluster) as traffic,
        contextlib.ExitStack() as faults,
        choose_group(cluster.find_busiest_group()),
    ):
        scene = Scene(cluster, writers, faults)
        with _naming_failure(scene, has_judge=traffic is not None):
            leader = cluster.leader()
            scene.node = leader if role == LEADER else cluster.make_random().choice(cluster.others(leader))
            scene.write(2)
            if traffic is not None:
                await_result(cluster, traffic.has_begun, "the traffic of the server's features did not begin")
            yield FollowedNode(scene, role)

            scene.occasion += ", when it was to lead"
            line = take_every_role(scene)
            scene.occasion = "at the end"
            require_same_members(scene)
            writers.stop()
            require_settled(cluster)
            if lost := writers.find_lost(cluster.inner.start_limit_s):
                if traffic is None:
                    raise RuleBroken(writers.describe_lost(lost))
                raise Anomaly(LOST_WRITE, writers.describe_lost(lost))
        if traffic is not None:
            traffic.conclude()
        for catch_up in scene.catch_ups:  # last, because a slow recovery is the least of these failures
            catch_up.judge()
        note(line)


@contextlib.contextmanager
def _naming_failure(scene: Scene, *, has_judge: bool) -> Iterator[None]:
    """Add the occasion to a failure. A crash that a known bug may explain is left to the judge of the features."""
    try:
        yield
    except (RuleBroken, NotSetUp) as error:
        crashes = scene.inner.crashes() if has_judge and isinstance(scene.inner, ObservedCluster) else []
        for bug in known_bugs_of(scene.inner.spec.system):
            if bug.symptoms and any(bug.exempts_crash(crash.last_word) for crash in crashes):
                raise Anomaly(min(bug.symptoms), str(error)) from error
        error.args = (f"{scene.occasion}: {error}",)
        raise
