"""Runs scenarios on their affected versions and controls, and reports the progress."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.loader import AFFECTED, AttemptOutcome, LoadedScenario
from raftmon.driver.scenarios.records import AttemptResult
from raftmon.driver.scenarios.runner import (
    Attempt,
    ScenarioResult,
    VersionResult,
    attempts,
    call_to_resume,
    left_s,
    new_call,
    not_set_up,
    play_all,
    play_once,
    read_call_peers,
    read_call_results,
    to_reproduce,
)
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.errors import RaftmonError

_SHORTEST_ESTIMATE_S = 45  # a shorter remaining time is not reported


@dataclass(frozen=True, slots=True)
class ReproductionConfig:
    """The scenarios to reproduce. ``affected`` and ``control`` replace their versions, and ``only`` selects a side."""

    scenarios: list[LoadedScenario]
    store: Path
    affected: str | None = None
    control: str | None = None
    only: str | None = None
    repeat: int = 1
    seed: int = 1
    jobs: int = 1
    resume: bool = False


def reproduce_scenarios(
    config: ReproductionConfig, say: Callable[[str], None]
) -> list[tuple[LoadedScenario, ScenarioResult]]:
    """Run the missing attempts, and return each scenario with its result. ``say`` gets the progress."""
    results = [(loaded, to_reproduce(loaded, config.affected, config.control)) for loaded in config.scenarios]
    wanted = attempts(results, config.repeat, config.seed, config.only)
    progress = _Progress(results, len(wanted), config.jobs, say)

    # Each attempt is stored with an ID of the command's call, by which --resume finds the finished ones.
    interrupted_call = call_to_resume(config.store, results) if config.resume else None
    call = interrupted_call or new_call(results)
    finished = read_call_results(call, config.store) if config.resume else {}
    earlier_peers = read_call_peers(call, config.store) if config.resume else {}
    missing = []
    for attempt in wanted:
        earlier_outcome = finished.get((*attempt.scenario_and_side, attempt.seed))
        if earlier_outcome is None:
            loaded = attempt.loaded
            scenario = replace(loaded.scenario, peers=earlier_peers.get(loaded.scenario.name, loaded.peers))
            missing.append(replace(attempt, loaded=replace(loaded, scenario=scenario)))
        else:
            progress.count(attempt, earlier_outcome)
    progress.begin(missing)

    def play(attempt: Attempt) -> AttemptResult:
        """Make one attempt. If there are several scenarios, an error fails only this attempt."""
        began_s = time.time()
        try:
            return play_once(attempt, config.store, call)
        except RaftmonError as error:
            if len(config.scenarios) == 1:
                raise
            return not_set_up(f"{type(error).__name__}: {error}", began_s)  # the others are played all the same

    try:
        for attempt, outcome in play_all(missing, config.jobs, play, say):
            progress.ended(attempt, outcome)
    except KeyboardInterrupt:
        raise KeyboardInterrupt("the same command with --resume continues it") from None

    for _, result in results:
        _make_reproduction_latest(result)
    return results


def _make_reproduction_latest(result: ScenarioResult) -> None:
    """Make a run that showed the bug the store's latest one, even if a control ran after it."""
    run = result.affected.folders.get(AttemptOutcome.SHOWN)
    if not run:
        return
    folder = RunFolder(Path(run))
    if folder.is_run:
        folder.make_latest()


class _Progress:
    """Adds each attempt to the result of its scenario, and reports it."""

    def __init__(
        self, results: list[tuple[LoadedScenario, ScenarioResult]], total: int, jobs: int, say: Callable[[str], None]
    ) -> None:
        self._results = {loaded.scenario.name: (loaded.scenario, result) for loaded, result in results}
        self._say = say
        self._total = total
        self._jobs = jobs
        self._done_count = 0
        self._pending: list[Attempt] = []
        self._spent_s: dict[tuple[str, str], list[float]] = {}  # the attempts' durations, by scenario and side

    def begin(self, missing: list[Attempt]) -> None:
        """Announce the scenarios and the number of attempts."""
        self._pending = list(missing)
        for scenario, result in self._results.values():
            needs = [f"needs: {scenario.needs}"] if scenario.needs else []
            self._say("\n  ".join([f"{scenario.name}: {scenario.title}", *scenario.sources, *needs]))
            if result.control is None:
                reason = "left out" if scenario.control or scenario.control_options else "none is known"
                self._say(f"  no control: {scenario.why_no_control or reason}")

        resumed = f", {self._done_count} of them there already" if self._done_count else ""
        parallel_count = min(self._jobs, max(len(missing), 1))
        self._say(f"{counted(self._total, 'attempt')}{resumed}, {parallel_count} at a time")

    def count(self, attempt: Attempt, outcome: AttemptResult) -> VersionResult:
        """Add an attempt to the affected version or the control, and return that side."""
        _, result = self._results[attempt.loaded.scenario.name]
        side = result.affected if attempt.side == AFFECTED else result.control
        assert side is not None, "an attempt on the control has one"

        side.add(outcome)
        self._done_count += 1
        self._spent_s.setdefault(attempt.scenario_and_side, []).append(outcome["ended_s"] - outcome["began_s"])
        return side

    def ended(self, attempt: Attempt, outcome: AttemptResult) -> None:
        """Count and report an attempt. The details of a bug are reported only when it first shows."""
        scenario = attempt.loaded.scenario
        side = self.count(attempt, outcome)
        self._pending.remove(attempt)

        remaining_s = left_s(self._pending, self._spent_s, self._jobs) if self._pending else None
        estimate = ""
        if remaining_s is not None and remaining_s > _SHORTEST_ESTIMATE_S:
            estimate = f"; about {max(1, round(remaining_s / 60))} min left"
        title = f"{self._done_count} of {self._total}: {scenario.name} on {side.label}"
        self._say(f"{title}: {outcome['outcome']} ({outcome['seconds']:.1f} s){estimate}")

        shown = outcome["outcome"] == AttemptOutcome.SHOWN
        was_reported_before = shown and side.shown != 1
        if outcome["sentence"] and not was_reported_before:
            lines = [outcome["sentence"], *(f"forged: {message}" for message in outcome.get("forged", []))]
            if shown and scenario.promise:
                lines.append(f"promised: {scenario.promise} {scenario.promise_source}".strip())
            lines += [f"root cause: {blame}" for blame in dict.fromkeys(outcome.get("blame", []))]
            if outcome["run"]:
                lines.append(f"run: {outcome['run']}")
            self._say("\n".join(f"    {line}" for line in lines))
