"""The incidents and the healthy controls: two halves of operators' reports, and a set of slow clusters."""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Literal, TypeVar

T = TypeVar("T")

SEED = 1
HALVES = ("development", "held-out")
SETS = (*HALVES, "slowness")
HEALTHY = "healthy"
_VERSIONS = ("3.5.30", "3.5.30", "3.6.17", "3.7.4")


@dataclass(frozen=True)
class Incident:
    """A cluster and what happens to it. ``cause`` and ``role`` are the truth that a diagnosis must find."""

    name: str
    story: str
    cause: str
    steps: str
    """The name of a function in ``steps.py``, which gets the lab and ``arguments``."""
    arguments: Sequence[object] = ()
    report: str | None = None
    role: Literal["follower", "leader", "followers", "all", "new"] = "follower"
    """Which members the trouble strikes."""
    quorum: Literal["kept", "lost", "unsteady"] = "kept"
    age_s: int = 120
    """How long before the capture the trouble begins. With 0, it begins during the capture."""
    tls: bool = True
    nodes: int = 3
    network: Literal["lan", "routed"] = "lan"
    equipment: Sequence[Literal["wires", "disks", "names"]] = ()
    """Links that can delay and lose frames, disks that can be slow, or host names in the peer URLs."""
    flags: Sequence[str] = ()
    clients: int = 1
    """On each member. Each writes, reads, and then pauses for ``pause_s`` on average."""
    pause_s: float = 0.5
    value_bytes: int = 600
    versions: Sequence[str] = _VERSIONS

    def draw(self, what: str, options: Sequence[T]) -> T:
        """Choose a circumstance that the report leaves open."""
        return Random(f"{SEED} {self.name} {what}").choice(options)

    @property
    def version(self) -> str:
        """The release of etcd."""
        return self.draw("version", self.versions)


def draw_development_half(names: Iterable[str]) -> set[str]:
    """Return a random half of the names. Troubles and controls are each split in this way."""
    ordered = sorted(names)
    return set(Random(SEED).sample(ordered, len(ordered) // 2))


def load_incidents(set_name: str) -> list[Incident]:
    """Read one of SETS."""
    tables = tomllib.loads(Path(__file__).with_name(f"{set_name}.toml").read_text())
    defaults = tables.pop("defaults", {})
    return [Incident(name, **defaults | table) for name, table in tables.items()]
