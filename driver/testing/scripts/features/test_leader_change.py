"""A follower takes over what only a leader does, and the old leader gives it up."""

import time

from raftmon.adapters.capabilities import MoveLeader
from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.driver.testing.server_features.features import Occurrence


def lacks_transfer(adapter):
    return None if isinstance(adapter, MoveLeader) else "the leader cannot hand over (capability MoveLeader)"


pytestmark = mark_event("leader change", lacks_transfer)


def hand_over(crossing):
    crossing.change_everywhere()
    began_s = time.monotonic()
    successor = crossing.find_follower()
    crossing.hand_over(successor)
    crossing.feature.check_successor(crossing.host(successor), began_s)
    return Occurrence(successor, f"{successor} took over")


def depose_leader(crossing):
    """Cut the leader off until its successor has made a change."""
    old = crossing.find_leader()
    crossing.cluster.isolate(old, "reject")
    try:
        new = crossing.find_leader(but=old)
        crossing.change(new)
    finally:
        crossing.cluster.heal()
    return Occurrence(old, f"{new} replaced the isolated leader {old}")


def test_feature_survives_a_leader_change(cluster, feature):
    cross(cluster, feature, hand_over, depose_leader)
