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
    """Run a program on the stage's cluster. Return what is wrong after it, with the number of objects, or None.

    ``control`` runs instead if the attempt is on the control. If ``program`` has the entry ``finding``, only findings
    of this kind count. Raises CouldNotSetUp if no object could be created, or kept until the end.
    """
    api = declared_api(stage.inner.system)
    chosen = control if control is not None and stage.on_control else program
    steps = program_of(chosen, api.requests)
    for fault in steps.faults:
        check_fault(fault, api.operations)
    if steps.other is not None:
        resolve(steps.other)  # raises ServerMissing, after which the attempt is repeated with this release installed
    run = ProgramRun(steps, Nodes(stage.inner, api), "p1")
    played = run.play()
    run.leave()
    (stage.inner.folder.path / "trace.txt").write_text("\n".join(played.trace))
    if not played.made and not played.wrong:
        why = next((line for line in played.trace if "created" in line or "-> unknown" in line), "nothing happened")
        raise CouldNotSetUp(f"no object is certainly there: {why.strip()}")
    wanted = FindingKind(program["finding"]) if "finding" in program else None
    fitting = [one for one in played.wrong if wanted is None or one.kind.same(wanted)]
    if not fitting:
        return None
    shown = {one.object for one in fitting}
    count = "" if None in shown else f"{len(shown)} of {played.objects}: "
    return f"{count}{fitting[0]}"
