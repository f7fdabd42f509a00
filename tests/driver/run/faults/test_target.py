"""A user tests a fault on a stand-in for the cluster."""

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.faults import Target


class StandIn(Target):
    def leader(self):
        return "n1"


def test_a_stand_in_is_created_without_arguments():
    assert StandIn().leader() == "n1"


def test_a_real_cluster_is_a_target_and_no_stand_in():
    cluster = object.__new__(Cluster)

    assert isinstance(cluster, Target)
    assert not isinstance(cluster, StandIn)
