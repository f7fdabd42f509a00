"""The scenario file of a short program: its text, and ``play_program``, which that text calls."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.driver.escaping import in_short
from raftmon.driver.scenarios.scenario import CouldNotSetUp, as_name, scenario_source
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.testing.server_features.api_findings import SINGLE_CELL, Failure, FindingKind, response_detail
from raftmon.driver.tools.search.api.executor import ProgramRun
from raftmon.driver.tools.search.api.faults import Nodes, check_fault
from raftmon.driver.tools.search.api.program import Program, program_of
from raftmon.driver.tools.search.api.records import FoundProgram
from raftmon.driver.tools.search.api.spec_loader import declared_api
from raftmon.setup.binaries.servers import resolve


def scenario_text(finding: FoundProgram, origin: str, more_fields: Mapping[str, Any], target: Path) -> str:
    """Return the text of the file ``target``. ``origin`` is its docstring, and ``more_fields`` are for ``Scenario``."""
    fields = {
        "name": as_name(target.stem),
        "title": str(finding.kind),
        "seen": in_short(finding.text),
        "needs": "; ".join(map(str, finding.program.steps)),
        "nodes": finding.program.nodes,
        "peers": "resets",  # a search has no monitor, and so no other kill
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


def without(program: Mapping[str, Any], left_out: Mapping[str, Any]) -> dict[str, Any]:
    """Return a program without a step, as a control."""
    return {**program, "steps": [step for step in program["steps"] if step is not left_out]}


def play_program(stage: Stage, program: Mapping[str, Any], control: Mapping[str, Any] | None = None) -> str | None:
    """Run a program on the stage's cluster. Return a description of the first failure, or None.

    The description says how many objects failed. In a control attempt, ``control`` runs instead of ``program``. If
    ``program`` has the entry ``finding``, only findings of this kind count. Raises CouldNotSetUp if no object could be
    created, or kept until the end.
    """
    api = declared_api(stage.inner.system)
    chosen = control if control is not None and stage.on_control else program
    parsed = program_of(chosen, api.requests)
    for fault in parsed.faults:
        check_fault(fault, api.operations)
    if parsed.other is not None:
        resolve(parsed.other)  # raises ServerMissing, after which the attempt is repeated with this release installed

    run = ProgramRun(parsed, Nodes(stage.inner, api), "p1")
    result = run.play()
    run.disconnect()
    (stage.inner.folder.path / "trace.txt").write_text("\n".join(result.trace), "utf-8")

    if not result.made and not result.failures:
        reason = run.explain_missing_object() or "nothing happened"
        raise CouldNotSetUp(f"no object is certainly there: {reason.strip()}")

    wanted_kind = FindingKind(program["finding"]) if "finding" in program else None
    failures = [
        failure for failure in result.failures if wanted_kind is None or failure.kind.may_share_cause(wanted_kind)
    ]
    if not failures:
        return None

    failed_objects = {failure.object for failure in failures}
    is_cluster_wide = None in failed_objects
    count = "" if is_cluster_wide else f"{len(failed_objects)} of {result.objects}: "
    return f"{count}{failures[0]}"
