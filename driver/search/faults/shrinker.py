"""Shrinks a failing run to a scenario: removes and simplifies parts, and replaces times by messages.

``Oracle`` decides whether a smaller run still fails. The time is limited by a budget in minutes.
"""

from __future__ import annotations

import contextlib
import functools
import sqlite3
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.run.faults.schedule import PlannedFault, fault_text, schedule_text
from raftmon.driver.run.plan import make_plan
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.scenarios.runner import play_on
from raftmon.driver.scenarios.scenario import as_name, in_short, scenario_source
from raftmon.driver.storage.atomic_write import written_whole
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.driver.trials.ddmin import minimise
from raftmon.driver.trials.oracle import Oracle, failing_checkers
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.raft.message import STEADY_KINDS
from raftmon.setup.binaries.servers import spec_of
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.registry import is_file, seen_from


def server_spec(config: RunConfig) -> str:
    """Return ``nats@2.9.10`` for a server in the cache, otherwise its path or the system's name."""
    if config.server is None:
        return str(config.options.get("server", config.system_name))
    return spec_of(config.server)


def steps_of(config: RunConfig, faults: Sequence[PlannedFault]) -> list[str]:
    """Return a description of the run, one line each: the clients' work, each rule, and each fault."""
    keys = f" on {config.keys} key{'s' if config.keys > 1 else ''}" if config.workload == "register" else ""
    work = f"{config.clients} clients do {config.workload}{keys} for {config.duration_s:g} s"
    return [work, *config.rules, *map(fault_text, faults)]


def scenario_text(
    config: RunConfig,
    faults: Sequence[PlannedFault],
    checkers: Sequence[str],
    seen: str,
    of: str,
    folder: Path | None = None,
) -> str:
    """Return the text of a scenario file in ``folder``. Paths of the user's files are relative to it.

    The run must fail with *invalid* from one of ``checkers``. ``seen`` is their message, and ``of`` the original run.
    Raises InputError if a scenario file cannot express the run.
    """
    if config.topology != "simple" or config.link_latency_ms or config.link_loss_percent:
        raise InputError("what is left needs a topology, which a scenario file has no word for")
    way = functools.partial(seen_from, folder or Path.cwd())
    schedule = schedule_text([replace(fault, name=way(fault.name)) for fault in faults])
    play = (
        *(f"stage.monitor.add({rule!r})" for rule in config.rules),
        f"stage.work_under({schedule!r}, {', '.join(_work(config))})",
        f"return stage.broken({', '.join(map(repr, checkers))})",
    )
    return scenario_source(f"Shrunk from {of}.", _fields(config, faults, seen, way), play)


def _fields(
    config: RunConfig, faults: Sequence[PlannedFault], seen: str, way: Callable[[str], str]
) -> Iterator[tuple[str, Any]]:
    seen = seen.removeprefix("invalid: ")
    names = tuple(f"n{number}" for number in range(1, config.nodes + 1))
    kinds = [fault_kind(fault.name, names) for fault in faults]
    spec = server_spec(config)
    yield "name", as_name(f"{spec.rsplit('/', 1)[-1]}-{config.workload}")
    yield "system", way(config.system)
    yield "title", in_short(seen, 100)
    yield "seen", in_short(seen)
    yield "needs", ", ".join(way(fault.name) for fault in faults) or "no fault"
    if not is_file(config.system) or spec != config.system_name:  # a system of one's own has no versions
        yield "affected", (spec,)
    yield "workload", way(config.workload)
    if config.codecs:
        yield "codecs", tuple(map(way, config.codecs))
    if config.scripts:
        yield "rules", tuple(map(way, config.scripts))
    if config.rule_options:
        yield "rule_options", config.rule_options
    for name in ("client_hosts", "start_timeout_s", "nodes"):
        if (value := getattr(config, name)) != getattr(RunConfig(), name):
            yield name, value
    for name in ("disks", "client_traffic"):
        if any(getattr(kind, name) for kind in kinds):
            yield name, True
    if spares := sum(kind.spares for kind in kinds):
        yield "spares", spares
    options = {name: value for name, value in config.options.items() if name != "server"}
    if config.server_flags:
        options["server_flags"] = list(config.server_flags)
    if options:
        yield "options", options


def _work(config: RunConfig) -> Iterator[str]:
    plain = RunConfig()
    yield f"{config.duration_s:g}"
    yield f"clients={config.clients}"
    for name in ("rate", "pin", "op_timeout_s"):
        if (value := getattr(config, name)) != getattr(plain, name):
            yield f"{name}={value!r}"
    yield from (f"{name}={value!r}" for name, value in config.workload_parameters().items())


_BEFORE_NS = 2_000_000_000
_MOST = 3
_COUNT = "SELECT count(*) FROM messages WHERE kind = ? AND time_ns BETWEEN ? AND ?"


def triggered(folder: RunFolder, fault: PlannedFault, row: Mapping[str, Any]) -> Iterator[PlannedFault]:
    """Yield variants of a fault that wait for a message instead of a time, at most three.

    The messages are the newest rare ones of the 2 s before the fault, and then the newest one of any kind. ``row`` is
    the fault's row in the results of the run in ``folder``.
    """
    for kind, source, target, _nth in _before(folder, row, 0) if fault.when is None else ():
        yield _waiting(fault, f"{source}->{target} {kind}")


def counted(folder: RunFolder, fault: PlannedFault, row: Mapping[str, Any], began_ns: int) -> PlannedFault | None:
    """Return the fault with a trigger: the message that preceded it, counted from the first operation.

    This is the newest rare message of the last 2 s, or else an append. It may be on any link, because another node may
    be the leader next time. Returns None if there was no message.
    """
    found = ((kind, nth) for kind, _source, _target, nth in _before(folder, row, began_ns) if nth)
    kind, nth = next(found, ("", 0))
    return _waiting(fault, kind + (f" nth {nth}" if nth > 1 else "")) if nth else None


def _waiting(fault: PlannedFault, when: str) -> PlannedFault:
    return replace(fault, start_s=0.0, stop_s=fault.stop_s - fault.start_s, when=when)


def _before(folder: RunFolder, row: Mapping[str, Any], began_ns: int) -> list[tuple[str, str, str, int]]:
    """Return (kind, source, target) of messages before a fault, and how many of the kind passed since ``began_ns``."""
    rare = (
        "SELECT kind, source, target FROM messages WHERE time_ns BETWEEN ?1 - ?2 AND ?1 AND source IS NOT NULL "
        "AND target IS NOT NULL AND {} GROUP BY kind, source, target ORDER BY max(time_ns) DESC LIMIT ?3"
    )
    marks = ", ".join(f"'{kind}'" for kind in STEADY_KINDS)
    start_ns = row.get("start_ns")
    if start_ns is None:
        return []
    try:
        with contextlib.closing(open_store(folder.path / "messages.sqlite")) as record:
            found = record.execute(rare.format(f"kind NOT IN ({marks})"), (start_ns, _BEFORE_NS, _MOST - 1)).fetchall()
            found += record.execute(rare.format("TRUE"), (start_ns, _BEFORE_NS, 1)).fetchall()
            return [(*one, record.execute(_COUNT, (one[0], began_ns, start_ns)).fetchone()[0]) for one in found]
    except (RaftmonError, sqlite3.Error):
        return []


Change = Callable[[RunConfig], dict[str, Any]]

LEAST_S = 1.0
"""The minimum duration of a run, in seconds."""
TAIL_S = 1.0
_LEAD_S = 0.5


def with_faults(config: RunConfig, faults: Sequence[PlannedFault]) -> RunConfig:
    """Return the configuration with these faults and no others."""
    return replace(config, faults=schedule_text(faults))


def squeezed(faults: Sequence[PlannedFault]) -> tuple[list[PlannedFault], float]:
    """Return the same faults as early as possible, at most 0.5 s apart, and the duration that the run needs (s)."""
    moved, shift, end_s = list(faults), 0.0, 0.0
    timed = (number for number, fault in enumerate(faults) if fault.when is None)
    for number in sorted(timed, key=lambda number: faults[number].start_s):
        fault = faults[number]
        gap_s = fault.start_s - shift - end_s
        if gap_s > _LEAD_S:
            shift += gap_s - _LEAD_S
        lasting_s = fault.stop_s - fault.start_s
        start_s = max(fault.start_s - shift, 0.0)
        moved[number] = replace(fault, start_s=start_s, stop_s=start_s + lasting_s)
        end_s = max(end_s, start_s + lasting_s)
    waits = max((fault.stop_s for fault in faults if fault.when is not None), default=0.0)
    return moved, max(LEAST_S, end_s + TAIL_S, waits + 3 * TAIL_S if waits else 0.0)


def _change(**fields: Any) -> Change:
    return lambda config: {name: value for name, value in fields.items() if getattr(config, name) != value}


def _fewer(field: str, least: int | None = None) -> Change:
    """Return a change that sets ``field`` to ``least``, or halves it if there is no ``least``."""

    def fewer(config: RunConfig) -> dict[str, Any]:
        now = getattr(config, field)
        value = now // 2 if least is None else least
        return {field: value} if 0 < value < now else {}

    return fewer


def _shorter(config: RunConfig) -> dict[str, Any]:
    if config.faults != "none" or config.duration_s <= LEAST_S:
        return {}
    return {"duration_s": max(LEAST_S, round(config.duration_s / 2, 1))}


REDUCTIONS: tuple[tuple[str, Change], ...] = (
    ("half as long", _shorter),
    ("one client host", _change(client_hosts=1)),
    ("without link latency, jitter and loss", _change(link_latency_ms=0.0, link_jitter_ms=0.0, link_loss_percent=0.0)),
    ("all hosts on one switch", _change(topology="simple")),
    ("without rules files", _change(scripts=(), rule_options=())),
    ("clients spread over all nodes", _change(pin=None)),
    ("as fast as answers come", _change(rate=None, arrival="uniform")),
    ("with the workload's own options", _change(workload_options=())),
    ("three nodes", _fewer("nodes", 3)),
    ("two clients", _fewer("clients", 2)),
    ("half the clients", _fewer("clients")),
    ("one key", _fewer("keys", 1)),
    ("half the keys", _fewer("keys")),
)
"""(description, change) in the order in which they are tried. A change is repeated as long as the run still fails. It
returns the fields that make the configuration smaller. There are none if it does not apply."""


@dataclass(slots=True)
class Shrunk:
    """The result. ``path`` is the scenario file, and ``steps`` describes its lines.

    The scenario failed in ``fails`` of ``of`` runs. ``curve`` has (description, failures, trials) for each prefix of
    the schedule. ``runs`` counts all runs. ``why_not`` is the reason if there is no scenario, or None.
    """

    path: str | None = None
    steps: list[str] = field(default_factory=list)
    fails: int = 0
    of: int = 0
    curve: list[tuple[str, int, int]] = field(default_factory=list)
    runs: int = 0
    seconds: float = 0.0
    checkers: list[str] = field(default_factory=list)
    why_not: str | None = None

    def to_json(self) -> dict[str, Any]:
        """Return the fields for ``--json``."""
        return {**asdict(self), "curve": [{"prefix": what, "fails": m, "of": n} for what, m, n in self.curve]}


class OutOfTime(Exception):
    """The time is over. The smallest run so far is the result."""


def recorded_faults(config: RunConfig, results: dict[str, Any]) -> list[tuple[PlannedFault, dict[str, Any]]]:
    """Return the faults that took place, each with its row in the results. Second 0 is the first operation."""
    found = []
    began_ns = results.get("began_ns")
    for row in results.get("faults") or []:
        if not row.get("did") or row.get("start_ns") is None or began_ns is None:
            continue
        start_s = max(0.0, (row["start_ns"] - began_ns) / 1e9)
        stop_s = config.duration_s if row.get("stop_ns") is None else (row["stop_ns"] - began_ns) / 1e9
        name, options = row["name"], dict(row["options"])
        nodes = row.get("nodes") or []
        if len(nodes) == 1:
            name = name.removesuffix("-one") + f"-{nodes[0]}" if name.endswith("-one") else name
            options = {key: nodes[0] if value in ("one", "follower") else value for key, value in options.items()}
        if row.get("when"):
            start_s, stop_s = 0.0, stop_s - start_s
        stop_s = max(min(stop_s, config.duration_s), start_s + 0.05)
        found.append((PlannedFault(name, round(start_s, 3), round(stop_s, 3), options, row.get("when")), row))
    return found


def shrink(
    folder: RunFolder, config: RunConfig, *, target: Path, minutes: float, trials: int, oracle: Oracle
) -> Shrunk:
    """Shrink a run, write the scenario, and run it ``trials`` times. Raises InputError if the run is not *invalid*."""
    results = folder.load(RESULTS) or {}
    wanted = failing_checkers(results)
    if not wanted:
        raise InputError(f"{folder.path} is {results.get('valid', 'no run')}: only a run that is invalid can be shrunk")
    began_s = time.monotonic()
    found = Shrunk(checkers=sorted(wanted))
    oracle.wanted = wanted
    config = replace(config, name=None)
    recorded = recorded_faults(config, results)
    smallest = _Smallest(config, [fault for fault, _ in recorded], oracle, began_s + minutes * 60)
    try:
        if not oracle.fails(config, "the run as it was"):
            found.why_not = "it does not fail again: of its repeats too few were invalid"
            return found
        smallest.shrink(folder, [row for _, row in recorded])
    except OutOfTime:
        oracle.say(f"the {minutes:g} minutes are over: the smallest that was found so far is taken")
    finally:
        found.runs, found.seconds = oracle.runs, round(time.monotonic() - began_s, 1)
    config, kept = smallest.config, smallest.faults
    seen = next(one["sentence"] for one in results["checkers"].values() if one["checker"] in wanted)
    found.steps = steps_of(config, kept)
    try:
        text = scenario_text(config, kept, found.checkers, seen, str(folder.path), target.parent)
    except InputError as error:
        found.why_not = str(error)
        return found
    target.parent.mkdir(parents=True, exist_ok=True)
    with written_whole(target) as partial:
        partial.write_text(text)
    found.path = str(target)
    oracle.say(f"written to {target}: played {trials} times")
    side = play_on(server_spec(config), load_scenario(str(target)), trials, oracle.store, oracle.say)
    found.fails, found.of = side.shown, side.of
    for prefix in range(len(kept)):
        fails = oracle.repeats(with_faults(config, kept[:prefix]), trials).shown
        found.curve.append((_named(kept[:prefix]), fails, trials))
    found.curve.append((_named(kept), found.fails, found.of))
    found.runs = oracle.runs + found.of
    return found


@dataclass(slots=True)
class _Smallest:
    """The smallest run so far that fails: its configuration, and its faults. ``deadline_s`` is CLOCK_MONOTONIC."""

    config: RunConfig
    faults: list[PlannedFault]
    oracle: Oracle
    deadline_s: float

    def take(self, what: str, faults: Sequence[PlannedFault] | None = None, **changed: Any) -> bool:
        """Take a run with these faults and changed fields if it is possible and still fails, and return whether."""
        if time.monotonic() > self.deadline_s:
            raise OutOfTime
        try:
            config = replace(self.config if faults is None else with_faults(self.config, faults), **changed)
            make_plan(config)
        except InputError:
            return False
        if failed := self.oracle.fails(config, what):
            self.config, self.faults = config, self.faults if faults is None else list(faults)
        return failed

    def shrink(self, folder: RunFolder, rows: Sequence[Mapping[str, Any]]) -> None:
        """Remove and simplify parts while the run fails. ``rows`` are those of the faults in the original results."""
        recorded = self.faults
        if recorded and not self.take("its faults as they were done", recorded):
            return  # only the original plan fails, so keep it

        def without(part: list[int]) -> list[int] | None:
            faults = [recorded[number] for number in part]
            return part if self.take(f"with {_named(faults)}", faults) else None

        kept = minimise(range(len(recorded)), without)
        minimise(
            self.config.rules, lambda part: part if self.take(f"with {len(part)} rules", rules=tuple(part)) else None
        )
        early, duration_s = squeezed(self.faults)
        if kept and duration_s < self.config.duration_s:
            self.take(f"its faults early, in {duration_s:g} s", early, duration_s=duration_s)
        for what, change in REDUCTIONS:
            while (changed := change(self.config)) and self.take(what, **changed):
                pass
        for number, row in enumerate(kept):  # replace the time of each fault by a message
            for waiting in triggered(folder, self.faults[number], rows[row]):
                tried = [*self.faults[:number], waiting, *self.faults[number + 1 :]]
                if self.take(f"{waiting.name} when {waiting.when}", tried):
                    break


def _named(faults: Sequence[PlannedFault]) -> str:
    return ", ".join(fault.name for fault in faults) or "no fault"
