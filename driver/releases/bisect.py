"""Plays a scenario on releases, keeps the results in the store, and finds the release that changed them.

A result belongs to a scenario, a version and a state of raftmon. If one of these changes, the attempts are repeated. So
a call that was interrupted continues where it stopped.
"""

from __future__ import annotations

import functools
import hashlib
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from importlib.resources import files
from pathlib import Path
from typing import Any

from raftmon.adapters.registry import with_server
from raftmon.driver.releases.bayesian_search import Rates, RowStep, RowVerdict, next_step, rarest_of, rarest_seen
from raftmon.driver.releases.tables import since
from raftmon.driver.scenarios.loader import AFFECTED, AttemptOutcome, Loaded
from raftmon.driver.scenarios.runner import Attempt, Side, not_set_up, play_all, play_once
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.matrix import Cell
from raftmon.driver.trials.repeats import Repeats
from raftmon.driver.trials.sweep import Ledger
from raftmon.setup.errors import EXIT_USAGE, InputError, RaftmonError
from raftmon.setup.plugins.registry import is_file

FOLDER = "releases"
"""Where in the store the answers lie."""
_ROOMS = ("adapters", "monitor", "setup", "driver")
# Folders of driver that only present results. A change in them keeps the stored answers valid.
_PRESENTATION = ("cli/", "releases/", "serve/", "analysis/report/", "analysis/exports/")
_BROKEN = 3
_SEVERAL = 3


@functools.cache
def _raftmon() -> str:
    digest = hashlib.sha256()
    for room in _ROOMS:
        top = Path(str(files("raftmon") / room)).resolve()
        for path in sorted(top.rglob("*.py")):
            relative = path.relative_to(top).as_posix()
            if room != "driver" or not relative.startswith(_PRESENTATION):
                digest.update(f"{room}/{relative}\0".encode() + path.read_bytes())
    return digest.hexdigest()


def state_of(loaded: Loaded, made_by: str = "") -> str:
    """Return a digest of raftmon, of the user's files of a scenario, and of how its servers are made."""
    scenario, digest = loaded.scenario, hashlib.sha256(f"{_raftmon()} {made_by}\0".encode())
    own = (loaded.where, scenario.system, scenario.workload, *scenario.codecs, *scenario.rules)
    for name in own:
        if is_file(name) and Path(name).is_file():
            digest.update(Path(name).read_bytes() + b"\0")
    digest.update(f"{scenario.start_timeout_s:g}".encode())
    return digest.hexdigest()[:16]


def _short(version: str) -> str:
    return version[:12] if re.fullmatch(r"[0-9a-f]{40,64}", version) else version


def _tally(asked: Side) -> Repeats:
    return Repeats(asked.shown, asked.of - asked.shown - asked.not_set_up)


class ScenarioAnswers:
    """The attempts of one scenario on all versions. ``say`` gets a message for each.

    ``server`` returns for a version what ``--server`` takes. It may have to build the server, and raises RaftmonError
    if that fails. ``made_by`` distinguishes versions of one name that are built in different ways. ``play`` is
    ``play_once``.
    """

    def __init__(
        self,
        loaded: Loaded,
        store: Path,
        jobs: int,
        say: Callable[[str], None],
        *,
        server: Callable[[str], str] = str,
        made_by: str = "",
        play: Callable[[Attempt, Path, str], dict[str, Any]] = play_once,
    ) -> None:
        self.loaded = loaded
        self.jobs = 1 if loaded.scenario.alone else jobs
        self._store, self._say, self._server, self._play = store, say, server, play
        self._state = state_of(loaded, made_by)
        self._by_version: dict[str, Side] = {}
        self._unbuilt: dict[str, str] = {}
        try:
            (store / FOLDER).mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise InputError(f"the store {store} cannot be written ({error.strerror}): give --store another") from error
        self._ledger = Ledger(store / FOLDER / "answers.sqlite")
        self._seeds: Counter[str] = Counter()
        self._names: dict[str, str] = {}
        for row in self._ledger.rows():
            if row["workload"] == loaded.scenario.name and row["fault"] == self._state:
                outcome = {"outcome": row["verdict"], "sentence": row["sentence"], "run": row["path"]}
                self._count(row["system"], int(row["seed"]), {**outcome, "seconds": row["seconds"] or 0.0})

    def close(self) -> None:
        """Close the ledger."""
        self._ledger.close()

    def __getitem__(self, version: str) -> Side:
        """Return the attempts on a version (``nats@2.12.6``, or a binary's path)."""
        name = self._kept_as(version)
        return self._by_version.setdefault(name, Side(name))

    def tally(self, version: str) -> Repeats:
        """Return the attempts on a version that could be set up."""
        return _tally(self[version])

    def _kept_as(self, version: str) -> str:
        """Return a version's name in the ledger. That of a binary has a digest, because its contents may change."""
        if version not in self._names:
            path = Path(version)
            content = (
                f" {hashlib.sha256(path.read_bytes()).hexdigest()[:16]}" if "/" in version and path.is_file() else ""
            )
            self._names[version] = version + content
        return self._names[version]

    def _count(self, name: str, seed: int, outcome: dict[str, Any]) -> None:
        self._seeds[name] = max(self._seeds[name], seed)
        self._by_version.setdefault(name, Side(name)).add(outcome)

    def seen(self, but: Sequence[str]) -> Repeats:
        """Return the sum of the attempts on other versions that showed the bug and were tried several times."""
        names = {self._kept_as(version) for version in but}
        tallies = [_tally(asked) for name, asked in self._by_version.items() if name not in names]
        return sum((one for one in tallies if one.shown and one.of >= _SEVERAL), Repeats())

    def unusable(self, version: str) -> str | None:
        """Return why a version cannot be used, or None if it can."""
        if version in self._unbuilt:
            return self._unbuilt[version]
        asked = self[version]
        broken = asked.not_set_up
        return asked.said[AttemptOutcome.NOT_SET_UP] if broken >= _BROKEN and broken > 2 * (asked.of - broken) else None

    def ask(self, versions: Sequence[str]) -> None:
        """Make one attempt for each element of ``versions``, in parallel. A version may be there several times.

        Raises InputError if the scenario's own file has a mistake, and RaftmonError if raftmon itself fails.
        """
        wanted, labels = [], {}
        for version in versions:
            if version not in self._unbuilt and (server := self._installed(version)) is not None:
                name = self._kept_as(version)
                self._seeds[name] += 1
                labels[server] = version
                wanted.append(Attempt(self.loaded, AFFECTED, server, self._seeds[name]))
        for one, outcome in play_all(wanted, self.jobs, self._made, self._say):
            if outcome.get("mistake"):
                raise InputError(f"the scenario {self.loaded.where} has a mistake: {outcome['sentence']}")
            self._keep(labels[one.version], one.seed, outcome)

    def _installed(self, version: str) -> str | None:
        """Return the server of a version, built or installed if necessary. None if that is impossible."""
        try:
            server = self._server(version)
            with_server(self.loaded.scenario.system, self.loaded.server(server), {})
        except InputError:
            raise
        except RaftmonError as error:
            # of this call alone: a registry may answer the next
            self._unbuilt[version] = str(error)
            self._say(f"{_short(version)} cannot be had: {error}")
            return None
        return server

    def _made(self, one: Attempt) -> dict[str, Any]:
        """Return the result of an attempt. A failure of raftmon itself costs this attempt alone."""
        began_s = time.time()
        try:
            return self._play(one, self._store, "bisect")
        except RaftmonError as error:
            if error.exit_status == EXIT_USAGE:
                raise
            return not_set_up(str(error), began_s)

    def _keep(self, version: str, seed: int, outcome: dict[str, Any]) -> None:
        """Record an attempt. Of those with the same outcome on one version, one run is kept."""
        asked, name, result = self[version], self._kept_as(version), str(outcome["outcome"])
        if outcome["run"] and Path(asked.folders.get(result, "/nonexistent")).is_dir():
            RunFolder(Path(outcome["run"])).remove()
            outcome = {**outcome, "run": ""}
        row = {key: outcome[key] for key in ("sentence", "seconds")}
        row |= {"verdict": result, "path": outcome["run"] or None}
        scenario = self.loaded.scenario
        cell = Cell(seed, name, scenario.name, self._state, "", scenario.nodes, f"{seed}", ())
        self._ledger.add(cell, row)
        self._count(name, seed, outcome)
        tally = _tally(asked)
        self._say(f"{_short(version)}: {result} ({outcome['seconds']:.0f} s); {tally.shown} of {tally.of} so far")
        if result == AttemptOutcome.NOT_SET_UP or (result == AttemptOutcome.SHOWN and asked.shown == 1):
            self._say(f"    {outcome['sentence']}")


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
        if self.step.has_after is None or self.step.verdict not in (RowVerdict.CHANGE, RowVerdict.SAME):
            return (), ()
        cut = self.step.last + 1 if self.step.verdict is RowVerdict.CHANGE else 0
        before, after = self.versions[:cut], self.versions[cut:]
        return (after, before) if self.step.has_after else (before, after)


def bisect_row(
    row: Sequence[str],
    answers: ScenarioAnswers,
    rates: Rates | None = None,
    most: int | None = None,
    seen: Repeats | None = None,
) -> BisectResult:
    """Try versions, oldest first, until there is an answer. ``seen`` are attempts on other versions with the bug."""
    rarest = rarest_of(answers.seen(row) if seen is None else seen)
    while True:
        gone = {version: why for version in row if (why := answers.unusable(version)) is not None}
        usable = tuple(version for version in row if version not in gone)
        if not usable:
            return BisectResult((), RowStep(RowVerdict.OPEN), gone)
        step = next_step([answers.tally(version) for version in usable], answers.jobs, rates, most, rarest)
        if step.verdict is not RowVerdict.ASK:
            return BisectResult(usable, step, gone)
        answers.ask([usable[place] for place in step.ask])


def bisect_rows(
    rows: Sequence[Sequence[str]], answers: ScenarioAnswers, most: int | None, tell: Callable[[Sequence[str]], None]
) -> Iterator[BisectResult]:
    """Yield the result of each row. What earlier rows showed about the bug's frequency shortens the later ones."""
    has = free = Repeats()
    for row in rows:
        tell(row)
        finding = bisect_row(row, answers, Rates().taught(has, free), most, has)
        of_has, of_free = finding.sides()
        has = sum(map(answers.tally, of_has), has)
        free = sum(map(answers.tally, of_free), free)
        yield finding


_MOST_NAMED = 6
_FREE = "all are free of it"


def sentences(finding: BisectResult, answers: ScenarioAnswers, named: Callable[[str], str] = str) -> Iterator[str]:
    """Yield the result of one row, a run for each neighbour of the change, and why versions were skipped."""
    yield _headline(finding, answers, named)
    shown = finding.neighbours or (finding.versions[-1:] if finding.versions else ())
    for version in shown:
        asked = answers[version]
        if asked.run is not None:
            yield f"  {named(version)}, {_counts(answers.tally(version))}: {asked.run}"
        if asked.said[AttemptOutcome.SHOWN]:
            yield f"    {asked.said[AttemptOutcome.SHOWN]}"
    for version, why in list(finding.gone_round.items())[:_MOST_NAMED]:
        yield f"  gone round: {named(version)}: {why}"
    if (left := len(finding.gone_round) - _MOST_NAMED) > 0:
        yield f"  and {left} more"


def _headline(finding: BisectResult, answers: ScenarioAnswers, named: Callable[[str], str]) -> str:
    step, versions = finding.step, finding.versions
    if not versions:
        return "none of these versions could be asked"
    if finding.neighbours is not None:
        before, after = map(named, finding.neighbours)
        if step.has_after:
            return f"{after} is the first that has it; {before} is free of it"
        return f"{after} is the first that is fixed; {before} has the bug"
    total = sum(map(answers.tally, versions), Repeats())
    span = named(versions[0]) if len(versions) == 1 else f"{named(versions[0])} to {named(versions[-1])}"
    if step.verdict is RowVerdict.OPEN:
        return f"{span}: no answer, it was {_counts(total)}; --attempts allows more"
    if step.has_after is None:
        return f"{span}: {_counts(total)}, at either end alike: no version is to blame"
    if step.has_after:
        return f"{span} {'has' if len(versions) == 1 else 'have'} it ({_counts(total)})"
    limit = f"a bug that shows in {_rarest(finding, answers):.0%} of attempts or more would have been seen"
    return f"{span} {'is' if len(versions) == 1 else 'are'} free of it ({_counts(total)}; {limit})"


def _rarest(finding: BisectResult, answers: ScenarioAnswers) -> float:
    ends = (finding.versions[0], finding.versions[-1])
    return rarest_seen(min(answers.tally(version).of for version in ends))


def _counts(tally: Repeats) -> str:
    return f"shown {tally.shown} of {tally.of}"


def mended_and_begun(findings: Sequence[BisectResult]) -> tuple[list[str], list[str]]:
    """Return the releases that fixed the bug, and those that introduced it, over all rows, oldest first.

    A line that is free from its first release on counts as fixed by that release if the line before had the bug.
    """
    has: dict[str, bool] = {}
    for finding in findings:
        with_it, free = finding.sides()
        if with_it or free:
            has |= {version: version in with_it for version in finding.versions}
    found = since(has)
    return list(found.without_it), list(found.with_it[1 if found.from_the_first else 0 :])


def to_json(findings: Sequence[BisectResult], answers: ScenarioAnswers) -> list[dict[str, Any]]:
    """Return a row per result: ``answer``, ``before`` and ``after`` the change (or null), ``chance``, and all counts.

    ``detects`` is the least share of attempts in which a bug has to show to be seen, if all versions are free of it.
    """
    made = []
    for finding in findings:
        answer, (before, after) = _answer(finding), finding.neighbours or (None, None)
        tried = [(version, answers.tally(version)) for version in finding.versions]
        made.append(
            {
                "answer": answer,
                "before": before,
                "after": after,
                "chance": round(finding.step.chance, 4),
                "detects": round(_rarest(finding, answers), 3) if answer == _FREE else None,
                "versions": [
                    {"version": version, "shown": tally.shown, "of": tally.of, "run": answers[version].run}
                    for version, tally in tried
                ],
                "gone_round": finding.gone_round,
            }
        )
    return made


def _answer(finding: BisectResult) -> str:
    step = finding.step
    if step.verdict is RowVerdict.CHANGE:
        return "began" if step.has_after else "mended"
    if step.verdict is RowVerdict.SAME:
        return {True: "all have it", False: _FREE, None: "shown now and then"}[step.has_after]
    return "open"
