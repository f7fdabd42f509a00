"""Galera's scripts for a full state transfer run on the programs that raftmon unpacks."""

import pytest

from raftmon.testing import eventually


@pytest.mark.cluster(system="galera", judge=False)
def test_a_node_without_a_position_gets_all_data(cluster) -> None:
    eventually(lambda: cluster.connect("n1").write("x", 1) or True, "a write", 60)
    cluster.inner.stop("n3", 30)
    node_folder = cluster.inner.folder.path / "nodes" / "n3"
    (state,) = node_folder.rglob("grastate.dat")
    state.unlink()

    cluster.inner.start("n3")

    eventually(lambda: "n3" not in cluster.inner.alive() or cluster.connect("n3").read("x") == 1, "a read at n3", 180)
    log = (node_folder / "stdout.log").read_text()
    assert "n3" in cluster.inner.alive(), [line for line in log.splitlines() if "ERROR" in line]
    assert "Moving the backup" in log
