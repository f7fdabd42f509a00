"""A cluster of three servers in memory, each with its own copy of some keys, that loses data on request."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from raftmon.adapters.capabilities import Leadership
from raftmon.driver.run.cluster.holds import NodeHolds
from raftmon.driver.testing.server_features.api_findings import Failure, FindingKind
from raftmon.driver.tools.search.api.executor import ProgramResult, ProgramRun
from raftmon.driver.tools.search.api.faults import Nodes
from raftmon.driver.tools.search.api.program import Program
from raftmon.search import Api, ApiObject, NotDone, RequestKind
from raftmon.setup.topology import Host, Topology
from tests.support.run_logs import MemoryLog


class LossyCluster:
    """What ``Nodes`` uses of a cluster. All nodes are updated at once, but for those that are down.

    ``fault`` is what the servers do wrong once a node is started: ``forget`` the newest key of each object on all
    nodes, ``lag`` on that node alone, or ``end`` by themselves. It needs a key that was deleted before, if
    ``after_delete`` is set.
    """

    def __init__(self, folder: Path, fault: str = "", *, after_delete: bool = False) -> None:
        self.fault, self.after_delete = fault, after_delete
        self.topology = Topology.star(3, 1, transparent=True)
        self.folder = SimpleNamespace(path=folder, node=lambda name: self._made(folder / name))
        self.adapter = SimpleNamespace(
            leadership=lambda host, _timeout_s: Leadership(host.name == "n1", 1), ready=lambda *_: True
        )
        self.monitor = None
        self.holds = NodeHolds()
        self.log = MemoryLog()
        self.network = SimpleNamespace(cut=lambda _links: None, join=lambda _links: None)
        self.stores: dict[str, dict[str, dict[str, str]]] = {name: {} for name in self.topology.node_names()}
        self.lock = threading.RLock()
        self.changes = dict.fromkeys(self.stores, 0)
        self.deleted: set[str] = set()
        self.down: set[str] = set()
        self.silent_s = 0  # requests that take effect without a response
        self._ended: list[str] = []

    @staticmethod
    def _made(path: Path) -> Path:
        path.mkdir(parents=True, exist_ok=True)
        return path

    def find_removal_ns(self, _name: str) -> None:
        """No user removes a rule."""

    def kill(self, node: str, *, host: bool | None = None) -> None:
        with self.lock:
            self.down.add(node)

    def stop(self, node: str, grace_s: float = 5.0) -> None:
        self.kill(node)

    def start(self, node: str) -> None:
        with self.lock:
            self._start(node)

    def _start(self, node: str) -> None:
        self.down.discard(node)
        newest = max(self.changes, key=lambda name: self.changes[name])
        self.changes[node] = self.changes[newest]  # it catches up
        self.stores[node] = {name: dict(keys) for name, keys in self.stores[newest].items()}
        for name in [node] if self.fault == "lag" else self.stores if self.fault == "forget" else ():
            for of, keys in self.stores[name].items():
                if keys and (of in self.deleted or not self.after_delete):
                    del keys[max(keys)]
        if self.fault == "end":
            self._ended.append(f"{node} ended by itself")

    def pause(self, _node: str) -> None: ...

    resume = pause

    def alive(self) -> Sequence[str]:
        return [name for name in self.stores if name not in self.down]

    def deaths(self) -> list[str]:
        found, self._ended = self._ended, []
        return found

    def change(self, name: str, key: str, value: str | None) -> str | None:
        old = None
        for node, objects in self.stores.items():
            if node not in self.down:
                self.changes[node] += 1
                old = objects[name].pop(key, None)
                if value is not None:
                    objects[name][key] = value
        if value is None:
            self.deleted.add(name)
        return old


class LossyClient:
    def __init__(self, cluster: LossyCluster, node: str, name: str) -> None:
        if node in cluster.down:
            raise ConnectionError(node)
        self.cluster, self.node, self.name = cluster, node, name

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        with self.cluster.lock:
            if self.node in self.cluster.down:
                raise NotDone(self.node)
            return self._asked(request, arguments)

    def _asked(self, request: str, arguments: Mapping[str, Any]) -> Any:
        if request == "get":
            return self.cluster.stores[self.node][self.name].get(arguments["key"])
        old = self.cluster.change(self.name, arguments["key"], arguments.get("value"))
        if self.cluster.silent_s:
            self.cluster.silent_s -= 1
            raise TimeoutError
        return old

    def close(self) -> None: ...


class LossyApi(Api):
    """A put returns the value before. ``size`` and the object's ``colour`` are there to be left out."""

    requests = {
        "put": RequestKind(10, {"key": ["a", "b", "c"], "size": [0, 10]}, times=(1, 5)),
        "delete": RequestKind(3, {"key": ["a", "b", "c"]}),
        "get": RequestKind(3, {"key": ["a", "b", "c"]}, reads=True),
    }
    shape = {"colour": ["red", "blue"]}
    patience_s = 0.05

    def __init__(self, cluster: LossyCluster) -> None:
        self.cluster = cluster

    def connect(self, host: Host, target: ApiObject) -> LossyClient:
        return LossyClient(self.cluster, host.name, target.name)

    def create(self, _client: LossyClient, target: ApiObject) -> None:
        for objects in self.cluster.stores.values():
            objects[target.name] = {}

    def remove(self, _client: LossyClient, target: ApiObject) -> None:
        for objects in self.cluster.stores.values():
            objects.pop(target.name, None)

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, Any]:
        held = self.cluster.stores[host.name]
        return {name: {key: (value, None) for key, value in held[name].items()} for name in names}

    def fill(self, _state: dict[str, Any], request: str, arguments: Any, number: int) -> Any:
        return {**arguments, "value": str(number)} if request == "put" else arguments

    def model(self, state: dict[str, Any], request: str, arguments: Any, _response: Any) -> Any:
        if request == "get":
            return state.get(arguments["key"])
        old = state.pop(arguments["key"], None)
        if request == "put":
            state[arguments["key"]] = arguments["value"]
        return old


class LossyPlayers:
    """Plays programs on a new cluster each, made by ``cluster``."""

    clusters = 2

    def __init__(self, folder: Path, fault: str = "", *, after_delete: bool = False) -> None:
        self._folder, self._fault, self._after_delete = folder, fault, after_delete
        self._numbers: Iterator[int] = itertools.count()
        self.programs: list[Program] = []

    def play(self, program: Program, patience_s: float | None = None, keep: Path | None = None) -> ProgramResult:
        self.programs.append(program)
        cluster = LossyCluster(self._folder / str(next(self._numbers)), self._fault, after_delete=self._after_delete)
        return ProgramRun(program, Nodes(cluster, LossyApi(cluster)), "p", 0.05).play()

    def cancel(self) -> None:
        """Programs in memory end by themselves."""


class NeedsMany(LossyPlayers):
    """Loses data in every program with at least seven puts."""

    def play(self, program, patience_s=None, keep=None):
        shows = sum(getattr(step, "request", "") == "put" for step in program.steps) >= 7
        return ProgramResult([Failure(FindingKind.LOST, "gone", 0)] * shows, objects=1, made=1)


class Ticks:
    """A clock that goes on by a second whenever it is read."""

    def __init__(self) -> None:
        self.now = 0.0

    def __call__(self) -> float:
        self.now += 1
        return self.now
