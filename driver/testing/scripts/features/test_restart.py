"""A node starts from its own files: after a crash, and after an orderly stop."""

from raftmon.adapters.hooks import CRASH
from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.driver.testing.server_features.features import Occurrence

pytestmark = mark_event("restart", survives=[CRASH])


def kill_and_stop(crossing):
    """Restart both followers. One repeats the last entries of its log, and the other has stored their effects."""
    crossing.change_everywhere()
    killed, stopped = crossing.cluster.others(crossing.find_leader())
    crossing.kill_and_start(killed)
    crossing.await_serving([killed])
    crossing.cluster.inner.stop(stopped)
    crossing.cluster.start(stopped)
    return Occurrence(killed, f"{killed} was killed and {stopped} stopped", restarted=[killed, stopped])


def stop_leader(crossing):
    crossing.change_everywhere()
    leader = crossing.find_leader()
    crossing.cluster.inner.stop(leader)
    crossing.cluster.start(leader)
    return Occurrence(leader, f"the leader {leader} restarted", restarted=[leader])


def test_feature_survives_a_restart(cluster, feature):
    cross(cluster, feature, kill_and_stop, stop_leader)
