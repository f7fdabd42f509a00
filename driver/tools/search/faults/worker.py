"""The worker of a search over faults: a warm cluster in its own process and sandbox."""

from __future__ import annotations

from functools import partial

from raftmon.driver.run.config import RunConfig
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.search.faults.executor import FaultCase, FaultTrialResult, serve_trials
from raftmon.driver.tools.search.faults.generator import keeps_warm
from raftmon.driver.tools.search.incidents import read_broken_rules
from raftmon.driver.tools.trials.sandbox_worker import SandboxWorker
from raftmon.driver.tools.trials.worker import Say, Worker, WorkerSite
from raftmon.setup.errors import RaftmonError


class FaultWorker(Worker[FaultCase, FaultTrialResult]):
    """Runs one schedule after another on one cluster. ``config`` has a fault of every kind that may be requested.

    The cluster's folder stays, with the messages and the nodes' logs, if the cluster cannot start, if a trial failed,
    if the cluster has not recovered, or if the monitor died.
    """

    def __init__(self, config: RunConfig, site: WorkerSite) -> None:
        self._is_remote = site.remote
        self._shares_cluster = keeps_warm(config.workload)
        self._has_started = False
        self._has_evidence = False

        self._folder = RunFolder.create(site.folder, f"warm-{config.system_name}")
        self._sandbox = SandboxWorker(partial(serve_trials, config, self._folder.path), self._folder.path / "arena.log")

    def execute(self, request: FaultCase, say: Say) -> FaultTrialResult:
        """Run a schedule. Raises RaftmonError if the cluster cannot start."""
        if not self._has_started:
            self._sandbox.execute(None, say)  # an empty request only waits for the cluster's start
            self._has_started = True

        try:
            result = self._sandbox.execute(request, say)
        except RaftmonError as error:
            result = FaultTrialResult(trouble=str(error), unrecovered=True)
            self._add_broken_rule(result)
        if result.own_failure is not None:
            self._add_broken_rule(result)

        # After a failure the cluster is not reused, and its folder is kept as evidence.
        self.reusable = self._shares_cluster and not result.trouble and not result.failing
        self._has_evidence = bool(result.failing) or result.unrecovered or result.monitor_died
        if self._has_evidence and not self._is_remote:
            result.cluster = str(self._folder.path)
        return result

    def kill(self) -> None:
        """Kill the cluster."""
        self._sandbox.kill()

    def close(self) -> None:
        """End the cluster, and remove its folder unless that is evidence."""
        self._sandbox.close()
        if self._has_started and not self._has_evidence:
            self._folder.remove()

    def _add_broken_rule(self, result: FaultTrialResult) -> None:
        """Add the first violation in the cluster's recording to the result of a trial that was not completed."""
        broken_rules = read_broken_rules(self._folder.path)
        if broken_rules:
            result.failing["invariants"] = f"invalid: {broken_rules[0]['sentence']}"
