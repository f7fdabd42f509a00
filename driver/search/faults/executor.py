"""Runs schedules of faults on a warm cluster, inside the sandbox of a ``FaultWorker``.

The cluster keeps running. After each trial all faults are healed. Each trial has its own keys (the workload's
``prefix``).
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.results.results import RunFacts
from raftmon.driver.analysis.verdict.judge import check_nodes, run_checkers
from raftmon.driver.analysis.verdict.node_failures import exceeds_promises
from raftmon.driver.analysis.verdict.wire import new_violations
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.clients.fleet import ClientFleet
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.health import await_recovery, has_lasting_rules, nodes_answering, note_processes
from raftmon.driver.run.cluster.plan import record_declarations
from raftmon.driver.run.cluster.restored_keys import clear_workload_keys
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.faults.worker import FaultWorkers
from raftmon.driver.run.final_reads import ask_stores, read_back
from raftmon.driver.run.plan import RunPlan, make_plan
from raftmon.driver.search.faults.generator import Schedule, keeps_warm
from raftmon.driver.search.messages.in_flight import FaultInterval, mark, states_since
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.workloads.registry import workload
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import until

_LEAD_S = 0.15  # for all clients to learn when they begin
_DECODE_S = 60.0  # on a busy machine, the recorder decodes nothing until it is asked to
_HEAL_S = 20.0
_FINAL_READS_S = 3.0
_ASK_STORES_S = 1.0
_CHECK_ALIVE_S = 0.2
_RECOVER_S = 10.0  # for a cluster that need not recover


@dataclass(frozen=True, slots=True)
class FaultCase:
    """The schedule of a trial. Its ``number`` determines the keys and the seed of the clients."""

    number: int
    schedule: Schedule


@dataclass(slots=True)
class FaultTrialResult:
    """What one schedule did to a warm cluster."""

    failing: dict[str, str] = field(default_factory=dict)
    """The sentence of each checker that returned *invalid*, by its name."""
    states: frozenset[str] = frozenset()
    """The states of the cluster that its messages showed."""
    trouble: str | None = None
    """Why the cluster cannot be used any more, for example because a node died."""
    unrecovered: bool = False
    """Whether there is trouble although the system promises to survive the faults."""
    faults: list[dict[str, Any]] = field(default_factory=list)
    """The rows of the faults for results.json."""
    began_ns: int | None = None
    history: bytes = b""
    """The contents of history.jsonl, if the trial failed."""
    declarations: dict[str, Any] = field(default_factory=dict)
    """Those of the adapter, for config.json."""
    cluster: str | None = None
    """The cluster's folder, if that is kept."""
    own_failure: RaftmonError | None = None
    """Why raftmon could not complete the trial: its clients did not connect, or its monitor died."""
    monitor_died: bool = False


class _ClientsNotConnected(Exception):
    """The clients of a trial did not begin, because of ``error``."""

    def __init__(self, error: RaftmonError) -> None:
        super().__init__(error)
        self.error = error


class FaultExecutor:
    """Runs trials on one cluster. ``plan`` has a fault of every kind that may be requested."""

    def __init__(self, cluster: Cluster, plan: RunPlan, folder: Path) -> None:
        self._cluster = cluster
        self._plan = plan
        self._folder = folder
        self._new_violations = new_violations(cluster.folder.path)
        self._declarations = record_declarations(cluster.adapter)
        self._faults: list[dict[str, Any]] = []  # of all trials, because damage may show in a later one

    def execute(self, case: FaultCase) -> FaultTrialResult:
        """Run clients under faults, heal the cluster, and check the history."""
        try:
            return self._attempt_trial(case)
        except RaftmonError as error:
            # Without the monitor no packet arrives, so the cluster is not to blame for what followed.
            if reason := self._cluster.why_monitor_died(error):
                return FaultTrialResult(trouble=reason, own_failure=RaftmonError(reason), monitor_died=True)
            raise

    def _attempt_trial(self, case: FaultCase) -> FaultTrialResult:
        """Run a trial. If its clients do not connect to a cluster that serves, return that as raftmon's own failure."""
        try:
            return self._run_trial(case)
        except _ClientsNotConnected as failure:
            # Clients also time out on a busy machine. Only the nodes show whether an earlier trial damaged them.
            if self._must_recover() and (trouble := self._await_recovery(RunFacts(), must_recover=True)):
                raise RaftmonError(trouble) from failure
            return FaultTrialResult(trouble=str(failure.error), own_failure=failure.error)

    def _run_trial(self, case: FaultCase) -> FaultTrialResult:
        cluster = self._cluster
        config = _config_of_trial(self._plan.config, case.number)
        folder = RunFolder(self._folder / "trials" / f"{case.number:05}")
        folder.path.mkdir(parents=True)
        folder.save_config({"config": config.to_json(), **self._declarations})
        clear_workload_keys(cluster, config.workload, config.workload_parameters())

        with open_messages(cluster.folder.path) as database:
            start_mark = mark(database)
            began_ns, records = self._run_clients(folder, config, list(case.schedule.faults), case.number)
            fault_rows = [record.to_json() for record in records]
            self._faults += map(_without_heal_timeout, records)

            must_recover = self._must_recover()
            faults_so_far = [dict(fault) for fault in self._faults]
            facts = RunFacts(began_ns=began_ns, ended_ns=time.monotonic_ns(), faults=faults_so_far)
            trouble = self._await_recovery(facts, must_recover=must_recover)
            work = workload(config.workload, config.workload_parameters())
            facts.final_reads = read_back(cluster, work, config.op_timeout_s, folder, most_s=_FINAL_READS_S)
            ask_stores(cluster, _ASK_STORES_S, folder)
            trouble = trouble or self._describe_first_exit()
            note_processes(cluster, facts)

            caught_up(cluster.folder.path, _DECODE_S)
            violations = self._new_violations()
            states = states_since(database, start_mark, _list_active_faults(fault_rows))

        results = self._check(folder, facts)
        failing = {result.checker: result.sentence for result in results if result.valid is Valid.NO}
        if violations:
            failing["invariants"] = f"invalid: {violations[0]}"

        fault_errors = (str(row["error"]) for row in fault_rows if row["error"])
        return FaultTrialResult(
            failing=failing,
            states=frozenset(states),
            trouble=trouble or next(fault_errors, None),
            unrecovered=trouble is not None and must_recover,
            faults=fault_rows,
            began_ns=began_ns,
            history=folder.history.read_bytes() if failing else b"",
            declarations=self._declarations,
        )

    def _check(self, folder: RunFolder, facts: RunFacts) -> list[Result]:
        """Check the history in a trial's folder, and the nodes, as a run does."""
        cluster = self._cluster
        history = read_history(folder.path)
        return [
            *run_checkers(folder, history, self._plan.config.workload, cluster.topology.node_names(), trusted=True),
            *check_nodes(cluster.folder, history, facts, cluster.read_counters(), cluster.folder.read_log()),
        ]

    def _run_clients(
        self, folder: RunFolder, config: RunConfig, faults: list[PlannedFault], number: int
    ) -> tuple[int, list[FaultRecord]]:
        """Run the clients under the faults. Return the time at which they began, and the record of each fault."""
        cluster = self._cluster
        cluster.file_watch.share_with_clients(folder.path)
        fleet = ClientFleet(cluster.spec, config.to_load(), folder.path, cluster.launch)
        workers = FaultWorkers(cluster, faults, f"{config.seed}/{number}")
        try:
            fleet.start()
            try:
                fleet.wait_connected(check=cluster.check_alive)
            except RaftmonError as error:
                raise _ClientsNotConnected(error) from error

            began_ns = time.monotonic_ns() + round(_LEAD_S * 1e9)
            fleet.begin(began_ns, config.duration_s)
            workers.begin(began_ns)

            end_ns = began_ns + round(config.duration_s * 1e9)
            while time.monotonic_ns() < end_ns:
                cluster.check_alive()
                left_s = max(0.0, (end_ns - time.monotonic_ns()) / 1e9)
                time.sleep(min(_CHECK_ALIVE_S, left_s))

            workers.end(_HEAL_S)
            fleet.join()
        finally:
            fleet.close()
        return began_ns, workers.records

    def _must_recover(self) -> bool:
        """Whether all nodes have to serve again after the faults so far."""
        config = self._plan.config
        may_be_hindered = any("@" not in rule for rule in config.rules)
        if config.rules or config.scripts:
            may_be_hindered |= has_lasting_rules(self._cluster)
        survives = self._declarations["survives"]
        return not (config.allow_crash or may_be_hindered or exceeds_promises(self._faults, config.nodes, survives))

    def _await_recovery(self, facts: RunFacts, *, must_recover: bool) -> str | None:
        """Wait until every node serves, and return None. Otherwise return what is wrong with the cluster.

        Only a cluster that ``must_recover`` gets the full time, so only then do the ``facts`` say what did not serve.
        """
        if must_recover and not self._describe_first_exit():
            await_recovery(self._cluster, facts, self._plan.config.op_timeout_s, lambda _text: None)
            has_recovered = bool(facts.health_after) and not facts.not_serving
        else:
            has_recovered = bool(until(lambda: self._describe_first_exit() or self._all_serve(), _RECOVER_S))
        return self._describe_first_exit() or (None if has_recovered else "not every node serves after the heal")

    def _describe_first_exit(self) -> str | None:
        return next((death.describe() for death in self._cluster.lives.list_exits()), None)

    def _all_serve(self) -> bool:
        self._cluster.check_alive()
        topology = self._cluster.topology
        return len(nodes_answering(self._cluster, 0.5)) == len(topology.nodes)


def _without_heal_timeout(record: FaultRecord) -> dict[str, Any]:
    """Return a fault's row without the error that its restarted nodes were late. That is the system's failure."""
    row = record.to_json()
    if record.hard and record.heal_timed_out:
        row["error"] = None
    return row


def _config_of_trial(config: RunConfig, number: int) -> RunConfig:
    options = (f"prefix=t{number}-",) if keeps_warm(config.workload) else ()
    return replace(config, seed=f"{config.seed}/{number}", workload_options=(*config.workload_options, *options))


def _list_active_faults(rows: list[dict[str, Any]]) -> list[FaultInterval]:
    """Return the period of each fault that took place. One that was not healed lasts until now."""
    return [
        FaultInterval(row["name"], row["start_ns"], row["stop_ns"] or time.monotonic_ns())
        for row in rows
        if row["start_ns"] is not None and row["did"]
    ]


def serve_trials(config: RunConfig, folder: Path, cases: Iterator[FaultCase | None]) -> Iterator[FaultTrialResult]:
    """Start a cluster, and yield the result of each case. None only waits for the start, and gets an empty result."""
    plan = make_plan(config)
    with Cluster(plan.cluster_spec, RunFolder(folder)) as cluster:
        executor = FaultExecutor(cluster, plan, folder)
        for case in cases:
            yield FaultTrialResult() if case is None else executor.execute(case)
