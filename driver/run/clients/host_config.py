"""The configuration that ClientFleet writes for each client host, and the start times of its operations."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import orjson

from raftmon.driver.run.spec import ARRIVALS, LoadSpec
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host, Topology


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

    ``load`` is that of all clients. ``slots`` are the numbers of this host's slots, and ``targets`` maps each to a
    node's name. ``host_number`` and ``hosts`` make event indices unique without coordination. ``connect_timeout_s`` is
    the timeout for the first responses. The system and ``round_trip_s`` are those of the cluster's spec.
    """

    host: str
    host_number: int
    hosts: int
    slots: Sequence[int]
    targets: Mapping[int, str]
    nodes: Sequence[Host]
    folder: str
    load: LoadSpec
    system: str
    system_options: Mapping[str, Any]
    connect_timeout_s: float
    round_trip_s: float = 0.0

    @property
    def topology(self) -> Topology:
        """The nodes, and the round trip of their links."""
        return Topology(tuple(self.nodes), round_trip_s=self.round_trip_s)

    def save(self, path: Path) -> None:
        """Write the configuration as JSON."""
        path.write_bytes(orjson.dumps(dataclasses.asdict(self), option=orjson.OPT_INDENT_2 | orjson.OPT_NON_STR_KEYS))

    @classmethod
    def read(cls, path: Path) -> HostConfig:
        """Return the configuration that ``save`` wrote. Raises InputError if the file is invalid."""
        try:
            values = orjson.loads(path.read_bytes())
            values["load"] = LoadSpec(**values["load"])
            values["nodes"] = [Host(**node) for node in values["nodes"]]
            values["targets"] = {int(slot): node for slot, node in values["targets"].items()}
            return cls(**values)
        except (OSError, orjson.JSONDecodeError, TypeError, KeyError, ValueError) as error:
            raise InputError(f"{path} is no configuration of a client host: {error}") from error
