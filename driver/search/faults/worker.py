"""Runs schedules of faults on a warm cluster, in the process that ``explore.WarmCluster`` starts.

The cluster keeps running. After each trial all faults are healed. Each trial has its own keys (the workload's
``prefix``). The result's ``odd`` is the reason if the cluster cannot be used any more, for example because a node died.
``WarmCluster``'s caller then starts a new one.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from raftmon.adapters.registry import system
from raftmon.driver.analysis.results.verdict import judged
from raftmon.driver.analysis.results.wire import new_violations
from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.clients.fleet import ClientFleet
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.health import nodes_answering
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.faults.worker import FaultWorkers
from raftmon.driver.run.final_reads import ask_stores, read_back
from raftmon.driver.run.plan import RunPlan, make_plan
from raftmon.driver.search.faults.generator import keeps_warm
from raftmon.driver.search.messages.in_flight import ActiveFault, mark, states_since
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.worker_process import worker
from raftmon.driver.workloads.registry import workload
from raftmon.monitor.raft.database.store import open_store
from raftmon.setup.util.waiting import until

_LEAD_S = 0.15
_RECOVER_S = 10.0


class Arena:
    """Runs trials on one cluster. ``plan`` has a fault of every kind that may be requested."""

    def __init__(self, cluster: Cluster, plan: RunPlan, folder: Path) -> None:
        self._cluster = cluster
        self._plan = plan
        self._folder = folder
        self._wire = new_violations(cluster.folder.path)

    def trial(self, number: int, faults: list[PlannedFault]) -> dict[str, Any]:
        """Run clients under faults, heal the cluster, and check the history. Return the result as JSON."""
        cluster, config = self._cluster, self._plan.config
        folder = RunFolder(self._folder / "trials" / f"{number:05}")
        folder.path.mkdir(parents=True)
        prefixed = _prefixed(config, number)
        with contextlib.closing(open_store(cluster.folder.path / "messages.sqlite")) as record:
            since = mark(record)
            began_ns, rows = self._work(folder, prefixed, faults, number)
            odd = self._odd(rows)
            parameters = prefixed.workload_parameters()
            work = workload(config.workload, parameters)
            read_back(cluster, work, config.op_timeout_s, folder, most_s=3.0)
            ask_stores(cluster, 1.0, folder)
            broken = [one for one in self._wire() if one.time_ns >= began_ns]
            windows = [
                ActiveFault(row["name"], row["start_ns"], row["stop_ns"] or time.monotonic_ns())
                for row in rows
                if row["start_ns"] is not None and row["did"]
            ]
            states = states_since(record, since, windows)
        names = cluster.topology.node_names()
        results = judged(folder, read_history(folder.path), config.workload, names, trusted=True)
        failing = {one.checker: one.sentence for one in results if one.valid is Valid.NO}
        if broken:
            failing["invariants"] = f"invalid: {broken[0]}"
        return {
            "failing": failing,
            "states": sorted(states),
            "odd": odd,
            "faults": rows,
            "began_ns": began_ns,
            "folder": str(folder.path),
        }

    def _work(
        self, folder: RunFolder, config: RunConfig, faults: list[PlannedFault], number: int
    ) -> tuple[int, list[dict[str, Any]]]:
        cluster = self._cluster
        fleet = ClientFleet(cluster.topology, folder.path, config.client_plan(), cluster.launch)
        workers = FaultWorkers(cluster, faults, f"{config.seed}/{number}")
        try:
            fleet.start()
            fleet.wait_connected(check=cluster.check_alive)
            began_ns = time.monotonic_ns() + round(_LEAD_S * 1e9)
            fleet.begin(began_ns, config.duration_s)
            workers.begin(began_ns)
            end_ns = began_ns + round(config.duration_s * 1e9)
            while time.monotonic_ns() < end_ns:
                cluster.check_alive()
                time.sleep(min(0.2, max(0.0, (end_ns - time.monotonic_ns()) / 1e9)))
            workers.end(20.0)
            fleet.join()
        finally:
            fleet.close()
        return began_ns, [record.to_json() for record in workers.records]

    def _odd(self, rows: list[dict[str, Any]]) -> str | None:
        """Return why this cluster cannot be used any more, or None if it is as good as new."""
        if deaths := self._cluster.deaths():
            return deaths[0]
        if errors := [row["error"] for row in rows if row["error"]]:
            return str(errors[0])
        if until(self._all_serve, _RECOVER_S):
            return None
        return f"not every node serves {_RECOVER_S:g} s after the heal"

    def _all_serve(self) -> bool:
        self._cluster.check_alive()
        topology = self._cluster.topology
        return len(nodes_answering(self._cluster, 0.5)) == len(topology.nodes)


def _prefixed(config: RunConfig, number: int) -> RunConfig:
    options = (f"prefix=t{number}-",) if keeps_warm(config.workload) else ()
    return replace(config, seed=f"{config.seed}/{number}", workload_options=(*config.workload_options, *options))


def _trials(orders: Iterator[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Start the cluster of the first order (``config``, ``folder``), and run the schedule of each further order."""
    first = next(orders)
    path, plan = Path(first["folder"]), make_plan(RunConfig.from_json(first["config"]))
    adapter = system(plan.config.system, plan.config.adapter_options())
    with Cluster(plan.topology, adapter, RunFolder(path), plan.cluster_options) as cluster:
        arena = Arena(cluster, plan, path)
        yield {}
        for order in orders:
            yield arena.trial(order["number"], [PlannedFault(**fault) for fault in order["faults"]])


if __name__ == "__main__":
    raise SystemExit(worker(_trials))
