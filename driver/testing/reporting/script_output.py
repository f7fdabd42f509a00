"""Formats the output of ``raftmon test``: one line per test, the reasons for a failure, and the totals."""

from __future__ import annotations

import inspect
import itertools
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import pytest

from raftmon.driver.quantities import counted
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.options import INVOCATION
from raftmon.driver.testing.outcomes import HARMLESS, UNDECIDED, Ending
from raftmon.driver.testing.reporting.reports import Summary
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.shell_commands import format_command

_RAFT = "raft"
FEATURES_SCRIPT = "features"
_RAFT_WORDS = {Ending.OK: "kept", Ending.FAILED: "broken"}
_INDENT = " " * 6


@dataclass(frozen=True, slots=True)
class OutputLine:
    """A line of the output. That of a test has its title ``before`` its ``result``, and its observations ``after``."""

    GAP: ClassVar[str] = "   "

    before: str
    result: str = ""
    after: str = ""
    ending: Ending | None = None

    @property
    def text(self) -> str:
        """The whole line."""
        return f"{self.before}{self.result}{self.GAP}{self.after}".rstrip()


def script_of(test: pytest.Item | pytest.Module) -> str:
    """Return the name of a test's script, as ``raftmon test`` takes it."""
    if test.path.parent.name in (_RAFT, FEATURES_SCRIPT):
        return test.path.parent.name
    return test.path.stem.removeprefix("test_").replace("_", "-")


def topic_of(test: pytest.Item | pytest.Module) -> str:
    """Return the name of a test's module. Empty if that is the whole script."""
    topic = test.path.stem.removeprefix("test_").replace("_", "-")
    return "" if topic == script_of(test) else topic


def name_test(test: pytest.Item | pytest.Module) -> str:
    """Return the name under which the user has seen a test: its title in ``raftmon test``, or its name in pytest."""
    if INVOCATION not in test.config.stash:
        return test.name
    return title_of(test) if isinstance(test, pytest.Item) else f"{script_of(test)} {topic_of(test)}".strip()


def title_of(test: pytest.Item) -> str:
    """Return the text of the marker ``raftmon_title`` with the test's parameters filled in, or else the test's name."""
    marker = test.get_closest_marker("raftmon_title")
    if marker is None:
        return test.name.removeprefix("test_")
    parameters = test.callspec.params if hasattr(test, "callspec") else {}
    return str(marker.args[0]).format(**parameters)


def statement_of(test: pytest.Item | pytest.Module) -> str:
    """Return the first paragraph of a test's docstring as one line. In the script ``raft``, it states the property."""
    docstring = inspect.getdoc(test.function) if isinstance(test, pytest.Function) else None
    return " ".join((docstring or "").partition("\n\n")[0].split())


def keyword_of(test: pytest.Item) -> str:
    """Return a test's title as one word that ``-k`` accepts."""
    return format_keyword(title_of(test))


def format_keyword(title: str) -> str:
    """Return the keyword of a test with this title."""
    return re.sub(r"[^\w-]+", "-", title.replace("'", ""))


def replace_titles(expression: str, tests: Sequence[pytest.Item]) -> str:
    """Return an expression of ``-k`` with keywords in place of the tests' titles, which pytest could not parse."""
    for test in sorted(tests, key=lambda test: -len(title_of(test))):  # a title may contain a shorter one
        # A title such as "leases and pause" is an expression itself, and selects what it does in pytest.
        if not re.fullmatch(r"\S+( (and|or) \S+)*", title_of(test)):
            expression = expression.replace(title_of(test), keyword_of(test))
    return expression


def format_names(tests: Sequence[pytest.Item]) -> Iterator[str]:
    """Yield the name of each script, and below it the keywords of its tests."""
    for script, its_tests in itertools.groupby(tests, script_of):
        yield script
        yield from (f"  {keyword_of(test)}" for test in its_tests)


def build_json_row(test: pytest.Item, summary: Summary | None) -> dict[str, object]:
    """Return a test for ``raftmon test --json``. Its ``outcome`` is None if it has not run."""
    row: dict[str, object] = {"script": script_of(test), "name": keyword_of(test), "title": title_of(test)}
    if summary is None:
        return row | {"outcome": None}
    return row | {
        "outcome": summary.ending.value,
        "messages": summary.messages,
        "notes": summary.notes,
        "known_bugs": sorted({sighting.bug for sighting in summary.sightings if sighting.bug}),
        "attempts": len(summary.earlier_attempts) + 1,
        "run": summary.run or None,
        "repeat": summary.command or None,
    }


def feature_controlled_by(test: pytest.Item) -> str | None:
    """Return the feature that a test exercises without any event, or None if it is not such a control."""
    marker = test.get_closest_marker("raftmon_title")
    if marker is None or not marker.kwargs.get("control") or not hasattr(test, "callspec"):
        return None
    return str(test.callspec.params["feature"])


class EarlierFindings:
    """Remembers which test reported a finding, so that later tests refer to it. Ask in the order of the output."""

    def __init__(self) -> None:
        self._by_bug: dict[str, pytest.Item] = {}
        self._controls: dict[tuple[str, str], pytest.Item] = {}
        self._first_with_file_mistake: pytest.Item | None = None

    def find_same_failure(self, test: pytest.Item, summary: Summary) -> pytest.Item | None:
        """Return the control that failed like this test, if one did."""
        for sighting in summary.sightings:
            key = (sighting.feature, sighting.symptom)
            if sighting.bug:
                continue
            if feature_controlled_by(test) is None:
                return self._controls.get(key)
            self._controls[key] = test
        return None

    def refer(self, test: pytest.Item, summary: Summary) -> str:
        """Return the text of a test that found only what earlier tests reported. Empty for all other tests."""
        if summary.has_file_mistake:
            first = self._first_with_file_mistake = self._first_with_file_mistake or test
            return "" if first is test else f"the file does not fit the server: see {title_of(first)}"

        control = self.find_same_failure(test, summary)
        # The line of a test that has failed does not tell its known bugs.
        told = summary.sightings if summary.ending is Ending.KNOWN_BUG else ()
        bugs = {each.bug: self._by_bug.setdefault(each.bug, test) for each in told if each.bug}
        if control is not None and not summary.fails_by_verdict:
            return f"needs no event: see {title_of(control)}"
        if summary.ending is Ending.KNOWN_BUG and bugs and test not in bugs.values():
            return f"{', '.join(bugs)}: see above"
        return ""


def format_test(
    test: pytest.Item, summary: Summary, title_width: int, *, verbose: bool = False, reference: str = ""
) -> Iterator[OutputLine]:
    """Yield the line of a test, and the indented lines below it.

    Unless ``verbose``, a test that passed has only its line, and so has one with a ``reference`` to an earlier test.
    """
    is_rule = script_of(test) == _RAFT
    word = _RAFT_WORDS.get(summary.ending, summary.ending.value) if is_rule else summary.ending.value
    notes = [text.splitlines() for text in summary.notes if text]
    details = [line for lines in notes for line in lines[1:]]
    observations = [lines[0] for lines in notes]
    messages = [line for message in summary.messages for line in message.splitlines()]
    if is_rule and summary.fails_by_verdict:
        word = summary.ending.value  # another rule is broken, and the verdict names it
        details = [*observations, *details]
        observations = ["the run has a violation, and it is not this test's decision"]
    if messages and (summary.ending in (Ending.NOT_APPLICABLE, Ending.KNOWN_BUG) or not observations):
        observations = [messages.pop(0)]
    is_brief = not verbose and (summary.ending is Ending.OK or bool(reference))
    text = reference if is_brief and reference else ", ".join(observations)
    yield OutputLine(f"  {title_of(test):<{title_width}}{OutputLine.GAP}", word, text, summary.ending)
    if is_brief:
        return

    details += messages
    details += [f"crash: {crash}" for crash in summary.crashes]
    details += [f"attempt {number} was repeated: {why}" for number, why in enumerate(summary.earlier_attempts, 1)]
    if is_rule and summary.ending is Ending.FAILED and not summary.fails_by_verdict:
        details.append(f"property: {statement_of(test)}")
    if summary.ending in UNDECIDED:
        details.append(f"help: {locate('docs/troubleshooting.md')}")
    if summary.command:
        details.append(f"repeat: {summary.command}")
    if summary.run and summary.ending not in HARMLESS:
        details.append(_suggest_command(summary))
    if summary.ending is Ending.FAILED:
        details += _format_source(test)
    yield from (OutputLine(_INDENT + line) for line in details)


def _format_source(test: pytest.Item) -> list[str]:
    """Return the lines that offer a generated test as a user's own. Other tests have none."""
    marker = test.get_closest_marker("raftmon_title")
    source = marker and marker.kwargs.get("source")
    return ["to keep it as a test of your own:", *(f"  {line}" for line in source.splitlines())] if source else []


def _suggest_command(summary: Summary) -> str:
    if summary.ending in (Ending.ERROR, Ending.BAD_INPUT):
        return f"the run is kept in {summary.run}"
    has_explanation = Recording.open(Path(summary.run)).results.explanations
    command = "explain" if has_explanation else "timeline"
    return f"next: {format_command('raftmon', command, summary.run)}"


def format_plan(tests: Sequence[pytest.Item], system: str, jobs: int, most_jobs: int = 0) -> str:
    """Return a line such as ``running 31 tests on etcd, 6 at a time: restart (12), partition (19)``."""
    counts = Counter(map(script_of, tests))
    scripts = ", ".join(script if len(counts) == 1 else f"{script} ({count})" for script, count in counts.items())
    pace = f", {jobs} at a time" if jobs > 1 else ""
    if most_jobs > jobs:
        pace = f", {jobs} to {most_jobs} at a time"
    return f"running {counted(len(tests), 'test')} on {system}{pace}: {scripts}"


def format_progress(endings: Sequence[Ending], total: int, running: Sequence[str], seconds: float) -> str:
    """Return a line such as ``0:42  7 of 40 done, 1 failed, 2 running: isolate leader, kill all``."""
    counts = Counter(endings)
    problems = [f"{counts[ending]} {ending}" for ending in Ending if counts[ending] and ending not in HARMLESS]
    parts = [f"{len(endings)} of {total} done", *problems, f"{len(running)} running: {', '.join(running)}"]
    minutes, rest = divmod(int(seconds), 60)
    return f"{minutes}:{rest:02}  {', '.join(parts)}"


def format_repetitions(summaries: Mapping[pytest.Item, Summary]) -> str:
    """Return a line that names the tests with more than one attempt. Empty if there are none."""
    repeated = [
        f"{title_of(test)} ({len(summary.earlier_attempts) + 1} attempts)"
        for test, summary in summaries.items()
        if summary.earlier_attempts
    ]
    return f"repeated {counted(len(repeated), 'test')}: {', '.join(repeated)}" if repeated else ""


def format_totals(endings: Sequence[Ending], not_run: int, seconds: float) -> str:
    """Return a line such as ``40 passed, 1 failed in 95 s``."""
    counts = Counter(endings)
    parts = [f"{counts[ending]} {'passed' if ending is Ending.OK else ending}" for ending in Ending if counts[ending]]
    if not_run:
        parts.append(f"{not_run} not run")
    totals = f"{', '.join(parts)} in {seconds:.0f} s"
    if set(endings) == {Ending.NOT_APPLICABLE}:
        return f"{totals}: nothing was tested"
    return totals
