"""Runs the attempts of scenarios on affected and control versions in parallel, and counts their results."""

from __future__ import annotations

import datetime
import hashlib
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftmon.adapters.registry import with_servers
from raftmon.driver.scenarios.loader import AFFECTED, CONTROL, AttemptOutcome, Loaded, by_any_name
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, list_runs
from raftmon.driver.trials.pools import side_by_side
from raftmon.driver.trials.worker_process import TookTooLong, kept
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_USAGE, EXIT_VALID
from raftmon.setup.process.limits import START_S


@dataclass(slots=True)
class Side:
    """The attempts on one version; ``options`` are those of the control alone.

    ``said`` has the first sentence of each outcome, and ``folders`` the first run. ``mistakes`` are those of
    ``not_set_up`` that an exception in the scenario's file ended.
    """

    version: str
    options: Mapping[str, Any] = field(default_factory=dict)
    shown: int = 0
    of: int = 0
    not_set_up: int = 0
    seconds: float = 0.0
    sentences: list[str] = field(default_factory=list)
    runs: list[str] = field(default_factory=list)
    said: defaultdict[str, str] = field(default_factory=lambda: defaultdict(str))
    folders: dict[str, str] = field(default_factory=dict)
    mistakes: int = 0

    @property
    def label(self) -> str:
        """Return the version, with the options that only the control has."""
        given = ", ".join(f"{name}={value}" for name, value in self.options.items())
        return f"{self.version} ({given})" if given else self.version

    @property
    def run(self) -> str | None:
        """Return the run to open, one that shows the bug if possible. None if there is none."""
        return next((self.folders[outcome] for outcome in AttemptOutcome if outcome in self.folders), None)

    @property
    def broken_status(self) -> int:
        """Return the exit status if no attempt could be set up."""
        return EXIT_USAGE if self.mistakes else EXIT_UNKNOWN

    def add(self, result: dict[str, Any]) -> None:
        """Count one attempt."""
        self.of += 1
        self.shown += result["outcome"] == AttemptOutcome.SHOWN
        self.not_set_up += result["outcome"] == AttemptOutcome.NOT_SET_UP
        self.mistakes += bool(result.get("mistake"))
        self.seconds += result["seconds"]
        if result["sentence"]:
            self.sentences.append(result["sentence"])
            self.said[result["outcome"]] = self.said[result["outcome"]] or result["sentence"]
        self.runs.append(result["run"])
        if result["run"]:
            self.folders.setdefault(result["outcome"], result["run"])

    def to_json(self) -> dict[str, Any]:
        """Return the counts for ``--json``. ``seconds`` is the mean duration of an attempt."""
        return {
            "version": self.version,
            "options": dict(self.options),
            "shown": self.shown,
            "of": self.of,
            "could_not_be_set_up": self.not_set_up,
            "seconds": round(self.seconds / self.of, 2) if self.of else 0.0,
            "sentences": self.sentences,
            "runs": self.runs,
        }


@dataclass(slots=True)
class Reproduced:
    """The results of a scenario on both sides."""

    scenario: Scenario
    affected: Side
    control: Side | None

    @property
    def exit_status(self) -> int:
        """Return 0 if only the affected version has the bug, 2 (or 64) if no attempt could be set up, else 1."""
        control_silent = self.control is None or not self.control.shown
        if control_silent and (self.affected.shown or not self.affected.of):  # not of: only the control was asked for
            if self.control is not None and self.control.of and self.control.not_set_up == self.control.of:
                return self.control.broken_status
            return EXIT_VALID
        if control_silent and self.affected.not_set_up == self.affected.of:
            return self.affected.broken_status
        return EXIT_INVALID

    def to_json(self) -> dict[str, Any]:
        """Return the results for ``--json``. ``control`` is null if there is no version without the bug."""
        names = (
            "promise",
            "promise_source",
            "needs",
            "fixed_in",
            "fixed_source",
            "status",
            "report",
            "found_with_raftmon",
            "newest_tried",
        )
        return {
            "name": self.scenario.name,
            "affected": self.affected.to_json(),
            "control": self.control.to_json() if self.control else None,
            **{name: getattr(self.scenario, name) for name in names},
        }


def to_reproduce(loaded: Loaded, affected: str | None = None, control: str | None = None) -> Reproduced:
    """Return a scenario without attempts, on these or its default versions. ``control`` may be ``none``."""
    scenario = loaded.scenario
    shown_on = affected or loaded.affected
    options = dict(scenario.control_options)
    if scenario.control_without:
        options["without"] = scenario.control_without
    of_options = shown_on if options else "none"  # the same server, with other settings or fewer steps
    against = control or (scenario.control[0] if scenario.control else of_options)
    return Reproduced(scenario, Side(shown_on), Side(against, options) if against != "none" else None)


Found = Sequence[tuple[Loaded, Reproduced]]


def new_call(found: Found) -> str:
    """Return an identifier for a call of the command: its time, and a digest of the scenarios and versions."""
    return f"{datetime.datetime.now(datetime.UTC):%Y%m%dT%H%M%S.%fZ}-{_digest(found)}"


def call_to_resume(store: Path, found: Found) -> str | None:
    """Return the newest call in the store for the same scenarios and versions, or None."""
    calls = {str(config.get("call")) for config, _ in _attempts(store)}
    return max((call for call in calls if call.endswith(f"-{_digest(found)}")), default=None)


def made_by(call: str, store: Path) -> dict[tuple[str, str, int], dict[str, Any]]:
    """Return the results of a call by scenario, side and seed, without those that could not be set up."""
    done = {}
    for config, attempt in _attempts(store):
        if config.get("call") == call and attempt["outcome"] != AttemptOutcome.NOT_SET_UP:
            side = CONTROL if config["control"] else AFFECTED
            done[str(config["scenario"]), side, int(config["config"]["seed"])] = attempt
    return done


def recorded(store: Path, scenarios: Sequence[Loaded]) -> list[tuple[Loaded, Reproduced]]:
    """Return the recorded results of scenarios on their default versions. Those without attempts are left out."""
    found = {loaded.scenario.name: to_reproduce(loaded) for loaded in scenarios}
    for config, attempt in _attempts(store):
        into = found.get(str(config.get("scenario")))
        side = into and (into.control if config.get("control") else into.affected)
        if side and side.version == config.get("server"):
            side.add(attempt)
    return [(one, found[one.scenario.name]) for one in scenarios if found[one.scenario.name].affected.of]


def _attempts(store: Path) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
    """Yield the configuration and the result of every attempt in a store, oldest first, with present scenario names."""
    known = by_any_name()
    for folder in list_runs(store):
        attempt = (folder.load(RESULTS) or {}).get("scenario")
        if isinstance(attempt, dict):
            config = folder.load(CONFIG) or {}
            name = str(config.get("scenario"))
            yield {**config, "scenario": known[name].scenario.name if name in known else name}, attempt


def _digest(found: Found) -> str:
    versions = [
        ((*loaded.scenario.formerly, loaded.scenario.name)[0], one.affected.version, one.control and one.control.label)
        for loaded, one in found
    ]  # by the first name, for calls that were interrupted under it
    return hashlib.sha256(repr(sorted(versions, key=str)).encode()).hexdigest()[:12]


ATTEMPT_S = 300.0
"""How long one attempt may take before it is ended: *could not be set up*."""

_MOST_SERVERS = 8
"""So many further servers the steps of a scenario may name."""

Outcome = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Attempt:
    """A planned attempt. ``side`` is AFFECTED or CONTROL."""

    loaded: Loaded
    side: str
    version: str
    seed: int

    @property
    def of(self) -> tuple[str, str]:
        """Return the scenario's name and the side. Attempts with the same ones take about the same time."""
        return self.loaded.scenario.name, self.side


def attempts(
    found: Sequence[tuple[Loaded, Reproduced]], repeat: int, seed: int, only: str | None = None
) -> list[Attempt]:
    """Return the attempts in rounds, one on each version, so that an interruption leaves no scenario without any."""
    made = []
    for number in range(repeat):
        for loaded, one in found:
            for name, side in ((AFFECTED, one.affected), (CONTROL, one.control)):
                if side is not None and only in (None, name):
                    made.append(Attempt(loaded, name, side.version, seed + number))
    return made


def play_all(
    wanted: Sequence[Attempt], jobs: int, play: Callable[[Attempt], Outcome], say: Callable[[str], None]
) -> Iterator[tuple[Attempt, Outcome]]:
    """Run every attempt once, up to ``jobs`` at a time, and yield them in the order in which they end (see
    ``side_by_side``).

    Some scenarios require to run alone. An attempt that could not be set up next to others is repeated alone, which is
    reported through ``say``, and the second result counts. It is not repeated if the scenario's file has an error, or
    if another attempt of the same version could not be set up alone either.
    """
    hopeless: set[tuple[str, str]] = set()

    def spoiled(one: Attempt, outcome: Outcome) -> bool:
        again = outcome["outcome"] == AttemptOutcome.NOT_SET_UP and not outcome.get("mistake")
        if again:
            say(f"{one.of[0]} on {one.version} could not be set up beside others: to be made again alone")
        return again

    played = side_by_side(
        wanted,
        lambda: jobs,
        play,
        alone=lambda one: one.loaded.scenario.alone,
        spoiled=spoiled,
        worth=lambda one: (one.of[0], one.version) not in hopeless,
    )
    for one, outcome in played:
        if outcome["outcome"] == AttemptOutcome.NOT_SET_UP:
            hopeless.add((one.of[0], one.version))
        yield one, outcome


def left_s(left: Collection[Attempt], spent_s: Mapping[tuple[str, str], Sequence[float]], jobs: int) -> float | None:
    """Estimate the time for the remaining attempts by those of the same scenario, or all. None before any has ended."""
    known = {of: statistics.fmean(took) for of, took in spent_s.items() if took}
    if not known:
        return None
    usual = statistics.fmean(known.values())
    alone = sum(known.get(one.of, usual) for one in left if one.loaded.scenario.alone)
    beside = sum(known.get(one.of, usual) for one in left if not one.loaded.scenario.alone)
    return alone + beside / jobs


def play_once(one: Attempt, store: Path, call: str) -> Outcome:
    """Make one attempt in its own process. ``call`` is saved in the run's folder (see ``made_by``).

    A server that is missing is installed first, which may take longer than an attempt. Raises RaftmonError, with the
    exit status of the attempt, if raftmon itself failed or refused.
    """
    scenario = one.loaded.scenario
    with_servers(scenario.system, one.loaded.server(one.version), {})
    limit_s = ATTEMPT_S + max(0.0, scenario.start_timeout_s - START_S)
    began_s = time.time()
    order = {
        "where": one.loaded.where,
        "version": one.version,
        "seed": f"{one.seed}",
        "store": str(store),
        "control": one.side == CONTROL,
        "start_s": scenario.start_timeout_s,
        "call": call,
        "began_s": began_s,
    }
    with kept("raftmon.driver.scenarios.worker") as process:
        try:
            outcome = process.ask(order, limit_s)
            for _ in range(_MOST_SERVERS):
                if not (missing := outcome.get("missing")):
                    break
                resolve(missing)  # a server that the steps name, which a sandbox cannot fetch
                outcome = process.ask(order, limit_s)
            return outcome
        except TookTooLong as error:
            return not_set_up(str(error), began_s)


def play_on(version: str, loaded: Loaded, repeat: int, store: Path, say: Callable[[str], None]) -> Side:
    """Run the attempts on one version in turn. ``say`` is called for each. Raises as ``play_once`` does."""
    found = to_reproduce(loaded, version, "none")
    call = new_call([(loaded, found)])
    for number, one in enumerate(attempts([(loaded, found)], repeat, 1), 1):
        outcome = play_once(one, store, call)
        found.affected.add(outcome)
        say(f"{version} {number} of {repeat}: {outcome['outcome']} ({outcome['seconds']:.1f} s)")
    return found.affected


def not_set_up(why: str, began_s: float) -> Outcome:
    """Return the result of an attempt that could not be set up. ``began_s`` is UNIX time."""
    now_s = time.time()
    return {
        "outcome": AttemptOutcome.NOT_SET_UP,
        "sentence": why,
        "seconds": now_s - began_s,
        "run": "",
        "began_s": began_s,
        "ended_s": now_s,
    }
