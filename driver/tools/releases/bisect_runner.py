"""Runs a bisection over releases or commits, or tests a single checkout."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from raftmon.driver.scenarios.loader import LoadedScenario
from raftmon.driver.tools.releases.bisect import (
    BisectResult,
    ScenarioAnswers,
    bisect_row,
    bisect_rows,
    describe_result,
)
from raftmon.driver.tools.releases.builds import (
    Build,
    build_checkout,
    open_builder,
)
from raftmon.driver.tools.releases.git import Repository
from raftmon.driver.tools.releases.tables import between, known_releases, named_by, rows
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.binaries.release_numbers import line_of
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.registry import is_file


@dataclass(frozen=True, slots=True)
class BisectConfig:
    """The scenario of a bisection. Its attempts run on ``pool``, and one answer may take ``max_attempts``."""

    loaded: LoadedScenario
    pool: TrialPool
    max_attempts: int | None = None


@dataclass(frozen=True, slots=True)
class Bisection:
    """The result for each row of versions, and the attempts that they rest on."""

    results: list[BisectResult]
    answers: ScenarioAnswers


def select_releases(
    loaded: LoadedScenario, oldest: str | None, newest: str | None, say: Callable[[str], None]
) -> list[list[str]]:
    """Return the releases of a scenario's system from ``oldest`` to ``newest``, one row per bisection."""
    scenario = loaded.scenario
    if is_file(scenario.system):
        raise InputError(f"{loaded.where} has a system of your own: give its binaries with --releases, oldest first")

    system = scenario.affected[0].partition("@")[0] if scenario.affected else scenario.system
    scenario_versions = named_by(scenario)
    known, from_registry = known_releases(system, scenario_versions)
    if not from_registry:
        say(f"no registry lists the releases of {system}: these are known: {', '.join(known)}; --releases names others")

    if not oldest:
        # By default, begin with the release line (such as 2.12) of the oldest version that the scenario names.
        oldest = line_of(scenario_versions[0]) if scenario_versions else None
    versions = between(known, oldest, newest)
    return [[f"{system}@{version}" for version in row] for row in rows(versions, scenario_versions)]


def bisect_releases(
    config: BisectConfig, releases: Sequence[Sequence[str]], say: Callable[[str], None], report: Callable[[str], None]
) -> Bisection:
    """Bisect each row of ``releases``. ``report`` gets the text of each result as soon as it is known."""

    def announce(row: Sequence[str]) -> None:
        say(f"{row[0]} to {row[-1]}, {len(row)} releases" if len(row) > 1 else row[0])

    results = []
    with contextlib.closing(ScenarioAnswers(config.loaded, config.pool, say)) as answers:
        for result in bisect_rows(releases, answers, config.max_attempts, announce):
            results.append(result)
            report("\n".join(describe_result(result, answers)))
    return Bisection(results, answers)


def bisect_commits(
    config: BisectConfig,
    repository: Repository,
    build: Build,
    commits: list[str],
    say: Callable[[str], None],
    report: Callable[[str], None],
) -> Bisection:
    """Bisect ``commits``, oldest first. ``report`` gets the text of each result as soon as it is known."""
    results = []
    with open_builder(repository, build, say) as server:
        answers = ScenarioAnswers(config.loaded, config.pool, say, server=server, made_by=build.key)
        with contextlib.closing(answers):
            while commits:
                say(repository.describe_range(commits))
                result = bisect_row(commits, answers, most=config.max_attempts)
                results.append(result)
                report("\n".join(describe_result(result, answers, repository.describe)))
                if result.neighbours is None:
                    break
                # If a merge made the difference, continue with the commits that it brought in.
                commits = repository.expand_merge(*result.neighbours)
    return Bisection(results, answers)


def checkout_has_bug(
    config: BisectConfig, build: Build, checkout: Path, say: Callable[[str], None], report: Callable[[str], None]
) -> bool | None:
    """Build a checkout, and return whether it has the bug. None if the build fails or the attempts do not decide."""
    try:
        server = str(build_checkout(build, checkout))
    except RaftmonError as error:
        say(f"{error}: this commit is skipped")
        return None

    with contextlib.closing(ScenarioAnswers(config.loaded, config.pool, say)) as answers:
        result = bisect_row([server], answers, most=config.max_attempts)
        report("\n".join(describe_result(result, answers, lambda _: "this checkout")))
    return result.step.has_after
