"""Plans the attempts of scenarios on affected and control versions, and counts their results."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from raftmon.driver.scenarios.loader import AFFECTED, CONTROL, AttemptOutcome, LoadedScenario, by_any_name
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import list_runs
from raftmon.driver.tools.trials.ledger import Entry
from raftmon.driver.tools.trials.repeats import Policy, Repeats
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.scenario_attempt import (
    Attempt,
    make_cell,
    plan_attempt,
    read_attempt,
    summarize_attempt,
)
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.driver.tools.trials.worker import Say
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_USAGE, EXIT_VALID


@dataclass(slots=True)
class VersionResult:
    """The attempts on one version; ``options`` are those of the control alone.

    ``descriptions`` has the first sentence of each outcome, and ``folders`` the first run. ``mistakes`` are those of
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
    descriptions: defaultdict[str, str] = field(default_factory=lambda: defaultdict(str))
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

    def add(self, row: RunRow) -> None:
        """Count an attempt to reproduce the bug, and keep its description and its run's folder."""
        outcome = row.verdict
        self.of += 1  # the total, as in "shown 3 of 5"
        self.seconds += row.seconds or 0.0
        if outcome == AttemptOutcome.SHOWN:
            self.shown += 1
        elif outcome == AttemptOutcome.NOT_SET_UP:
            self.not_set_up += 1
        if read_attempt(row).mistake:
            self.mistakes += 1

        description = row.sentence
        if description:
            self.sentences.append(description)
        self.runs.append(row.path or "")

        # The first description and the first folder of each outcome serve as its example.
        if description and not self.descriptions[outcome]:
            self.descriptions[outcome] = description
        if row.path:
            self.folders.setdefault(outcome, row.path)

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


def name_call(reproductions: Reproductions) -> str:
    """Return a short hash of the scenarios and their versions. It names a call's ledger, and is saved in its runs."""
    versions = []
    for loaded, result in reproductions:
        # The oldest name is used, so that a call can be resumed after a scenario was renamed.
        former_names = loaded.scenario.formerly
        oldest_name = former_names[0] if former_names else loaded.scenario.name
        control_label = result.control.label if result.control else None
        versions.append((oldest_name, result.affected.version, control_label))
    return hashlib.sha256(repr(sorted(versions, key=str)).encode()).hexdigest()[:12]


def plan_attempts(reproductions: Reproductions, repeat: int, seed: int, only: str | None = None) -> list[Attempt]:
    """Plan ``repeat`` attempts of each scenario on its affected version and its control, or ``only`` on one of them.

    The attempts are ordered in rounds, so that an interruption leaves no scenario without any.
    """
    call = name_call(reproductions)
    planned: list[Attempt] = []
    for round_seed in range(seed, seed + repeat):
        for loaded, result in reproductions:
            for side_name, side in ((AFFECTED, result.affected), (CONTROL, result.control)):
                if side is not None and only in (None, side_name):
                    planned.append(plan_attempt(loaded, side.version, round_seed, side=side_name, call=call))
    return planned


def play_on(version: str, loaded: LoadedScenario, repeat: int, pool: TrialPool, say: Say) -> VersionResult:
    """Make ``repeat`` attempts on one version. ``say`` is called for each. Raises RaftmonError if raftmon fails."""
    result = to_reproduce(loaded, affected=version, control="none")
    for number, (_, row) in enumerate(pool.map(plan_attempts([(loaded, result)], repeat, seed=1)), 1):
        if row.exit_status:
            raise row.to_error()
        result.affected.add(row)
        say(f"{version} {number} of {repeat}: {row.verdict} ({row.seconds:.1f} s)")
    return result.affected


def read_recorded_results(
    store: Path, scenarios: Sequence[LoadedScenario]
) -> list[tuple[LoadedScenario, ScenarioResult]]:
    """Return the recorded results of scenarios on their default versions. Those without attempts are left out."""
    results = {loaded.scenario.name: to_reproduce(loaded) for loaded in scenarios}
    for _, (cell, row) in read_recorded_attempts(store):
        result = results.get(cell.workload)
        if result is None:
            continue
        side = result.control if cell.fault == CONTROL else result.affected
        if side is not None and side.version == cell.system:
            side.add(row)

    attempted = [loaded for loaded in scenarios if results[loaded.scenario.name].affected.of > 0]
    return [(loaded, results[loaded.scenario.name]) for loaded in attempted]


def read_recorded_attempts(store: Path) -> Iterator[tuple[str, Entry]]:
    """Yield the call and the entry of every attempt whose run is in a store, oldest first."""
    known = by_any_name()
    for folder in list_runs(store):
        recording = Recording(folder)
        if recording.results.scenario is None:
            continue
        config = recording.config
        name = config.scenario or ""
        if name in known:  # the scenario may have been renamed since
            name = known[name].scenario.name
        cell = make_cell(name, config.release or "", CONTROL if config.control else AFFECTED, config.settings.seed)
        row = summarize_attempt(recording.results.scenario, config.settings.peers)
        yield config.call or "", Entry(cell, replace(row, path=str(folder.path)))
