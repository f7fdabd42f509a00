"""Plays a scenario on releases, keeps the results in the store, and finds the release that changed them.

A result belongs to a scenario, a version and a state of raftmon. If one of these changes, the attempts are repeated. So
a call that was interrupted continues where it stopped.
"""

from __future__ import annotations

import functools
import hashlib
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from importlib.resources import files
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from raftmon.adapters.registry import with_server
from raftmon.driver.scenarios.loader import AttemptOutcome, LoadedScenario
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.releases.bayesian_search import Rates, RowStep, RowVerdict, next_step, rarest_of, rarest_seen
from raftmon.driver.tools.releases.tables import since
from raftmon.driver.tools.trials.ledger import Ledger, identify_server
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.repeats import Repeats
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.scenario_attempt import plan_attempt, read_attempt
from raftmon.driver.tools.trials.scenario_runner import VersionResult
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import EXIT_USAGE, InputError, RaftmonError
from raftmon.setup.plugins.registry import is_file

FOLDER = "releases"
"""Where in the store the answers lie."""
_PACKAGES = ("adapters", "monitor", "setup", "driver")
# Folders of driver that only present results. A change in them keeps the stored answers valid.
_PRESENTATION = ("cli/", "tools/releases/", "tools/serve/", "analysis/report/", "analysis/exports/")
_MAX_SETUP_FAILURES = 3
_MIN_ATTEMPTS_FOR_RATE = 3


@functools.cache
def _digest_of_raftmon() -> str:
    """Return a hash of raftmon's source files, except those that only present results."""
    digest = hashlib.sha256()
    for package in _PACKAGES:
        top = Path(str(files("raftmon") / package)).resolve()
        for path in sorted(top.rglob("*.py")):
            relative = path.relative_to(top).as_posix()
            if package != "driver" or not relative.startswith(_PRESENTATION):
                digest.update(f"{package}/{relative}\0".encode() + path.read_bytes())
    return digest.hexdigest()


def state_of(loaded: LoadedScenario, made_by: str = "") -> str:
    """Return a digest of raftmon, of the user's files of a scenario, and of how its servers are made."""
    scenario = loaded.scenario
    digest = hashlib.sha256(f"{_digest_of_raftmon()} {made_by}\0".encode())
    user_files = (loaded.where, scenario.system, scenario.workload, *scenario.codecs, *scenario.rules)
    for name in user_files:
        if is_file(name) and Path(name).is_file():
            digest.update(Path(name).read_bytes() + b"\0")
    digest.update(f"{scenario.start_timeout_s:g}".encode())
    return digest.hexdigest()[:16]


def _abbreviate(version: str) -> str:
    return version[:12] if re.fullmatch(r"[0-9a-f]{40,64}", version) else version


def _tally(attempts: VersionResult) -> Repeats:
    return Repeats(attempts.shown, attempts.of - attempts.shown - attempts.not_set_up)


class ScenarioAnswers:
    """The attempts of one scenario on all versions. ``say`` gets a message for each.

    ``server`` returns for a version what ``--server`` takes. It may have to build the server, and raises RaftmonError
    if that fails. ``made_by`` distinguishes versions of one name that are built in different ways.
    """

    def __init__(
        self,
        loaded: LoadedScenario,
        pool: TrialPool,
        say: Callable[[str], None],
        *,
        server: Callable[[str], str] = str,
        made_by: str = "",
    ) -> None:
        self.loaded = loaded
        self.jobs = 1 if loaded.scenario.alone else pool.jobs
        self._pool = pool
        self._say = say
        self._server = server
        self._code_digest = state_of(loaded, made_by)
        self._by_version: dict[str, VersionResult] = {}
        self._build_errors: dict[str, str] = {}

        # All scenarios share the file, and different ones may be bisected at the same time.
        own_rows = hashlib.sha256(repr((loaded.scenario.name, self._code_digest)).encode()).hexdigest()[:8]
        self._ledger = Ledger(pool.store / FOLDER / "answers.sqlite", part=own_rows)
        self._last_seeds: Counter[str] = Counter()
        self._ledger_names: dict[str, str] = {}
        self._load_attempts()

    def _load_attempts(self) -> None:
        """Count the stored attempts that were made with this scenario and the same code."""
        for cell, row in self._ledger.read_entries():
            if (cell.workload, cell.fault) == (self.loaded.scenario.name, self._code_digest):
                self._count(cell.system, int(cell.seed), row)

    def close(self) -> None:
        """Close the ledger."""
        self._ledger.close()

    def __getitem__(self, version: str) -> VersionResult:
        """Return the attempts on a version (``nats@2.12.6``, or a binary's path)."""
        name = self._ledger_name(version)
        return self._by_version.setdefault(name, VersionResult(name))

    def tally(self, version: str) -> Repeats:
        """Return the attempts on a version that could be set up."""
        return _tally(self[version])

    def _ledger_name(self, version: str) -> str:
        if version not in self._ledger_names:
            self._ledger_names[version] = identify_server(version)
        return self._ledger_names[version]

    def _count(self, name: str, seed: int, row: RunRow) -> None:
        self._last_seeds[name] = max(self._last_seeds[name], seed)
        self._by_version.setdefault(name, VersionResult(name)).add(row)

    def seen(self, but: Sequence[str]) -> Repeats:
        """Return the sum of the attempts on other versions that showed the bug and were tried several times."""
        excluded = {self._ledger_name(version) for version in but}
        tallies = [_tally(attempts) for name, attempts in self._by_version.items() if name not in excluded]
        return sum((tally for tally in tallies if tally.shown and tally.of >= _MIN_ATTEMPTS_FOR_RATE), Repeats())

    def unusable(self, version: str) -> str | None:
        """Return why a version cannot be used, or None: it cannot be built, or over two thirds of its setups fail."""
        if version in self._build_errors:
            return self._build_errors[version]

        attempts = self[version]
        failures = attempts.not_set_up
        successes = attempts.of - failures
        if failures >= _MAX_SETUP_FAILURES and failures > 2 * successes:
            return attempts.descriptions[AttemptOutcome.NOT_SET_UP]
        return None

    def ask(self, versions: Sequence[str]) -> None:
        """Make one attempt for each element of ``versions``, in parallel. A version may be there several times.

        Raises InputError if the scenario's own file has a mistake.
        """
        attempts = []
        version_by_server = {}
        for version in versions:
            if version in self._build_errors:
                continue
            server = self._provide_server(version)
            if server is None:
                continue
            name = self._ledger_name(version)
            self._last_seeds[name] += 1
            version_by_server[server] = version
            attempts.append(plan_attempt(self.loaded, server, self._last_seeds[name], call="bisect"))

        for attempt, row in self._pool.map(attempts):
            if row.exit_status == EXIT_USAGE:  # a failure of raftmon itself costs only this attempt
                raise row.to_error()
            if read_attempt(row).mistake:
                raise InputError(f"the scenario {self.loaded.where} has a mistake: {row.sentence}")
            self._keep(version_by_server[attempt.request.version], int(attempt.request.seed), row)

    def _provide_server(self, version: str) -> str | None:
        """Return the server of a version, built or installed if necessary. None if that is impossible."""
        try:
            server = self._server(version)
            # This installs the server if it is missing.
            with_server(self.loaded.scenario.system, self.loaded.server(server), {})
        except InputError:
            raise
        except RaftmonError as error:
            # This is not stored in the ledger, because the registry may respond next time.
            self._build_errors[version] = str(error)
            self._say(f"{_abbreviate(version)} is not available: {error}")
            return None
        return server

    def _keep(self, version: str, seed: int, row: RunRow) -> None:
        """Record an attempt. Of those with the same outcome on one version, one run is kept."""
        attempts = self[version]
        name = self._ledger_name(version)
        result = row.verdict
        has_example_run = result in attempts.folders and Path(attempts.folders[result]).is_dir()
        if row.path and has_example_run:
            RunFolder(Path(row.path)).remove()
            row = replace(row, path=None)

        scenario = self.loaded.scenario
        cell = Cell(seed, name, scenario.name, fault=self._code_digest, nodes=scenario.nodes, seed=str(seed))
        self._ledger.add(cell, row)
        self._count(name, seed, row)

        tally = _tally(attempts)
        self._say(f"{_abbreviate(version)}: {result} ({row.seconds:.0f} s); {tally.shown} of {tally.of} so far")
        is_first_sighting = result == AttemptOutcome.SHOWN and attempts.shown == 1
        if result == AttemptOutcome.NOT_SET_UP or is_first_sighting:
            self._say(f"    {row.sentence}")


@dataclass(frozen=True, slots=True)
class BisectResult:
    """The result for a row of versions. ``versions`` could be tried, and ``gone_round`` says why others could not."""

    versions: tuple[str, ...]
    step: RowStep
    gone_round: dict[str, str] = field(default_factory=dict)

    @property
    def neighbours(self) -> tuple[str, str] | None:
        """Return the last version before the change and the first after it. None without a change."""
        if self.step.verdict is not RowVerdict.CHANGE:
            return None
        return self.versions[self.step.last], self.versions[self.step.last + 1]

    def sides(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the versions that have the bug, and those that are free of it, as far as that is known."""
        newer_have_bug = self.step.has_after
        if newer_have_bug is None or self.step.verdict not in (RowVerdict.CHANGE, RowVerdict.SAME):
            return (), ()

        # Without a change, all versions count as the newer ones.
        first_newer = self.step.last + 1 if self.step.verdict is RowVerdict.CHANGE else 0
        older = self.versions[:first_newer]
        newer = self.versions[first_newer:]
        return (newer, older) if newer_have_bug else (older, newer)


def bisect_row(
    row: Sequence[str],
    answers: ScenarioAnswers,
    rates: Rates | None = None,
    most: int | None = None,
    seen: Repeats | None = None,
) -> BisectResult:
    """Run attempts on the versions in ``row`` (oldest first) until it is known where the bug begins or ends.

    ``most`` limits the attempts. ``rates``, and the attempts ``seen`` on other versions with the bug, say how often the
    bug is expected to show.
    """
    rarest = rarest_of(answers.seen(row) if seen is None else seen)
    while True:
        skipped = {version: why for version in row if (why := answers.unusable(version)) is not None}
        usable = tuple(version for version in row if version not in skipped)
        if not usable:
            return BisectResult((), RowStep(RowVerdict.OPEN), skipped)

        step = next_step([answers.tally(version) for version in usable], answers.jobs, rates, most, rarest)
        if step.verdict is not RowVerdict.ASK:
            return BisectResult(usable, step, skipped)
        answers.ask([usable[index] for index in step.ask])


def bisect_rows(
    rows: Sequence[Sequence[str]], answers: ScenarioAnswers, most: int | None, tell: Callable[[Sequence[str]], None]
) -> Iterator[BisectResult]:
    """Yield the result of each row. What earlier rows showed about the bug's frequency shortens the later ones."""
    affected_tally = free_tally = Repeats()
    for row in rows:
        tell(row)
        rates = Rates().taught(affected_tally, free_tally)
        finding = bisect_row(row, answers, rates, most, seen=affected_tally)
        affected_versions, free_versions = finding.sides()
        affected_tally = sum(map(answers.tally, affected_versions), affected_tally)
        free_tally = sum(map(answers.tally, free_versions), free_tally)
        yield finding


_MAX_NAMED = 6
_ALL_FREE = "all are free of it"


def describe_result(
    finding: BisectResult, answers: ScenarioAnswers, named: Callable[[str], str] = str
) -> Iterator[str]:
    """Yield the result of one row, a run for each neighbour of the change, and why versions were skipped."""
    yield _headline(finding, answers, named)
    for version in finding.neighbours or finding.versions[-1:]:
        attempts = answers[version]
        if attempts.run is not None:
            yield f"  {named(version)}, {_format_counts(answers.tally(version))}: {attempts.run}"
        symptom = attempts.descriptions[AttemptOutcome.SHOWN]
        if symptom:
            yield f"    {symptom}"

    skipped = list(finding.gone_round.items())
    for version, why in skipped[:_MAX_NAMED]:
        yield f"  gone round: {named(version)}: {why}"
    omitted = len(skipped) - _MAX_NAMED
    if omitted > 0:
        yield f"  and {omitted} more"


def _headline(finding: BisectResult, answers: ScenarioAnswers, named: Callable[[str], str]) -> str:
    """Return the result of a bisection in one line. ``named`` returns the display name of a version."""
    step = finding.step
    versions = finding.versions
    if not versions:
        return "none of these versions could be tested"

    if finding.neighbours is not None:
        before, after = map(named, finding.neighbours)
        if step.has_after:
            return f"{after} is the first that has it; {before} is free of it"
        return f"{after} is the first that is fixed; {before} has the bug"

    total = sum(map(answers.tally, versions), Repeats())
    span = named(versions[0]) if len(versions) == 1 else f"{named(versions[0])} to {named(versions[-1])}"
    if step.verdict is RowVerdict.OPEN:
        return f"{span}: no answer, it was {_format_counts(total)}; --attempts allows more"
    # There is no change, so ``has_after`` says whether all versions have the bug.
    if step.has_after is None:
        return f"{span}: {_format_counts(total)}, at either end alike: no version is to blame"
    if step.has_after:
        return f"{span} {'has' if len(versions) == 1 else 'have'} it ({_format_counts(total)})"
    limit = f"a bug that shows in {_detection_limit(finding, answers):.0%} of attempts or more would have been seen"
    return f"{span} {'is' if len(versions) == 1 else 'are'} free of it ({_format_counts(total)}; {limit})"


def _detection_limit(finding: BisectResult, answers: ScenarioAnswers) -> float:
    ends = (finding.versions[0], finding.versions[-1])
    return rarest_seen(min(answers.tally(version).of for version in ends))


def _format_counts(tally: Repeats) -> str:
    return f"shown {tally.shown} of {tally.of}"


def find_fixes_and_origins(findings: Sequence[BisectResult]) -> tuple[list[str], list[str]]:
    """Return the releases that fixed the bug, and those that introduced it, over all rows, oldest first.

    A line that is free from its first release on counts as fixed by that release if the line before had the bug.
    """
    has_bug: dict[str, bool] = {}
    for finding in findings:
        affected, free = finding.sides()
        if affected or free:
            has_bug |= {version: version in affected for version in finding.versions}

    changes = since(has_bug)
    # If the oldest version has the bug, an even older one may have introduced it.
    introduced = changes.with_it[1:] if changes.from_the_first else changes.with_it
    return list(changes.without_it), list(introduced)


def describe_fixes(findings: Sequence[BisectResult]) -> str:
    """Return the line that names the releases with the fix, or says why there are none."""
    fixed_in, _ = find_fixes_and_origins(findings)
    is_undecided = any(finding.step.verdict is RowVerdict.OPEN for finding in findings)
    if fixed_in:
        return f"fixed in {', '.join(fixed_in)}" + ("; other releases have no answer" if is_undecided else "")
    if is_undecided:
        return "it is not known whether these releases have a fix"
    if all(_answer(finding) == _ALL_FREE for finding in findings):
        return "none of these releases showed the bug"
    return "no fix was found in these releases"


def to_json(findings: Sequence[BisectResult], answers: ScenarioAnswers) -> list[dict[str, Any]]:
    """Return a row per result: ``answer``, ``before`` and ``after`` the change (or null), ``chance``, and all counts.

    ``detects`` is the least share of attempts in which a bug has to show to be seen, if all versions are free of it.
    """
    rows = []
    for finding in findings:
        answer = _answer(finding)
        before, after = finding.neighbours or (None, None)
        tried = [(version, answers.tally(version)) for version in finding.versions]
        rows.append(
            {
                "answer": answer,
                "before": before,
                "after": after,
                "chance": round(finding.step.chance, 4),
                "detects": round(_detection_limit(finding, answers), 3) if answer == _ALL_FREE else None,
                "versions": [
                    {"version": version, "shown": tally.shown, "of": tally.of, "run": answers[version].run}
                    for version, tally in tried
                ],
                "gone_round": finding.gone_round,
            }
        )
    return rows


def _answer(finding: BisectResult) -> str:
    """Return the field ``answer`` of the JSON output. ``has_after`` is whether the newest versions have the bug."""
    step = finding.step
    if step.verdict is RowVerdict.CHANGE:
        return "began" if step.has_after else "mended"
    if step.verdict is RowVerdict.SAME:
        return {True: "all have it", False: _ALL_FREE, None: "shown now and then"}[step.has_after]
    return "open"
