"""Faults on client hosts: their programs are paused, killed or restarted, or cut off from the nodes.

A selector is ``one``, ``all``, a host's name, or ``holder``: the host whose application last acted as a lock's holder.
"""

from __future__ import annotations

from random import Random

from raftmon.driver.run.applications.instance import Application
from raftmon.driver.run.cluster.acts import note_act
from raftmon.driver.run.faults import grudges
from raftmon.driver.run.faults.base import ActedReceipt, Effect, Receipt, Target, Unavailable
from raftmon.driver.run.faults.links import Partition
from raftmon.driver.run.faults.nodes import PauseFault
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.shipped_files import locate
from raftmon.setup.topology import Link
from raftmon.setup.util.waiting import until

HOLDER_S = 15.0
"""How long a fault on the holder waits for one."""


def _why_no_host(fault: str, selector: str, target: Target, *, needs_application: bool = False) -> str | None:
    """Return why the selector cannot select a host, or None. Raises InputError if it names an unknown host."""
    names = [host.name for host in target.topology.clients]
    if not names:
        return "there are no client hosts"
    if selector not in ("one", "all", "holder", *names):
        raise InputError(f"--fault {fault}: there is no client host {selector} (available: {', '.join(names)})")

    hosts = target.application_hosts
    if not hosts and (needs_application or selector == "holder"):
        return f"it needs your own program: give --client, or call cluster.spawn ({locate('docs/applications.md')})"
    if needs_application and selector in names and selector not in hosts:
        return f"no program runs on {selector}"
    return None


def _select_hosts(selector: str, target: Target, random: Random) -> list[str]:
    """Return the client hosts for ``holder`` (of a lock), ``one``, ``all`` or a name. Prefer those with a program."""
    if selector == "holder":
        holder = until(target.applications.find_holder, HOLDER_S)
        if holder is None:
            raise RaftmonError(f"no running program printed `raftmon: holder NAME` within {HOLDER_S:g} s")
        return [holder]

    names = [host.name for host in target.topology.clients]
    if selector == "one":
        return [random.choice(target.application_hosts or names)]
    if selector == "all":
        return list(target.application_hosts or names)
    return [selector]


class PauseClients(PauseFault):
    """Stops the processes of client hosts with SIGSTOP until the fault ends."""

    def available(self, target: Target) -> str | None:
        """See ``Fault``. Raises InputError if there is no client host with the given name."""
        return _why_no_host(self.name, self._selector, target)

    def start(self, target: Target, random: Random) -> Effect:
        """Stop the selected client hosts."""
        hosts = _select_hosts(self._selector, target, random)
        self._pause(target, hosts)
        return Effect(f"paused the clients on {', '.join(hosts)}", tuple(hosts))


class KillClients:
    """Kills applications with SIGKILL, and starts them again when the fault ends."""

    verb = "killed"
    instant_receipt = True

    def __init__(self, name: str, host: str) -> None:
        self.name = name
        self._selector = host
        self._down: list[Application] = []

    def available(self, target: Target) -> str | None:
        """See ``Fault``. The run must have an application."""
        return _why_no_host(self.name, self._selector, target, needs_application=True)

    def start(self, target: Target, random: Random) -> Effect:
        """Kill the running programs of the selected hosts."""
        hosts = _select_hosts(self._selector, target, random)
        self._down = [instance for instance in target.applications if instance.host in hosts and instance.alive]
        if not self._down:
            raise Unavailable(f"no program was running on {', '.join(hosts)}")

        note_act()
        for instance in self._down:
            instance.kill()
        return Effect(f"{self.verb} the application on {', '.join(hosts)}", tuple(hosts))

    def receipt(self, _target: Target) -> Receipt:
        """Return a receipt that is confirmed if the programs have no process."""
        if running := [instance.name for instance in self._down if instance.alive]:
            return Receipt("mismatch", f"{', '.join(running)} ran although killed")
        return Receipt("confirmed", "the application had no process until the heal")

    def stop(self, _target: Target) -> None:
        """Start the killed programs."""
        while self._down:
            self._down.pop().start()


class RestartClients(KillClients):
    """Kills applications with SIGKILL, and starts them again immediately."""

    verb = "restarted"
    _restarted: tuple[Application, ...] = ()

    def start(self, target: Target, random: Random) -> Effect:
        """Kill the running programs of the selected hosts, then start them."""
        effect = super().start(target, random)
        self._restarted = tuple(self._down)
        self.stop(target)
        return effect

    def receipt(self, _target: Target) -> Receipt:
        """Return a receipt that is confirmed if the new processes run."""
        if ended := [instance.name for instance in self._restarted if not instance.alive]:
            return ActedReceipt("inconclusive", f"{', '.join(ended)} ended after the restart")
        return Receipt("confirmed", "the application ended by SIGKILL and runs as a new process")


class IsolateClients(Partition):
    """Cuts client hosts off from all nodes. If ``scope`` is ``all``, also from the other client hosts."""

    def __init__(self, name: str, host: str, how: str = "drop", scope: str = "nodes") -> None:
        if scope not in ("nodes", "all"):
            raise InputError(f"--fault {name}: scope={scope} is not known: use nodes or all")
        super().__init__(name, how, grudge=self._choose_links)
        self._scope = scope
        self._selector = host

    def available(self, target: Target) -> str | None:
        """See ``Fault``. Raises InputError if there is no client host with the given name."""
        return _why_no_host(self.name, self._selector, target)

    def _choose_links(self, target: Target, random: Random) -> frozenset[Link]:
        others = list(target.topology.node_names())
        if self._scope == "all":
            others += [host.name for host in target.topology.clients]
        links = grudges.between(_select_hosts(self._selector, target, random), others)
        return frozenset(link for link in links if link.source != link.target)
