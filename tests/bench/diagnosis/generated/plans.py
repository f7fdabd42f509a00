"""Draws the cluster and the faults of a seed. The faults come from the registry, so a new one is drawn too."""

from __future__ import annotations

import functools
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from raftmon.driver.run.faults.base import FaultKind
from raftmon.driver.run.faults.registry import catalogue, make_fault
from raftmon.setup.errors import InputError
from raftmon.setup.util.mechanisms import Mechanism

CAPTURE_START_S = 3.0
CAPTURE_STOP_S = 23.0
DURATION_S = 25.0
_LAST_HEAL_S = 17.0
"""A fault ends by then, or outlasts the capture. So most captures show whether the cluster has recovered."""

WEIGHTS = {
    Mechanism.KILL: 6, Mechanism.LOSS: 6, Mechanism.MEMBERS: 3, Mechanism.PAUSE: 3, Mechanism.DISK: 2,
    Mechanism.DELAY: 2, Mechanism.RATE: 0.5, Mechanism.DUPLICATE: 0.5, Mechanism.CLOCK: 0.5,
    Mechanism.MAINTENANCE: 0.5, Mechanism.TRANSFER: 1,
}  # fmt: skip
"""A fault's first mechanism is drawn first, so that the many names of kills and cuts do not crowd out the others."""
_VALUES = {
    "how": ("drop", "drop", "drop-at-sender", "reject"), "peers": ("resets", "silence"),
    "links": ("leader<->follower", "leader->follower", "follower->leader", "n1<->n2", "n2->n3"),
    "delay": ("30ms", "150ms", "400ms"), "slow-disk delay": ("100ms", "400ms", "1500ms"),
    "loss": ("5%", "25%"), "rate-limit rate": ("64kbit", "512kbit"), "most": ("500ms", "2s"), "mtbf": ("1s", "2s"),
    "throttle by": ("signals",), "throttle share": ("5%", "20%"),
}  # fmt: skip
"""Values by an option's name, or by the fault's and that. Other options keep their defaults."""
_SELECTORS = ("leader", "leader", "follower", "follower", "all")
_LEFT_OUT = ("client", "authentication", "downgrade", "upgrade", "kill-n")
"""Parts of the names of faults that do not concern members, or need another release, or choose their own time."""


@dataclass(frozen=True)
class Plan:
    """``faults`` are written as for ``raftmon run --fault``."""

    seed: int
    nodes: int
    has_tls: bool
    faults: tuple[str, ...]
    capture_s: tuple[float, float] = (CAPTURE_START_S, CAPTURE_STOP_S)
    duration_s: float = DURATION_S

    def __str__(self) -> str:
        return f"{self.seed}: {self.nodes} members{', TLS' * self.has_tls}, {' and '.join(self.faults)}"


def draw_plan(seed: int) -> Plan:
    """Return the plan of a seed. It fixes neither the timing nor who leads."""
    random = Random(f"{seed}/captures")
    nodes = tuple(f"n{number + 1}" for number in range(random.choice((3, 3, 5))))
    has_tls = random.random() < 0.5
    names = _group_faults(nodes)
    start_s = 1.0 if random.random() < 0.15 else random.uniform(5, 8)

    faults = []
    for _ in range(random.choice((1, 2, 2))):
        (mechanism,) = random.choices(list(names), [WEIGHTS[mechanism] for mechanism in names])
        name = random.choice(names[mechanism])
        options = ",".join(_draw_options(random, name, catalogue()[name], nodes))
        heal_s = min(max(start_s, CAPTURE_START_S) + random.uniform(4, 8), _LAST_HEAL_S)
        stop_s = DURATION_S if random.random() < 0.35 else heal_s
        faults.append(f"{name}{f'({options})' if options else ''}@{start_s:.1f}s..{stop_s:.1f}s")
        start_s = min(start_s + random.choice((0.1, random.uniform(1, 3), random.uniform(4, 7))), _LAST_HEAL_S - 4)
    return Plan(seed, len(nodes), has_tls, tuple(faults))


@functools.cache
def _group_faults(nodes: tuple[str, ...]) -> dict[Mechanism, list[str]]:
    """Return the names of the faults that an operator's cluster of this size can meet, by their first mechanism."""
    names = defaultdict(list)
    for name, kind in sorted(catalogue().items()):
        if kind.messages or kind.least_nodes > len(nodes) or any(part in name for part in _LEFT_OUT):
            continue
        mechanisms = getattr(make_fault(name, {}, nodes), "mechanisms", ())
        if mechanisms and (kind.hard != "damage" or Mechanism.MEMBERS in mechanisms):
            names[mechanisms[0]].append(name)
    return names


def _draw_options(random: Random, name: str, kind: FaultKind, nodes: tuple[str, ...]) -> Iterator[str]:
    for option, declared in kind.options.items():
        values = _VALUES.get(f"{name} {option}") or _VALUES.get(option, ("",))
        value = random.choice(_SELECTORS if declared.selects else values)
        try:
            make_fault(name, {option: value}, nodes)
        except InputError:
            continue
        if value and (option, value) != ("to", "leader"):
            yield f"{option}={value}"
