"""A node starts from a log of several files, and then from one whose first file it has deleted.

The cluster has one node, so that the large entries are stored once, and no other node can repair a loss.
"""

import pytest

from raftmon.adapters.hooks import CRASH_OF_MOST
from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.driver.testing.server_features.features import Occurrence, await_result, features_of, sending_once
from raftmon.testing import NotSetUp


def lacks_log_files(adapter):
    return None if features_of(adapter).log_files else "the adapter does not declare the files of its log (log_files)"


pytestmark = mark_event(
    "purged log", lacks_log_files, features=["transactions"], survives=[CRASH_OF_MOST], early_purges=True
)


@pytest.mark.cluster(nodes=1, spares=0)
def test_feature_survives_a_purged_log(cluster, feature):
    (node,) = cluster.nodes
    log_files = features_of(cluster.inner.adapter).log_files

    def list_files():
        return set(cluster.inner.log_folder(node).glob(log_files.pattern))

    first_files = list_files()
    if not first_files:
        raise NotSetUp(f"the data folder of {node} has no files {log_files.pattern}")

    def fill_and_restart(crossing):
        with sending_once(cluster, f"the log of {node} was not filled"):
            log_files.fill(cluster, crossing.host(node))
        await_result(cluster, lambda: list_files() - first_files, f"{node} began no new log file")

        crossing.change(node)
        crossing.kill_and_start(node)
        return Occurrence(node, f"{node} filled a log file and restarted", restarted=[node])

    def restart_after_purge(crossing):
        await_result(cluster, lambda: first_files - list_files(), f"{node} did not delete its first log file")
        crossing.change(node)
        crossing.kill_and_start(node)
        return Occurrence(node, f"{node} deleted the file and restarted", restarted=[node])

    cross(cluster, feature, fill_and_restart, restart_after_purge)
