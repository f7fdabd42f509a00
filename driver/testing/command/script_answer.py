"""The last lines of ``raftmon test``: what was not tested, which bugs the server has shown, and which it may have.

They also name the user's settings that the tests of each script have replaced with their own.
"""

from __future__ import annotations

import contextlib
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import pytest

from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import read_server_version, system, with_server
from raftmon.driver.analysis.anomalies.known_bugs import KnownBug, known_bugs_of
from raftmon.driver.quantities import counted, enumerated
from raftmon.driver.testing.lifecycle.start import choose_adapter
from raftmon.driver.testing.options import DEFAULT_NODES, cluster_options
from raftmon.driver.testing.outcomes import UNDECIDED, Ending
from raftmon.driver.testing.reporting.reports import Summary
from raftmon.driver.testing.reporting.script_output import (
    FEATURES_SCRIPT,
    EarlierFindings,
    OutputLine,
    script_of,
    title_of,
)
from raftmon.driver.testing.server_features.features import features_of
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.shell_commands import format_command

_MAX_TITLES = 3
_MAX_FAILURES = 10
_HINT_FOR_ADAPTERS = re.compile(r" \((?:trait|capability|hook|key) [^()]*\)$")

Summaries = Mapping[pytest.Item, Summary]


@dataclass(frozen=True, slots=True)
class TestedServer:
    """The server under test. ``given`` is the value of ``--server``, and ``version`` is empty if it is unknown."""

    __test__ = False

    system: str
    given: str = ""
    version: str = ""
    known_bugs: Sequence[KnownBug] = ()
    left_out: str = ""


def identify_server(name: str, given: str | None, options: Mapping[str, object]) -> TestedServer:
    """Return what is known about the server of a system. ``options`` are those of its adapter."""
    with contextlib.suppress(RaftmonError):  # the tests have reported it
        options = with_server(name, given, dict(options))
        declared = features_of(system(name, options))
        bugs = known_bugs_of(name) if declared is None else declared.known_bugs
        version = read_server_version(name, given) if bugs else ""
        return TestedServer(name, given or "", version, bugs, "" if declared is None else declared.left_out)
    return TestedServer(name)


def format_answer(summaries: Summaries, server: TestedServer, *, is_selection: bool = False) -> Iterator[OutputLine]:
    """Yield the lines above the totals. The most important ones come last, so that they stay on the screen.

    ``is_selection`` is whether ``-k`` or ``--only`` chose the tests.
    """
    has_features = any(
        script_of(test) == FEATURES_SCRIPT and summary.ending is not Ending.NOT_APPLICABLE
        for test, summary in summaries.items()
    )
    yield from map(OutputLine, _format_untested(summaries, server.left_out if has_features else ""))
    # Only ``features`` and ``all`` look for a version's bugs. That a few other tests showed none is no news.
    looks_for_bugs = FEATURES_SCRIPT in map(script_of, summaries) and not is_selection
    if looks_for_bugs and (has_features or server.given):
        yield from map(OutputLine, _format_open_bugs(server))
        yield from _format_unshown_bugs(summaries, server)
    yield from map(OutputLine, _format_known_bugs(summaries, server))
    yield from map(OutputLine, _format_failures(summaries))


def _name_tests(tests: Sequence[pytest.Item]) -> str:
    if len(tests) <= _MAX_TITLES:
        return ", ".join(map(title_of, tests))
    return f"{counted(len(tests), 'test')} of {enumerated(list(dict.fromkeys(map(script_of, tests))))}"


def _first_line(summary: Summary) -> str:
    return (summary.decisive.message or next(iter(summary.messages), "")).partition("\n")[0]


def _format_untested(summaries: Summaries, left_out: str) -> Iterator[str]:
    by_reason = defaultdict(list)
    for test, summary in summaries.items():
        if summary.ending is Ending.NOT_APPLICABLE:
            by_reason[_HINT_FOR_ADAPTERS.sub("", _first_line(summary))].append(test)
        elif summary.lacks_fuse and summary.ending in UNDECIDED:
            by_reason[_first_line(summary)].append(test)
        elif summary.ending in UNDECIDED:
            by_reason[f"no result ({summary.ending})"].append(test)

    if by_reason or left_out:
        yield "not tested:"
    if left_out:
        yield f"  {left_out}"
    yield from (f"  {_name_tests(tests)}: {reason}" for reason, tests in by_reason.items())


def _format_open_bugs(server: TestedServer) -> Iterator[str]:
    bugs = [bug for bug in server.known_bugs if bug.is_open_in(server.version)]
    if bugs:
        yield f"version {server.version} may still have {counted(len(bugs), 'bug')} without a known fix:"
    for bug in bugs:
        yield f"  {': '.join(filter(None, (bug.name or bug.link, bug.title)))}; last seen in {bug.newest_affected}"


def _format_unshown_bugs(summaries: Summaries, server: TestedServer) -> Iterator[OutputLine]:
    shown = {sighting.bug for summary in summaries.values() for sighting in summary.sightings}
    bugs = [bug for bug in server.known_bugs if bug.name and bug.has_scenario and bug.name not in shown]
    bugs = [bug for bug in bugs if bug.affects(server.version) or bug.is_open_in(server.version)]
    if not bugs:
        return

    yield OutputLine(
        f"these tests did not show {counted(len(bugs), 'known bug')} of version {server.version}; to try them:"
    )
    if names := [bug.name for bug in bugs if not bug.test]:
        spec = server.given or f"{server.system.partition('-')[0]}@{server.version}"
        yield OutputLine("  " + format_command("raftmon", "reproduce", *names, "--affected", spec, "--control", "none"))
    if keywords := dict.fromkeys(bug.test for bug in bugs if bug.test):
        options = ["--server", server.given] if server.given else []
        yield OutputLine("  " + format_command("raftmon", "test", "all", "-k", " or ".join(keywords), *options))


def _format_known_bugs(summaries: Summaries, server: TestedServer) -> Iterator[str]:
    versions = {each.bug: each.version for summary in summaries.values() for each in summary.sightings if each.bug}
    if versions:
        yield f"version {enumerated(sorted(set(versions.values())))} showed {counted(len(versions), 'known bug')}:"
    catalog = {bug.name or bug.link: bug for bug in server.known_bugs}
    for name, version in versions.items():
        bug = catalog.get(name, KnownBug(name))
        yield f"  {': '.join(filter(None, (name, bug.title)))}; {bug.describe_fix([version])}"


def _format_failures(summaries: Summaries) -> Iterator[str]:
    """Yield one line per failure. A failure that needs no event counts once."""
    earlier = EarlierFindings()
    repeats: dict[pytest.Item, int] = {}
    for test, summary in summaries.items():
        first = earlier.find_same_failure(test, summary)
        if summary.ending is Ending.FAILED:
            repeats[first or test] = repeats.get(first or test, -1) + 1

    if repeats:
        yield f"{counted(len(repeats), 'failure')}:"
    for test, count in list(repeats.items())[:_MAX_FAILURES]:
        summary = summaries[test]
        names_itself = any(not sighting.bug and sighting.feature for sighting in summary.sightings)
        text = _first_line(summary) if names_itself else f"{title_of(test)}: {_first_line(summary)}"
        yield f"  {text}" + (f" (also in {counted(count, 'test')} with events)" if count else "")
    if len(repeats) > _MAX_FAILURES:
        yield f"  and {len(repeats) - _MAX_FAILURES} more"


def _list_settings(options: Mapping[str, Any]) -> dict[str, object]:
    adapter, _ = choose_adapter(options)
    settings = hooks(adapter).server_settings
    values: dict[str, object] = dict(settings.list_values()) if settings else {}
    nodes = options["nodes"](adapter) if callable(options["nodes"]) else options["nodes"]
    return values if nodes == DEFAULT_NODES else {**values, "--nodes": nodes}


def format_replaced(tests: Sequence[pytest.Item]) -> Iterator[str]:
    """Yield a heading and a line for each script in which a test ran without one of the user's settings."""
    replaced: dict[str, Counter[str]] = defaultdict(Counter)
    with contextlib.suppress(RaftmonError):  # the tests have reported it
        if not tests or not (given := _list_settings(cluster_options(tests[0].session))):
            return
        for test in tests:
            used = _list_settings(cluster_options(test))
            if names := [name for name in given if used.get(name) != given[name]]:
                replaced[script_of(test)].update(names)

    if replaced:
        yield "your settings that tests replaced:"
    totals = Counter(map(script_of, tests))
    for script, counts in replaced.items():
        yield f"  {script}: " + ", ".join(f"{name} in {count} of {totals[script]}" for name, count in counts.items())
