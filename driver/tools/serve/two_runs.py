"""The page that shows two runs side by side: what the terminal says of each, and the settings in which they differ."""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmon.driver.analysis.report.report import select_settings
from raftmon.driver.analysis.report.templates import render
from raftmon.driver.analysis.results.conclusions import list_conclusions
from raftmon.driver.analysis.results.shown_operations import describe_clients
from raftmon.driver.analysis.run_diff import differences
from raftmon.driver.storage.index import verdict_of
from raftmon.driver.storage.private_data import has_programs
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.shared_copy import open_shared
from raftmon.driver.storage.system_title import format_system_title, mask_secrets

_ALWAYS_SHOWN = ("workload", "faults", "nodes", "clients", "keys", "duration_s", "seed")
_OF_THE_SYSTEM = ("system", "server", "servers", "options", "server_flags")  # its title has them, without secrets


class _Row(NamedTuple):
    """A row of the page. Two values may differ although they look alike, because a title shortens and hides some."""

    name: str
    left: Any
    right: Any
    differs: bool


def render_two_runs(left: Recording, right: Recording) -> str:
    """Return the page."""
    with open_shared(left.folder) as shared_left, open_shared(right.folder) as shared_right:
        old, new = (_describe_results(Recording(shared.folder)) for shared in (shared_left, shared_right))
    results = [
        _Row(name, old.get(name), new.get(name), differs=name == "verdict" and old[name] != new[name])
        for name in old | new
    ]
    return render(
        "tools/serve/web/compare.html",
        names=[left.folder.title, right.folder.title],
        settings=_compare_settings(left, right),
        results=results,
        differences=differences(left, right),
    )


def _describe_results(recording: Recording) -> dict[str, list[str]]:
    """Return the lines of the run's summary by their label."""
    lines = {"verdict": [verdict_of(recording.results) if recording.has_results else "none"]}
    for conclusion in list_conclusions(recording.results, recording):
        lines.setdefault(conclusion.label, []).append(conclusion.text)
    return lines | {"clients": list(describe_clients(recording.results))}


def _compare_settings(left: Recording, right: Recording) -> list[_Row]:
    """Return the system, the main settings, and each further setting that differs."""
    old, new = select_settings(left), select_settings(right)
    differing = [name for name in old | new if old.get(name) != new.get(name)]
    titles = format_system_title(left.config), format_system_title(right.config)
    rows = [_Row("system", *titles, differs=not set(differing).isdisjoint(_OF_THE_SYSTEM))]
    for name in dict.fromkeys([*_ALWAYS_SHOWN, *differing]):
        values = [mask_secrets(settings.get(name)) for settings in (old, new)]
        if name == "programs" and (has_programs(left) or has_programs(right)):
            values = ["…", "…"]
        if name == "rule_options":
            values = [[f"{option.partition('=')[0]}=…" for option in options or ()] for options in values]
        if name not in _OF_THE_SYSTEM:
            rows.append(_Row(name, values[0], values[1], differs=name in differing))
    return rows
