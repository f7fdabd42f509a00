"""Upgrades and downgrades while the cluster runs, and faults that call the system's own API.

Upgrades are permanent, so there is no heal. If a node refuses to start on the data, the run reports that it exited by
itself. A downgrade is an upgrade to an older server. Some systems require that the cluster enables it first:
``downgrade`` only does that, and cancels it when the fault ends. ``rolling-downgrade`` also replaces the servers.

An operation of the API (compact, defragment, move the leader, save a snapshot) runs once, or every ``every`` seconds.
There is nothing to heal. One that the system refuses is counted and reported, and does not fail the run.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Authentication, Compact, Defragment, Downgrade, MoveLeader, Snapshot
from raftmon.driver.run.cluster.acts import note_act
from raftmon.driver.run.faults.base import (
    ActedReceipt,
    Effect,
    OnNodes,
    Receipt,
    Target,
    Unavailable,
    need_leader,
    select,
)
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.waiting import until

_Call = tuple[tuple[str, ...], Callable[[], str]]
Operation = Callable[[Any, Target, str, Random], _Call]
"""Chooses the nodes, which may wait for a leader. Returns those that the call reaches, and a function that makes the
call and describes it."""


def _on_nodes(call: str, *, is_replicated: bool = False) -> Operation:
    """Return the operation that calls this method of the adapter for each selected node.

    One that ``is_replicated`` goes through the log, so that every node carries it out.
    """

    def operate(system: Any, target: Target, selector: str, random: Random) -> _Call:
        nodes = select(selector, target, random)
        hosts = [target.topology.host(node) for node in nodes]
        reached = target.topology.node_names() if is_replicated else nodes
        return reached, lambda: "; ".join(str(getattr(system, call)(host, CALL_S)) for host in hosts)

    return operate


def _move_leader(system: Any, target: Target, selector: str, random: Random) -> _Call:
    leader = need_leader(target)
    others = [node for node in target.topology.node_names() if node != leader and node in target.alive()]
    if not others:
        raise Unavailable("no other node is running")
    if selector in target.topology.node_names() and selector not in others:
        raise Unavailable(f"{selector} {'leads already' if selector == leader else 'is not running'}")
    successor = selector if selector in others else random.choice(others)
    hosts = target.topology.host(leader), target.topology.host(successor)
    return (leader, successor), lambda: str(system.move_leader(*hosts, CALL_S))


OPERATIONS: dict[str, tuple[type, Operation]] = {
    "compact": (Compact, _on_nodes("compact", is_replicated=True)),
    "defragment": (Defragment, _on_nodes("defragment")),
    "enable-authentication": (Authentication, _on_nodes("enable_authentication", is_replicated=True)),
    "move-leader": (MoveLeader, _move_leader),
    "snapshot": (Snapshot, _on_nodes("snapshot")),
}
"""For each operation, the capability that it needs, and the function that prepares it."""


class ApiFault(OnNodes):
    """Runs one API operation, once or every ``every_s`` seconds. ``node`` selects the node that receives it."""

    instant_receipt = True

    def __init__(self, name: str, operation: str, node: str, every_s: float | None) -> None:
        super().__init__(name, node)
        kind, self._operation = OPERATIONS[operation]
        self.needs = (kind,)
        self.mechanisms = (Mechanism.TRANSFER if kind is MoveLeader else Mechanism.MAINTENANCE,)
        self._every_s = every_s
        self._done: list[str] = []
        self._refused: list[str] = []

    def start(self, target: Target, random: Random) -> Effect:
        """Run the operation once. If it is to be repeated, a thread does that."""
        self._run_once(target, random)
        if self._every_s is not None:
            self._background.repeat(self._every_s, partial(self._run_once, target, random))
            return Effect(f"{self._last_outcome()}; repeated every {self._every_s:g} s")
        return Effect(self._last_outcome())

    def _last_outcome(self) -> str:
        return self._done[-1] if self._done else f"the call was refused: {self._refused[-1]}"

    def _run_once(self, target: Target, random: Random) -> None:
        try:
            nodes, call = self._operation(target.capability(self.needs[0]), target, self._selector, random)
            call_ns = note_act()
            try:
                self._done.append(call())
            finally:  # a call that timed out may have kept the nodes busy too
                target.record_call(self.name, nodes, time.monotonic_ns() - call_ns)
        except (RaftmonError, Unavailable, Definite, Indefinite) as error:
            self._refused.append(str(error))

    def receipt(self, _target: Target) -> Receipt:
        """Return a receipt that is confirmed if the system reported success."""
        refused = f"; {len(self._refused)} refused, the last: {self._refused[-1]}" if self._refused else ""
        if self._done:
            return Receipt("confirmed", f"done {len(self._done)} times, the last: {self._done[-1]}{refused}")
        return Receipt("mismatch" if self._refused else "inconclusive", f"never done{refused}")


SERVES_S = 30.0
"""How long a node may take to serve again."""
RECEIPT_S = 15.0
"""How long the receipt waits until a node serves. A JVM on a busy machine takes seconds to start."""
CALL_S = 10.0
READY_S = 40.0
"""How long the nodes may take to rewrite their data. etcd checks every few seconds whether it has to."""


class Upgrade(OnNodes):
    """Upgrades one node immediately and permanently."""

    def __init__(self, name: str, node: str, to: str) -> None:
        super().__init__(name, node)
        self._to = to
        self._old_programs: dict[str, str | None] = {}
        """The program of each upgraded node before its upgrade."""

    def start(self, target: Target, random: Random) -> Effect:
        """Upgrade the node."""
        (node,) = select(self._selector, target, random)
        self._upgrade(target, node)
        return self._describe_effect((node,), "upgraded ", f" to {self._to}")

    def _upgrade(self, target: Target, node: str) -> None:
        before = target.program(node)
        target.upgrade(node, self._to)
        self._old_programs[node] = before

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the node runs a different program than before, and serves."""
        if not self._old_programs:
            return Receipt("inconclusive", "no node was upgraded")
        for node, old_program in self._old_programs.items():
            program = target.program(node)
            if program is None:
                return Receipt("mismatch", f"{node} does not run since its upgrade")
            if program == old_program:
                return Receipt("mismatch", f"{node} runs the same program as before: {program}")
            if not target.serves(node, RECEIPT_S):
                return Receipt("mismatch", f"{node} runs {self._to} and does not serve")
        verb = "serves" if len(self._old_programs) == 1 else "serve"
        return Receipt("confirmed", f"{', '.join(self._old_programs)} {verb} with {self._to}")


class RollingUpgrade(Upgrade):
    """Upgrades all nodes, one after the other. The node that is the leader at the start comes last."""

    _verb = "upgrades"

    def __init__(self, name: str, to: str) -> None:
        super().__init__(name, "all", to)
        self._remaining: list[str] = []

    def start(self, target: Target, random: Random) -> Effect:
        """Start the thread that upgrades the nodes."""
        leader = target.leader()
        self._remaining = sorted(target.topology.node_names(), key=lambda node: node == leader)  # the leader last
        order = tuple(self._remaining)
        self._background.begin(partial(self._upgrade_remaining, target))
        return Effect(f"{self._verb} {', then '.join(order)} to {self._to}", order)

    def prepare(self, target: Target) -> None:
        """Prepare the cluster before the first upgrade, on the fault's own thread. Raises RaftmonError."""

    def _upgrade_remaining(self, target: Target) -> None:
        """Upgrade the nodes in turn. After each one, wait a limited time until it serves again."""
        self.prepare(target)
        while self._remaining:
            node = self._remaining[0]
            self._upgrade(target, node)
            self._remaining.pop(0)
            until(partial(target.serves, node, 1.0), SERVES_S, 0.1)

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if every node runs the other program, and serves."""
        self._background.wait(self._longest_s())
        if self._remaining:
            return Receipt("mismatch", f"{', '.join(self._remaining)} not upgraded")
        return super().receipt(target)

    def _longest_s(self) -> float:
        return len(self._remaining) * (SERVES_S + 10.0)

    def stop(self, target: Target) -> None:
        """Wait until every node is upgraded. Raises the thread's exception, if there was one."""
        self._background.end(self._longest_s())


def _any_node(target: Target) -> str | None:
    return target.leader() or next(iter(target.alive()), None)


def _enable_downgrade(target: Target, version: str) -> str:
    """Enable the downgrade through the leader, or through any running node if there is no leader.

    Return the system's description. Raises Unavailable if no node runs, or with the system's reason if it refuses.
    """
    if (through := _any_node(target)) is None:
        raise Unavailable("no node is running to take the request")
    system = target.capability(Downgrade)
    note_act()
    try:
        return str(system.enable_downgrade(target.topology.host(through), version, CALL_S))
    except (Definite, Indefinite) as error:
        raise Unavailable(f"a downgrade to {version} was refused: {error}") from error


def _read_data_versions(target: Target) -> dict[str, str | None]:
    system = target.capability(Downgrade)
    return {node: system.data_version(target.topology.host(node), 1.0) for node in target.alive()}


def _minor_version_of(spec: str) -> str:
    """Return ``3.6`` for ``etcd@3.6.17``. If the specification has no version, use the one that the binary reports."""
    _, _, version = spec.partition("@")
    match = re.search(r"(\d+\.\d+)", version) or re.search(r"(\d+\.\d+)", resolve(spec).version)
    if match is None:
        raise InputError(f"{spec} does not say which version it is: name it as etcd@3.6.17")
    return match[1]


class EnableDowngrade(OnNodes):
    """Enables a downgrade, and cancels it when the fault ends."""

    needs = (Downgrade,)

    def __init__(self, name: str, to: str) -> None:
        if not re.fullmatch(r"\d+\.\d+", to):
            raise InputError(f"--fault {name}(to={to}): give the previous release line, such as {name}(to=3.6)")
        super().__init__(name, "all")
        self._to = to
        self._enabled = False

    def start(self, target: Target, random: Random) -> Effect:
        """Enable the downgrade."""
        sentence = _enable_downgrade(target, self._to)
        self._enabled = True
        return Effect(f"downgrade enabled: {sentence}", tuple(target.topology.node_names()))

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the data of every node are ready for the older version."""
        if not self._enabled:
            return Receipt("inconclusive", "no downgrade was enabled")
        data_versions = _read_data_versions(target)
        versions = ", ".join(f"{node} {version or 'unknown'}" for node, version in data_versions.items())
        sentence = f"the nodes' data are of version: {versions}"
        if set(data_versions.values()) == {self._to}:
            return Receipt("confirmed", sentence)
        return ActedReceipt("inconclusive", sentence)

    def stop(self, target: Target) -> None:
        """Cancel the downgrade, unless older servers have completed it."""
        enabled = self._enabled
        self._enabled = False
        if enabled and (through := _any_node(target)) is not None:
            with contextlib.suppress(Definite):  # no downgrade is in progress
                target.capability(Downgrade).cancel_downgrade(target.topology.host(through), CALL_S)


class RollingDowngrade(RollingUpgrade):
    """Enables the downgrade, waits until the nodes' data are ready, and starts older servers, the leader last."""

    needs = (Downgrade,)
    _verb = "downgrades"

    def __init__(self, name: str, to: str) -> None:
        super().__init__(name, to)
        self._version = ""

    def start(self, target: Target, random: Random) -> Effect:
        """Enable the downgrade. A thread replaces the servers."""
        self._version = _minor_version_of(self._to)
        response = _enable_downgrade(target, self._version)
        effect = super().start(target, random)
        return Effect(f"{response}, then {effect.sentence}", effect.nodes)

    def prepare(self, target: Target) -> None:
        """Wait until the data of all nodes are ready. Raises RaftmonError if that takes longer than ``READY_S``."""
        if not until(lambda: set(_read_data_versions(target).values()) == {self._version}, READY_S, 0.2):
            versions = ", ".join(f"{node} {version}" for node, version in _read_data_versions(target).items())
            raise RaftmonError(f"the nodes' data are not of {self._version} after {READY_S:g} s: {versions}")
