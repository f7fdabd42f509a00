"""A failure of a feature is a known bug only on a version that is known to have it, and with its symptom."""

import json
import re
import time
from types import SimpleNamespace

import pytest

from raftmon.adapters.etcd.known_bugs import KNOWN_BUGS
from raftmon.adapters.registry import system
from raftmon.driver.analysis.diagnosis.known_bugs import KnownBug
from raftmon.driver.testing.anomalies import Anomaly
from raftmon.driver.testing.cluster_fixture import Activity
from raftmon.driver.testing.features import FeatureSet, features_of, lacks_features, make_judge, scale_limit_s
from raftmon.driver.testing.outcomes import HasKnownBug, RuleBroken
from raftmon.driver.testing.sightings import take_sightings
from raftmon.setup.errors import InputError
from tests.command_line import raftmon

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
        cluster = SimpleNamespace(inner=inner, activity=Activity(0), spent=False)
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
    assert cluster.activity.saw_anomaly == bool(bug)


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
    assert not cluster.activity.saw_anomaly
    assert cluster.spent == bool(later)


def test_time_limits_grow_with_the_election_timeout():
    clusters = [
        SimpleNamespace(inner=SimpleNamespace(adapter=system("etcd", {"election_ms": ms}))) for ms in (1000, 20_000)
    ]
    assert [scale_limit_s(cluster, 30) for cluster in clusters] == [30, 200]


def test_only_an_adapter_that_declares_features_has_them():
    assert lacks_features(system("etcd")) is None
    assert "TLS" in lacks_features(system("etcd", {"tls": "all"}))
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
    tests = [json.loads(path.read_text()).get("test", {}) for path in tmp_path.glob("store/test-*/2*/results.json")]
    assert {bug["name"] for test in tests for bug in test.get("known_bugs", ())} >= fixes.keys()
    assert re.search(r"raftmon reproduce .*etcd-18667 .*--affected etcd@3.4.23", done.stdout)
