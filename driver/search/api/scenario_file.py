"""Writes a short program as the text of a scenario file, and reads its failure back."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.driver.scenarios.scenario import as_name, in_short, scenario_source
from raftmon.driver.search.api.findings import SINGLE_CELL, Failure, FindingKind, response_detail
from raftmon.driver.search.api.program import Program
from raftmon.driver.search.api.records import FoundProgram


def scenario_text(finding: FoundProgram, origin: str, more_fields: Mapping[str, Any], target: Path) -> str:
    """Return the text of the file ``target``. ``origin`` is its docstring, and ``more_fields`` are for ``Scenario``."""
    fields = {
        "name": as_name(target.stem),
        "title": str(finding.kind),
        "seen": in_short(finding.text),
        "needs": "; ".join(map(str, finding.program.steps)),
        "nodes": finding.program.nodes,
        **more_fields,
    }
    constants = [f"PROGRAM = {program_source(finding.program, finding.kind)}"]

    if finding.control is None:
        fields["why_no_control"] = "the finding is a race, and no single step was found that it needs"
        body = "return play_program(stage, PROGRAM)"
    else:
        fields["control_without"] = finding.without
        constants += ["", f"CONTROL = {program_source(finding.control, finding.kind)}"]
        body = "return play_program(stage, PROGRAM, CONTROL)"
    return scenario_source(origin, fields.items(), [body], "play_program", constants)


def program_source(program: Program, finding: str) -> str:
    """Return a program as Python source, with one line per step. ``finding`` is the kind that it shows."""
    entries = {"finding": str(finding), **program.to_json()}
    steps = entries.pop("steps")

    lines = ["{"]
    lines += [f"    {name!r}: {value!r}," for name, value in entries.items() if value]
    lines += ["    'steps': [", *(f"        {step!r}," for step in steps), "    ],", "}"]
    return "\n".join(lines)


def read_stored_failure(kind: FindingKind, seen: str) -> Failure:
    """Return the failure of a scenario file. The released format has a failure's detail only in the text ``seen``."""
    if kind is FindingKind.DIFFER and seen.startswith("1 "):
        return Failure(kind, seen, detail=SINGLE_CELL)
    if kind is FindingKind.RESPONSE:
        request, _, response = seen.partition(" returned ")
        return Failure(kind, seen, detail=response_detail(request, response))
    if kind is FindingKind.HISTORY:
        return Failure.from_observer(seen)
    return Failure(kind, seen)
