"""Executes one attempt of a scenario inside a sandbox: starts its cluster, calls ``play``, and saves the run."""

from __future__ import annotations

import contextlib
import time
from pathlib import Path
from typing import Any

import msgspec

from raftmon.adapters.registry import with_servers
from raftmon.driver.analysis.results.rule_outcomes import find_rule_shortfalls
from raftmon.driver.analysis.verdict.judge import judge
from raftmon.driver.checkers.base import Valid
from raftmon.driver.run.run import Run
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.scenarios.loader import AttemptOutcome, LoadedScenario, Play
from raftmon.driver.scenarios.records import AttemptRequest, AttemptResult, PlayResult
from raftmon.driver.scenarios.scenario import CouldNotSetUp
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.storage.node_data import tidy
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results, ScenarioRow
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.judging import complete_recording
from raftmon.setup.binaries.servers import ServerMissing
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.user_code import place_in_user_code, with_place
from raftmon.setup.redaction import redact

_FORGED = "SELECT DISTINCT kind || ' from ' || source || ' to ' || target FROM forged WHERE delivered"


def call_play(play: Play, stage: Stage) -> PlayResult:
    """Call a scenario's ``play``, and return how it ended. An exception fails only this attempt."""
    try:
        anomaly = play(stage)
    except ServerMissing as error:
        return PlayResult(outcome=AttemptOutcome.NOT_SET_UP, sentence=str(error), mistake=False, missing=error.spec)
    except Exception as error:
        # The fixtures raise AssertionError if they wait in vain.
        if isinstance(error, CouldNotSetUp | AssertionError) and str(error):
            return PlayResult(outcome=AttemptOutcome.NOT_SET_UP, sentence=redact(str(error)), mistake=False)
        is_in_user_code = place_in_user_code(error) is not None
        return PlayResult(outcome=AttemptOutcome.NOT_SET_UP, sentence=with_place(error), mistake=is_in_user_code)

    if anomaly:
        return PlayResult(outcome=AttemptOutcome.SHOWN, sentence=redact(str(anomaly)), mistake=False)
    return PlayResult(outcome=AttemptOutcome.NOT_SHOWN, sentence=None, mistake=False)


def _describe_untested(stage: Stage) -> str:
    """Return the faults and rules that failed, never began or had no effect on a cluster that has stopped."""
    counters = Recording(stage.inner.folder).counters
    warnings = stage.cluster.activity.warnings
    warnings.check_rules(counters, stage.inner.topology, is_final=True)
    failures = [shortfall.sentence for shortfall in find_rule_shortfalls(counters)]
    return "; ".join([*failures, *(str(notice) for notice in warnings.take() if notice.is_unmet)])


class ScenarioExecution:
    """One attempt of a scenario. An experiment overrides what is saved: ``run_name``, ``describe`` and ``conclude``."""

    def __init__(self, loaded: LoadedScenario, request: AttemptRequest) -> None:
        self.scenario = loaded.scenario
        self.request = request
        self._loaded = loaded
        self._stage: Stage | None = None  # once it has been played on

    def run(self) -> AttemptResult:
        """Make the attempt. Raises InputError if the scenario asks for an impossible cluster."""
        folder = RunFolder.create(Path(self.request.store), self.run_name)
        began_s = time.monotonic()
        try:
            ending = self._play(folder)
        except InputError as error:
            folder.remove_unless_named(error)
            raise
        except RaftmonError as error:
            ending = PlayResult(outcome=AttemptOutcome.NOT_SET_UP, sentence=str(error), mistake=False)

        result: AttemptResult = {
            **ending,  # type: ignore[typeddict-item]  # mypy suspects further keys in it
            "seconds": round(time.monotonic() - began_s, 2),
            "run": str(folder.path),
            "began_s": self.request.began_s,
            "ended_s": time.time(),
        }

        self.conclude(folder, result)
        folder.hand_over()
        return result

    def _play(self, folder: RunFolder) -> PlayResult:
        """Start the scenario's cluster, run its ``play`` function on it, and stop the cluster."""
        settings, about = self.describe()
        with Run.create(self._make_spec(), folder, settings=settings, about=about) as run:
            stage = Stage(self.scenario, run, self._loaded.folder, on_control=self.request.is_control)
            with contextlib.closing(stage):
                ending = call_play(self._loaded.play, stage)
                if run.facts.ended_ns is None:
                    run.end_work()
                if ending["outcome"] == AttemptOutcome.NOT_SHOWN:
                    ending = call_play(Stage.settle, stage)
                elif run.facts.running is None:  # else ``stage.broken`` has noted what the bug rests on
                    run.note_processes()
        self._stage = stage

        # raftmon's own scenarios wait for each condition that they need, and keep further rules as guards.
        is_users = self._loaded.folder is not None
        if ending["outcome"] == AttemptOutcome.NOT_SHOWN and is_users and (untested := _describe_untested(stage)):
            return PlayResult(outcome=AttemptOutcome.NOT_SET_UP, sentence=untested, mistake=False)
        return ending

    def _make_spec(self) -> ClusterSpec:
        """Return the cluster that the scenario declares, with the server version and seed of this attempt."""
        scenario = self.scenario
        adapter_options = dict(scenario.options)
        if self.request.is_control:
            adapter_options.update(scenario.control_options)
        adapter_options, node_servers = with_servers(scenario.system, self.request.server, adapter_options)

        return ClusterSpec.star(
            scenario.nodes,
            scenario.client_hosts,
            scenario.spares,
            seed=self.request.seed,
            disks=scenario.disks,
            client_traffic=scenario.client_traffic,
            system=scenario.system,
            system_options=adapter_options,
            servers=node_servers,
            scripts=scenario.rules,
            rule_options=scenario.rule_options,
            codecs=scenario.codecs,
            start_timeout_s=self.request.start_timeout_s,
            leader=scenario.leader,
            peers=self.request.peers,
        )

    @property
    def run_name(self) -> str:
        """The name of the folder in the store that the scenario's runs share."""
        return f"reproduce-{self.scenario.name}"

    def describe(self) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the ``settings`` and the fields ``about`` the run that config.json needs beside the cluster's."""
        request = self.request
        about: dict[str, Any] = {
            "scenario": self.scenario.name,
            "where": self._loaded.where,
            "release": request.version,
            "control": request.is_control,
            "call": request.call,
        }
        if self.scenario.documented:  # it shows an anomaly that the system allows
            about["promises"] = {}
        return {"workload": self.scenario.workload}, about

    def conclude(self, folder: RunFolder, result: AttemptResult) -> None:
        """Save the run's verdict, add the causes of a reproduced bug to ``result``, and clean up the folder."""
        results = self._judge(folder, self._make_row(result))
        is_shown = result["outcome"] == AttemptOutcome.SHOWN
        result["blame"] = [explanation.blame for explanation in results.explanations if is_shown]
        recording = Recording(folder)
        forged = recording.messages.execute(_FORGED) if recording.has_messages else ()
        result["forged"] = [sentence for (sentence,) in forged]
        result["ended_s"] = time.time()

        results.scenario = self._make_row(result)
        save_results(folder, results)
        # Remove the nodes' data unless it is evidence. Three nodes of etcd leave 370 MB, most of it zeros.
        is_clean = result["outcome"] == AttemptOutcome.NOT_SHOWN and results.valid is not Valid.NO
        tidy(folder, valid=is_clean, keep=False)

    def _make_row(self, result: AttemptResult) -> ScenarioRow:
        scenario = self.scenario
        about = {"name": scenario.name, "title": scenario.title, "needs": scenario.needs, "sources": scenario.sources}
        return msgspec.convert(about | result, ScenarioRow)

    def _judge(self, folder: RunFolder, outcome: ScenarioRow) -> Results:
        """Return the verdict of all checks. A scenario is judged like a test, and fails if it shows its bug."""
        if self._stage is None:  # the cluster did not start, or did not stop
            return Results()

        activity = self._stage.cluster.activity
        activity.workload = activity.workload or self.scenario.workload
        activity.test_actions.has_failed = outcome.outcome != AttemptOutcome.NOT_SHOWN
        facts = self._stage.cluster.run.facts
        try:
            complete_recording(folder, facts, activity)
            recording = Recording(folder)
            recording.facts = facts
            recording.results = Results(scenario=outcome)
            return judge(recording)
        except RaftmonError as error:  # what the scenario itself has found does not depend on the checks
            return Results(**facts.list_facts(), error=str(error))
