"""The list of experiments. A seed chooses their cluster sizes, members and times."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Any, Literal

from tests.bench.diagnosis import troubles
from tests.bench.diagnosis.lab import Load

TO_MEMBER = "{leader}->{member}"
FROM_MEMBER = "{member}->{leader}"
STRENGTHS = ("strong", "mild")


@dataclass(frozen=True)
class Kind:
    """A trouble, with the argument of ``steps`` at each strength, or a control, which has no strengths."""

    name: str
    steps: Callable[..., troubles.Steps]
    strengths: tuple[object, ...] = ()
    link: str | None = None
    """The affected direction, which is the first argument of ``steps``."""
    role: Literal["follower", "leader", "new"] = "follower"
    load: Load = field(default_factory=Load)
    with_tls: bool = True
    """Whether TCP alone can show the trouble. It then has an experiment with TLS."""
    is_lasting: bool = True
    """Whether a capture that begins after the injection can show the trouble."""
    leader_only_at: str | None = None
    """The strength at which the member has no capture: its host is dead, or nothing of the trouble reaches it."""
    server_flags: tuple[str, ...] = ()


_LARGE = Load(value_bytes=3000)
_BULK = Load(writers=4, value_bytes=10_000)  # 1.3 Mbit/s
_BULK_FROM_MEMBER = Load(writers=8, value_bytes=10_000, through_member=True)
_RARE = Load(writers=1, pause_s=0.5)
_SHORT_LOG = ("--snapshot-count=50", "--experimental-snapshot-catchup-entries=30")
_NOT_IN_TCP: Mapping[str, Any] = {"with_tls": False}
_EVENT: Mapping[str, Any] = {"with_tls": False, "is_lasting": False}

KINDS = (
    Kind("dead", troubles.kill, (True, False), leader_only_at="strong"),
    Kind("paused", troubles.pause, (None, 3.0), is_lasting=False),
    Kind("refused", troubles.refuse, (False, True)),
    Kind("reset", troubles.reset, ("500ms", "3s")),
    Kind("loss-to", troubles.lose, (100, 15), TO_MEMBER),
    Kind("loss-from", troubles.lose, (100, 15), FROM_MEMBER),
    Kind("mtu", troubles.drop_large, (576, 1450), load=_LARGE),
    Kind("slow-to", troubles.delay, (400, 80), TO_MEMBER),
    Kind("slow-from", troubles.delay, (400, 80), FROM_MEMBER),
    Kind("narrow-to", troubles.narrow, ("200kbit", "800kbit"), TO_MEMBER, load=_BULK),
    Kind("narrow-from", troubles.narrow, ("400kbit", "1mbit"), FROM_MEMBER, load=_BULK_FROM_MEMBER),
    Kind("follower-disk", troubles.slow_disk, (400, 60), load=_RARE, **_NOT_IN_TCP),
    Kind("leader-disk", troubles.slow_disk, (400, 60), role="leader", load=_RARE, **_NOT_IN_TCP),
    Kind("cluster-id", troubles.change_cluster_id, (False, True), **_NOT_IN_TCP),
    Kind("removed", troubles.start_removed, (3, 1), **_EVENT),
    Kind("version", troubles.announce_version, (("X-Server-Version", 2), ("X-Min-Cluster-Version", 4)), **_NOT_IN_TCP),
    Kind("snapshot", troubles.break_snapshots, ("reject", "drop"), server_flags=_SHORT_LOG, **_EVENT),
    Kind("elections", troubles.shorten_timeout, (30, 50), load=_RARE, **_NOT_IN_TCP),
    Kind("learner", troubles.starve_learner, ("200kbit", "1mbit"), role="new", load=_BULK, **_EVENT),
    Kind(
        "transfer",
        troubles.fail_transfer,
        ("{member}->* MsgVote drop", "MsgTimeoutNow drop"),
        leader_only_at="mild",
        **_EVENT,
    ),
    Kind("idle", troubles.leave_alone, load=Load(writers=0)),
    Kind("saturated", troubles.leave_alone, load=Load(writers=32, pause_s=0, value_bytes=1000)),
    Kind("failover", troubles.fail_over, is_lasting=False),
    Kind("rolling-restart", troubles.restart_in_turn, is_lasting=False),
    Kind("join", troubles.join, role="new", is_lasting=False),
)


@dataclass(frozen=True)
class Experiment:
    """One cluster with one trouble. Each of its captures is a case."""

    kind: Kind
    strength: str
    tls: bool
    nodes: int
    leader: str
    member: str
    captured_on: tuple[str, ...]
    onset_s: float
    """When the trouble begins, from the start of the captures. Negative if it begins before them."""
    duration_s: float
    """How long the captures show the trouble."""

    @property
    def name(self) -> str:
        """The stem of its files."""
        return f"{self.kind.name}-{self.strength}{'-tls' if self.tls else ''}"

    @property
    def arguments(self) -> tuple[object, ...]:
        """The arguments of the kind's ``steps``, after the lab."""
        if not self.kind.strengths:
            return ()
        value = self.kind.strengths[STRENGTHS.index(self.strength)]
        values = value if isinstance(value, tuple) else (value,)
        return values if self.kind.link is None else (self.kind.link, *values)


def _plan(kind: Kind, strength: str, tls: bool, seed: int) -> Experiment:
    random = Random(f"{seed} {kind.name} {strength} {tls}")
    nodes = random.choice((3, 3, 3, 5))
    leader, follower = random.sample([f"n{number + 1}" for number in range(nodes)], 2)
    member = {"follower": follower, "leader": leader, "new": f"n{nodes + 1}"}[kind.role]
    captured_on = (leader,) if member == leader or strength == kind.leader_only_at else (leader, member)

    # An operator often starts tcpdump only when the trouble is already there.
    begins_before = kind.is_lasting and random.random() < 1 / 3
    onset_s = round(random.uniform(2, 4), 1) * (-1 if begins_before else 1)
    return Experiment(kind, strength, tls, nodes, leader, member, captured_on, onset_s, random.randint(10, 13))


def plan_experiments(seed: int) -> list[Experiment]:
    """Return every kind once, then the mild troubles, then the experiments with TLS."""
    random = Random(seed)
    first = [_plan(kind, "strong" if kind.strengths else "control", False, seed) for kind in KINDS]
    mild = [_plan(kind, "mild", False, seed) for kind in KINDS if kind.strengths]
    encrypted = [
        _plan(kind, random.choice(STRENGTHS) if kind.strengths else "control", True, seed)
        for kind in KINDS
        if kind.with_tls
    ]
    return first + mild + encrypted
