"""The hashes by which the stores of etcd's members are compared."""

import pytest


@pytest.mark.net
@pytest.mark.servers
def test_a_restarted_member_has_the_same_hash_at_the_compacted_revision(cluster):
    adapter = cluster.inner.adapter
    node = cluster.inner.topology.host(cluster.leader())
    for value in range(3):
        cluster.client(node.name).write("key", value)
    _, revision = adapter.hash_at(node, 0, 10.0)
    adapter.gateway(node)("kv/compaction", {"revision": revision, "physical": True}, 10.0)
    before = adapter.hash_at(node, revision, 10.0)

    cluster.restart(node.name)
    cluster.wait_healthy()

    assert adapter.hash_at(node, revision, 10.0) == before
