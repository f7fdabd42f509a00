"""A node is stopped while the others go on, and continues with outdated state and overdue timers."""

from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.driver.testing.server_features.features import Occurrence

pytestmark = mark_event("pause")


def change_without(crossing, node):
    with crossing.fault(f"pause-{node}"):
        crossing.change(crossing.find_leader(but=node))


def pause_follower(crossing):
    follower = crossing.find_follower()
    change_without(crossing, follower)
    return Occurrence(follower, f"{follower} was paused")


def pause_leader(crossing):
    leader = crossing.find_leader()
    change_without(crossing, leader)
    return Occurrence(leader, f"the leader {leader} was paused and replaced")


def test_feature_survives_a_pause(cluster, feature):
    cross(cluster, feature, pause_follower, pause_leader)
