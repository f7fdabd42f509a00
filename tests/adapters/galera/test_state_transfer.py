"""A node that has missed more than the others remember gets a full copy of their data."""

import pytest

from raftmon.testing import eventually

SMALL_CACHE = "--wsrep-provider-options=gcache.size=32K;gcache.page_size=32K"


@pytest.mark.cluster(system="galera", server_flags=[SMALL_CACHE], start_timeout="3m")
def test_a_node_that_missed_too_much_comes_back(cluster):
    with cluster.stop("n3"):
        client = cluster.client("n1")
        for number in range(300):
            client.write("k", number)

    cluster.wait_healthy(timeout_s=180)
    eventually(lambda: cluster.client("n3").read("k") == 299, "the last write on n3")
    assert "Proceeding with SST" in cluster.log("n3")
