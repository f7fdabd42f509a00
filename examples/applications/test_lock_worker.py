"""Pauses the holder of a lock until another instance has taken over (docs/applications.md)."""

import sys
from pathlib import Path

import pytest

from raftmon.testing import eventually

WORKER = [sys.executable, Path(__file__).with_name("lock_worker.py")]

pytestmark = pytest.mark.cluster(client_hosts=2)


def depose_holder(cluster, command):
    """Start the workers, pause the holder until it has a successor, and let it finish its batch."""
    workers = {host: cluster.spawn(host, command) for host in cluster.client_hosts}
    holder = cluster.holder("ledger")

    with cluster.fault("pause-client", host=holder):
        cluster.holder("ledger", other_than=holder)
    eventually(lambda: "lost the lock" in workers[holder].output(), "that the old holder notices its loss")


@pytest.mark.cluster(judge=False)  # two holders would fail the test
def test_a_lease_alone_allows_two_holders(cluster):
    depose_holder(cluster, WORKER)
    assert cluster.check_holders().valid == "invalid"


def test_a_fencing_token_stops_the_old_holder(cluster):
    depose_holder(cluster, [*WORKER, "--fencing"])
    assert cluster.check_holders().valid == "valid"
