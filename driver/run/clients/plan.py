"""The plan of a run's clients, the start times of their operations, and the configuration of a client host.

The plan is passed from the options to each client host, in a JSON file that ClientFleet writes.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import orjson

from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import start_limit_s
from raftmon.setup.topology import Host, Topology

_CONNECT_S = 20.0


def connect_timeout_s(start_timeout_s: float) -> float:
    """Return how long clients may wait for their first responses, if nodes may take ``start_timeout_s`` to start."""
    return max(_CONNECT_S, start_limit_s(start_timeout_s) / 3)


@dataclass(frozen=True, slots=True)
class ClientPlan:
    """The plan of all clients. It does not depend on where a client runs.

    - ``system``, ``options``: the adapter; ``workload``, ``parameters``: the operations
    - ``slots``: the number of client threads; ``pin``: the nodes that they use, separated by commas (None: all)
    - ``rate``: operations per second of all clients, None for a closed loop; ``arrival``: see ``ARRIVALS``
    - ``op_timeout_s``: the timeout for a response; ``connect_timeout_s``: that for the first one

    Raises InputError if the arrival is unknown.
    """

    system: str
    slots: int
    seed: str
    options: Mapping[str, Any] = field(default_factory=dict)
    workload: str = "register"
    parameters: Mapping[str, Any] = field(default_factory=dict)
    rate: float | None = None
    arrival: str = "uniform"
    op_timeout_s: float = 2.0
    connect_timeout_s: float = _CONNECT_S
    pin: str | None = None

    def __post_init__(self) -> None:
        if self.arrival not in ARRIVALS:
            raise InputError(f"unknown arrival {self.arrival!r} (available: {', '.join(ARRIVALS)})")

    def targets(self, nodes: Sequence[str]) -> Sequence[str]:
        """Return the nodes over which the slots are distributed in turn. Raises InputError if one is unknown."""
        if self.pin is None:
            return nodes
        pinned = [word.strip() for word in self.pin.split(",")]
        for name in pinned:
            if name not in nodes:
                raise InputError(f"--pin: unknown node {name!r} (available: {', '.join(nodes)})")
        return pinned


ARRIVALS = ("uniform", "poisson")


def arrivals_ns(arrival: str, rate: float, slot: int, slots: int, random: Random) -> Iterator[int]:
    """Yield start times, in ns after the beginning, for one of ``slots`` slots that share ``rate`` per second.

    ``uniform``: evenly spaced, with the slots in turn. ``poisson``: exponentially distributed gaps, so that all slots
    together are a Poisson process of that rate. The start times do not end. Raises InputError if ``arrival`` is
    unknown.
    """
    gap_ns = slots / rate * 1e9
    if arrival == "uniform":
        number = slot / slots
        while True:
            yield int(number * gap_ns)
            number += 1
    elif arrival == "poisson":
        due_ns = 0.0
        while True:
            due_ns += random.expovariate(1.0) * gap_ns
            yield int(due_ns)
    else:
        raise InputError(f"unknown arrival {arrival!r} (available: {', '.join(ARRIVALS)})")


@dataclass(frozen=True, slots=True)
class HostConfig:
    """The configuration of one client host.

    ``plan`` is that of all clients. ``slots`` are the numbers of this host's slots, and ``targets`` maps each to a
    node's name. ``host_number`` and ``hosts`` make event indices unique without coordination. ``round_trip_s``
    is that of the run's ``Topology``.
    """

    host: str
    host_number: int
    hosts: int
    slots: Sequence[int]
    targets: Mapping[int, str]
    nodes: Sequence[Host]
    folder: str
    plan: ClientPlan
    round_trip_s: float = 0.0

    @property
    def topology(self) -> Topology:
        """The nodes, and the round trip of their links."""
        return Topology(tuple(self.nodes), round_trip_s=self.round_trip_s)

    def save(self, path: Path) -> None:
        """Write the configuration as JSON."""
        path.write_bytes(orjson.dumps(dataclasses.asdict(self), option=orjson.OPT_INDENT_2 | orjson.OPT_NON_STR_KEYS))

    @classmethod
    def load(cls, path: Path) -> HostConfig:
        """Return the configuration that ``save`` wrote. Raises InputError if the file is invalid."""
        try:
            values = orjson.loads(path.read_bytes())
            values["plan"] = ClientPlan(**values["plan"])
            values["nodes"] = [Host(**node) for node in values["nodes"]]
            values["targets"] = {int(slot): node for slot, node in values["targets"].items()}
            return cls(**values)
        except (OSError, orjson.JSONDecodeError, TypeError, KeyError, ValueError) as error:
            raise InputError(f"{path} is no configuration of a client host: {error}") from error
