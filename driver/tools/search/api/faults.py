"""The nodes of a cluster that runs programs, and the faults of programs.

The cluster has a monitor in a scenario, and none in a search.
"""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import combinations
from pathlib import Path
from typing import TypeVar

from raftmon.adapters.api_spec import Api
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.faults.base import Unavailable
from raftmon.driver.run.faults.grudges import between
from raftmon.driver.run.faults.injector import FaultInjector
from raftmon.driver.tools.search.api.program import ALL_NODES, FaultStep
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host
from raftmon.setup.util.waiting import attempt

_Result = TypeVar("_Result")
_MAX_LINES = 4
_LONGEST_LINE = 300
_SETTLE_S = 30.0
_ASK_S = 2.0


class Nodes:
    """The nodes and their faults. ``stops`` counts how often each was stopped, as older clients are then useless."""

    def __init__(self, cluster: Cluster, api: Api) -> None:
        self.cluster = cluster
        self.api = api
        api.adapter = cluster.adapter
        self.hosts = cluster.topology.nodes
        self.names = cluster.topology.node_names()
        self.other: str | None = None
        """The release to which ``upgrade`` changes a node, or None."""
        self.stops: Counter[str] = Counter()
        self.away: set[str] = set()
        """The nodes that are cut off from the others."""
        self.alarmed = False
        """Whether a node has returned an alarm."""

        self._injector = FaultInjector(cluster)
        self._down: set[str] = set()
        self._paused: set[str] = set()
        self._log_offsets: dict[Path, int] = {}
        self.read_alarming_lines()  # skips the lines that were logged before now

    def host(self, name: str) -> Host:
        """Return the node with this name."""
        return self.cluster.topology.host(name)

    def is_healthy(self, name: str) -> bool:
        """Whether a node runs and is neither paused nor isolated."""
        return name not in self._down | self._paused | self.away and name in self.cluster.alive()

    def runs(self, name: str) -> bool:
        """Whether a node's process runs and is not paused."""
        return name not in self._down | self._paused

    def end(self, *names: str, gently: bool = False) -> None:
        """End nodes at the same time: with SIGKILL, or with SIGTERM if ``gently``."""
        running = [name for name in names if name not in self._down]
        self.stops.update(running)
        for name in running:
            self.resume(name)
        self._down.update(running)
        self.each(partial(self._injector.inject, "stop" if gently else "kill"), running)

    def start(self, *names: str) -> None:
        """Restart the nodes that are down. They keep their data."""
        down = [name for name in names if name in self._down]
        self.each(self.cluster.start, down)
        self._down.difference_update(down)

    def pause(self, name: str) -> None:
        """Stop a node's processes with SIGSTOP."""
        if self.runs(name):
            self._injector.begin("pause", name)
            self._paused.add(name)

    def resume(self, name: str) -> None:
        """Let a paused node continue."""
        if name in self._paused:
            self._injector.heal("pause", name)
            self._paused.discard(name)

    def cut(self, name: str) -> None:
        """Drop all packets between a node and the other nodes. Clients can still reach it."""
        self.isolate(self.away | {name})

    def isolate(self, away: Set[str]) -> None:
        """Cut exactly the nodes in ``away`` off from all other nodes, and reconnect the rest."""
        was_away = self.away
        self.away = set(away)

        # Each pair has its own cut, so that a link stays cut for as long as either of its ends is away.
        for left, right in combinations(self.names, 2):
            name = f"away-{left}-{right}"
            if left not in away and right not in away:
                self._injector.heal("cut", name)
            elif left not in was_away and right not in was_away:  # otherwise it is cut already
                has_no_monitor = self.cluster.monitor is None
                self._injector.begin("cut", name, links=between([left], [right]), router=has_no_monitor)

    def heal(self, *names: str) -> None:
        """End all faults on these nodes, or on all nodes if none is given."""
        chosen = names or self.names
        for name in chosen:
            self.resume(name)
        self.isolate(self.away - set(chosen))
        self.start(*chosen)

    def each(self, do: Callable[[str], _Result], names: Sequence[str] | None = None) -> list[_Result]:
        """Call a function for these nodes, or for all nodes, at the same time. Return the results in this order."""
        chosen = self.names if names is None else names
        with ThreadPoolExecutor(max(len(chosen), 1)) as pool:
            return list(pool.map(do, chosen))

    def upgrade(self, *names: str) -> None:
        """Stop nodes with SIGTERM, and start the release ``other`` on their data. Raises Unavailable if it is None."""
        if (other := self.other) is None:
            raise Unavailable("the program names no other release")
        self.end(*names, gently=True)
        self.each(partial(self._injector.inject, "upgrade", to=other), names)
        self._down.difference_update(names)

    def wipe(self, name: str) -> None:
        """Kill a node, and restart it as the same member with an empty disk."""
        self.end(name)
        self._injector.inject("wipe", name)
        self._down.discard(name)

    def replace(self, name: str) -> None:
        """Remove a member, and add it again with an empty disk. Raises Unavailable if the system refuses.

        Wait until it serves: a member that is killed before it has joined may rightly refuse to start.
        """
        self.resume(name)
        self.stops[name] += 1
        self._injector.begin("replace", name)
        self._down.discard(name)
        if self.wait_until_serving(name):
            self._injector.heal("replace", name)  # ending the fault verifies it, which needs a node that serves

    def ready(self, name: str, timeout_s: float) -> bool:
        """Whether a node serves clients within ``timeout_s``."""
        return self.api.ready(self.cluster.adapter, self.host(name), self.cluster.topology, timeout_s)

    def wait_until_serving(self, *names: str) -> bool:
        """Wait until the healthy ones of these nodes serve. Return whether all of them do."""
        served = self.wait_for(lambda ask_s: all(self.ready(name, ask_s) for name in names if self.is_healthy(name)))
        return served and all(map(self.is_healthy, names))

    def wait_for(self, holds_within: Callable[[float], bool]) -> bool:
        """Wait for a condition, and return whether it came true. A timeout, a crash or an alarm ends the wait.

        ``holds_within`` gets a number of seconds, and returns whether the condition came true within them.
        """
        deadline = time.monotonic() + _SETTLE_S
        while not holds_within(_ASK_S):
            crashed = {*self.names} - self._down - {*self.cluster.alive()}
            if time.monotonic() > deadline or crashed or self.alarmed or self.alarms():
                return False
        return True

    def alarms(self) -> list[str]:
        """Return the alarms of the healthy nodes. A node that does not serve may not return its own."""

        def read_alarms(name: str) -> list[str]:
            alarms, _error = attempt(lambda: list(self.api.alarms(self.host(name))), mistakes=())
            return [f"{name}: {alarm}" for alarm in alarms or ()]

        healthy_nodes = [name for name in self.names if self.is_healthy(name)]
        alarms = [alarm for node_alarms in self.each(read_alarms, healthy_nodes) for alarm in node_alarms]
        if alarms:
            self.alarmed = True
        return alarms

    def list_leader_first(self) -> list[str]:
        """Return the names of all nodes, with the leader of the newest term first."""
        leadership = {
            name: self.api.leads(self.cluster.adapter, self.host(name)) for name in self.names if self.runs(name)
        }
        leader = max(leadership, key=lambda name: leadership[name], default=self.names[0])
        return [leader, *(name for name in self.names if name != leader)]

    def deaths(self) -> list[str]:
        """Return a message for each node that has ended by itself since the last call."""
        deaths = self.cluster.deaths()
        self._down.update(name for name in self.names if name not in self.cluster.alive())
        return deaths

    def read_alarming_lines(self) -> list[str]:
        """Return the alarming log lines (``Api.alarming``) since the last call, at most four per file."""
        messages = []
        for name in self.names:
            for path in sorted(self.cluster.folder.node(name).glob("*.log")):
                alarming = [line for line in self._read_new_lines(path) if re.search(self.api.alarming, line)]
                messages += [f"{name}: {line[:_LONGEST_LINE]}" for line in alarming[:_MAX_LINES]]
        return messages

    def _read_new_lines(self, path: Path) -> list[str]:
        """Return the lines that were appended to a log file since the last call."""
        with path.open("rb") as file:
            file.seek(self._log_offsets.get(path, 0))
            content = file.read()
            self._log_offsets[path] = file.tell()
        return content.decode(errors="replace").splitlines()


_WAIT_S = 2.0
_FLAPS_S = (0.4, 1.0, 2.0)

Order = Sequence[str]


def _restart(some: slice, *, gently: bool = False) -> Callable[[Nodes, Order], None]:
    """Return a fault that ends the selected nodes at the same time, and then heals all nodes."""

    def restart(nodes: Nodes, order: Order) -> None:
        nodes.end(*order[some], gently=gently)
        nodes.heal()

    return restart


def _roll(nodes: Nodes, order: Order) -> None:
    """Restart one node after another, as in a rolling restart. Each must serve before the next one stops."""
    for name in order:
        nodes.end(name, gently=True)
        nodes.heal(name)
        if not nodes.wait_until_serving(name):
            break
    nodes.heal()


def _flap(nodes: Nodes, order: Order) -> None:
    """Kill a node several times, each time at a later moment of its start."""
    node = order[0]
    nodes.end(node)
    for pause_s in _FLAPS_S:
        nodes.start(node)
        time.sleep(pause_s)
        nodes.end(node)
    nodes.heal()


def _swap(nodes: Nodes, order: Order) -> None:
    """Kill a running node, and heal the others."""
    nodes.end(order[0])
    nodes.heal(*order[1:])


def _settle(nodes: Nodes, order: Order) -> None:
    nodes.wait_until_serving(*order)


FAULTS: Mapping[str, Callable[[Nodes, Order], None]] = {
    "kill": lambda nodes, order: nodes.end(order[0]),
    "stop": lambda nodes, order: nodes.end(order[0], gently=True),
    "pause": lambda nodes, order: nodes.pause(order[0]),
    "cut": lambda nodes, order: nodes.cut(order[0]),
    "start": lambda nodes, order: nodes.heal(order[0]),
    "restart": _restart(slice(1)),
    "restart-all": _restart(slice(None)),
    "stop-all": _restart(slice(None), gently=True),
    "restart-others": _restart(slice(1, None)),
    "restart-rest": lambda nodes, order: _restart(slice(None))(nodes, [*filter(nodes.is_healthy, order)]),
    "roll": _roll,
    "flap": _flap,
    "swap": _swap,
    "upgrade": lambda nodes, order: nodes.upgrade(order[0]),
    "upgrade-all": lambda nodes, order: nodes.upgrade(*order),
    "wipe": lambda nodes, order: nodes.wipe(order[0]),
    "replace": lambda nodes, order: nodes.replace(order[0]),
    "heal": lambda nodes, _order: nodes.heal(),
    "settle": _settle,
    "wait": lambda _nodes, _order: time.sleep(_WAIT_S),
}

ENDS_WELL = FAULTS.keys() - {"kill", "stop", "pause", "cut", "start", "swap", "settle", "wait"}
"""The faults after which all nodes run again."""
RENEWING = frozenset({"wipe", "replace"})
"""The faults after which a node copies its data from the others, which must all run. A leader is never wiped."""
AWAY = frozenset({"kill", "stop", "pause", "cut"})
"""The faults after which a node is down, paused or isolated."""


def check_fault(fault: FaultStep, operations: Mapping[str, float]) -> None:
    """Raise InputError if there is no fault or operation of this kind."""
    if fault.kind not in FAULTS and fault.kind not in operations:
        raise InputError(f"there is no fault {fault.kind!r} in a program, only {', '.join([*FAULTS, *operations])}")


def apply_fault(fault: FaultStep, nodes: Nodes) -> str:
    """Execute a fault or an operation of the system. Return a line for the trace."""
    # A node that loses its data copies it from the others, so these must all serve.
    if fault.kind in RENEWING:
        nodes.heal()
        _settle(nodes, nodes.names)

    # Looking for the leader would delay the fault, and only a crash right after a response reveals unwritten data.
    if fault.kind in ALL_NODES:
        FAULTS[fault.kind](nodes, nodes.names)
        return fault.kind

    leader_first = nodes.list_leader_first()
    chosen = leader_first[-1] if fault.kind == "wipe" else _choose_node(fault, nodes, leader_first)
    if fault.kind in FAULTS:
        others = [name for name in leader_first if name != chosen]
        FAULTS[fault.kind](nodes, [chosen, *others])
    else:
        nodes.api.operate(fault.kind, nodes.host(chosen), nodes.hosts)
    return f"{fault.kind} {chosen} (leader: {leader_first[0]})"


def _choose_node(fault: FaultStep, nodes: Nodes, leader_first: Sequence[str]) -> str:
    """Return the node that a fault names, by name or by role. Rank 0 is the leader, and rank 1 the first follower."""
    if fault.node in nodes.names:
        return fault.node

    # Only "start" is meant for a node that is down, paused or isolated.
    wants_healthy = fault.kind != "start"
    fitting = [name for name in leader_first if nodes.is_healthy(name) == wants_healthy] or leader_first
    return fitting[fault.rank % len(fitting)]
