"""Runs schedules of faults on a warm cluster, inside the sandbox of a ``FaultWorker``.

The cluster keeps running. After each trial all faults are healed. Each trial has its own keys (the workload's
``prefix``).
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import msgspec

from raftmon.adapters.hooks import hooks
from raftmon.driver.analysis.verdict.checks import Kind, run_checks
from raftmon.driver.analysis.verdict.exemptions import exceeds_promises
from raftmon.driver.analysis.verdict.history import choose_checkers
from raftmon.driver.analysis.verdict.invariants import new_violations
from raftmon.driver.checkers.base import INVARIANTS_NAME, Result, Valid, combine
from raftmon.driver.run.cluster.health import has_lasting_rules, nodes_answering
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import RunPlan, make_plan
from raftmon.driver.run.run import Run
from raftmon.driver.storage.config import Config
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.results import CheckerRow, ExitKind
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.stepping.in_flight import FaultInterval, mark, states_since
from raftmon.driver.tools.search.faults.generator import Schedule, keeps_warm
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import until

_DECODE_S = 60.0  # on a busy machine, the recorder decodes nothing until it is asked to
_FINAL_READS_S = 3.0
_ASK_STORES_S = 1.0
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
    faults: list[FaultRecord] = field(default_factory=list)
    began_ns: int | None = None
    checkers: dict[str, CheckerRow] = field(default_factory=dict)
    """The results of all checks, if the trial failed."""
    history: bytes = b""
    """The contents of history.jsonl, if the trial failed."""
    config: Config = field(default_factory=Config)
    """The record of the trial's config.json."""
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
    """Runs trials on the cluster of a run. ``plan`` has a fault of every kind that may be requested."""

    def __init__(self, run: Run, plan: RunPlan) -> None:
        self._run = run
        self._cluster = cluster = run.cluster
        self._plan = plan
        self._new_violations = new_violations(cluster.folder.path)
        self._faults: list[FaultRecord] = []  # of all trials, because damage may show in a later one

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
            if self._must_recover() and (trouble := self._await_recovery(self._run, must_recover=True)):
                raise RaftmonError(trouble) from failure
            return FaultTrialResult(trouble=str(failure.error), own_failure=failure.error)

    def _run_trial(self, case: FaultCase) -> FaultTrialResult:
        cluster = self._cluster
        config = _config_of_trial(self._plan.config, case.number)
        folder = RunFolder(self._run.folder.path / "trials" / f"{case.number:05}")
        folder.path.mkdir(parents=True)
        trial = self._run.create_trial(folder, config.to_json())
        load = config.to_load()
        try:
            trial.connect(load)
        except RaftmonError as error:
            raise _ClientsNotConnected(error) from error

        with open_messages(cluster.folder.path) as database:
            start_mark = mark(database)
            seed = f"{config.seed}/{case.number}"
            with trial.working(load), trial.scheduling(case.schedule.faults, seed) as records:
                trial.wait(config.duration_s)
            self._faults += map(_without_heal_timeout, records)

            must_recover = self._must_recover()
            trouble = self._await_recovery(trial, must_recover=must_recover)
            trial.read_back(load, _FINAL_READS_S)
            trial.compare_stores(_ASK_STORES_S)
            trouble = trouble or self._describe_first_exit()
            trial.facts.faults = list(self._faults)

            caught_up(cluster.folder.path, _DECODE_S)
            violations = self._new_violations()
            states = states_since(database, start_mark, _list_active_faults(records))

        # Only the new messages were checked. To check all of them again would slow each later trial.
        recording = trial.open_recording()
        checkers = choose_checkers(recording, trusted=True)
        results = run_checks(recording, checkers, only=(Kind.HISTORY, Kind.NODES)).results
        if violations:
            results.append(Result(Valid.NO, INVARIANTS_NAME, f"invalid: {violations[0]}"))
        failing = {}
        if combine(results) is Valid.NO:  # a broken assumption voids the findings
            failing = {result.checker: result.sentence for result in results if result.valid is Valid.NO}

        fault_errors = (record.error for record in records if record.error)
        return FaultTrialResult(
            failing=failing,
            checkers={result.checker: result.to_row() for result in results} if failing else {},
            states=frozenset(states),
            trouble=trouble or next(fault_errors, None),
            unrecovered=trouble is not None and must_recover,
            faults=records,
            began_ns=trial.facts.began_ns,
            history=folder.history.read_bytes() if failing else b"",
            config=recording.config,
        )

    def _must_recover(self) -> bool:
        """Whether all nodes have to serve again after the faults so far."""
        config = self._plan.config
        may_be_hindered = bool(config.rules or config.scripts) and has_lasting_rules(self._cluster)
        survives = hooks(self._cluster.adapter).survives
        return not (config.allow_crash or may_be_hindered or exceeds_promises(self._faults, config.nodes, survives))

    def _await_recovery(self, run: Run, *, must_recover: bool) -> str | None:
        """Wait until every node serves, and return None. Otherwise return what is wrong with the cluster.

        Only a cluster that ``must_recover`` gets the full time, so only then do the run's facts say what did not serve.
        """
        if must_recover and not self._describe_first_exit():
            has_recovered = run.check_voters().has_passed
            if not self._must_recover():  # a rule has begun to act meanwhile
                run.note_final_check(None)
        else:
            has_recovered = bool(until(lambda: self._describe_first_exit() or self._all_serve(), _RECOVER_S))
        return self._describe_first_exit() or (None if has_recovered else "not every node serves after the heal")

    def _describe_first_exit(self) -> str | None:
        exits = self._cluster.lives.list_exits()
        return next((death.describe() for death in exits if death.how is not ExitKind.UNDECLARED_CODE_IN_STOP), None)

    def _all_serve(self) -> bool:
        self._cluster.check_alive()
        topology = self._cluster.topology
        return len(nodes_answering(self._cluster, 0.5)) == len(topology.nodes)


def _without_heal_timeout(record: FaultRecord) -> FaultRecord:
    """Return a fault's record without the error that its restarted nodes were late. That is the system's failure."""
    return msgspec.structs.replace(record, error=None) if record.hard and record.heal_timed_out else record


def _config_of_trial(config: RunConfig, number: int) -> RunConfig:
    options = (f"prefix=t{number}-",) if keeps_warm(config.workload) else ()
    return replace(config, seed=f"{config.seed}/{number}", workload_options=(*config.workload_options, *options))


def _list_active_faults(records: list[FaultRecord]) -> list[FaultInterval]:
    """Return the period of each fault that took place. One that was not healed lasts until now."""
    return [
        FaultInterval(record.name, record.requested_ns, record.stop_ns or time.monotonic_ns())
        for record in records
        if record.requested_ns is not None and record.did
    ]


def serve_trials(config: RunConfig, folder: Path, cases: Iterator[FaultCase | None]) -> Iterator[FaultTrialResult]:
    """Start a cluster, and yield the result of each case. None only waits for the start, and gets an empty result."""
    plan = make_plan(config)
    with Run.create(plan.cluster_spec, RunFolder(folder), settings=plan.config.to_json()) as run:
        executor = FaultExecutor(run, plan)
        for case in cases:
            yield FaultTrialResult() if case is None else executor.execute(case)
