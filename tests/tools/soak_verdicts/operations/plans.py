"""Draws operations from a seed. Consecutive seeds take the cases of the catalogue in turn."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random
from typing import Any

from tests.tools.soak_verdicts.operations import common, etcd_behaviours, own_tools, programs
from tests.tools.soak_verdicts.operations.catalogue import CASES, SERVERS, Case, Operation


def _list_turns() -> list[tuple[str, Case]]:
    """Return every case with its system. The systems alternate, so that the slow ones do not run at the same time."""
    turns = [
        ((number + 0.5) / len(cases), system, case)
        for system, cases in CASES.items()
        for number, case in enumerate(cases)
    ]
    return [(system, case) for _, system, case in sorted(turns, key=lambda turn: turn[0])]


TURNS = _list_turns()
_WITHOUT_WORKLOAD = frozenset(
    {
        programs.play_generated_program,
        own_tools.restore_etcd,
        own_tools.restore_consul,
        own_tools.restore_ovsdb,
        etcd_behaviours.lose_quorum_to_unstarted_member,
    }
)


@dataclass(frozen=True, slots=True)
class OperationPlan:
    """A cluster of three nodes, and what is done to it. ``options`` are those of the mark ``cluster``."""

    seed: int
    system: str
    server: str
    upgrade_to: str
    options: dict[str, Any]
    operations: tuple[Operation, ...]
    working: dict[str, Any] = field(default_factory=dict)

    @property
    def size(self) -> tuple[int, ...]:
        return (len(self.operations),)

    @property
    def has_workload(self) -> bool:
        """Whether clients work meanwhile. Some operations have their own, and a restore would undo their writes."""
        return _WITHOUT_WORKLOAD.isdisjoint(self.operations)

    def describe(self) -> str:
        return f"{self.server}: {', '.join(operation.__name__ for operation in self.operations)}"


def draw_operation_plan(seed: int) -> OperationPlan:
    """Return the plan of a seed. Any ``len(TURNS)`` consecutive seeds have each case once, and releases take turns."""
    random = Random(f"{seed}/operations")
    lap, position = divmod(seed, len(TURNS))
    system, case = TURNS[position]
    servers = case.servers or SERVERS[system]
    server = servers[(lap + position) % len(servers)]
    options = dict(case.options)
    if programs.play_generated_program in case.operations:
        options |= programs.draw_options(system, random)
    if system == "etcd":
        options["log_level"] = "info"

    operations = case.operations
    can_fail_over = common.scale_down not in operations and common.overlap_kills not in operations
    # The writes that prove a failover are those of registers, which the checkers of other workloads do not know.
    if can_fail_over and system != "kafka" and not case.working and random.random() < 0.5:
        operations += (common.replace_leader,)
    return OperationPlan(seed, system, server, case.upgrade_to, options, operations, dict(case.working))
