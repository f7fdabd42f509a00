"""A failure of a feature is a known bug only on a version that is known to have it, and with its symptom."""

import json
import re
import time
from types import SimpleNamespace

import pytest

from raftmon.adapters.etcd.known_bugs import KNOWN_BUGS
from raftmon.adapters.registry import system
from raftmon.driver.analysis.anomalies.known_bugs import KnownBug
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.storage.results import Results, RunFacts
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import Activity
from raftmon.driver.testing.judging import decide_test
from raftmon.driver.testing.outcomes import HasKnownBug, RuleBroken, take_sightings
from raftmon.driver.testing.server_features.features import (
    FeatureSet,
    features_of,
    lacks_features,
    make_judge,
    scale_limit_s,
)
from raftmon.setup.errors import InputError
from tests.support.command_line import raftmon

BUG = KnownBug("https://example.org/1", ["gap"], ["watches"], fixed_in=["3.4.25", "3.5.8", "3.6.0"], since="3.2")


@pytest.mark.parametrize("version", ["3.3.27", "3.4.24", "3.5.0", "3.5.7"])
def test_releases_before_the_fix_of_their_line_are_affected(version):
    assert BUG.affects(version)


@pytest.mark.parametrize("version", ["3.1.9", "3.4.25", "3.5.8", "3.5.30", "3.6.0", "3.7.0-alpha.0", "", "dev"])
def test_other_versions_are_not(version):
    assert not BUG.affects(version)


def test_a_bug_without_a_fix_is_known_only_up_to_the_newest_release_that_was_tried():
    bug = KnownBug("https://example.org/2", ["gap"], since="3.7.0", newest_affected="3.7.4")
    assert [bug.affects(version) for version in ("3.6.9", "3.7.0", "3.7.4", "3.7.5")] == [False, True, True, False]


@pytest.mark.parametrize(
    ("name", "version", "is_known", "is_open"),
    [
        ("etcd-22376", "3.7.4", True, False),
        ("etcd-22376", "3.7.5", False, True),
        ("etcd-22376", "3.4.34", True, False),
        ("etcd-22376", "3.4.33", False, False),
        ("etcd-22376", "3.5.15", False, False),
        ("etcd-22652", "3.5.36", False, False),
        ("etcd-22652", "3.6.18", False, True),
        ("etcd-22652", "3.7.0", False, True),
        ("etcd-21399", "3.4.19", False, False),
        ("etcd-21694", "3.8.0", False, False),
        ("etcd-21694", "0.1.0", False, False),
    ],
)
def test_a_bug_stays_open_in_newer_releases_until_a_fix_is_known(name, version, is_known, is_open):
    (bug,) = (bug for bug in KNOWN_BUGS if bug.name == name)
    assert (bug.affects(version), bug.is_open_in(version)) == (is_known, is_open)


@pytest.fixture
def judge_of(tmp_path):
    """Return a function that makes the judge of a test of etcd, whose node has restarted if ``restarted``."""

    def make(version, feature, *, restarted=False):
        declared = FeatureSet({}, lambda *_: None, version=lambda *_: version, known_bugs=[BUG, *KNOWN_BUGS])
        inner = SimpleNamespace(
            adapter=SimpleNamespace(features=declared),
            topology=SimpleNamespace(nodes=["n1"]),
            folder=SimpleNamespace(path=tmp_path),
            restarted=lambda: {"n1": time.monotonic_ns() if restarted else 0},
        )
        cluster = SimpleNamespace(inner=inner, activity=Activity(), run=SimpleNamespace(facts=RunFacts()), spent=False)
        return make_judge(cluster, feature), cluster

    yield make
    take_sightings()


@pytest.mark.parametrize(
    ("version", "symptom", "feature", "restarted", "bug"),
    [
        ("3.5.1", "gap", "watches", False, BUG.link),
        ("3.5.8", "gap", "watches", False, ""),
        ("3.5.1", "order", "watches", False, ""),
        ("3.5.1", "gap", "leases", False, ""),
        ("3.5.2", "nested write permitted", "authentication", True, "etcd-nested-txn"),
        ("3.5.28", "nested write permitted", "authentication", True, ""),
        ("3.5.2", "outdated permission", "authentication", True, ""),
        ("3.5.2", "negative lease lost", "leases", True, "etcd-12535"),
        ("3.5.2", "negative lease lost", "leases", False, ""),
        ("3.5.2", "lease lost", "leases", True, ""),
        ("3.5.2", "revision ahead", "watches", True, ""),
        ("3.5.16", "missed delete at compaction", "compaction", False, ""),
    ],
)
def test_version_symptom_feature_and_event_must_fit(judge_of, version, symptom, feature, restarted, bug):
    judge, cluster = judge_of(version, feature, restarted=restarted)
    with pytest.raises(HasKnownBug if bug else RuleBroken, match="n1 is wrong"), judge.judging():
        raise Anomaly(symptom, "n1 is wrong")
    assert [sighting.bug for sighting in take_sightings()] == [bug]
    assert (cluster.activity.ending_bug is not None) == bool(bug)


@pytest.mark.parametrize("later", [None, Anomaly("order", "n2 is wrong")])
def test_a_test_goes_on_after_a_known_bug_and_blames_no_event_for_it(judge_of, later):
    judge, cluster = judge_of("3.5.2", "watches")
    judge.occasion = "after a pause"

    def run_test():
        with judge.judging():
            for _ in range(2):
                with judge.tolerating():
                    raise Anomaly("early progress", "n1 is wrong")
            with judge.tolerating():
                if later:
                    raise later

    with pytest.raises(RuleBroken if later else HasKnownBug):
        run_test()
    sentences = ["watches, with or without an event: n1 is wrong", "watches, after a pause: n2 is wrong"]
    assert [sighting.sentence for sighting in take_sightings()] == sentences[: 2 if later else 1]
    assert cluster.activity.ending_bug is None
    assert cluster.spent == bool(later)


def test_a_failure_of_a_newer_release_names_the_open_bug_that_fits(judge_of):
    judge, _ = judge_of("3.7.6", "")
    with pytest.raises(RuleBroken, match=r"looks like etcd-22209 \(last seen in 3.7.5; no fixed"), judge.judging():
        raise Anomaly("keys-only read with wrong lease", "n1 is wrong")


@pytest.mark.parametrize(("version", "name"), [("3.6.5", "etcd-nested-txn"), ("3.5.30", "etcd-22386"), ("3.6.9", None)])
def test_an_anomaly_with_two_symptoms_is_known_by_either(judge_of, version, name):
    judge, _ = judge_of(version, "")
    bug = judge.recognize(Anomaly("permitted during an alarm", "n1 is wrong", ["nested write permitted"]))
    assert (bug and bug.name) == name


@pytest.mark.parametrize(
    ("name", "checker", "rules", "is_exempt"),
    [
        ("etcd-21399", "invariants", ["read_index"], True),
        ("etcd-21399", "invariants", ["one_vote", "read_index"], False),
        ("etcd-21694", "invariants", ["read_index"], False),
        ("etcd-12535", "stores-agree", [], True),
        ("etcd-12535", "register", [], False),
        ("etcd-paused-leader", "stores-agree", [], False),
    ],
)
def test_a_bug_excuses_only_the_checks_that_it_names(name, checker, rules, is_exempt):
    (bug,) = (bug for bug in KNOWN_BUGS if bug.name == name)
    row = Result(Valid.NO, checker, "invalid: wrong", {"broken_rules": rules}).to_row()
    results = Results(valid=Valid.NO, checkers={checker: row})
    verdict, _ = decide_test(results, Activity(ending_bug=bug), is_judged=True)
    assert verdict is (Valid.YES if is_exempt else Valid.NO)


def test_time_limits_grow_with_the_election_timeout():
    clusters = [
        SimpleNamespace(inner=SimpleNamespace(adapter=system("etcd", {"election_ms": ms}))) for ms in (1000, 20_000)
    ]
    assert [scale_limit_s(cluster, 30) for cluster in clusters] == [30, 200]


def test_only_an_adapter_that_declares_features_has_them():
    assert lacks_features(system("etcd")) is None
    assert lacks_features(system("etcd", {"tls": "all"})) is None
    assert "declares no features" in lacks_features(system("memory"))
    with pytest.raises(InputError, match="give FeatureSet"):
        features_of(SimpleNamespace(features=["watches"]))


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.extended
def test_an_old_release_shows_its_known_bugs_and_no_failure(tmp_path):
    """3.4.23 has no pre-vote, keeps 5,000 entries for slow followers, and has bugs that need no event."""
    tests = "authentication-without-any-event or watches-and-snapshot or test_vote_is_durable"
    tests += " or etcd-18089 or token-expiry or client-certificates"
    options = ("--server", "etcd@3.4.23", "--jobs", 2, "--attempts", 5)
    done = raftmon("test", "all", "-k", tests, *options, cwd=tmp_path, timeout=800)

    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"known bug +https://github.com/etcd-io/etcd/issues/\d+ \(version 3.4.23\)", done.stdout)
    assert "watches, with or without an event: " in done.stdout
    answer = done.stdout.partition("version 3.4.23 showed")[2]
    fixes = dict(re.findall(r"^  (etcd-[\w-]+): .*; fixed in (.*)", answer, re.MULTILINE))
    assert fixes.items() >= {"etcd-nested-txn": "3.4.42", "etcd-15220": "3.4.25", "etcd-15271": "3.4.25"}.items()
    assert fixes.items() >= {"etcd-18089": "3.4.34", "etcd-16241": "3.4.28", "etcd-unguarded": "3.4.42"}.items()
    assert "1 passed, 5 known bug in" in answer
    tests = [json.loads(path.read_text()).get("test", {}) for path in tmp_path.glob("store/*/2*/results.json")]
    assert {bug["name"] for test in tests for bug in test.get("known_bugs", ())} >= fixes.keys()
    assert "etcd-18667" not in done.stdout  # a selection of tests does not list the bugs that it did not show
