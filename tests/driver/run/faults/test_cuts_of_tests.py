"""A test's cuts leave the same records as any other fault."""

from raftmon.driver.testing.cluster_fixture import TestCluster


def test_each_cut_has_its_own_period(simulation):
    inner = simulation.start()
    cluster = TestCluster(inner)
    cluster.isolate("n1")
    with cluster.cut("n2", "n3", "reject"):
        pass

    periods = inner.folder.read_log().faults
    assert [(period.started.fault, period.stop_ns is None) for period in periods] == [("cut-1", True), ("cut-2", False)]

    cluster.heal()
    rows = [record.to_json() for record in cluster.activity.faults]
    assert [row["stop_ns"] for row in rows] == [period.stop_ns for period in inner.folder.read_log().faults]
    assert all(row["stop_ns"] for row in rows)
    assert (rows[1]["links"], rows[1]["mechanisms"]) == (["n2->n3", "n3->n2"], ["reject"])
