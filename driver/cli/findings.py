"""Prints the findings of ``raftmon search`` and ``explore`` in one format."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from raftmon.driver.quantities import counted
from raftmon.driver.search.incidents import SearchIncident
from raftmon.setup.util.shell_commands import format_command


@dataclass(frozen=True, slots=True)
class SearchReport:
    """The result of one way to search: what ``--json`` prints, the exit status, and what prints the rest."""

    value: dict[str, Any]
    status: int
    show: Callable[[], None]
    interrupted: bool = False


def headline(schedules: int, seconds: float, states: int, new: int, corpus: object) -> str:
    """Describe how many schedules were executed, and how many states of the cluster the messages showed."""
    rate = schedules / seconds * 60 if seconds else 0.0
    rate_text = f"{rate:,.0f}" if rate >= 100 else f"{rate:.1f}"
    return (
        f"{counted(schedules, 'schedule')} in {seconds:,.1f} s, {rate_text} a minute; "
        f"{counted(new, 'new state')} on the wire, {states:,} known in {corpus}"
    )


def print_finding(verdict: str, sentence: str, lines: Iterable[tuple[str, str]]) -> None:
    """Print a finding, and below it ``lines`` as (name, text)."""
    print(f"{verdict}: {sentence}")
    for name, text in lines:
        print(f"  {name:<9} {text}")


def print_incidents(incidents: Iterable[SearchIncident]) -> None:
    """Print each incident with its run, and the command that shows more."""
    for incident in incidents:
        run = incident["run"]
        lines = [("next", "the run was on a Dask worker: search without --dask to keep it")]
        if run is not None:
            lines = [("run", run), ("next", format_command("raftmon", "messages", run, "--stats"))]
        print_finding(incident["kind"], incident["sentence"], lines)
