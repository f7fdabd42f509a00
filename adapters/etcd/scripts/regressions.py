"""The script ``regressions``: plays the scenarios of fixed bugs on the server under test."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import partial
from typing import Any

from raftmon.adapters.etcd.configuration import ELECTION_MS, FLAG_OF_OPTION, HEARTBEAT_MS
from raftmon.adapters.etcd.known_bugs import KNOWN_BUGS
from raftmon.driver.analysis.anomalies.evidence import RECOVERY
from raftmon.driver.analysis.anomalies.known_bugs import RAFT_CHECKERS, KnownBug, versions_of
from raftmon.driver.scenarios.execution import call_play
from raftmon.driver.scenarios.loader import AttemptOutcome, LoadedScenario, scenarios
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken
from raftmon.driver.testing.server_features.features import (
    OwnTest,
    make_judge,
    require_no_crash,
)

LEFT_OUT = {
    "etcd-19557": "it needs a second release",
    "etcd-15248": "the bug is in the client",
    "etcd-13429": "it needs etcdctl, and the test of the quota shows the bug",
    "etcd-14571": "it needs etcdctl, and the test of authentication and snapshots shows the bug",
    "etcd-15271": "it needs thousands of writes, and the test of watches and snapshots shows the bug",
    "etcd-heal": "it measures an outage, which a busy machine also causes",
    "etcd-reversed": "it needs many seconds of load",
}
"""Why a fixed bug's scenario is not played, besides those that must run alone or need more than TCP can do."""


def _play(bug: KnownBug, loaded: LoadedScenario, cluster: TestCluster) -> str:
    inner = cluster.inner
    judge = make_judge(cluster, "")
    judge.occasion = f"in the scenario {bug.name}"
    versions = judge.read_versions()
    cluster.activity.required_checks |= {RECOVERY, *RAFT_CHECKERS}

    def play(stage: Stage) -> str | None:
        if loaded.scenario.leader:
            stage.hand_over(loaded.scenario.leader)
        return loaded.play(stage)

    with contextlib.closing(Stage(loaded.scenario, cluster.run)) as stage:
        result = call_play(play, stage)
    _require_no_other_crash(bug, cluster)
    with judge.judging():
        if result["outcome"] == AttemptOutcome.SHOWN:
            raise Anomaly(bug.name, str(result["sentence"]))

    require_no_crash(cluster, f"the scenario {bug.name} did not end well")
    if result["outcome"] == AttemptOutcome.NOT_SET_UP:
        raise NotSetUp(result["sentence"])
    if not (version := next(filter(bug.affects, versions), "")):
        return f"not shown: {bug.title}"
    if versions_of([inner.spec.system_options.get("server")]):  # it is a release that raftmon has installed
        raise NotSetUp("the scenario did not show the bug, although this version has it")
    return f"not shown, although the release {version} has this bug: {bug.title}"


def _require_no_other_crash(bug: KnownBug, cluster: TestCluster) -> None:
    """Raise RuleBroken for a crash that is not the bug's, even if the scenario has taken it for its symptom."""
    for death in cluster.inner.lives.list_deaths():
        if death.exit_code != 0 and not bug.exempts_crash(death.last_word):
            raise RuleBroken(f"in the scenario {bug.name}, {death.describe_with_log()}")


def _choose_options(of_scenario: Mapping[str, Any]) -> dict[str, Any]:
    """Return a scenario's options in a form that replaces the user's. Its timing needs its own timers."""
    values = {"heartbeat_ms": HEARTBEAT_MS, "election_ms": ELECTION_MS, **of_scenario}
    flags = [f"--{flag}={values[option]}" for option, flag in FLAG_OF_OPTION.items() if option in values]
    flags += of_scenario.get("server_flags", ())
    return {**of_scenario, "server_flags": flags, "known_flags": True, "tls": "off", "backup": None}


def list_tests(_is_exhaustive: bool) -> list[OwnTest]:
    """Return a test for each quick scenario of a bug that some release has fixed."""
    by_name = scenarios("etcd")
    tests = []
    for bug in KNOWN_BUGS:
        if not bug.fixed_in or bug.name not in by_name or bug.name in LEFT_OUT:
            continue
        scenario = by_name[bug.name].scenario
        if not (scenario.alone or scenario.beyond_tcp):
            # Some scenarios forge messages, which most checks of a run would doubt.
            cluster = {"nodes": scenario.nodes, "spares": scenario.spares, "disks": scenario.disks, "judge": False}
            options = _choose_options(scenario.options)
            tests.append(OwnTest(bug.name, partial(_play, bug, by_name[bug.name]), cluster, options))
    return tests
