"""The published experiments: which links are cut, what is measured, and on which systems."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftmon.adapters.registry import system_kind, system_names
from raftmon.driver.analysis.account.record import RaftAccount, RoleChange
from raftmon.driver.histories.history import History
from raftmon.driver.histories.outages import find_served, is_cut_off, longest_silence_ms
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import unknown
from raftmon.setup.util.numeric_order import sort_numerically


@dataclass(frozen=True, slots=True)
class CutWindow:
    """The times of an experiment (CLOCK_MONOTONIC, ns): from the cut to its heal, and the end of the work."""

    cut_ns: int
    heal_ns: int
    end_ns: int


@dataclass(frozen=True, slots=True)
class Measurements:
    """The results of one run.

    - ``outage_ms``, ``outage_after_ms``: the longest time in which no client got an answer, while links were cut and
      after the heal. ``worst_node_ms``: the same for the clients of the worst node, while links were cut
    - ``answered``: the operations that succeeded while links were cut. ``first_answer_ms``: from the heal to the first
      success
    - ``terms``, ``terms_after``: the increase of the newest term while links were cut, and after the heal. A node
      counts as cut off until its messages pass again
    - ``elections``, ``won``: candidacies that began after the cut, and those that won. ``leaders``: how often a node
      became the leader in that time
    - ``outage_at_least``: ``outage_after_ms`` is a lower bound, because an outage had not ended when clients stopped
    - ``longest_outage_ms``: the longest time without an answer, which may span the heal. Older rows lack it, or
      have 0 for a short one
    """

    outage_ms: float
    outage_after_ms: float
    worst_node_ms: float
    answered: int
    first_answer_ms: float
    terms: int
    terms_after: int
    elections: int
    won: int
    leaders: int
    outage_at_least: bool = False
    longest_outage_ms: float | None = None

    @property
    def whole_outage_ms(self) -> float:
        """The longest outage, or for an older row its longer part."""
        return self.longest_outage_ms or max(self.outage_ms, self.outage_after_ms)

    @property
    def is_lower_bound(self) -> bool:
        """Whether the outage may have been longer than ``whole_outage_ms``."""
        return self.outage_at_least or self.longest_outage_ms is None

    @classmethod
    def from_json(cls, row: Mapping[str, Any]) -> Measurements:
        """Return the results in such a row, or in a row of a CSV file. Raises KeyError or ValueError for other rows."""
        values: dict[str, Any] = {field.name: _NUMBERS[str(field.type)](row[field.name]) for field in _MEASURED}
        if row.get("longest_outage_ms") not in (None, ""):
            values["longest_outage_ms"] = float(row["longest_outage_ms"])
        return cls(**values, outage_at_least=row.get("outage_at_least") in (True, "True"))


_NUMBERS: Mapping[str, Callable[[Any], float]] = {"float": float, "int": int}
_MEASURED = [field for field in fields(Measurements) if field.type in _NUMBERS]
MEASURES = tuple(field.name for field in _MEASURED)


def successes(history: History) -> dict[str, NDArray[np.int64]]:
    """Return the sorted times of the answers that end an outage, by the node that served them."""
    columns = history.columns
    answered = find_served(columns)

    # For each operation, ``columns.place`` has an index into ``columns.places``, a list of (node, client host).
    times_by_node: dict[str, NDArray[np.int64]] = {}
    for node in sort_numerically({node for node, _host in columns.places if node}):
        node_place_codes = [code for code, (name, _host) in enumerate(columns.places) if name == node]
        times_by_node[node] = np.sort(columns.return_ns[answered & np.isin(columns.place, node_place_codes)])
    return times_by_node


def measure(by_node: Mapping[str, NDArray[np.int64]], window: CutWindow, raft: RaftAccount) -> Measurements:
    """Measure the outages, terms and elections while links were cut and after they were healed.

    ``by_node`` has the times at which operations succeeded through each node.
    """
    no_times = np.array([], dtype=np.int64)
    success_times = np.sort(np.concatenate([no_times, *by_node.values()]))
    times_after_heal = success_times[success_times >= window.heal_ns]
    recovered_ns = min(int(times_after_heal[0]), window.end_ns) if len(times_after_heal) else window.end_ns

    term_at_cut = raft.find_newest_term(window.cut_ns)
    term_at_heal = raft.find_possible_term(window.heal_ns)
    term_at_end = raft.find_possible_term(window.end_ns)

    def is_in_window(change: RoleChange) -> bool:
        return change.group == raft.group and window.cut_ns <= change.latest_ns and change.earliest_ns <= window.end_ns

    elections = [each for each in raft.elections if is_in_window(each.candidacy)]
    return Measurements(
        outage_ms=longest_silence_ms(success_times, window.cut_ns, window.heal_ns),
        outage_at_least=is_cut_off(success_times, window.heal_ns, window.end_ns),
        outage_after_ms=longest_silence_ms(success_times, window.heal_ns, window.end_ns),
        worst_node_ms=max(
            (longest_silence_ms(node_times, window.cut_ns, window.heal_ns) for node_times in by_node.values()),
            default=0.0,
        ),
        answered=int(((success_times >= window.cut_ns) & (success_times <= window.heal_ns)).sum()),
        first_answer_ms=(recovered_ns - window.heal_ns) / 1e6,
        terms=term_at_heal - term_at_cut,
        terms_after=term_at_end - term_at_heal,
        elections=len(elections),
        won=sum(each.victory is not None for each in elections),
        leaders=sum(map(is_in_window, raft.leaders)),
    )


HAOC = 'Jensen, Howard, Mortier, "Examining Raft\'s behaviour during partial network failures", HAOC 2021'
OMNI = 'Ng, Haridi, Carbone, "Omni-Paxos: Breaking the Barriers of Partial Connectivity", EuroSys 2023'
HOWARD = 'Howard, Abraham, "Raft does not Guarantee Liveness in the face of Network Faults", 2020'
CLOUDFLARE = 'Lianza, Snook, "A Byzantine failure in the real world", Cloudflare 2020'
RAFT = 'Ongaro, Ousterhout, "In Search of an Understandable Consensus Algorithm", USENIX ATC 2014'
ONE_WAY = "a plain one-way partition"
SLOW = 'Gunawi and others, "Fail-Slow at Scale", FAST 2018'
RING = "Jepsen's majorities-ring"
THREE_VOTERS = {"dqlite": "dqlite-demo makes three of the nodes voters, however many there are"}
"""Systems whose clusters of five have no majority of three, and why."""


class Step(NamedTuple):
    """A fault for a part of the time, from the share ``begin`` (and ``late_s`` seconds) to the share ``end``.

    ``fault`` is one of ``--fault``, or the links that are cut: ``L1`` is the leader's to the first other node, and
    ``12`` that between the first two others. ``how`` is the option of that cut.
    """

    fault: str
    begin: float = 0.0
    end: float = 1.0
    late_s: float = 0.0
    how: str = "drop"


@dataclass(frozen=True, slots=True)
class Experiment:
    """An experiment: its name, the size of the cluster, and what is done to it."""

    name: str
    nodes: int
    title: str
    source: str
    steps: tuple[Step, ...]


_ONE_FOLLOWER = "L2 L3 L4 23 24 34"  # only the links of the first follower remain
EXPERIMENTS: tuple[Experiment, ...] = (
    Experiment(
        "haoc21",
        3,
        "the leader cannot reach one follower; both reach the third node",
        HAOC,
        (Step("L1", how="drop-at-sender"),),
    ),
    Experiment(
        "cloudflare-2020",
        3,
        "the same link, repeatedly cut for 2 s and restored for 2 s",
        CLOUDFLARE,
        (Step("intermittent-partial(mtbf=2s)"),),
    ),
    Experiment(
        "chained",
        5,
        "every node reaches its neighbors only; the leader is in the middle",
        OMNI,
        (Step("L1 L4 13 14 23 24"),),
    ),
    Experiment("quorum-loss", 5, "only the links of one follower remain", OMNI, (Step(_ONE_FOLLOWER),)),
    Experiment(
        "constrained-election",
        5,
        "the leader is cut off; only one follower, whose log is behind, reaches the others",
        OMNI,
        (Step("L1"), Step(_ONE_FOLLOWER, late_s=0.6)),
    ),
    Experiment(
        "howard-abraham-1", 5, "links 1-2, 1-3, 2-3, 2-4 and 3-5 remain, and 3 leads", HOWARD, (Step("L3 13 14 24 34"),)
    ),
    Experiment(
        "howard-abraham-2",
        5,
        "the leader reaches one follower only; all others reach each other",
        HOWARD,
        (Step("L2 L3 L4"),),
    ),
    Experiment("mute-leader", 3, "nothing that the leader sends arrives", ONE_WAY, (Step("mute"),)),
    Experiment("deaf-leader", 3, "the leader receives nothing", ONE_WAY, (Step("deaf"),)),
    Experiment(
        "fail-slow-leader",
        3,
        "300 ms of extra latency on all of the leader's links",
        SLOW,
        (Step("slow-node(delay=300ms,where={leader})"),),
    ),
    Experiment(
        "figure-8",
        5,
        "a leader is cut off, then its successor, and the first comes back (order of Figure 8)",
        RAFT,
        (Step("full-partition", end=0.5), Step("full-partition", begin=0.5)),
    ),
    Experiment(
        "disjoint-majorities",
        5,
        "every node reaches a majority, and each node's majority is different",
        RING,
        (Step("majority-ring"),),
    ),
)


def experiment(name: str) -> Experiment:
    """Return the experiment with this name. Raises InputError with the available names."""
    for known in EXPERIMENTS:
        if known.name == name:
            return known
    raise InputError(f"unknown experiment {name!r} (available: {', '.join(known.name for known in EXPERIMENTS)}, all)")


def why_not(row: Experiment, system: str) -> str | None:
    """Return why an experiment is meaningless on a system, or None if it can be run."""
    return THREE_VOTERS.get(system) if row.nodes > 3 else None


def fault_text(row: Experiment, leader: str, nodes: Sequence[str], start_s: float, stop_s: float) -> str:
    """Return the schedule in the syntax of ``--fault``, for a cluster whose leader is ``leader``."""
    followers = [node for node in nodes if node != leader]
    node_by_letter = dict(zip("L1234", (leader, *followers), strict=False))
    length_s = stop_s - start_s

    faults = []
    for step in row.steps:
        words = step.fault.split()
        # Links are pairs of letters. "L1 23" means leader <-> follower 1, and follower 2 <-> follower 3.
        if all(len(word) == 2 for word in words):
            links = "+".join(f"{node_by_letter[word[0]]}<->{node_by_letter[word[1]]}" for word in words)
            fault = f"cut(links={links},how={step.how})"
        else:
            fault = step.fault.format(leader=leader)

        # The step's begin and end are fractions of the whole time.
        from_s = start_s + step.begin * length_s + step.late_s
        to_s = start_s + step.end * length_s
        faults.append(f"{fault}@{from_s:g}s..{to_s:g}s")
    return ",".join(faults)


@dataclass(frozen=True, slots=True)
class Contender:
    """A version of a system. ``label`` is its name in tables."""

    label: str
    system: str
    server: str | None


@dataclass(frozen=True, slots=True)
class ExperimentResult:
    """One run: its results, or why it could not be set up.

    ``busy_percent`` is the share of its time in which a process on the machine waited for a CPU (the kernel's pressure
    stall information). None if the kernel does not report it.
    """

    scenario: str
    system: str
    round: int
    verdict: str
    measured: Measurements | None
    why: str = ""
    run: str = ""
    busy_percent: float | None = None


def contender(text: str) -> Contender:
    """Parse ``etcd-pre-vote@3.5.30``. Raises InputError if the system is unknown, or its Raft messages are not read."""
    name, has_version, version = text.partition("@")
    if name not in system_names():
        raise unknown("system", name, system_names(), where="raftmon list systems")
    kind = system_kind(name)
    if kind.server is None or not kind.raft_is_read:
        raise InputError(f"--systems {name}: raftmon reads no Raft messages of it, so nothing can be compared")

    if not has_version:
        default_version = resolve(kind.server).spec.partition("@")[2]
        return Contender(f"{name}@{default_version}", name, None)
    return Contender(text, name, f"{kind.server}@{version}")
