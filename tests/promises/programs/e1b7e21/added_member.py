"""A test in which an added member is dead. Run it with pytest."""
import pytest

pytestmark = pytest.mark.cluster(nodes=3, spares=1, server_flags="--strict-reconfig-check=false")


def test_the_first_nodes_agree_without_the_new_one(cluster, history):
    cluster.members.add("n4")
    cluster.kill("n4")
    cluster.client("n1").write("a", 1)
    history.assert_stores_equal()
