"""A test of a server that exits with status 1 after SIGTERM. CI runs it with -W error::raftmon.testing.RaftmonWarning."""


def test_a_write_survives_a_graceful_restart(cluster):
    cluster.client("n1").write("a", 1)
    cluster.restart("n2", graceful=True)
    cluster.wait_healthy()
    assert cluster.client("n2").read("a") == 1
