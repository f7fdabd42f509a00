"""The faults behind the steps of programs, schedules and tests, such as ``kill n1``.

They are variants of the catalogue's faults. A step names its host, and it has no end: a later step starts the node
again. Its receipt does not wait until a node serves, because the next step may have to come before that.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from random import Random

from raftmon.driver.run.faults.base import ActedReceipt, Effect, Receipt, Target
from raftmon.driver.run.faults.links import CUT_MECHANISMS, Partition
from raftmon.driver.run.faults.nodes import KillFault, NodeFault, PauseFault
from raftmon.driver.run.faults.versions import Upgrade
from raftmon.setup.topology import Link

_PAUSE_SHOWS_WITHIN_S = 0.2


class KillStep(KillFault):
    """Kills a node with SIGKILL."""

    def start(self, target: Target, random: Random) -> Effect:
        """End the node. That is done even if it has crashed, because its other programs may still run."""
        node = self._selector
        if node in target.alive():
            self._affected.append(node)
        self._end(target, node)
        return Effect(f"{self.verb} {node}", (node,))

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the node had a process, and has none."""
        node = self._selector
        if not self._affected:
            return Receipt("inconclusive", f"{node} was down already")
        if node in target.alive():
            return Receipt("mismatch", f"{node} ran although {self.verb}")
        return Receipt("confirmed", f"{node} has no process")


class StopStep(KillStep):
    """Ends a node with SIGTERM, as an operator does."""

    verb = "stopped"

    def __init__(self, name: str, node: str, *, grace_s: float = 5.0) -> None:
        super().__init__(name, node)
        self._grace_s = grace_s

    def _end(self, target: Target, node: str) -> None:
        target.stop(node, self._grace_s)


class PauseStep(PauseFault):
    """Stops a node, or the programs of a client host, with SIGSTOP."""

    def start(self, target: Target, random: Random) -> Effect:
        """Stop the host's processes."""
        self._pause(target, [self._selector])
        return Effect(f"paused {self._selector}", (self._selector,))

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if all threads are stopped."""
        host = self._selector
        if host not in target.alive() and not target.stopped(host):
            return Receipt("inconclusive", f"{host} has no stopped process")
        return self._receipt_within(target, _PAUSE_SHOWS_WITHIN_S)


class CutStep(Partition):
    """Cuts links by a rule with the name ``rule`` and the action ``how``, or in the ``router``, without a monitor.

    Its effect names the ``hosts``, or else the ends of all links.
    """

    def __init__(
        self,
        name: str,
        rule: str,
        *,
        links: Iterable[Link],
        how: str = "drop",
        router: bool = False,
        hosts: Iterable[str] = (),
    ) -> None:
        self._hosts = tuple(dict.fromkeys(hosts))
        self._links = frozenset(links)
        super().__init__(name, grudge=lambda _target, _random: self._links)
        self.mechanisms = CUT_MECHANISMS.get(how, ())
        self._how = how  # a test may give any action of the rule language
        self._rule = rule
        self._in_router = router

    def _name_rules(self, _random: Random) -> str:
        return self._rule

    def start(self, target: Target, random: Random) -> Effect:
        """Cut the links."""
        if self._in_router:
            assert target.network is not None
            target.network.cut(self._links)
        else:
            self._add_rules(target, random, self._links, self._how)
        effect = self._describe_cut(self._links)
        return replace(effect, nodes=self._hosts or effect.nodes)

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt with the number of stopped packets, which only the monitor counts."""
        if self._in_router:
            return ActedReceipt("inconclusive", "the router does not count the packets that it discards")
        return super().receipt(target)

    def stop(self, target: Target) -> None:
        """Join the links again."""
        if self._in_router:
            assert target.network is not None
            target.network.join(self._links)
        else:
            super().stop(target)


class UpgradeStep(Upgrade):
    """Starts another release on a node's data."""

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the node has a process again."""
        return _receipt_of_start(target, self._selector, f"with {self._to}")


class WipeStep(NodeFault):
    """Starts a node as the same member with an empty disk."""

    def start(self, target: Target, random: Random) -> Effect:
        """Delete the node's data, and start it."""
        node = self._selector
        target.start_fresh(node, target.topology.node_names())
        return Effect(f"wiped {node}", (node,))

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the node has a process again."""
        return _receipt_of_start(target, self._selector, "with an empty disk")


def _receipt_of_start(target: Target, node: str, how: str) -> Receipt:
    if node in target.alive():
        return Receipt("confirmed", f"{node} runs after its start {how}")
    return Receipt("mismatch", f"{node} does not run after its start {how}")
