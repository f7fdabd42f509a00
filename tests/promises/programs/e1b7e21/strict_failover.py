"""A test of a TOML file's server. Run it with pytest --system FILE -W error::raftmon.testing.RaftmonWarning."""
import contextlib

from raftmon.systems import Definite, Indefinite


def test_a_lone_node_is_asked(cluster):
    lone = cluster.followers()[0]
    with cluster.kill([node for node in cluster.nodes if node != lone]):
        with contextlib.suppress(Definite, Indefinite):
            cluster.client(lone).write("a", "b1")
