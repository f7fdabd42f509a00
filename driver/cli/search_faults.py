"""What ``raftmon explore`` and ``raftmon search --only faults`` share: the list of faults, and the output."""

from __future__ import annotations

from raftmon.driver.cli.findings import headline, print_finding, print_incidents
from raftmon.driver.search.faults.config import FaultSearchResult, FoundViolation
from raftmon.driver.trials.matrix import split_list
from raftmon.setup.util.shell_commands import format_command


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
