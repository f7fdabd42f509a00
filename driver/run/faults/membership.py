"""Faults that add, remove and replace members through the system's own operations while clients work.

Requests go to a node that stays. A request is repeated only if the system reported that it certainly had no effect
(etcd refuses changes until all members have been connected for 5 s). If the result is unknown, the list of members
decides.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

import msgspec

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Learners, Members
from raftmon.adapters.hooks import hooks
from raftmon.driver.run.cluster.acts import note_act
from raftmon.driver.run.cluster.members import ASK_S, VOTER, node_of_member, read_roles
from raftmon.driver.run.faults.base import (
    Effect,
    OnNodes,
    Receipt,
    Target,
    Unavailable,
    need_leader,
    planned_length_s,
    select,
)
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host
from raftmon.setup.util.events import MemberChanged
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.waiting import until

MEMBER_FAULTS = ("member-add", "member-remove", "member-replace")
"""The names of ``MemberFault`` in the catalogue."""
_REJOIN_S = 80.0
"""How long it may take until one node has left, joined and got its vote."""
_PROMOTE_S = 40.0


class MemberFault(OnNodes):
    """Changes one member. When the fault ends, the cluster has the same members as before.

    A member leaves, and joins again immediately if it ``joins``. Unless one ``leaves``, a spare host joins. A node that
    leaves is killed. One that joins has an empty disk.
    """

    mechanisms = (Mechanism.MEMBERS, Mechanism.KILL)
    needs = (Members,)

    def __init__(self, name: str, node: str = "", *, leaves: bool = True, joins: bool = False) -> None:
        super().__init__(name, node)
        self._leaves = leaves
        self._joins = joins
        self._node: str | None = None
        self._is_member = leaves

    def available(self, target: Target) -> str | None:
        """See ``Fault``. The cluster must have a host for a node that is added."""
        if not self._leaves and not target.topology.spares:
            return "this run has no host for a further node"
        return super().available(target)

    def start(self, target: Target, random: Random) -> Effect:
        """Remove the selected member, add a spare host, or replace a member by removing and adding it."""
        running = target.alive()
        spares = (host.name for host in target.topology.spares if host.name not in running)
        node = select(self._selector, target, random)[0] if self._leaves else next(spares, None)
        if node is None:
            raise Unavailable("every spare host is in use")
        self._node = node

        # A change that began after the fault's end would miss what the schedule combines it with.
        timely = MemberChanges(target, refused_s=planned_length_s.get())
        if self._leaves:
            timely.remove(node)
            self._is_member = False
        if self._joins:
            try:
                (MemberChanges(target) if self._leaves else timely).add(node)  # a removed member must come back
            except Unavailable as why:
                if not self._leaves:
                    raise
                effect = self._describe_effect((node,), "removed ", f" from the members, but did not replace it: {why}")
                return replace(effect, changes_members=True)
            except Exception:  # a member that was added and did not start has to be removed, too
                self._is_member = not self._leaves
                raise
            self._is_member = True

        if not self._leaves:
            return Effect(f"added {node} to the members", (node,), changes_members=True)
        if self._joins:
            effect = self._describe_effect((node,), "replaced ", " by a new member with an empty disk")
        else:
            effect = self._describe_effect((node,), "removed ", " from the members")
        return replace(effect, changes_members=True)

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if a running node reports the changed members."""
        if self._node is None:
            return Receipt("inconclusive", "no change was made")
        # A removed node cannot be asked.
        names = MemberChanges(target).names(but="" if self._is_member else self._node)
        as_expected = (self._node in map(node_of_member, names)) == self._is_member
        return Receipt(
            "confirmed" if as_expected else "mismatch", f"the members are {', '.join(sort_numerically(names))}"
        )

    def stop(self, target: Target) -> None:
        """Restore the original members: add a node that was removed, or remove one that was added."""
        was_member = self._leaves
        if self._node is None or self._is_member == was_member:
            return
        if was_member:
            MemberChanges(target).add(self._node)
        else:
            MemberChanges(target).remove(self._node)
        self._is_member = was_member


class JoinAsLearners(OnNodes):
    """Replaces every follower, one after the other, by a learner with an empty disk, and promotes it.

    kubeadm and most operators let members join like this.
    """

    mechanisms = (Mechanism.MEMBERS, Mechanism.KILL)
    needs = (Learners, Members)

    def __init__(self, name: str) -> None:
        super().__init__(name, "all")
        self._remaining: list[str] = []
        self._promoted: list[str] = []

    def start(self, target: Target, random: Random) -> Effect:
        """Start a thread that replaces one follower after the other."""
        leader = need_leader(target)
        self._remaining = [node for node in target.topology.node_names() if node != leader]
        followers = tuple(self._remaining)
        self._background.begin(partial(self._replace_all, MemberChanges(target)))
        return Effect(f"lets {', then '.join(followers)} rejoin as learners", followers, changes_members=True)

    def _replace_all(self, members: MemberChanges) -> None:
        while self._remaining:
            node = self._remaining[0]
            members.remove(node)
            members.add(node, learner=True)
            members.promote(node, _PROMOTE_S)
            self._promoted.append(self._remaining.pop(0))

    def stop(self, target: Target) -> None:
        """Wait until every follower has a vote. Raises the error that stopped the thread."""
        self._background.end(len(self._remaining) * _REJOIN_S)

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if every follower was promoted."""
        self._background.wait(len(self._remaining) * _REJOIN_S)
        if self._remaining:
            return Receipt("mismatch", f"{', '.join(self._remaining)} did not join as learners and get promoted")
        return Receipt("confirmed", f"{', '.join(self._promoted)} joined as learners and were promoted")


CHANGE_S = 20.0
"""How long a change is retried before it counts as refused."""
JOIN_S = 60.0
"""As ``CHANGE_S``, for a node that must start and copy the others' data before it is added."""
_SPREAD_S = 2.0
"""How long a new member's start waits until all nodes know of it. One that is cut off never will."""
_GLANCE_S = 0.3
PAUSE_S = 0.25


class MemberChanges:
    """Changes the members of one cluster. Each method raises Unavailable if the system refuses.

    ``refused_s`` shortens the time for which a refused request is repeated.
    """

    def __init__(self, target: Target, *, refused_s: float = math.inf) -> None:
        self._target = target
        self._refused_s = refused_s
        self._unstarted: dict[str, set[str]] = target.unstarted_members
        self._roles: dict[str, str] = target.member_roles

    @property
    def _request_s(self) -> float:
        """The time limit for the response to a change."""
        return ASK_S

    @property
    def _repeats_changes(self) -> bool:
        return True

    def names(self, but: str = "") -> list[str]:
        """Return the names of the members, as reported by a node other than ``but``."""
        return list(self._query(lambda system, through: system.members(through, ASK_S), but))

    def roles(self) -> dict[str, str]:
        """Return ``voter`` or ``learner`` for each member, by node. A system without learners has only voters."""
        return dict(self._query(read_roles))

    def remove(self, node: str) -> None:
        """Remove a node from the members, and kill it."""
        host = self._target.topology.host(node)
        system = self._target.capability(Members)
        self._change(
            MemberChanged(node=node, role="removed"),
            ask=lambda through: system.remove_member(through, host, self._request_s),
            done=lambda names: node not in map(node_of_member, names),
        )
        for members in self._unstarted.values():
            members.discard(node)
        if self._unstarted.pop(node, None) is None:
            self._target.kill(node)

    def add(self, node: str, *, learner: bool = False, start: bool = True) -> None:
        """Add a node, as a ``learner`` without a vote. Unless ``start`` is false, start it with an empty disk."""
        host = self._target.topology.host(node)
        system = self._target.capability(Members)
        old_members = self.names(but=node)
        hosts = {host.name for host in self._target.topology.hosts()}
        old_nodes = hosts.intersection(map(node_of_member, old_members))
        new_members = sorted(old_nodes | {node})

        starts_before_joining = hooks(system).joins_running
        if starts_before_joining and start:
            self._target.start_fresh(node, new_members)

        request = system.add_learner if learner else system.add_member
        self._change(
            MemberChanged(node=node, role="learner" if learner else "voter"),
            ask=lambda through: request(through, host, self._request_s),
            done=lambda names: len(names) > len(old_members),
            timeout_s=JOIN_S if starts_before_joining and start else None,
        )

        for members in self._unstarted.values():
            members.add(node)
        if not starts_before_joining:
            until(lambda: not self._has_lagging_node(len(old_members), but=node), _SPREAD_S, PAUSE_S)
            if start:
                self._target.start_fresh(node, new_members)
        if not start and node not in self._target.alive():
            self._unstarted[node] = set(new_members)

    def _has_lagging_node(self, old_count: int, but: str) -> bool:
        """Whether a node has yet to learn of a new member. A new etcd that asks such a node for the members exits."""
        system = self._target.capability(Members)
        for name in self._target.alive():
            with contextlib.suppress(Definite, Indefinite, RaftmonError):
                if name != but and len(system.members(self._target.topology.host(name), _GLANCE_S)) <= old_count:
                    return True
        return False

    def promote(self, node: str, timeout_s: float) -> None:
        """Make a learner a voter, as soon as the system allows it."""
        host = self._target.topology.host(node)
        system = self._target.capability(Members)
        self._change(
            MemberChanged(node=node, role="voter"),
            ask=lambda through: system.promote(through, host, self._request_s),
            done=lambda _names: self.roles().get(node) == VOTER,
            timeout_s=timeout_s,
        )

    def _choose_receiver(self, but: str) -> Host:
        """Return the node that receives the request: the leader, or another node if ``but`` is the leader."""
        leader = need_leader(self._target, CHANGE_S)  # the last change may have removed it
        alive = [name for name in self._target.alive() if name != but]
        if not alive:
            raise Unavailable("no other node is alive to carry the change out")
        return self._target.topology.host(leader if leader in alive else alive[0])

    def _query(self, ask: Callable[[Any, Host], Any], but: str = "") -> Any:
        system = self._target.capability(Members)
        return _retry(lambda: ask(system, self._choose_receiver(but)), CHANGE_S, "no node reported who the members are")

    def _change(
        self,
        change: MemberChanged,
        ask: Callable[[Host], None],
        done: Callable[[list[str]], bool],
        timeout_s: float | None = None,
    ) -> None:
        """Send the request ``ask`` until it succeeds. After an unknown outcome, ``done(members)`` decides."""
        requests_ns = []

        def request() -> None:
            receiver = self._choose_receiver(but=change.node)
            requests_ns.append(time.monotonic_ns())
            ask(receiver)

        limit_s = CHANGE_S if timeout_s is None else timeout_s
        _retry(
            request,
            limit_s=limit_s if self._repeats_changes else 0.0,
            why="the system refused to change its members",
            happened=lambda: done(self.names(but=change.node)),
            refused_s=self._refused_s if timeout_s is None else math.inf,  # a node is refused while it catches up
        )
        self._roles[change.node] = change.role
        time_ns = note_act(max(requests_ns, default=None))  # the earlier ones had no effect
        self._target.log.record(msgspec.structs.replace(change, time_ns=time_ns))


def _retry(
    ask: Callable[[], Any],
    limit_s: float,
    why: str,
    happened: Callable[[], bool] = lambda: False,
    refused_s: float = math.inf,
) -> Any:
    """Repeat a request until it succeeds, or ``happened`` after an unknown outcome. Raises Unavailable with ``why``."""
    began_s = time.monotonic()
    while True:
        try:
            return ask()
        except (Definite, Indefinite, RaftmonError) as error:
            may_have_happened = not isinstance(error, Definite)
            if may_have_happened and happened():
                return None
            waited_s = time.monotonic() - began_s
            if not may_have_happened and waited_s + PAUSE_S > refused_s:
                raise Unavailable(f"{why} until the fault's end: {error}") from error
            if waited_s > limit_s:
                raise Unavailable(f"{why}: {error}") from error
            time.sleep(PAUSE_S)
