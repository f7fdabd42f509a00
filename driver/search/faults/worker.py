"""Runs schedules of faults on a warm cluster, in the process that ``explore.WarmCluster`` starts.

The cluster keeps running. After each trial all faults are healed. Each trial has its own keys (the workload's
``prefix``). The result's ``odd`` is the reason if the cluster cannot be used any more, for example because a node died.
``WarmCluster``'s caller then starts a new one. ``unrecovered`` is whether the system promises to survive those faults.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from raftmon.adapters.hooks import hooks
from raftmon.driver.analysis.diagnosis.explain import tampered
from raftmon.driver.analysis.results.recovery import exceeds_promises, recovery_result
from raftmon.driver.analysis.results.results import FinalReads, RunFacts
from raftmon.driver.analysis.results.verdict import judged
from raftmon.driver.analysis.results.wire import new_violations
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.clients.fleet import ClientFleet
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.health import nodes_answering, quorum_answers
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
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.util.waiting import until

_LEAD_S = 0.15
_DECODE_S = 60.0  # on a busy machine, the recorder decodes nothing until it is asked to
_HEAL_S = 20.0
_RECOVER_S = 10.0  # for a cluster that need not recover


class Arena:
    """Runs trials on one cluster. ``plan`` has a fault of every kind that may be requested."""

    def __init__(self, cluster: Cluster, plan: RunPlan, folder: Path) -> None:
        self._cluster = cluster
        self._plan = plan
        self._folder = folder
        self._wire = new_violations(cluster.folder.path)
        self._survives = tuple(hooks(cluster.adapter).survives)
        self._faults: list[dict[str, Any]] = []  # of all trials, because damage may show in a later one

    def trial(self, number: int, faults: list[PlannedFault]) -> dict[str, Any]:
        """Run clients under faults, heal the cluster, and check the history. Return the result as JSON."""
        cluster, config = self._cluster, self._plan.config
        folder = RunFolder(self._folder / "trials" / f"{number:05}")
        folder.path.mkdir(parents=True)
        prefixed = _prefixed(config, number)
        with contextlib.closing(open_store(cluster.folder.path / "messages.sqlite")) as record:
            since = mark(record)
            began_ns, rows = self._work(folder, prefixed, faults, number)
            self._faults += rows
            must_recover = self._must_recover()
            trouble = self._await_recovery(config.start_timeout_s if must_recover else _RECOVER_S)
            parameters = prefixed.workload_parameters()
            work = workload(config.workload, parameters)
            final_reads = read_back(cluster, work, config.op_timeout_s, folder, most_s=3.0)
            ask_stores(cluster, 1.0, folder)
            caught_up(cluster.folder.path, _DECODE_S)
            broken = self._wire()
            windows = [
                ActiveFault(row["name"], row["start_ns"], row["stop_ns"] or time.monotonic_ns())
                for row in rows
                if row["start_ns"] is not None and row["did"]
            ]
            states = states_since(record, since, windows)
        names = cluster.topology.node_names()
        history = read_history(folder.path)
        # A trial's folder has no config.json, which would have the promises.
        history.meta.config = {**history.meta.config, "promises": dict(hooks(cluster.adapter).promises)}
        results = judged(folder, history, config.workload, names, trusted=True)
        if trouble is not None:
            results += self._check_recovery(began_ns, final_reads)
        errors = (str(row["error"]) for row in rows if row["error"])
        failing = {one.checker: one.sentence for one in results if one.valid is Valid.NO}
        if broken:
            failing["invariants"] = f"invalid: {broken[0]}"
        return {
            "failing": failing,
            "states": sorted(states),
            "odd": trouble or next(errors, None),
            "unrecovered": trouble is not None and must_recover,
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
            workers.end(_HEAL_S)
            fleet.join()
        finally:
            fleet.close()
        return began_ns, [record.to_json() for record in workers.records]

    def _must_recover(self) -> bool:
        """Whether all nodes have to serve again after the faults so far."""
        config = self._plan.config
        has_lasting_rules = any("@" not in rule for rule in config.rules)
        return not (
            config.allow_crash or has_lasting_rules or exceeds_promises(self._faults, config.nodes, self._survives)
        )

    def _await_recovery(self, patience_s: float) -> str | None:
        """Wait until every node serves, and return None. Otherwise return what is wrong with the cluster."""
        deaths: list[str] = []

        def is_decided() -> bool:
            deaths.extend(self._cluster.deaths())
            return bool(deaths) or self._all_serve()

        if not until(is_decided, patience_s):
            return f"not every node serves {patience_s:g} s after the heal"
        return deaths[0] if deaths else None

    def _check_recovery(self, began_ns: int, final_reads: FinalReads) -> list[Result]:
        """Judge a cluster that has not recovered, as a run is judged."""
        cluster = self._cluster
        facts = RunFacts(
            began_ns=began_ns,
            ended_ns=time.monotonic_ns(),
            stayed_down=cluster.stayed_down(),
            running=list(cluster.alive()),
            final_reads=final_reads,
            faults=[_without_heal_timeout(fault) for fault in self._faults],
        )
        if not facts.stayed_down and self._must_recover():  # only then did the cluster get the full time
            facts.health_after = quorum_answers(cluster, self._plan.config.op_timeout_s)
        plan = {**self._plan.to_json(), "survives": self._survives}
        return recovery_result(facts, plan, None, tampered(cluster.folder.path))

    def _all_serve(self) -> bool:
        self._cluster.check_alive()
        topology = self._cluster.topology
        return len(nodes_answering(self._cluster, 0.5)) == len(topology.nodes)


def _without_heal_timeout(fault: dict[str, Any]) -> dict[str, Any]:
    """Return a fault's record without the error that its restarted nodes were late. That is the system's failure."""
    is_late = fault.get("hard") and "not healed within" in (fault["error"] or "")
    return {**fault, "error": None} if is_late else fault


def _prefixed(config: RunConfig, number: int) -> RunConfig:
    options = (f"prefix=t{number}-",) if keeps_warm(config.workload) else ()
    return replace(config, seed=f"{config.seed}/{number}", workload_options=(*config.workload_options, *options))


def _trials(orders: Iterator[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Start the cluster of the first order (``config``, ``folder``), and run the schedule of each further order."""
    first = next(orders)
    path, plan = Path(first["folder"]), make_plan(RunConfig.from_json(first["config"]))
    with Cluster.create(plan.cluster_plan(), RunFolder(path)) as cluster:
        arena = Arena(cluster, plan, path)
        yield {}
        for order in orders:
            yield arena.trial(order["number"], [PlannedFault(**fault) for fault in order["faults"]])


if __name__ == "__main__":
    raise SystemExit(worker(_trials))
