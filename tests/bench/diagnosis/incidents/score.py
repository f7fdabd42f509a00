"""Score the diagnosis on recorded incidents: ``python -m tests.bench.diagnosis.incidents.score FOLDER [PATTERN]``."""

from __future__ import annotations

import argparse
import json
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

from raftmon.driver.wrapping import print_columns
from tests.bench.diagnosis.generated import explain_all
from tests.bench.diagnosis.incidents.cases import HEALTHY, SETS, Incident, load_incidents
from tests.bench.diagnosis.incidents.record import Recording
from tests.bench.diagnosis.incidents.scoring import Outcome, judge

GOAL = 0.9


@dataclass(frozen=True)
class Case:
    """The diagnosis of one capture."""

    incident: Incident
    is_on_culprit: bool
    outcome: Outcome


def explain(capture: Path, addresses: dict[str, str]) -> dict[str, Any] | None:
    """Return the answer of ``raftmon explain --json``, or None if it refuses the capture."""
    return explain_all.explain([str(capture), *(f"--node={name}={address}" for name, address in addresses.items())])


def _score_captures(incident: Incident, arguments: argparse.Namespace) -> Iterator[Case]:
    recording: Recording = json.loads((arguments.folder / f"{incident.name}.json").read_text())
    for member, name in recording["captures"].items():
        answer = explain(arguments.folder / name, {} if arguments.no_names else recording["addresses"])
        outcome = judge(incident, recording, answer)
        if outcome is not Outcome.RIGHT or arguments.verbose:
            print(f"{name}: {outcome} (truth: {incident.cause}, {' '.join(recording['culprits'])})")
            print(f"    {answer['headline'] if answer else 'the capture was refused'}")
            for finding in answer["findings"][:2] if answer else ():
                causes = " or ".join([finding["cause"], *finding["alternatives"]])
                print(f"    {finding['member']}, {causes}: {finding['reason']}")
        yield Case(incident, member in recording["culprits"], outcome)


def _print_scores(troubles: Sequence[Case], controls: Sequence[Case]) -> None:
    groups = {
        "troubles": troubles,
        "  with TLS": [case for case in troubles if case.incident.tls],
        "  without TLS": [case for case in troubles if not case.incident.tls],
        "  on a culprit": [case for case in troubles if case.is_on_culprit],
        "  on another": [case for case in troubles if not case.is_on_culprit],
        "controls": controls,
    }
    # Headings of two words take two rows, so that the table fits 80 columns.
    upper, _, lower = zip(*(heading.rpartition(" ") for heading in ("", "captures", *Outcome)), strict=True)
    rows: list[Sequence[str]] = [upper, lower]
    for title, cases in groups.items():
        counts = Counter(case.outcome for case in cases)
        rows.append([title, str(len(cases)), *(str(counts[outcome]) for outcome in Outcome)])
    print_columns(rows, "<" + ">" * (len(Outcome) + 1))

    names = {case.incident.name for case in troubles}
    missed = {case.incident.name for case in troubles if case.outcome is not Outcome.RIGHT}
    print(f"{len(names - missed)} of {len(names)} troubles are right in all of their captures")


def main() -> int:
    """Print the misses and the scores. Return 1 if the goal is missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("pattern", nargs="?", default="*", help="of the incidents' names, such as 'quota-*'")
    parser.add_argument("--set", choices=SETS, help="default: all")
    parser.add_argument("--no-names", action="store_true", help="give no --node, so the members are not known")
    parser.add_argument("-v", "--verbose", action="store_true", help="also print the right cases")
    arguments = parser.parse_args()

    incidents = [
        incident
        for set_name in ([arguments.set] if arguments.set else SETS)
        for incident in load_incidents(set_name)
        if fnmatch(incident.name, arguments.pattern) and (arguments.folder / f"{incident.name}.json").exists()
    ]
    if not incidents:
        parser.error(f"{arguments.folder} has no such incident: record it with tests.bench.diagnosis.incidents.record")

    cases = [case for incident in incidents for case in _score_captures(incident, arguments)]
    troubles = [case for case in cases if case.incident.cause != HEALTHY]
    _print_scores(troubles, [case for case in cases if case.incident.cause == HEALTHY])

    is_misleading = any(case.outcome in (Outcome.CALLED_HEALTHY, Outcome.FALSE_FINDING) for case in cases)
    is_misleading |= any(case.outcome is Outcome.WRONG_CONDITION and case.incident.quorum == "kept" for case in cases)
    return int(is_misleading or sum(case.outcome is Outcome.RIGHT for case in troubles) < GOAL * len(troubles))


if __name__ == "__main__":
    sys.exit(main())
