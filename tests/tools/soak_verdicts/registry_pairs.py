"""Draws a harmful fault and something that overlaps it, and judges what raftmon blames when both act.

The faults and topologies come from their registries, so a new one is drawn without a change here. Whether the second
is harmless is not declared but measured: each of the two also runs alone.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any, NamedTuple

from raftmon.driver.run.faults.base import Fault, FaultKind
from raftmon.driver.run.faults.clients import KillClients, RestartClients
from raftmon.driver.run.faults.registry import catalogue, make_fault
from raftmon.driver.run.topologies.registry import TOPOLOGIES
from raftmon.setup.errors import InputError
from raftmon.setup.util.mechanisms import Mechanism
from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.plans import OTHER_SYSTEMS, Effect, Injection, Plan

Row = dict[str, Any]
MIN_MS = 500
_ETCD = "etcd@3.5.30"
_OTHERS = ("hashicorp-raft", "zookeeper", "consul", "nats", "ovsdb", "pysyncobj", "dqlite", "kafka")
_MILD = {
    "delay": ("2ms", "20ms"), "loss": ("1%",), "rate": ("100mbit",), "share": ("50%",), "every": ("", "1s"),
    "most": ("50ms",), "links": ("n2<->n3",), "kind": ("MsgSnap", "MsgHeartbeatResp"),
}  # fmt: skip
_SEVERE = {
    "delay": ("1500ms", "2500ms"), "loss": ("50%",), "rate": ("8kbit",), "share": ("1%",), "most": ("2s",),
    "time": ("1s",), "kind": ("MsgApp", "MsgAppResp", "MsgHeartbeat"), "reordered-packets share": ("50%",),
}  # fmt: skip
"""Values by an option's name, or by the fault's and that. An option without one that it accepts keeps its default."""
_SELDOM_HARMFUL = {Mechanism.CLOCK, Mechanism.DUPLICATE, Mechanism.MAINTENANCE, Mechanism.TRANSFER}
_AT_RANDOM = re.compile(r"-(one|minority|majority)$")  # such a fault would hit other nodes in each run
_RULES = ("n2<->n3 drop", "n2<->n3 delay 300ms", "n1->n2 delay 30ms", "all duplicate 2", "n1->n3 loss 2%")
_MESSAGE_RULES = ("MsgHeartbeat drop every 5", "MsgHeartbeatResp hold count 2", "MsgAppResp duplicate")
_LINK_OPTIONS = (("--link-latency", "40ms"), ("--link-latency", "80ms"), ("--link-loss", "0.5%"))


class Pair(NamedTuple):
    """Three runs, and the names by which raftmon would blame the ``first`` and the ``second`` thing in them."""

    plans: dict[str, Plan]
    first: str
    second: str


def draw_pair(seed: int) -> Pair:
    """Return the pair of a seed. Every fourth seed has another system than etcd, and these take turns."""
    random = Random(f"{seed}/registry pairs")
    server = _OTHERS[seed // 4 % len(_OTHERS)] if seed % 4 == 3 else _ETCD
    election_s = OTHER_SYSTEMS.get(server, 1.0)
    nodes = ("n1", "n2", "n3", "n4", "n5")[: random.choice((3, 3, 5)) if server == _ETCD else 3]
    options = ["--nodes", str(len(nodes)), "--rate", "30"]
    has_tls = server == _ETCD and random.random() < 0.15
    options += ["--leader", "n1"] if server == _ETCD else []
    options += ["--system-option", "tls=peers"] if has_tls else []
    stop_s = 2 + max(5, 3 * election_s)  # long enough for a failover
    empty = Plan(seed, server, "register", round(stop_s + 3), election_s, tuple(options))

    faults = dict(_list_faults(nodes, is_etcd=server == _ETCD, has_tls=has_tls))
    harmful = {name: fault for name, fault in faults.items() if _SELDOM_HARMFUL.isdisjoint(fault.mechanisms)}
    first = _draw_fault(random, harmful, nodes, _SEVERE, 2, stop_s)
    others = {name: fault for name, fault in faults.items() if name != first.name}
    start_s = random.choice((1, 1, 1.9))

    draw = random.random()
    if draw < 0.15:
        topologies = [("--topology", name) for name in TOPOLOGIES if name != "simple"]
        option = random.choice([*_LINK_OPTIONS, *topologies])
        alone, second = replace(empty, options=(*options, *option)), option[0]
    elif draw < 0.3:
        text = random.choice(_RULES + _MESSAGE_RULES if server == _ETCD and not has_tls else _RULES)
        alone, second = replace(empty, rules=(Injection("r1", text, Effect.NONE, start_s, stop_s + 1),)), "rule r1"
    else:
        values = _MILD if draw < 0.75 else _SEVERE
        if values is _MILD:  # most faults that have no size are harmful
            others = {name: fault for name, fault in others.items() if _can_be_mild(name, fault, nodes)}
        fault = _draw_fault(random, others, nodes, values, start_s, stop_s + 1)
        alone, second = replace(empty, faults=(fault,)), fault.name

    both = replace(alone, faults=(*alone.faults, first))
    return Pair({"both": both, "first": replace(empty, faults=(first,)), "second": alone}, first.name, second)


def _list_faults(nodes: tuple[str, ...], *, is_etcd: bool, has_tls: bool) -> Iterator[tuple[str, Fault]]:
    """Yield the faults of the registry that such a cluster can take and survive."""
    for name, kind in catalogue(nodes if is_etcd else ()).items():
        if kind.hard == "damage" or kind.least_nodes > len(nodes) or _AT_RANDOM.search(name):
            continue
        try:
            fault = make_fault(name, {}, nodes)
        except InputError:  # it needs an option, such as another server
            continue
        if isinstance(fault, KillClients | RestartClients) or name == "enable-authentication":
            continue  # they need a user's program, or lock the clients out
        needs_etcd = kind.messages or kind.hard == "unclear" or getattr(fault, "needs", ())
        if (is_etcd or not needs_etcd) and not (has_tls and kind.messages):
            yield name, fault


def _can_be_mild(name: str, fault: Fault, nodes: tuple[str, ...]) -> bool:
    has_size = not _MILD.keys().isdisjoint(catalogue(nodes)[name].options)
    return has_size or not _SELDOM_HARMFUL.isdisjoint(fault.mechanisms)


def _draw_fault(
    random: Random,
    faults: Mapping[str, Fault],
    nodes: tuple[str, ...],
    values: Mapping[str, Sequence[str]],
    start_s: float,
    stop_s: float,
) -> Injection:
    """Draw a mechanism first, so that the many names of kills and cuts do not crowd out the others."""
    names_by_mechanism = defaultdict(list)
    for name, fault in faults.items():
        names_by_mechanism[fault.mechanisms].append(name)
    name = random.choice(random.choice(list(names_by_mechanism.values())))
    options = ",".join(_draw_options(random, name, catalogue(nodes)[name], nodes, values))
    return Injection(name, f"{name}({options})" if options else name, Effect.NONE, start_s, stop_s)


def _draw_options(
    random: Random, name: str, kind: FaultKind, nodes: tuple[str, ...], values: Mapping[str, Sequence[str]]
) -> Iterator[str]:
    for option, declared in kind.options.items():
        choices = values.get(f"{name} {option}") or values.get(option, ("",))
        value = random.choice(("leader", "follower", "all") if declared.selects else choices)
        try:
            make_fault(name, {option: value}, nodes)
        except InputError:
            continue
        if value and (option, value) != ("to", "leader"):
            yield f"{option}={value}"


def judge_pair(pair: Pair, incidents: Mapping[str, Sequence[Row]]) -> Iterator[Mistake]:
    """Yield what is wrong with the incidents of the run with both. The cluster and the nodes are judged apart."""
    for is_of_cluster in (True, False):
        both, first, second = (
            [row for row in incidents[side] if not is_of_cluster or row["node"] is None]
            for side in ("both", "first", "second")
        )
        if first and not incidents["second"]:
            yield from _judge_decoy(pair.second, both, first)
        if first and both and not second and not any(pair.first in row["causes"] for row in both):
            yield Mistake("a harmful fault is left out", f"{pair.first}: {[row['text'] for row in both]}")

        # Election timeouts are random, and a split vote doubles them.
        alone_ms = max(_measure_downtime_ms(first), _measure_downtime_ms(second))
        least_ms = max(2 * alone_ms, alone_ms + 3000 * pair.plans["both"].election_s)
        for row in (row for row in both if row["ms"] > least_ms):
            # A phase's text may say that a fault was in force, without making it a cause.
            wording = " ".join([*row["causes"], row["text"], *(phase["text"] for phase in row["phases"])])
            if pair.first not in wording or pair.second not in wording:
                yield Mistake("one of two causes is left out", f"alone {alone_ms:.0f} ms: {row['text']}")


def _measure_downtime_ms(incidents: Sequence[Row]) -> float:
    """Return the longest total of a node or the cluster. One lucky answer splits an outage, and hardly shortens it."""
    totals_ms: dict[str | None, float] = defaultdict(float)
    for row in incidents:
        totals_ms[row["node"]] += row["ms"]
    return max(totals_ms.values(), default=0)


def _measure_unserved_ms(incidents: Sequence[Row], node: str | None) -> float:
    """Return for how long a node served no client, in its own outages or the cluster's."""
    total_ms = reached_s = 0.0
    for row in sorted((row for row in incidents if row["node"] in (node, None)), key=lambda row: row["start_s"]):
        total_ms += 1000 * max(row["end_s"] - max(row["start_s"], reached_s), 0)
        reached_s = max(reached_s, row["end_s"])
    return total_ms


def _judge_decoy(decoy: str, both: Sequence[Row], without: Sequence[Row]) -> Iterator[Mistake]:
    """A decoy may be blamed only if the outages grew by half of the time that it is blamed for, and by 0.5 s.

    The nodes are compared by rank, since a role such as the follower may fall to another node in each run.
    """
    nodes = {None, *(row["node"] for row in (*both, *without))}
    longer_ms, shorter_ms = (sorted(_measure_unserved_ms(rows, node) for node in nodes) for rows in (both, without))
    growth_ms = max(longer - shorter for longer, shorter in zip(longer_ms, shorter_ms, strict=True))
    for row in both:
        parts = [part for phase in row["phases"] for part in phase.get("parts") or [phase]]
        own = [part for part in parts if decoy in (*part["causes"], *part.get("labels", {}).values())]
        if growth_ms >= max(MIN_MS, sum(phase["ms"] for phase in own) / 2):
            continue
        if parts[0] in own:
            yield Mistake("an outage is due to a decoy", row["text"])
        elif any(phase["ms"] > MIN_MS for phase in own):
            yield Mistake("a decoy has a phase", row["text"])
