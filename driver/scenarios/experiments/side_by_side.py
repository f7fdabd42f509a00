"""Executes the same run on several systems, and measures its outages and terms."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from raftmon.driver.analysis.results.statistics import Observation, observe
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.campaign import LocalWorkers
from raftmon.driver.trials.matrix import Cell, Matrix
from raftmon.driver.trials.single_run import RunRow, run_or_raise
from raftmon.driver.trials.sweep import open_sweep

HAOC21 = (
    "--fault",
    "partial-partition@20%..60%",
    "--duration",
    "25s",
    "--clients",
    "6",
    "--rate",
    "200",
    "--op-timeout",
    "1s",
)
"""The experiment of HAOC 2021: a partial partition for 10 of 25 s (elections after 1000 ms, the adapter's default)."""
_LONGEST_RUN_S = 25 * 3600.0  # clients may work for a day


def observe_systems(
    matrix: Matrix, store: Path, say: Callable[[str], None], *, resume: bool
) -> dict[str, list[Observation]]:
    """Run every system with every seed, and return the measurements by system. ``resume`` keeps earlier runs."""

    def report_run(cell: Cell, row: RunRow, where: str) -> None:
        say(f"{cell.system}, seed {cell.seed}: {row.verdict} ({where})")

    def run_with_name(options: Sequence[str], store: Path, *, timeout_s: float) -> RunRow:
        system = Path(options[options.index("--system") + 1]).stem
        return run_or_raise(("--name", f"compare-{system}", *options), store, timeout_s=timeout_s)

    name = f"compare-{matrix.digest}"
    if not resume:
        shutil.rmtree(store / name, ignore_errors=True)  # removes the sweep's list of runs, but not the runs

    with contextlib.closing(open_sweep(store, name, matrix, resume=(store / name).exists())) as sweep:
        say(f"{matrix.count} runs, {len(sweep.missing())} to do")
        sweep.run(LocalWorkers(1, say, run_with_name), store, _LONGEST_RUN_S, "all", report_run)

        observations: dict[str, list[Observation]] = {system: [] for system in matrix.systems}
        for row in sweep.rows():
            observations[row["system"]].append(observe(RunFolder(Path(row["path"]))))
        return observations
