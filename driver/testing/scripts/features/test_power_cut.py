"""Nodes start from what they had synced, and from a snapshot of their own."""

from raftmon.adapters.hooks import CRASH_OF_MOST, POWER_CUT
from raftmon.driver.testing.clients.power_cuts import draw_power_cut
from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.driver.testing.server_features.features import Occurrence

pytestmark = mark_event("power cut", survives=[POWER_CUT, CRASH_OF_MOST], early_snapshots=True, disks=True)


def cut_follower(crossing):
    crossing.change_everywhere()
    follower = crossing.find_follower()
    with crossing.fault(draw_power_cut(crossing.cluster, follower, in_sync=False)):
        pass
    return Occurrence(follower, f"{follower} lost power", restarted=[follower])


def cut_all(crossing):
    """Leave no node that could repair the others. The follower has written since its first cut."""
    crossing.change_everywhere()
    leader = crossing.find_leader()
    with crossing.fault("power-cut(node=all)"):
        pass
    return Occurrence(leader, "all nodes lost power", restarted=crossing.cluster.nodes)


def test_feature_survives_a_power_cut(cluster, feature):
    cross(cluster, feature, cut_follower, cut_all)
