"""A published experiment as a scenario: its program, and what is measured after an attempt."""

from __future__ import annotations

import time
from dataclasses import asdict
from pathlib import Path
from typing import Any

from msgspec import structs

from raftmon.driver.analysis.account.reading import require_raft
from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.outages import answer_times, longest_silence_ms
from raftmon.driver.histories.readers.recorded import read_recorded
from raftmon.driver.run.faults.registry import plan_schedule
from raftmon.driver.run.finish import conclude
from raftmon.driver.scenarios.execution import ScenarioExecution
from raftmon.driver.scenarios.loader import AttemptOutcome, LoadedScenario
from raftmon.driver.scenarios.records import AttemptRequest, AttemptResult, ExperimentFindings, ExperimentSettings
from raftmon.driver.scenarios.scenario import CouldNotSetUp, Scenario
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.compare.published import (
    CutWindow,
    Experiment,
    experiment,
    fault_text,
    measure,
    successes,
)
from raftmon.driver.tools.trials.rows import summarize_results
from raftmon.setup.util.eventlog import open_event_log

LEAD_S = 2.0
"""How long clients work before the cut."""
CLIENTS_PER_NODE = 2
RATE = 25.0
"""Operations per second per node. They show outages of 100 ms, and are a light load for a machine with two CPUs."""
OP_TIMEOUT_S = 1.0


class ExperimentProgram:
    """The ``play`` of an experiment. It notes when the links were cut, and how busy the machine was."""

    def __init__(self, published: Experiment, settings: ExperimentSettings) -> None:
        self.window: CutWindow | None = None
        self.busy_percent: float | None = None
        self.facts = RunFacts()
        self._experiment = published
        self._settings = settings

    def to_scenario(self, start_timeout_s: float) -> LoadedScenario:
        """Return the scenario that plays this program."""
        scenario = Scenario(
            name=self._experiment.name,
            system=self._settings.system,
            title=self._experiment.title,
            nodes=self._experiment.nodes,
            start_timeout_s=start_timeout_s,
        )
        return LoadedScenario(scenario, self.play, where=scenario.name)

    def play(self, stage: Stage) -> None:
        """Let clients work before, during and after the faults. Raises CouldNotSetUp if a fault was not done."""
        began_s = time.monotonic()
        waited_before_s = _read_cpu_wait_s()

        nodes = self._experiment.nodes
        heal_s = LEAD_S + self._settings.cut_s
        duration_s = heal_s + self._settings.after_s
        run = stage.cluster.run
        self.facts = run.facts
        run.note_first_leader()
        with stage.clients.working(
            clients=CLIENTS_PER_NODE * nodes, rate=RATE * nodes, op_timeout_s=OP_TIMEOUT_S, at_least=20
        ):
            text = fault_text(self._experiment, stage.cluster.leader(), stage.nodes, LEAD_S, heal_s)
            faults = plan_schedule(text, stage.nodes, duration_s, stage.inner.spec.seed)
            with run.scheduling(faults, hurry=True) as records:
                run.wait(duration_s)
            ended_ns = run.end_work()
        self.window = _find_cut_window(records, ended_ns)
        run.note_last_leader(OP_TIMEOUT_S)
        run.note_processes()

        # Note how much of the time processes waited for a CPU, because load distorts the measured outages.
        waited_after_s = _read_cpu_wait_s()
        if waited_before_s is not None and waited_after_s is not None:
            self.busy_percent = 100 * (waited_after_s - waited_before_s) / (time.monotonic() - began_s)


class ExperimentExecution(ScenarioExecution):
    """One attempt of an experiment. Its run has measurements and a verdict instead of a bug."""

    def __init__(self, settings: ExperimentSettings, request: AttemptRequest) -> None:
        self._program = ExperimentProgram(experiment(request.where), settings)
        super().__init__(self._program.to_scenario(request.start_timeout_s), request)

    @property
    def run_name(self) -> str:
        return f"compare-{self.scenario.name}-{self.scenario.system}"

    def describe(self) -> tuple[dict[str, Any], dict[str, Any]]:
        nodes = self.scenario.nodes
        settings = {"op_timeout_s": OP_TIMEOUT_S, "rate": RATE * nodes, "clients": CLIENTS_PER_NODE * nodes}
        return settings, {"experiment": self.scenario.name, "release": self.request.server or ""}

    def conclude(self, folder: RunFolder, result: AttemptResult) -> None:
        """Measure outages and elections, check the run, and put both into ``result``, the results and the report."""
        window = self._program.window
        if window is None or result["outcome"] == AttemptOutcome.NOT_SET_UP:
            return

        history = read_recorded(folder.path)
        began_ns = int(history.columns.call_ns.min())
        facts = structs.replace(self._program.facts, began_ns=began_ns)
        results = conclude(folder, facts, open_event_log(folder.events, "driver"), keep_data=False)
        measured = asdict(measure(successes(history), window, require_raft(Recording(folder))))
        row = summarize_results(results)
        # The results leave out a short outage, but the better system often has only those.
        gap_ms = longest_silence_ms(answer_times(history), began_ns, window.end_ns)
        measured["longest_outage_ms"] = row.outage_ms or round(gap_ms, 1)

        verdict = results.valid
        anomaly = None if verdict is Valid.YES else row.sentence
        busy_percent = self._program.busy_percent
        result["experiment"] = ExperimentFindings(
            measured=measured, verdict=verdict.value, broken=anomaly, busy_percent=busy_percent
        )

        summary = {
            **measured,
            "verdict": verdict.value,
            "broken": anomaly,
            "run": result["run"],
            "busy_percent": busy_percent,
        }
        save_results(folder, structs.replace(results, experiment=summary))


def _read_cpu_wait_s() -> float | None:
    """Return how long processes on this machine have waited for a CPU since boot. None if that is unknown."""
    try:
        # The first line is "some avg10=0.00 avg60=0.00 avg300=0.00 total=12345", in microseconds.
        pressure = Path("/proc/pressure/cpu").read_text()
        return int(pressure.split("total=")[1].split()[0]) / 1e6
    except (OSError, IndexError, ValueError):
        return None


def _find_cut_window(records: list[FaultRecord], end_ns: int) -> CutWindow:
    """Return the window from the first fault's start to the last heal. Raises CouldNotSetUp if a fault was not done."""
    starts_ns = []
    heals_ns = []
    for record in records:
        if record.in_force_ns is None or record.stop_ns is None:
            reason = record.unavailable or record.error or "it was not healed"
            raise CouldNotSetUp(f"the fault {record.name} was not done: {reason}")
        starts_ns.append(record.in_force_ns)
        heals_ns.append(record.stop_ns)
    return CutWindow(min(starts_ns), max(heals_ns), end_ns)
