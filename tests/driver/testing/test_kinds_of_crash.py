"""Every way to kill a node closes its connections by default, and can stage a failed host, whose peers see silence."""

from __future__ import annotations

import contextlib

import pytest

from raftmon.driver.storage.recording import Recording
from raftmon.rules import kill
from raftmon.setup.errors import InputError
from raftmon.testing import Definite, Indefinite, eventually

pytestmark = [pytest.mark.cluster(shared=True), pytest.mark.filterwarnings("ignore::raftmon.testing.RaftmonWarning")]

BY_CONTEXT = """
def configure(context):
    context.kill({node!r}, **{options!r})

def packet(view):
    pass
"""


def write_options(options):
    return "".join(f" {name}={value}" for name, value in options.items())


@contextlib.contextmanager
def restarting(cluster, monitor, node, rule):
    with monitor.rule(rule):
        eventually(lambda: node not in cluster.inner.alive(), "the kill")
    yield
    cluster.start(node)


def by_test(cluster, monitor, node, options, folder):
    return cluster.kill(node, **options)


def by_fault(cluster, monitor, node, options, folder):
    return cluster.fault(f"kill-{node}", **options)


def by_line(cluster, monitor, node, options, folder):
    return restarting(cluster, monitor, node, f"{node}->* MsgHeartbeatResp kill source{write_options(options)}")


def by_function(cluster, monitor, node, options, folder):
    def packet(view):
        return kill(node, **options)

    return restarting(cluster, monitor, node, packet)


def by_context(cluster, monitor, node, options, folder):
    (folder / "killer.py").write_text(BY_CONTEXT.format(node=node, options=options))
    return restarting(cluster, monitor, node, folder / "killer.py")


def count_connections(cluster, node, peer):
    """Return how many connections to a peer are established, according to the kernel of the node's host."""
    host = cluster.inner.topology.host(peer)
    addresses = {bytes(map(int, reversed(text.split(".")))).hex().upper() for text in (host.address, host.presented)}
    with open(f"/proc/{cluster.inner.processes(node)[0]}/net/tcp") as table:
        rows = [line.split() for line in table]
    return sum(row[2][:8] in addresses and row[3] == "01" for row in rows)


@pytest.mark.parametrize("options", [{}, {"peers": "silence"}], ids=["default", "silence"])
@pytest.mark.parametrize("way", [by_test, by_fault, by_line, by_function, by_context])
def test_the_peers_kernel_sees_the_chosen_kind(cluster, monitor, tmp_path, way, options):
    cluster.wait_healthy()
    leader = cluster.leader()
    victim = cluster.others(leader)[0]
    eventually(lambda: count_connections(cluster, leader, victim) >= 4, "the streams to the victim")

    with way(cluster, monitor, victim, options, tmp_path):
        cluster.client(leader).write("x", 1)
        if not options:
            eventually(lambda: not count_connections(cluster, leader, victim), "the end of the connections", 5)
        else:
            assert count_connections(cluster, leader, victim) >= 4
    assert Recording(cluster.inner.folder).log.downtimes[-1].cause.peers == options.get("peers", "resets")


@pytest.mark.parametrize("name", ["restart-{node}", "wal-truncate(node={node},bytes=1)"])
def test_a_fault_that_restarts_a_node_has_the_choice(cluster, name):
    cluster.wait_healthy()
    with cluster.fault(name.format(node=cluster.followers()[0]), peers="silence"):
        assert Recording(cluster.inner.folder).log.downtimes[-1].cause.peers == "silence"


def test_an_unknown_kind_kills_nothing(cluster, monitor):
    for call in (cluster.kill, cluster.restart):
        with pytest.raises(InputError, match="peers=reset is not known: use silence or resets"):
            call("n1", peers="reset")
    with pytest.raises(InputError, match="expected silence or resets"):
        monitor.add("kill n1 peers=reset")
    assert len(cluster.inner.alive()) == 3


@pytest.mark.cluster(shared=False)
def test_a_write_that_was_sent_survives_the_crash_of_a_process(cluster, monitor):
    cluster.wait_healthy()
    leader = cluster.leader()
    # At its first packet, etcd may not have written the whole message. The 20th waits for a round trip.
    monitor.add(f"*->{leader} delay 50ms")
    monitor.add(f"{leader}->{cluster.others(leader)[0]} payload > 1000 kill source peers=resets every 20")
    with pytest.raises((Definite, Indefinite)):
        cluster.connect(leader, 1).write("large", "v" * 50_000)
    eventually(lambda: cluster.leader() != leader, "a new leader")
    assert eventually(lambda: [cluster.client("leader").read("large")], "a read") != [None]
