"""A member that was added without a start can be started or removed."""

import pytest

from raftmon.driver.analysis.verdict.stores import store_words
from raftmon.setup.errors import InputError
from raftmon.testing import eventually

pytestmark = [pytest.mark.servers, pytest.mark.net]

NO_WAIT = "--strict-reconfig-check=false"


def await_serving(cluster, node):
    eventually(lambda: cluster.inner.serves(node, 1.0), f"{node} serving", 60)


@pytest.mark.cluster(nodes=1, spares=1, server_flags=NO_WAIT)
def test_its_start_restores_the_quorum_and_a_restart_keeps_its_data(cluster):
    cluster.members.add("n2", start=False)
    with pytest.raises(InputError, match=r"call cluster\.start first"):
        cluster.kill("n2")
    cluster.start("n2")
    await_serving(cluster, "n2")

    kept = cluster.inner.log_folder("n2") / "kept"
    kept.touch()
    cluster.restart("n2")
    await_serving(cluster, "n2")
    assert kept.exists()


@pytest.mark.cluster(nodes=3, spares=2, server_flags=NO_WAIT)
def test_it_joins_the_members_that_there_are_at_its_start(cluster):
    cluster.members.add("n4", start=False)
    cluster.members.add("n5", learner=True, start=False)
    cluster.members.remove("n5")
    cluster.start("n4", flags="--log-level=info")
    await_serving(cluster, "n4")
    with pytest.raises(InputError, match=r"call cluster\.members\.add first"):
        cluster.start("n5")

    cluster.members.remove("n3")
    cluster.members.add("n3", start=False)
    cluster.start("n3")
    await_serving(cluster, "n3")
    assert sorted(cluster.members.roles()) == ["n1", "n2", "n3", "n4"]


@pytest.mark.cluster(nodes=2, spares=1, server_flags=NO_WAIT)
def test_the_last_voter_is_read_and_compared_and_loses_no_write(cluster, clients, history):
    with clients.working(rate=20):
        cluster.members.add("n3")
        await_serving(cluster, "n3")
        cluster.members.remove("n2")
        cluster.members.remove("n1")
        await_serving(cluster, "n3")
        cluster.client("n3").write("k0", -1)

    history.assert_stores_equal()
    assert list(cluster.run.facts.final_reads.by_node) == ["n3"]
    assert list(store_words(cluster.inner.folder)) == ["n3"]
