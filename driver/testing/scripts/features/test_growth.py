"""A cluster begins with one member, and grows by a learner, as kubeadm and most operators build one."""

import pytest

from raftmon.driver.run.cluster.members import VOTER, read_roles
from raftmon.driver.run.faults.base import Unavailable
from raftmon.driver.run.faults.membership import MemberChanges
from raftmon.driver.testing.server_features.features import REQUEST_S, await_result, features_of, lacks_features
from raftmon.testing import NotSetUp, RuleBroken, note


def lacks_members(adapter):
    if reason := lacks_features(adapter):
        return reason
    return None if "members" in features_of(adapter).features else "the adapter does not declare the feature members"


@pytest.mark.raftmon_title("members and growth")
@pytest.mark.cluster(nodes=1, spares=1, unless=lacks_members)
def test_one_member_promotes_a_learner(cluster):
    """The server keeps its default checks of changes, which the other tests of members turn off."""
    adapter = cluster.inner.adapter
    (first,) = cluster.inner.topology.nodes
    (second,) = cluster.inner.topology.spares
    try:
        MemberChanges(cluster.inner).add(second.name, learner=True)
    except Unavailable as error:
        raise NotSetUp(str(error)) from error

    def has_caught_up():
        return (adapter.applied_index(second, REQUEST_S) or 0) >= (adapter.applied_index(first, REQUEST_S) or 1)

    def is_promoted():
        if read_roles(adapter, first)[second.name] != VOTER:
            adapter.promote(first, second, REQUEST_S)
        return read_roles(adapter, second)[second.name] == VOTER

    await_result(cluster, lambda: second.name in adapter.members(first, REQUEST_S), f"{second.name} did not join")
    await_result(cluster, has_caught_up, f"{second.name} did not catch up")
    missing = f"members, after {second.name} had caught up as a learner: {first.name} did not promote it"
    await_result(cluster, is_promoted, missing, RuleBroken)
    note(f"{first.name} promoted the learner {second.name}")
