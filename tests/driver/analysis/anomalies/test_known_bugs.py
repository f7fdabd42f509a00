"""The table of known bugs fits the scenarios that show them, and names a run's anomaly."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from raftmon.checkers import History, RegisterChecker
from raftmon.driver.analysis.anomalies.collect import collect
from raftmon.driver.analysis.anomalies.evidence import (
    AnomalyEvidence,
    IgnoredCondition,
    LeaderOverlap,
    NodeRestart,
    ViolatingMessage,
)
from raftmon.driver.analysis.anomalies.known_bugs import known_bugs_of, looks_like, versions_of
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.scenarios.loader import scenarios
from raftmon.driver.storage.config import StoredSettings
from raftmon.setup.plugins.names import FOLDERS
from raftmon.setup.util.run_log import RunLog

READ_INDEX = AnomalyEvidence("invariants", "invalid: Raft property read_index violated", rule="read_index")
COPIED_READ = replace(READ_INDEX, copies=("rules copied or forged 1 MsgReadIndex",))
SCENARIOS = scenarios()
CUT = NodeRestart("n1", 1, 2, lost="80 B of a.blk")


def config(spec, system="etcd"):
    return StoredSettings(system=system, server=f"/cache/servers/{spec}/usr/bin/{system}")


@pytest.mark.parametrize("bug", [bug for system in FOLDERS for bug in known_bugs_of(system)], ids=lambda bug: bug.name)
def test_a_bug_affects_the_versions_on_which_its_scenario_shows_it_and_no_control(bug):
    assert (bug.has_scenario and not bug.test) == (bug.name in SCENARIOS)
    if bug.name not in SCENARIOS:
        return
    scenario = SCENARIOS[bug.name].scenario
    assert (scenario.title, scenario.fixed_in) == (bug.title, bug.fixed_in)
    assert all(bug.may_affect(spec.partition("@")[2]) for spec in scenario.affected)
    if not scenario.control_options:
        assert not [spec for spec in scenario.control if bug.may_affect(spec.partition("@")[2])]


def test_every_scenario_of_etcd_is_in_the_catalog():
    assert {name for name in SCENARIOS if name.startswith("etcd-")} <= {bug.name for bug in known_bugs_of("etcd")}


@pytest.mark.parametrize(
    ("name", "version", "advice"),
    [
        ("etcd-nested-txn", "3.5.2", "fixed in 3.5.28"),
        ("etcd-18667", "3.4.23", "fixed in 3.7.0"),
        ("etcd-21694", "3.4.23", "fixed in 3.5.31"),
        ("etcd-22652", "3.6.17", "no fixed version is known"),
    ],
)
def test_the_advice_is_the_next_release_with_the_fix(name, version, advice):
    (bug,) = (bug for bug in known_bugs_of("etcd") if bug.name == name)
    assert bug.describe_fix([version]) == advice


def test_a_finding_that_is_a_known_bug_is_named():
    found = looks_like(READ_INDEX, config("etcd@3.4.23"))
    assert found.startswith("looks like etcd-21399 (fixed in 3.4.42): `raftmon reproduce etcd-21399`")
    assert looks_like(COPIED_READ, config("etcd@3.5.30")).startswith("looks like etcd-copied-read")
    assert looks_like(READ_INDEX, config("etcd@3.5.30")) == ""


def test_differing_stores_are_named_by_what_preceded_the_restart():
    def recognize(**facts):
        restarts = (NodeRestart("n1", 10, 20),)
        evidence = AnomalyEvidence(
            "stores-agree", "", restarts=restarts, anomalies=frozenset({"revision-differs"}), **facts
        )
        return re.findall(r"(etcd-\d+) \(", looks_like(evidence, config("etcd@3.5.5")))

    assert recognize() == recognize(defragmented_ns=30) == []
    assert recognize(defragmented_ns=5) == ["etcd-14685"]
    assert recognize(compacted_ns=5) == ["etcd-17780"]


def test_a_mended_version_another_system_and_another_rule_have_no_name():
    assert looks_like(READ_INDEX, config("etcd@3.7.4")) == ""
    assert looks_like(READ_INDEX, config("nats@2.10.27", "nats")) == ""
    assert looks_like(AnomalyEvidence("invariants", "x", rule="log_matching"), config("etcd@3.4.23")) == ""


def test_of_a_server_of_unknown_version_it_is_said_so():
    found = looks_like(COPIED_READ, StoredSettings(system="etcd", server="/home/me/etcd"))
    assert "etcd-21399 (fixed in 3.4.42, 3.5.28, 3.6.9 and 3.7.0) or etcd-copied-read" in found
    assert "this server's version is not known" in found


def test_a_lost_compare_and_set_is_named_by_the_log_whatever_the_clients_saw():
    stale = "on key 'k3', no order explains process 2's read"
    assert looks_like(AnomalyEvidence("register", stale), config("nats@2.9.10", "nats")) == ""
    ignored = IgnoredCondition(Operation(0, "cas", "k3", (61, 42), 1, 2, Outcome.OK), "3", "50", "2")
    found = looks_like(AnomalyEvidence("register", stale, ignored=ignored), config("nats@2.9.10", "nats"))
    assert found.startswith("looks like nats-cas (fixed in 2.9.21)")


def test_what_needs_a_power_cut_is_named_after_one():
    lost = AnomalyEvidence("set-full", "found lost (75)")
    assert looks_like(lost, config("nats@2.15.1", "nats")) == ""
    cut = AnomalyEvidence("set-full", "found lost (75)", restarts=(CUT,))
    assert looks_like(cut, config("nats@2.15.1", "nats")).startswith("looks like nats-lazy-fsync (documented")


@pytest.mark.parametrize(("down_ns", "is_named"), [(25, True), (70, False)])
def test_a_power_cut_after_an_anomaly_names_no_bug(down_ns, is_named):
    history = History(
        [
            Operation(0, "write", "k", 1, 1, 10, Outcome.OK),
            Operation(0, "write", "k", 2, 11, 20, Outcome.OK),
            Operation(1, "read", "k", 1, 50, 60, Outcome.OK),
        ]
    )
    evidence = collect(RegisterChecker().check(history), history, None, RunLog(), {}, 0)
    evidence = replace(evidence, restarts=(replace(CUT, down_ns=down_ns, up_ns=down_ns + 5),))
    assert ("nats-lazy-fsync" in looks_like(evidence, config("nats@2.15.1", "nats"))) is is_named


def test_a_watch_that_goes_back_is_a_known_bug_only_after_a_snapshot_and_before_its_fix():
    back = AnomalyEvidence("watch", "found unordered (1)", anomalies=frozenset({"unordered"}))
    assert looks_like(back, config("etcd@3.4.23")) == ""
    assert looks_like(replace(back, snapshot_ns=5), config("etcd@3.4.23")).startswith("looks like etcd-15271")
    assert looks_like(replace(back, snapshot_ns=5), config("etcd@3.4.25")) == ""


@pytest.mark.parametrize("happened", [{"successions": ("n2 led after n1",)}, {"restarts": (NodeRestart("n1", 1, 2),)}])
def test_redis_loses_writes_when_another_leads_and_when_the_same_starts_again(happened):
    stale = "on key 'k3', process 2's read was stale"
    assert looks_like(AnomalyEvidence("register", stale), config("redis@7.0.15", "redis")) == ""
    found = looks_like(AnomalyEvidence("register", stale, **happened), config("redis@7.0.15", "redis"))
    assert found.startswith("looks like redis-lost-writes")


def test_every_version_of_a_mixed_cluster_counts():
    mixed = StoredSettings(system="etcd", servers={"n1": "/c/etcd@3.5.30/etcd", "n2": "/c/etcd@3.4.23/etcd"})
    assert versions_of(mixed.servers.values()) == ["3.5.30", "3.4.23"]
    assert looks_like(READ_INDEX, mixed).startswith("looks like etcd-21399")


@pytest.mark.parametrize(
    ("system", "calls", "is_known"),
    [
        ("galera", [("write", 1), ("write", 2), ("read", 1)], True),
        ("galera", [("write", 1), ("cas", [1, 2]), ("read", 1)], True),
        ("galera", [("write", 1), ("read", 7)], False),
        ("nats", [("write", 1), ("cas", [1, 2]), ("cas", [1, 3])], True),
        ("nats", [("write", 1), ("write", 2), ("read", 1)], False),
    ],
)
def test_the_kind_of_anomaly_decides_and_not_its_words(system, calls, is_known):
    history = History(
        Operation(0, f, "stale, both replaced", value, 2 * number, 2 * number + 1, Outcome.OK)
        for number, (f, value) in enumerate(calls)
    )
    evidence = collect(RegisterChecker().check(history), history, None, RunLog(), {}, 0)
    assert bool(looks_like(evidence, StoredSettings(system=system))) is is_known


@pytest.mark.parametrize(
    ("lost", "is_known"),
    [
        ("1 change of directory entries (16.snap.db renamed to db)", True),
        ("db.tmp.1 renamed to db", False),
        ("61 B of 0.wal", False),
        (None, False),
    ],
)
def test_stores_that_differ_after_an_undone_rename_are_the_lost_snapshot_of_etcd(lost, is_known):
    evidence = AnomalyEvidence("stores-agree", "x", restarts=(NodeRestart("n1", 1, 2, lost=lost),))
    assert ("etcd-22498" in looks_like(evidence, config("etcd@3.5.30"))) is is_known


def violation(rule, **facts):
    messages = tuple(ViolatingMessage(time_ns, 1, "", "n1") for time_ns in (10, 20))
    return AnomalyEvidence("invariants", "x", rule=rule, messages=messages, **facts)


@pytest.mark.parametrize("server", [config("hashicorp-raft@1.8.0", "hashicorp-raft"), config("consul@1.8.7", "consul")])
@pytest.mark.parametrize("rule", ["old_term", "terms_monotonic", "log_kept"])
def test_a_term_that_a_running_node_takes_back_is_the_race_of_hashicorp_raft(server, rule):
    unrelated = (NodeRestart("n1", 1, 2), NodeRestart("n2", 12, 15))
    found = looks_like(violation(rule, restarts=unrelated), server)
    assert found.startswith("looks like hashicorp-old-term")
    assert found.endswith("hashicorp/raft/issues/695")

    assert looks_like(violation(rule, restarts=(NodeRestart("n1", 12, 15),)), server) == "", "its disk lost that"
    assert looks_like(violation("one_vote"), server) == ""


@pytest.mark.parametrize(("joined_ns", "name"), [(15, "dqlite-689"), (5, "dqlite-386"), (25, "dqlite-386")])
def test_a_sole_voter_of_dqlite_shows_its_old_term_when_a_member_joins(joined_ns, name):
    evidence = violation("election_safety", changed_data=((joined_ns, "n3"),))
    assert looks_like(evidence, config("dqlite@1.11.5", "dqlite")).startswith(f"looks like {name}")


@pytest.mark.parametrize(("seen", "overlaps", "is_known"), [(2, 1, True), (2, 0, False), (7, 1, False)])
def test_a_refused_value_that_is_read_is_known_only_with_two_leaders(seen, overlaps, is_known):
    calls = [("write", 1, Outcome.OK), ("cas", [1, 2], Outcome.FAIL), ("read", seen, Outcome.OK)]
    history = History(
        Operation(0, f, "k", value, 2 * number, 2 * number + 1, outcome)
        for number, (f, value, outcome) in enumerate(calls)
    )
    together = [LeaderOverlap("", ("n1", "n2"), (2, 3), 0, 9, "status")] * overlaps
    evidence = collect(RegisterChecker().check(history), history, None, RunLog(), {}, 0, together)
    assert ("nats-two-responses" in looks_like(evidence, config("nats@2.15.1", "nats"))) is is_known


@pytest.mark.parametrize(
    ("version", "is_known"), [("3.6.17", False), ("3.7.0", True), ("3.7.2", True), ("3.7.3", False)]
)
def test_reversed_messages_are_known_in_the_releases_that_send_them(version, is_known):
    assert ("etcd-reversed" in looks_like(violation("commit_monotonic"), config(f"etcd@{version}"))) is is_known
