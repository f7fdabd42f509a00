"""A failure of a feature is a known bug only on a version that is known to have it, and with its symptom."""

import re
from types import SimpleNamespace

import pytest

from raftmon.adapters.registry import system
from raftmon.driver.testing.cluster_fixture import Activity
from raftmon.driver.testing.features import Anomaly, FeatureSet, KnownBug, features_of, lacks_features, raise_failure
from raftmon.driver.testing.outcomes import HasKnownBug, RuleBroken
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


@pytest.mark.parametrize(
    ("version", "symptom", "feature", "ending"),
    [
        ("3.5.1", "gap", "watches", HasKnownBug),
        ("3.5.8", "gap", "watches", RuleBroken),
        ("3.5.1", "order", "watches", RuleBroken),
        ("3.5.1", "gap", "leases", RuleBroken),
    ],
)
def test_version_symptom_and_feature_must_fit(version, symptom, feature, ending):
    declared = FeatureSet({}, lambda *_: None, version=lambda *_: version, known_bugs=[BUG])
    inner = SimpleNamespace(adapter=SimpleNamespace(features=declared), topology=SimpleNamespace(nodes=["n1"]))
    cluster = SimpleNamespace(inner=inner, activity=Activity(0))

    with pytest.raises((HasKnownBug, RuleBroken), match="n1 is wrong") as raised:
        raise_failure(cluster, Anomaly(symptom, ""), feature, "n1 is wrong")
    assert raised.type is ending
    assert cluster.activity.saw_anomaly == (ending is HasKnownBug)


def test_only_an_adapter_that_declares_features_has_them():
    assert lacks_features(system("etcd")) is None
    assert "TLS" in lacks_features(system("etcd", {"tls": "all"}))
    assert "declares no features" in lacks_features(system("memory"))
    with pytest.raises(InputError, match="give FeatureSet"):
        features_of(SimpleNamespace(features=["watches"]))


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.extended
def test_a_release_with_a_known_bug_gets_its_link_and_status_0(tmp_path):
    done = raftmon("test", "features", "-k", "watches-and-pause", "--server", "etcd@3.5.1", cwd=tmp_path, timeout=600)

    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"known bug +https://github.com/etcd-io/etcd/issues/15220 \(version 3.5.1\)", done.stdout)
    assert "watches, after n" in done.stdout
    assert "1 known bug in" in done.stdout
