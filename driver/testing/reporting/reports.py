"""Adds to pytest's reports how a test with a cluster ended, and makes the verdict on its run part of its result."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raftmon.driver.quantities import counted
from raftmon.driver.testing.outcomes import (
    HARMLESS,
    BadVerdict,
    Ending,
    HasKnownBug,
    NeverEntered,
    NoFuse,
    NotSetUp,
    RuleBroken,
    Sighting,
    Undecided,
    find_failed_request,
    take_notes,
    take_sightings,
)
from raftmon.driver.testing.reporting.session_rules import take_rule_outcomes
from raftmon.driver.testing.selection import uses_fixture
from raftmon.setup.errors import FileMistake, InputError, NotFormed, RaftmonError
from raftmon.setup.redaction import redact
from raftmon.setup.util.shell_commands import shorten_path

_SECTION = "raftmon"
RUN_FOLDER = pytest.StashKey[Path]()
"""The folder of a test's run."""
COMMAND = pytest.StashKey[str]()
"""The command that repeats a test."""
SEED = pytest.StashKey[str]()
"""The seed of a test's random choices."""


class OwnOutcome(NamedTuple):
    """How a test's own code ended, and why. ``breaks_rule``: a directed test found a property of Raft broken."""

    ending: Ending = Ending.OK
    message: str = ""
    breaks_rule: bool = False

    def then(self, later: OwnOutcome) -> OwnOutcome:
        """Return the outcome after a further phase, subtest or test: the first of the gravest ones."""
        is_replaced = self.ending in HARMLESS or gravest([self.ending, later.ending]) is not self.ending
        return later if is_replaced else self


OUTCOME = pytest.StashKey[OwnOutcome]()
"""How a test's setup, its subtests and its body ended."""


@dataclass(slots=True)
class Summary:
    """What happened in one test. ``messages`` state why it did not pass, and ``run`` is the path of its run."""

    ending: Ending = Ending.OK
    messages: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    run: str = ""
    earlier_attempts: list[str] = field(default_factory=list)
    decisive: OwnOutcome = field(default_factory=OwnOutcome)  # of the first phase with this ending
    fails_by_verdict: bool = False  # the run is invalid, and the test's own check did not fail
    is_unformed: bool = False  # the nodes never became one cluster
    lacks_fuse: bool = False
    has_file_mistake: bool = False  # the TOML file does not fit the server
    sightings: list[Sighting] = field(default_factory=list)
    failed_request: str = ""  # see ``mark_failed_request``
    crashes: list[str] = field(default_factory=list)  # that no message names
    command: str = ""  # it repeats a test that did not pass


def _classify(error: BaseException) -> tuple[Ending, str]:
    """Return the ending of a test that raised ``error``, and a message without a traceback."""
    from raftmon.adapters.base import Definite, Indefinite
    from raftmon.setup.plugins.user_code import with_place

    if isinstance(error, BadVerdict):
        return error.ending, str(error)
    if isinstance(error, Indefinite):
        return Ending.UNKNOWN, f"an operation got no response: {' '.join(str(error).split())}"
    if isinstance(error, Definite):
        return Ending.FAILED, f"an operation was refused: {' '.join(str(error).split())}"

    endings = (
        (pytest.skip.Exception, Ending.NOT_APPLICABLE),
        (HasKnownBug, Ending.KNOWN_BUG),
        (NotSetUp, Ending.NOT_SET_UP),
        (Undecided, Ending.UNKNOWN),
        (AssertionError, Ending.FAILED),
        (pytest.fail.Exception, Ending.FAILED),
        (NotFormed, Ending.UNKNOWN),
        (InputError, Ending.BAD_INPUT),
        (RaftmonError, Ending.ERROR),
    )
    for kind, ending in endings:
        if isinstance(error, kind):
            return ending, str(error)
    return Ending.ERROR, with_place(error)


def annotate(report: Any, item: pytest.Item, error: BaseException | None) -> None:
    """Add the attribute ``raftmon`` to the report of one phase. It has plain values, because reports are serialized."""
    if error is not None and RUN_FOLDER in item.stash and report.failed:
        from raftmon.driver.testing.reporting.starvation import exempt_timeout

        error = exempt_timeout(error, item.stash[RUN_FOLDER])
    ending, message = (Ending.OK, "") if error is None else _classify(error)
    # Plugins for soft assertions fail a report without an error. So does a strict xfail, before the run is judged.
    if error is None and report.failed and item.get_closest_marker("xfail") is None:
        ending, message = Ending.FAILED, str(report.longrepr)
    message = redact(message)  # a test may quote a client's error
    run = shorten_path(item.stash[RUN_FOLDER]) if RUN_FOLDER in item.stash else ""
    notes = take_notes()
    breaks_rule = isinstance(error, RuleBroken) and uses_fixture(item, "_steering")
    report.raftmon = {
        "ending": ending.value,
        "message": message,
        "notes": notes,
        "sightings": [list(sighting) for sighting in take_sightings()],
        "rule_outcomes": take_rule_outcomes(),
        "run": run,
        "seed": item.stash.get(SEED, ""),
        "own_command": item.stash.get(COMMAND, ""),
        "is_verdict": isinstance(error, BadVerdict),
        "breaks_rule": breaks_rule,
        "is_unformed": isinstance(error, NotFormed),
        "lacks_fuse": isinstance(error, NoFuse),
        "has_file_mistake": isinstance(error, FileMistake),
        "failed_request": find_failed_request(error),
    }
    item.user_properties.extend(("raftmon", text) for text in notes)
    report.user_properties = list(item.user_properties)

    is_expected_failure = hasattr(report, "wasxfail")
    outcome = OwnOutcome() if is_expected_failure else OwnOutcome(ending, message, breaks_rule)
    item.stash[OUTCOME] = item.stash.get(OUTCOME, OwnOutcome()).then(outcome)
    if not report.failed:
        return

    # These messages are complete, and a traceback would only lead through raftmon.
    if ending is Ending.NOT_SET_UP:
        report.longrepr = f"not set up: {message}"
    elif isinstance(error, BadVerdict | RuleBroken | Undecided | NeverEntered) or (
        report.when == "setup" and isinstance(error, RaftmonError)
    ):
        report.longrepr = "\n".join([message, *getattr(error, "__notes__", ())])
    elif error is not None and report.when == "call":
        _hide_client_frames(report, item, error)
    if run:
        report.sections.append(_make_section(run, item.stash.get(SEED, "")))


def _hide_client_frames(report: Any, item: pytest.Item, error: BaseException) -> None:
    """End the traceback of a failed operation at the user's call. ``pytest --full-trace`` shows all of it."""
    from raftmon.adapters.base import Definite, Indefinite

    if not isinstance(error, Definite | Indefinite) or item.config.getoption("fulltrace", False):
        return
    failure = pytest.ExceptionInfo.from_exception(error)
    frames = failure.traceback.cut(path=item.path)
    if own_frames := frames.filter(lambda entry: not entry.frame.f_globals.get("__name__", "").startswith("raftmon.")):
        failure.traceback = own_frames
        report.longrepr = failure.getrepr(showlocals=item.config.getoption("showlocals", False), chain=False)


def _make_section(run: str, seed: str) -> tuple[str, str]:
    """Return the title and text of the section that ends the report of a failed test."""
    return _SECTION, "\n".join([*([f"the seed was {seed}"] if seed else []), f"the run is kept in {run}"])


def _is_subtest(report: Any) -> bool:
    return hasattr(report, "context")  # pytest has the class of these reports from version 9 on


def complete_reports(reports: list[Any], item: pytest.Item, message: str, run: Path | None, seconds: float) -> None:
    """Add the missing reports of a test that was broken off after ``seconds``. ``message`` is its error."""
    phases = [report for report in reports if not _is_subtest(report)]
    if phases and phases[-1].when == "teardown":
        reports.remove(phases.pop())
    is_past_call = bool(phases) and (phases[-1].when == "call" or not phases[-1].passed)
    phase: Any = "teardown" if is_past_call else "call" if phases else "setup"

    path = "" if run is None else shorten_path(run)
    annotation = {"ending": Ending.ERROR.value, "message": message, "notes": [], "run": path}
    sections = [_make_section(path, item.stash.get(SEED, ""))] if path else []
    duration = max(0.0, seconds - sum(report.duration for report in phases))
    make_report = partial(pytest.TestReport, item.nodeid, item.location, {})
    reports.append(make_report("failed", message, phase, sections, duration, raftmon=annotation))
    if phase != "teardown":
        passed = {**annotation, "ending": Ending.OK.value, "message": ""}
        reports.append(make_report("passed", None, "teardown", raftmon=passed))


def fold_reports(reports: Sequence[Any]) -> None:
    """Let the report of a test's body state its whole result, with its subtests and the verdict on its run."""
    phases = [report for report in reports if not _is_subtest(report)]
    test, teardown = phases[-2:]
    failed = [report for report in reports if _is_subtest(report) and report.failed]
    if failed and test.when == "call" and not test.failed:
        test.outcome = "failed"
        test.longrepr = f"contains {counted(len(failed), 'failed subtest')}"
        test.raftmon["ending"] = gravest([Ending(report.raftmon["ending"]) for report in failed]).value
        vars(test).pop("wasxfail", None)
        if test.raftmon["run"]:
            test.sections.append(_make_section(test.raftmon["run"], test.raftmon.get("seed", "")))
    _fold_verdict(test, teardown)
    _add_from_run(phases)


def _add_from_run(phases: Sequence[Any]) -> None:
    """Add to the first failed report the command that repeats its test, and the crashes that no message names."""
    # The plugin is loaded in every project, and must import little.
    annotated = [report for report in phases if getattr(report, "raftmon", {}).get("run")]
    failed = next((report for report in annotated if report.failed), None)
    if failed is None:
        return

    from raftmon.driver.storage.crashes import list_crashes
    from raftmon.driver.storage.recording import Recording
    from raftmon.driver.storage.repetition import read_repetition
    from raftmon.driver.storage.run_folder import RunFolder

    folder = RunFolder(Path(failed.raftmon["run"]))
    messages = "\n".join(report.raftmon["message"] for report in annotated)
    failed.raftmon["crashes"] = [crash for crash in list_crashes(Recording(folder)) if crash not in messages]
    lines = [f"crash: {crash}" for crash in failed.raftmon["crashes"]]
    command = annotated[-1].raftmon.get("own_command")
    if not command and (repetition := read_repetition(Recording(folder).config)):  # the test was broken off
        command = repetition.command
    if command:
        failed.raftmon["command"] = command
        lines.append(f"repeat: {command}")

    for position, (title, text) in enumerate(failed.sections):
        if title == _SECTION:
            failed.sections[position] = title, "\n".join([*lines, text])


def _fold_verdict(test: Any, teardown: Any) -> None:
    """Move a bad verdict from the teardown's report to that of the test, so that pytest counts one failed test.

    A run can be judged only after its cluster has stopped, which happens in the teardown.
    """
    if not getattr(teardown, "raftmon", {}).get("is_verdict"):
        return

    if test.raftmon["ending"] in HARMLESS:
        test.outcome = teardown.outcome
        test.longrepr = teardown.longrepr
        test.sections = teardown.sections
        vars(test).pop("wasxfail", None)  # pytest would not count the failure of a test with a known bug
        if hasattr(teardown, "wasxfail"):
            test.wasxfail = teardown.wasxfail
    elif test.failed and test.raftmon["ending"] == Ending.NOT_SET_UP and teardown.raftmon["ending"] == Ending.FAILED:
        test.longrepr = f"{teardown.longrepr}\n{test.longrepr}"
    else:
        test.sections.append(("raftmon's verdict", teardown.raftmon["message"]))

    teardown.outcome = "passed"
    teardown.longrepr = None
    teardown.sections = []
    vars(teardown).pop("wasxfail", None)


def fail_by_repetition(reports: Sequence[Any], attempts: int) -> None:
    """Make a failure of an undecided test whose request has failed in the same way in every attempt."""
    report = next(report for report in reports if report.raftmon.get("failed_request"))
    message = (
        f"a legal request failed in the same way in all {attempts} attempts, and the machine was not starved. "
        f"In the last one, {report.raftmon['message']}"
    )
    report.raftmon |= {"ending": Ending.FAILED.value, "message": message}
    report.longrepr = message


_GRAVEST_FIRST = (
    Ending.FAILED,
    Ending.BAD_INPUT,
    Ending.ERROR,
    Ending.NOT_SET_UP,
    Ending.UNKNOWN,
    Ending.KNOWN_BUG,
    Ending.NOT_APPLICABLE,
    Ending.OK,
)


def gravest(endings: Sequence[Ending]) -> Ending:
    """Return the ending that decides. A violation outweighs everything else."""
    return min(endings, key=_GRAVEST_FIRST.index, default=Ending.OK)


def summarize(reports: Sequence[Any]) -> Summary:
    """Return what the reports of one test's phases state together."""
    summary = Summary()
    for report in reports:
        phase = getattr(report, "raftmon", None)
        if phase is None:
            return Summary(Ending.ERROR, [str(report.longrepr)])

        if report.failed or phase.get("is_verdict"):
            outcome = OwnOutcome(Ending(phase["ending"]), phase["message"], phase.get("breaks_rule", False))
            summary.decisive = summary.decisive.then(outcome)
        if _is_subtest(report):
            summary.notes += phase["notes"]
            if report.failed:
                summary.ending = gravest([summary.ending, Ending(phase["ending"])])
                description = report.head_line.removeprefix(report.location[2]).strip()
                summary.messages.append(f"subtest {description}: {phase['message']}")
            continue

        if phase.get("is_verdict") and phase["ending"] == Ending.FAILED and summary.ending is not Ending.FAILED:
            summary.fails_by_verdict = True
            if summary.ending is Ending.KNOWN_BUG:
                summary.messages.clear()  # the bug is not why it fails, and the last lines list it
        summary.ending = gravest([summary.ending, Ending(phase["ending"])])
        summary.notes += phase["notes"]
        summary.sightings += [Sighting(*values) for values in phase.get("sightings", ())]
        summary.is_unformed |= phase.get("is_unformed", False)
        summary.lacks_fuse |= phase.get("lacks_fuse", False)
        summary.has_file_mistake |= phase.get("has_file_mistake", False)
        summary.failed_request = phase.get("failed_request") or summary.failed_request
        summary.crashes += phase.get("crashes", ())
        summary.command = phase.get("command") or summary.command
        summary.run = phase["run"] or summary.run
        if phase["message"]:
            summary.messages.append(phase["message"])
    return summary
