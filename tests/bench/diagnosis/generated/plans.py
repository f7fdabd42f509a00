"""Draws the cluster and the faults of a seed: an operator's situation, or any faults of the registry."""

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

PEER_PORTS = {"etcd": 2380, "consul": 8300, "nats": 6222}
_SYSTEMS = ("etcd", "etcd", "consul", "nats")
_SITUATION_SHARE = 0.5
_ONLY_OF_ETCD = (Mechanism.MEMBERS, Mechanism.MAINTENANCE, Mechanism.TRANSFER, Mechanism.CLOCK)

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
    system: str = "etcd"
    situation: str = ""  # one of SITUATIONS, or empty for faults that were drawn one by one

    def __str__(self) -> str:
        cluster = f"{self.nodes} members of {self.system}{', TLS' * self.has_tls}"
        return f"{self.seed}: {cluster}, {self.situation and f'{self.situation}: '}{' and '.join(self.faults)}"


def _draw_period(random: Random) -> str:
    start_s = random.uniform(5, 8)
    stop_s = random.choice((DURATION_S, start_s + random.uniform(5, 9)))
    return f"@{start_s:.1f}s..{stop_s:.1f}s"


def _restart_in_turn(random: Random, nodes: tuple[str, ...]) -> list[str]:
    starts_s = (5, 11, 17)
    members = random.sample(nodes, len(starts_s))
    return [
        f"stop-{member}@{start_s}s..{start_s + random.uniform(2, 3.5):.1f}s"
        for member, start_s in zip(members, starts_s, strict=True)
    ]


def _lose_quorum(random: Random, nodes: tuple[str, ...]) -> list[str]:
    period, peers = _draw_period(random), random.choice(_VALUES["peers"])
    return [f"kill-{member}(peers={peers}){period}" for member in random.sample(nodes, len(nodes) // 2 + 1)]


def _crash_all(random: Random, nodes: tuple[str, ...]) -> list[str]:
    return [f"kill-all(peers=resets){_draw_period(random)}"]


def _change_members(random: Random, nodes: tuple[str, ...]) -> list[str]:
    changes = ("member-add", "member-remove(node=follower)", "member-remove(node=leader)", "member-replace")
    return [random.choice(changes) + _draw_period(random)]


def _stall_leader(random: Random, nodes: tuple[str, ...]) -> list[str]:
    return [f"slow-disk(node=leader,delay={random.choice(('2s', 'forever'))}){_draw_period(random)}"]


SITUATIONS = {
    "rolling restart": _restart_in_turn,
    "lost quorum": _lose_quorum,
    "crash of all": _crash_all,
    "change of members": _change_members,
    "stalled leader": _stall_leader,
}
"""What operators meet often, and what one or two random faults rarely amount to."""


def draw_plan(seed: int) -> Plan:
    """Return the plan of a seed. It fixes neither the timing nor who leads."""
    random = Random(f"{seed}/captures")
    nodes = tuple(f"n{number + 1}" for number in range(random.choice((3, 3, 5))))
    situation = random.choice(list(SITUATIONS)) if random.random() < _SITUATION_SHARE else ""
    system = "etcd" if situation == "change of members" else random.choice(_SYSTEMS)
    has_tls = system == "etcd" and (situation == "lost quorum" or random.random() < 0.5)
    faults = SITUATIONS[situation](random, nodes) if situation else _draw_faults(random, nodes, system)
    return Plan(seed, len(nodes), has_tls, tuple(faults), system=system, situation=situation)


def _draw_faults(random: Random, nodes: tuple[str, ...], system: str) -> list[str]:
    """Return one or two faults of the registry, so that a new one is drawn too."""
    names = _group_faults(nodes)
    mechanisms = [each for each in names if system == "etcd" or each not in _ONLY_OF_ETCD]
    start_s = 1.0 if random.random() < 0.15 else random.uniform(5, 8)

    faults = []
    for _ in range(random.choice((1, 2, 2))):
        (mechanism,) = random.choices(mechanisms, [WEIGHTS[each] for each in mechanisms])
        name = random.choice(names[mechanism])
        options = ",".join(_draw_options(random, name, catalogue()[name], nodes))
        heal_s = min(max(start_s, CAPTURE_START_S) + random.uniform(4, 8), _LAST_HEAL_S)
        stop_s = DURATION_S if random.random() < 0.35 else heal_s
        faults.append(f"{name}{f'({options})' if options else ''}@{start_s:.1f}s..{stop_s:.1f}s")
        start_s = min(start_s + random.choice((0.1, random.uniform(1, 3), random.uniform(4, 7))), _LAST_HEAL_S - 4)
    return faults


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
