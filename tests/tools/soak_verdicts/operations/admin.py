"""What all operations need: the cluster, writes that show that it serves, and a way to demand proof."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any, TypeVar

from raftmon.setup.topology import Host
from raftmon.setup.util.waiting import attempt
from raftmon.testing import NotSetUp, TestClients, TestCluster, until

PATIENCE_S = 60.0
REQUEST_S = 5.0
_POLL_S = 0.2
_Result = TypeVar("_Result")


def require(condition: object, otherwise: str) -> None:
    """Raise NotSetUp, so that a run without its operation is never counted as valid."""
    if not condition:
        raise NotSetUp(otherwise)


def wait_for(ask: Callable[[], _Result], what: str) -> _Result:
    """Return the first true result of ``ask``. Its errors count as *not yet*. Raises NotSetUp with the last one."""
    errors = []

    def try_once() -> Any:
        result, error = attempt(ask)
        errors.append(error)
        return result

    result = until(try_once, PATIENCE_S, _POLL_S)
    require(result, f"no {what} within {PATIENCE_S:.0f} s: {errors[-1] or 'no error'}")
    return result


class Admin:
    """The person who operates a cluster. ``upgrade_to`` is the next release of its server, if the plan has one."""

    def __init__(self, cluster: TestCluster, clients: TestClients, random: Random, upgrade_to: str = "") -> None:
        self.cluster = cluster
        self.clients = clients
        self.random = random
        self.upgrade_to = upgrade_to
        self.system = cluster.inner.system
        self.adapter = cluster.inner.adapter
        self._numbers = itertools.count(1)

    def get_host(self, node: str) -> Host:
        return self.cluster.inner.topology.host(node)

    def get_endpoint(self, node: str) -> str:
        return self.cluster.endpoints[self.cluster.nodes.index(node)]

    def read_command(self, node: str) -> str:
        """Return the command line and the environment of a node's process."""
        process = Path("/proc", str(self.cluster.inner.processes(node)[0]))
        return (process / "cmdline").read_text() + (process / "environ").read_text()

    def find_leader(self, among: Sequence[str] = ()) -> str:
        """Wait for a leader among these nodes, or among all."""

        def ask() -> str | None:
            leader = self.cluster.find_leader()
            return leader if leader in (among or self.cluster.nodes) else None

        return str(wait_for(ask, "leader"))

    def choose_follower(self) -> str:
        return self.random.choice(self.cluster.others(self.find_leader()))

    def write(self, node: str, size: int = 0) -> tuple[str, Any]:
        """Write until a node acknowledges, and return the key and the value. Each attempt has a new key."""

        def write_once() -> tuple[str, Any]:
            number = next(self._numbers)
            key = f"admin{number}"
            value = self.random.randbytes(size // 2).hex() if size else number
            with contextlib.closing(self.cluster.recorded(node, REQUEST_S)) as client:
                client.write(key, value)
            return key, value

        return wait_for(write_once, f"write through {node}")

    def read(self, node: str, key: str) -> Any:
        """Read until a node answers."""

        def read_once() -> list[Any]:
            with contextlib.closing(self.cluster.recorded(node, REQUEST_S)) as client:
                return [client.read(key)]

        return wait_for(read_once, f"read through {node}")[0]

    def await_service(self) -> None:
        """Wait for a write through each running node."""
        for node in self.cluster.inner.alive():
            self.write(node)
