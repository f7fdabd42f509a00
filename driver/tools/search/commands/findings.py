"""What ``raftmon search`` and ``explore`` share: the list of faults, and one format for their findings."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from raftmon.driver.quantities import counted
from raftmon.driver.tools.search.faults.config import FaultSearchResult, FoundViolation
from raftmon.driver.tools.search.incidents import SearchIncident
from raftmon.driver.tools.trials.matrix import split_list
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


def parse_fault_kinds(text: str | None) -> tuple[str, ...] | None:
    """Return the entries of ``--faults``, or None if it was not given."""
    # With the exact name of the option, ``split_list`` would join a+b to a schedule, as a sweep needs it.
    return None if text is None else split_list(text, "--faults ")


def print_exploration(result: FaultSearchResult) -> None:
    """Print the number of trials, the violations and the incidents."""
    # The curve has (seconds, states) per trial. The search's total time would also include the repeats of findings.
    last_trial_s = result.curve[-1][0] if result.curve else 0.0
    print(headline(result.trials, last_trial_s, result.states, result.new, result.corpus))

    for violation in result.findings:
        _print_violation(violation)
    print_incidents(result.incidents)
    if not result.findings and not result.incidents:
        print("no violation was found")


def _print_violation(violation: FoundViolation) -> None:
    """Print a violation with its schedule, how often it showed again, its folders, and the command to shrink it."""
    lines = [("schedule", violation.schedule), ("after", f"{violation.seconds:.0f} s, in trial {violation.trial}")]
    if violation.of:
        lines.append(("again", f"{violation.again} of {violation.of} runs of its own"))
    lines.append(("run", violation.path))
    if violation.cluster is not None:
        lines.append(("cluster", violation.cluster))
    lines.append(("next", format_command("raftmon", "shrink", violation.path)))
    print_finding(violation.verdict, violation.sentence, lines)
