"""Runs an experiment once in a sandbox. ``rounds.play_all`` starts this process (``campaign/apart.py``)."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

from raftmon.adapters.registry import with_server
from raftmon.driver.analysis.results.verdict import check_history
from raftmon.driver.checkers.base import Valid, combine
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.cluster.cluster import Cluster, ClusterOptions
from raftmon.driver.run.faults.worker import FaultRecord, FaultWorkers
from raftmon.driver.run.finish import tidy
from raftmon.driver.scenarios.experiments.published import (
    CutWindow,
    Experiment,
    experiment,
    fault_text,
    measure,
    successes,
)
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from raftmon.driver.testing.clients_fixture import TestClients
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.trials.worker_process import worker_for_each
from raftmon.monitor.raft.database.store import open_store
from raftmon.setup.errors import RaftmonError

LEAD_S = 2.0
"""How long clients work before the cut."""
CLIENTS_PER_NODE = 2
RATE = 25.0
"""Operations per second per node. They show outages of 100 ms, and are a light load for a machine with two CPUs."""
OP_TIMEOUT_S = 1.0


def play(order: Mapping[str, Any]) -> dict[str, Any]:
    """Run an experiment once. It must be called inside the sandbox. Raises RaftmonError if it cannot be set up.

    ``order`` has the ``experiment``, the ``system``, the specification of its ``server`` (or None), the ``seed``, the
    ``store``, and three times in seconds: the cut (``cut_s``), the time after it (``after_s``), and how long the nodes
    may take to start (``start_s``). The result has the fields of ``Measured``, ``verdict``, ``broken`` (the first
    sentence of an *invalid* result), ``run``, and ``busy_percent`` (see ``ExperimentResult``).
    """
    row, system_name, server, seed = experiment(order["experiment"]), order["system"], order["server"], order["seed"]
    folder = RunFolder.create(Path(order["store"]), f"compare-{row.name}-{system_name}")
    config = {"workload": "register", "system": system_name, "nodes": row.nodes, "seed": seed}
    folder.save(CONFIG, {"config": config, "experiment": row.name, "server": server or ""})
    options = ClusterOptions(
        seed=seed,
        system=system_name,
        system_options=with_server(system_name, server, {}),
        start_timeout_s=order["start_s"],
    )
    with Cluster.star(folder, options, row.nodes) as cluster:
        before_us, began_s = _waited_us(), time.monotonic()
        records, end_ns = _work(cluster, row, seed, order["cut_s"], order["after_s"])
        waited_us, took_s = _waited_us(), time.monotonic() - began_s
    busy = None if waited_us is None or before_us is None else (waited_us - before_us) / took_s / 1e4
    window = _window(records, end_ns)
    history = read_history(folder.path)
    with contextlib.closing(open_store(folder.path / "messages.sqlite")) as wire:
        measured = measure(successes(history), window, wire)
    results = check_history(folder, "register")
    verdict = combine(results)
    broken = next((one.sentence for one in results if one.valid is Valid.NO), None)
    found = {
        **asdict(measured),
        "verdict": verdict.value,
        "broken": broken,
        "run": str(folder.path),
        "busy_percent": busy,
    }
    folder.save(RESULTS, {"valid": verdict.value, "experiment": found})
    tidy(folder, valid=verdict is Valid.YES, keep=False)
    folder.hand_over()
    return found


def _work(cluster: Cluster, row: Experiment, seed: str, cut_s: float, after_s: float) -> tuple[list[FaultRecord], int]:
    """Let clients work before, during and after the faults. Return the faults' records and the end of the work (ns)."""
    with contextlib.closing(TestCluster(cluster)) as bench:
        working = TestClients(bench, seed).working(
            clients=CLIENTS_PER_NODE * row.nodes, rate=RATE * row.nodes, op_timeout_s=OP_TIMEOUT_S, at_least=20
        )
        with working:
            text = fault_text(row, bench.leader(), bench.nodes, LEAD_S, LEAD_S + cut_s)
            records = FaultWorkers.played(cluster, text, LEAD_S + cut_s + after_s, seed, hurry=True)
            end_ns = time.monotonic_ns()
    return records, end_ns


def _waited_us() -> int | None:
    """Return how long processes on this machine have waited for a CPU since boot, in µs. None if that is unknown."""
    try:
        return int(Path("/proc/pressure/cpu").read_text().split("total=")[1].split()[0])
    except (OSError, IndexError, ValueError):
        return None


def _window(records: list[FaultRecord], end_ns: int) -> CutWindow:
    """Return the window from the first fault's start to the last heal. Raises RaftmonError if a fault was not done."""
    for record in records:
        if record.start_ns is None or record.stop_ns is None:
            why = record.unavailable or record.error or "it was not healed"
            raise RaftmonError(f"the fault {record.planned.name} was not done: {why}")
    starts = [record.start_ns for record in records if record.start_ns is not None]
    heals = [record.stop_ns for record in records if record.stop_ns is not None]
    return CutWindow(min(starts), max(heals), end_ns)


if __name__ == "__main__":
    raise SystemExit(worker_for_each(play))
