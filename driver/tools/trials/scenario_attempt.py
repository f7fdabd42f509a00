"""The trial that plays a scenario once, on one version."""

from __future__ import annotations

import dataclasses
import importlib
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec

from raftmon.adapters.registry import with_servers
from raftmon.driver.scenarios.execution import ScenarioExecution
from raftmon.driver.scenarios.loader import AFFECTED, CONTROL, AttemptOutcome, LoadedScenario, load_scenario, scenarios
from raftmon.driver.scenarios.records import AttemptRequest, AttemptResult, ExperimentFindings, ExperimentSettings
from raftmon.driver.storage.results import ScenarioRow
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.sandbox_worker import TookTooLong
from raftmon.driver.tools.trials.trial import Launcher, Trial
from raftmon.setup.binaries.libfuse import provide_libfuse
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import EXIT_USAGE, RaftmonError
from raftmon.setup.process.limits import START_S
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers

ATTEMPT_S = 300.0
"""How long one attempt may take before it is ended: *could not be set up*."""
_MAX_SERVERS = 8
"""The number of additional servers that the steps of a scenario may name."""


class AttemptDetails(msgspec.Struct, frozen=True, omit_defaults=True):
    """The ``details`` of an attempt's row. ``mistake`` is whether the scenario's own file raised an exception."""

    mistake: bool = False
    blame: list[str] = []
    forged: list[str] = []
    spent_s: float = 0.0  # with the start of the process and the explanation
    peers: Peers = DEFAULT_PEERS
    experiment: ExperimentFindings | None = None


@dataclass(frozen=True, kw_only=True)
class Attempt(Trial):
    """The verdict of its row is an ``AttemptOutcome``. The row has an ``exit_status`` if raftmon failed or refused."""

    request: AttemptRequest
    system: str
    needs_disks: bool
    play: Callable[[AttemptRequest], AttemptResult]
    """Makes the attempt inside its sandbox."""

    def execute(self, store: Path, launcher: Launcher) -> RunRow:
        """Install what the attempt needs, because its sandbox has no network, and make the attempt."""
        with_servers(self.system, self.request.server, {})
        if self.needs_disks:
            provide_libfuse()

        request = dataclasses.replace(self.request, store=str(store), began_s=time.time())
        try:
            result = self._play_with_all_servers(request, launcher)
        except TookTooLong as error:
            return RunRow(verdict=AttemptOutcome.NOT_SET_UP.value, sentence=str(error), seconds=self.time_limit_s)
        return summarize_attempt(msgspec.convert(result, ScenarioRow), request.peers, result.get("experiment"))

    def describe_failure(self, error: RaftmonError) -> RunRow:
        """Return the row of an attempt that could not be set up."""
        return RunRow(
            verdict=AttemptOutcome.NOT_SET_UP.value, sentence=str(error), exit_status=error.exit_status, seconds=0.0
        )

    def may_be_spoiled(self, row: RunRow) -> bool:
        """Whether the attempt could not be set up, although neither its file nor its options are wrong."""
        is_users_error = read_attempt(row).mistake or row.exit_status == EXIT_USAGE
        return row.verdict == AttemptOutcome.NOT_SET_UP and not is_users_error

    def _play_with_all_servers(self, request: AttemptRequest, launcher: Launcher) -> AttemptResult:
        play = partial(launcher.call_in_sandbox, partial(self.play, request), self.time_limit_s, _preload_modules)
        result = play()
        # The steps may need further servers. Install each that the attempt misses, and start over.
        for _ in range(_MAX_SERVERS):
            if not result.get("missing"):
                break
            resolve(result["missing"])
            result = play()
        return result


def plan_attempt(
    loaded: LoadedScenario,
    version: str,
    seed: int,
    *,
    side: str = AFFECTED,
    call: str = "",
    experiment: ExperimentSettings | None = None,
) -> Attempt:
    """Return an attempt. ``side`` is AFFECTED or CONTROL, and ``call`` is saved in the run's folder."""
    scenario = loaded.scenario
    time_limit_s = ATTEMPT_S + max(0.0, scenario.start_timeout_s - START_S)
    if experiment is not None:
        time_limit_s += experiment.cut_s + experiment.after_s

    request = AttemptRequest(
        where=loaded.where,
        version=version,
        server=experiment.server if experiment else loaded.server(version),
        seed=str(seed),
        store="",
        is_control=side == CONTROL,
        start_timeout_s=scenario.start_timeout_s,
        call=call,
        began_s=0.0,
        peers=loaded.peers,
    )
    return Attempt(
        cell=make_cell(scenario.name, version, side, str(seed)),
        time_limit_s=time_limit_s,
        alone=scenario.alone,
        request=request,
        system=scenario.system,
        needs_disks=scenario.disks,
        play=_play_scenario,
    )


def _play_scenario(request: AttemptRequest) -> AttemptResult:
    return ScenarioExecution(load_scenario(request.where), request).run()


def _preload_modules() -> None:
    """Import what every attempt needs, and would otherwise import again."""
    for module in ("structlog", "raftmon.setup.network.namespaces"):
        importlib.import_module(module)
    scenarios()


def make_cell(scenario: str, version: str, side: str, seed: str) -> Cell:
    """Return the cell of an attempt. A scenario is a workload with its faults, so ``fault`` is free for the side."""
    return Cell(system=version, workload=scenario, fault=side, seed=seed)


def summarize_attempt(result: ScenarioRow, peers: Peers, experiment: ExperimentFindings | None = None) -> RunRow:
    """Return the row of an attempt that was played."""
    spent_s = result.ended_s - result.began_s
    details = AttemptDetails(result.mistake, result.blame, result.forged, spent_s, peers, experiment)
    return RunRow(
        verdict=result.outcome,
        sentence=result.sentence,
        seconds=result.seconds,
        path=result.run or None,
        details=msgspec.to_builtins(details),
    )


def read_attempt(row: RunRow) -> AttemptDetails:
    """Return the details of an attempt's row."""
    return msgspec.convert(row.details, AttemptDetails)
