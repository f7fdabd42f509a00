"""Runs the attempts of scenarios on affected and control versions in parallel, and counts their results."""

from __future__ import annotations

import datetime
import hashlib
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, cast

import msgspec

from raftmon.adapters.registry import with_servers
from raftmon.driver.scenarios.loader import AFFECTED, CONTROL, AttemptOutcome, LoadedScenario, by_any_name
from raftmon.driver.scenarios.records import AttemptRequest, AttemptResult, ExperimentSettings
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.storage.older_runs.config import read_peers
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, list_runs
from raftmon.driver.trials.repeats import Policy, Repeats
from raftmon.driver.trials.scheduling import side_by_side
from raftmon.driver.trials.worker_process import TookTooLong, kept
from raftmon.setup.binaries.libfuse import provide_libfuse
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_USAGE, EXIT_VALID
from raftmon.setup.process.limits import START_S
from raftmon.setup.util.mechanisms import Peers


@dataclass(slots=True)
class VersionResult:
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
    def repeats(self) -> Repeats:
        """Return how often the bug showed, and how often it did not."""
        return Repeats(self.shown, self.of - self.shown)

    @property
    def has_bug(self) -> bool:
        """Whether the attempts prove the bug. One is enough, because most bugs depend on a race."""
        return Policy.AT_LEAST_ONCE.accepts(self.repeats)

    @property
    def was_never_set_up(self) -> bool:
        """Whether there were attempts, and none of them could be set up."""
        return self.of > 0 and self.not_set_up == self.of

    @property
    def broken_status(self) -> int:
        """Return the exit status if no attempt could be set up."""
        return EXIT_USAGE if self.mistakes else EXIT_UNKNOWN

    def add(self, result: AttemptResult) -> None:
        """Count an attempt to reproduce the bug, and keep its description and its run's folder."""
        outcome = result["outcome"]
        self.of += 1  # the total, as in "shown 3 of 5"
        self.seconds += result["seconds"]
        if outcome == AttemptOutcome.SHOWN:
            self.shown += 1
        elif outcome == AttemptOutcome.NOT_SET_UP:
            self.not_set_up += 1
        if result.get("mistake"):  # an exception in the scenario's own file
            self.mistakes += 1

        description = result["sentence"]
        if description:
            self.sentences.append(description)
        self.runs.append(result["run"])

        # The first description and the first folder of each outcome serve as its example.
        if description and not self.said[outcome]:
            self.said[outcome] = description
        if result["run"]:
            self.folders.setdefault(outcome, result["run"])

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
class ScenarioResult:
    """The results of a scenario on both sides."""

    scenario: Scenario
    affected: VersionResult
    control: VersionResult | None

    @property
    def exit_status(self) -> int:
        """Return 0 if only the affected version has the bug, 2 (or 64) if no attempt could be set up, else 1."""
        affected = self.affected
        control = self.control
        if control is not None and control.has_bug:
            return EXIT_INVALID

        was_affected_tried = affected.of > 0  # the user may request only the control
        if was_affected_tried and not affected.has_bug:
            return affected.broken_status if affected.was_never_set_up else EXIT_INVALID
        if control is not None and control.was_never_set_up:
            return control.broken_status
        return EXIT_VALID

    def to_json(self) -> dict[str, Any]:
        """Return the results for ``--json``. ``control`` is null if there is no version without the bug."""
        scenario_fields = (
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
            **{name: getattr(self.scenario, name) for name in scenario_fields},
        }


def to_reproduce(loaded: LoadedScenario, affected: str | None = None, control: str | None = None) -> ScenarioResult:
    """Choose the two versions on which a scenario runs, and return an empty result for them.

    The ``affected`` version should show the bug, and the ``control`` should not. Both default to those that the
    scenario declares. With ``control="none"`` there is no control.
    """
    scenario = loaded.scenario
    affected_version = affected or loaded.affected
    control_options = dict(scenario.control_options)
    if scenario.control_without:
        control_options["without"] = scenario.control_without

    if control:
        control_version = control
    elif scenario.control:
        control_version = scenario.control[0]
    elif control_options:
        control_version = affected_version  # the same server, with other settings or fewer steps
    else:
        control_version = "none"

    control_side = None if control_version == "none" else VersionResult(control_version, control_options)
    return ScenarioResult(scenario, VersionResult(affected_version), control_side)


Reproductions = Sequence[tuple[LoadedScenario, ScenarioResult]]


def new_call(reproductions: Reproductions) -> str:
    """Return an identifier for a call of the command: its time, and a digest of the scenarios and versions."""
    return f"{datetime.datetime.now(datetime.UTC):%Y%m%dT%H%M%S.%fZ}-{_digest(reproductions)}"


def call_to_resume(store: Path, reproductions: Reproductions) -> str | None:
    """Return the newest call in the store for the same scenarios and versions, or None."""
    calls = {str(config.get("call")) for config, _ in _read_attempts(store)}
    return max((call for call in calls if call.endswith(f"-{_digest(reproductions)}")), default=None)


def read_call_results(call: str, store: Path) -> dict[tuple[str, str, int], AttemptResult]:
    """Return the stored attempts of one call of the command, without those that could not be set up.

    The keys are (name of the scenario, AFFECTED or CONTROL, seed).
    """
    results = {}
    for config, attempt in _read_attempts(store):
        if config.get("call") == call and attempt["outcome"] != AttemptOutcome.NOT_SET_UP:
            side = CONTROL if config["control"] else AFFECTED
            results[str(config["scenario"]), side, int(config["config"]["seed"])] = attempt
    return results


def read_call_peers(call: str, store: Path) -> dict[str, Peers]:
    """Return the kind of kill with which one call of the command has played each scenario, by its name."""
    configs = (config for config, _ in _read_attempts(store) if config.get("call") == call)
    return {config["scenario"]: read_peers(config["config"]) for config in configs}


def read_recorded_results(
    store: Path, scenarios: Sequence[LoadedScenario]
) -> list[tuple[LoadedScenario, ScenarioResult]]:
    """Return the recorded results of scenarios on their default versions. Those without attempts are left out."""
    results = {loaded.scenario.name: to_reproduce(loaded) for loaded in scenarios}
    for config, attempt in _read_attempts(store):
        result = results.get(str(config.get("scenario")))
        if result is None:
            continue
        side = result.control if config.get("control") else result.affected
        if side is not None and side.version == config.get("server"):
            side.add(attempt)

    attempted = [loaded for loaded in scenarios if results[loaded.scenario.name].affected.of > 0]
    return [(loaded, results[loaded.scenario.name]) for loaded in attempted]


def _read_attempts(store: Path) -> Iterator[tuple[dict[str, Any], AttemptResult]]:
    """Yield the configuration and the result of every attempt in a store, oldest first, with present scenario names."""
    known = by_any_name()
    for folder in list_runs(store):
        attempt = Recording(folder).results.scenario
        if attempt is not None:
            config = folder.load(CONFIG) or {}
            # The scenario may have been renamed since the attempt was stored.
            name = str(config.get("scenario"))
            present_name = known[name].scenario.name if name in known else name
            yield {**config, "scenario": present_name}, cast(AttemptResult, msgspec.to_builtins(attempt))


def _digest(reproductions: Reproductions) -> str:
    """Return a short hash of the scenarios and their versions."""
    versions = []
    for loaded, result in reproductions:
        # The oldest name is used, so that a call can be resumed after a scenario was renamed.
        former_names = loaded.scenario.formerly
        oldest_name = former_names[0] if former_names else loaded.scenario.name
        control_label = result.control.label if result.control else None
        versions.append((oldest_name, result.affected.version, control_label))
    return hashlib.sha256(repr(sorted(versions, key=str)).encode()).hexdigest()[:12]


ATTEMPT_S = 300.0
"""How long one attempt may take before it is ended: *could not be set up*."""

_MOST_SERVERS = 8
"""The number of additional servers that the steps of a scenario may name."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """A planned attempt. ``side`` is AFFECTED or CONTROL. ``experiment`` is set for a published experiment."""

    loaded: LoadedScenario
    side: str
    version: str
    seed: int
    experiment: ExperimentSettings | None = None

    @property
    def server(self) -> str | None:
        """Return the specification of the server, or None for the system's default."""
        return self.experiment.server if self.experiment else self.loaded.server(self.version)

    @property
    def time_limit_s(self) -> float:
        """Return how long the attempt may take, including a slow start and the length of an experiment."""
        extra_start_s = max(0.0, self.loaded.scenario.start_timeout_s - START_S)
        limit_s = ATTEMPT_S + extra_start_s
        if self.experiment is not None:
            limit_s += self.experiment.cut_s + self.experiment.after_s
        return limit_s

    @property
    def scenario_and_side(self) -> tuple[str, str]:
        """Return the scenario's name and the side. Attempts with the same ones take about the same time."""
        return self.loaded.scenario.name, self.side


def attempts(
    reproductions: Sequence[tuple[LoadedScenario, ScenarioResult]], repeat: int, seed: int, only: str | None = None
) -> list[Attempt]:
    """Plan ``repeat`` attempts of each scenario on its affected version and its control, or ``only`` on one of them.

    The attempts are ordered in rounds, so that an interruption leaves no scenario without any.
    """
    planned = []
    for round_number in range(repeat):
        for loaded, result in reproductions:
            for side_name, side in ((AFFECTED, result.affected), (CONTROL, result.control)):
                if side is not None and only in (None, side_name):
                    planned.append(Attempt(loaded, side_name, side.version, seed + round_number))
    return planned


def play_all(
    wanted: Iterable[Attempt], jobs: int, play: Callable[[Attempt], AttemptResult], say: Callable[[str], None]
) -> Iterator[tuple[Attempt, AttemptResult]]:
    """Run every attempt once, up to ``jobs`` at a time, and yield them in the order in which they end.

    Some scenarios require to run alone. An attempt that could not be set up next to others is repeated alone, which is
    reported through ``say``, and the second result counts. It is not repeated if the scenario's file has an error, or
    if another attempt of the same version could not be set up alone either.
    """
    hopeless: set[tuple[str, str]] = set()  # (scenario, version) for which a retry is pointless

    def needs_retry_alone(attempt: Attempt, outcome: AttemptResult) -> bool:
        """Whether the load of parallel attempts may have broken this one. If so, announce its retry."""
        is_retried = outcome["outcome"] == AttemptOutcome.NOT_SET_UP and not outcome.get("mistake")
        if is_retried:
            name = attempt.loaded.scenario.name
            say(f"{name} on {attempt.version} could not be set up in parallel: it will be retried alone")
        return is_retried

    results = side_by_side(
        wanted,
        lambda: jobs,
        play,
        alone=lambda attempt: attempt.loaded.scenario.alone,
        spoiled=needs_retry_alone,
        worth=lambda attempt: (attempt.loaded.scenario.name, attempt.version) not in hopeless,
    )

    for attempt, outcome in results:
        if outcome["outcome"] == AttemptOutcome.NOT_SET_UP:
            hopeless.add((attempt.loaded.scenario.name, attempt.version))
        yield attempt, outcome


def left_s(left: Collection[Attempt], spent_s: Mapping[tuple[str, str], Sequence[float]], jobs: int) -> float | None:
    """Estimate the seconds that the attempts in ``left`` will take, ``jobs`` at a time. None before any has ended.

    ``spent_s`` has the durations of finished attempts. A scenario without any is assumed to take the average time.
    """
    mean_s = {key: statistics.fmean(durations) for key, durations in spent_s.items() if durations}
    if not mean_s:
        return None

    default_s = statistics.fmean(mean_s.values())
    serial_s = 0.0
    parallel_s = 0.0
    for attempt in left:
        expected_s = mean_s.get(attempt.scenario_and_side, default_s)
        if attempt.loaded.scenario.alone:
            serial_s += expected_s
        else:
            parallel_s += expected_s
    return serial_s + parallel_s / jobs


def play_once(attempt: Attempt, store: Path, call: str) -> AttemptResult:
    """Make one attempt in its own process. ``call`` is saved in the run's folder (see ``read_call_results``).

    A server that is missing is installed first, which may take longer than an attempt. Raises RaftmonError, with the
    exit status of the attempt, if raftmon itself failed or refused.
    """
    scenario = attempt.loaded.scenario
    with_servers(scenario.system, attempt.server, {})  # installs them here, because the sandbox has no network
    if scenario.disks:
        provide_libfuse()
    request = AttemptRequest(
        where=attempt.loaded.where,
        version=attempt.version,
        server=attempt.server,
        seed=str(attempt.seed),
        store=str(store),
        is_control=attempt.side == CONTROL,
        start_timeout_s=scenario.start_timeout_s,
        call=call,
        began_s=time.time(),
        experiment=attempt.experiment,
        peers=attempt.loaded.peers,
    )

    with kept("raftmon.driver.scenarios.worker") as process:
        try:
            result = process.ask(request, attempt.time_limit_s)
            # The steps may need further servers. Install each that the worker misses, and start over.
            for _ in range(_MOST_SERVERS):
                missing_server = result.get("missing")
                if not missing_server:
                    break
                resolve(missing_server)
                result = process.ask(request, attempt.time_limit_s)
        except TookTooLong as error:
            return not_set_up(str(error), request.began_s)
    return cast(AttemptResult, result)


def play_on(
    version: str, loaded: LoadedScenario, repeat: int, store: Path, say: Callable[[str], None]
) -> VersionResult:
    """Run the attempts on one version in turn. ``say`` is called for each. Raises as ``play_once`` does."""
    result = to_reproduce(loaded, affected=version, control="none")
    reproductions = [(loaded, result)]
    call = new_call(reproductions)
    for number, attempt in enumerate(attempts(reproductions, repeat, seed=1), start=1):
        outcome = play_once(attempt, store, call)
        result.affected.add(outcome)
        say(f"{version} {number} of {repeat}: {outcome['outcome']} ({outcome['seconds']:.1f} s)")
    return result.affected


def not_set_up(why: str, began_s: float) -> AttemptResult:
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
