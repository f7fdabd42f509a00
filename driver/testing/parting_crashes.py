"""Reports the known bugs by which a member crashes when it is removed. Such a crash does not stop the test."""

from __future__ import annotations

from raftmon.driver.analysis.anomalies.evidence import RECOVERY
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.features import make_judge
from raftmon.driver.testing.observed_cluster import ObservedCluster
from raftmon.driver.testing.outcomes import HasKnownBug, RuleBroken, Sighting, record_sighting


def report_parting_crashes(cluster: TestCluster) -> None:
    """Raise HasKnownBug if there was such a crash, or RuleBroken if the server's version should not have its bug."""
    if not isinstance(cluster.inner, ObservedCluster) or not (crashes := cluster.inner.take_parting_crashes()):
        return

    versions = make_judge(cluster, "").read_versions()
    messages = []
    for bug, death in crashes:
        sentence = f"when it was removed, {death.describe_with_log()}"
        version = next(filter(bug.may_affect, versions), None)
        if version is None:
            raise RuleBroken(sentence)
        record_sighting(Sighting("", bug.name, sentence, bug.name, version))
        cluster.activity.known_bugs[bug.name] = bug.to_row()
        cluster.activity.required_checks.add(RECOVERY)
        messages.append(f"{bug.link} (version {version})\n{sentence}")
    raise HasKnownBug("\n".join(messages))
