"""A node rewrites its database directly after a write."""

from functools import partial

from raftmon.adapters.capabilities import Snapshot
from raftmon.adapters.hooks import CRASH
from raftmon.driver.analysis.anomalies.known_bugs import Precondition
from raftmon.driver.testing.events.catalog import lacks_defragmentation
from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.driver.testing.server_features.features import Occurrence, await_response, sending_once

DEFRAGMENT_S = 30.0


pytestmark = mark_event("defragmentation", lacks_defragmentation, survives=[CRASH])


def save_databases(crossing):
    """Have each node store what it has applied so far, so that only the feature's writes are at stake."""
    if isinstance(crossing.adapter, Snapshot):
        for node in crossing.cluster.nodes:
            save = partial(crossing.adapter.snapshot, crossing.host(node), DEFRAGMENT_S)
            await_response(crossing.cluster, save, f"{node} saved no snapshot")


def defragment_and_kill(crossing):
    """Defragment both followers. One goes on with the new file, and the other starts from it, before any write."""
    crossing.change_everywhere()
    running, killed = followers = crossing.cluster.others(crossing.find_leader())
    for node in followers:
        with sending_once(crossing.cluster, f"{node} was not defragmented"):
            crossing.adapter.defragment(crossing.host(node), DEFRAGMENT_S)

    crossing.kill_and_start(killed)
    crossing.judge.happened.add(Precondition.RESTART_AFTER_DEFRAGMENTATION)
    return Occurrence(killed, f"{running} and {killed} defragmented and {killed} was killed", restarted=[killed])


def test_feature_survives_a_defragmentation(cluster, feature):
    cross(cluster, feature, defragment_and_kill, defragment_and_kill, before=save_databases)
