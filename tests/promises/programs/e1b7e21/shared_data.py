"""Tests on a shared cluster that read what an earlier one wrote. Run them with pytest. One fails on purpose."""
import pytest

pytestmark = pytest.mark.cluster(shared=True)


def test_write(cluster):
    cluster.client("n1").write("a", 1)


@pytest.mark.xfail(strict=True, raises=AssertionError)
def test_a_bug_that_is_known(cluster, monitor):
    monitor.add("slow: n1->n2 delay 1ms")
    assert cluster.client("n1").read("a") == 2


def test_under_the_same_rule(cluster, monitor):
    assert cluster.client("n1").read("a") == 1
    monitor.remove("slow")


def test_that_fails(cluster, monitor):
    monitor.add("n1->n3 delay 1ms")
    assert cluster.client("n1").read("a") == 2


def test_read(cluster):
    assert cluster.client("n1").read("a") == 1
