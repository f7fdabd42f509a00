"""Checks the options of all runs of a matrix, before the first one starts."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Sequence

from raftmon.adapters.hooks import hooks
from raftmon.driver.cli.ignored_options import describe_conflicts, describe_ignored_options
from raftmon.driver.cli.run_options import config_of, make_run_parser
from raftmon.driver.run.plan import RunPlan, make_plan, provide
from raftmon.driver.tools.trials.matrix import Cell, Matrix
from raftmon.setup.errors import InputError


def check_matrix(matrix: Matrix) -> list[str]:
    """Return warnings about options that have no effect. Raises InputError if a cell of the matrix cannot be run."""
    plans = check_cells(matrix.change(repeat=1).cells())
    return describe_ignored_in_matrix(matrix, make_run_parser().parse_args(list(matrix.options)), plans)


def check_cells(cells: Iterable[Cell]) -> list[RunPlan]:
    """Return the plan of each cell. Raises InputError that names the first cell that cannot be run.

    A cell holds a command line, because the user's words after ``--`` are part of it and a child process executes it.
    """
    options = make_run_parser()
    plans = []
    for cell in cells:
        try:
            config = config_of(options.parse_args(list(cell.options)))
            plans.append(make_plan(config))
            provide(plans[-1])
            hooks(plans[-1].cluster_spec.make_adapter()).check_settings(plans[-1].topology)
        except InputError as error:
            raise InputError(f"{cell.key}: {error}") from error
    return plans


def describe_ignored_in_matrix(matrix: Matrix, shared: argparse.Namespace, plans: Sequence[RunPlan]) -> list[str]:
    """Return a warning for each option after ``--`` that affects no run, or makes different runs equal."""
    first, *others = (describe_ignored_options(shared, plan) for plan in plans)
    warnings = [warning for warning in first if all(warning in other for other in others)]
    warnings += [warning for plan in plans for warning in describe_conflicts(plan)]

    is_varied = {
        "--system": len(matrix.systems) > 1,
        "--server": any("@" in system for system in matrix.systems),
        "--workload": len(matrix.workloads) > 1,
        "--topology": len(matrix.topologies) > 1,
        "--nodes": len(matrix.nodes) > 1,
        "--seed": matrix.repeat > 1,
    }
    for option in filter(is_varied.get, shared.given_options):
        warnings.append(f"{option} after -- applies to all runs, whatever their labels say: leave it out")
    return list(dict.fromkeys(warnings))
