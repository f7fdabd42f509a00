"""Runs a program in a scenario file: ``from raftmon.scenario import play_program``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmon.driver.scenarios.scenario import CouldNotSetUp
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.search.api.executor import ProgramRun
from raftmon.driver.search.api.faults import Nodes, check_fault
from raftmon.driver.search.api.findings import FindingKind
from raftmon.driver.search.api.program import program_of
from raftmon.driver.search.api.spec_loader import declared_api
from raftmon.setup.binaries.servers import resolve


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
    (stage.inner.folder.path / "trace.txt").write_text("\n".join(result.trace))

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
