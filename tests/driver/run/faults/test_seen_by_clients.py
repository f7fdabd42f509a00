"""What plain sockets on a client host or on a peer see of a fault. A rule on their link must change nothing."""

import contextlib
import os
import signal
import socket
import sys

import pytest

from raftmon.driver.storage.recording import Recording
from raftmon.setup.network import host_power
from raftmon.setup.process.node import is_paused
from raftmon.setup.util.waiting import eventually, until

pytestmark = [pytest.mark.net, pytest.mark.servers]

PATIENCE_S = 30
SILENCE_S = 0.3
"""A busy machine can only prolong a silence, so only the other outcomes need patience."""
REQUEST = b"GET /version HTTP/1.1\r\nHost: n1\r\n\r\n"
IDLE_PROGRAM = """
import os, select, signal, socket
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
connection = socket.create_connection(tuple(os.environ["RAFTMON_ENDPOINTS"].split(":")))
print("connected")
signal.sigwait([signal.SIGUSR1])
print("readable" if select.select([connection], [], [], 0)[0] else "silent")
try:
    connection.sendall(b"x")
    connection.recv(1)
except ConnectionResetError:
    print("reset")
"""


@pytest.fixture(params=["", "c1<->n1 delay 1ms"], ids=["no rule", "delay"])
def other_rule(request, monitor):
    with monitor.rule(request.param) if request.param else contextlib.nullcontext():
        yield


def connect(cluster, timeout_s=PATIENCE_S):
    address, port = cluster.endpoints[0].split(":")
    with cluster.on("c1"):
        return socket.create_connection((address, int(port)), timeout_s)


def use(connection):
    connection.settimeout(PATIENCE_S)
    connection.sendall(REQUEST)
    assert b"etcdserver" in connection.recv(4096)
    return connection


def assert_silent(connection, seconds=SILENCE_S):
    connection.settimeout(seconds)
    with pytest.raises(TimeoutError):
        connection.recv(1)


@pytest.mark.cluster(nodes=2)
def test_a_dead_process_closes_and_refuses_and_a_paused_one_only_accepts(cluster, other_rule):
    for fault in ("kill-n1", "stop-n1", "restart-n1"):
        with use(connect(cluster)) as old, cluster.fault(fault):
            assert old.recv(1) == b""
            if fault != "restart-n1":
                with pytest.raises(ConnectionRefusedError):
                    connect(cluster)
        cluster.wait_healthy()

    with use(connect(cluster)) as old:
        with cluster.fault("pause-n1"), connect(cluster) as new:
            assert cluster.receipt().verdict == "confirmed"
            new.sendall(REQUEST)
            assert_silent(new)
        use(old)


def check_power_cut(cluster, fault):
    cluster.client("n1").write("fault", fault)
    with use(connect(cluster)) as old:
        with cluster.fault(fault, node="n1"):
            assert_silent(old)
            if fault == "power-cut":
                with pytest.raises(TimeoutError):
                    connect(cluster, SILENCE_S)
        cluster.wait_healthy()

        assert_silent(old, 1.0)  # the kernel would have repeated its FIN
        with pytest.raises(ConnectionResetError):
            use(old)
    assert cluster.client("n1").read("fault") == fault


@pytest.mark.cluster(nodes=1, disks=True)
def test_a_host_without_power_sends_nothing_and_forgets_its_connections(cluster, other_rule):
    check_power_cut(cluster, "power-cut")
    check_power_cut(cluster, "wal-unsynced")


@pytest.mark.cluster(nodes=1, disks=True)
def test_own_clients_reconnect_after_a_power_cut_and_a_program_beside_them_gets_its_reset(cluster):
    with cluster.on("c1"):
        remote = cluster.recorded("n1")
    with contextlib.closing(cluster.connect("n1")) as connected:
        clients = [remote, connected, cluster.recorded("n1"), cluster.client("n1")]
        for client in clients:
            assert client.read("a") is None
        program = cluster.spawn("c1", [sys.executable, "-uc", IDLE_PROGRAM])
        eventually(lambda: "connected" in program.output(), "the program's connection")

        with cluster.fault("wal-unsynced", node="n1"):
            cluster.wait_healthy()
            assert [client.read("a") for client in clients] == [None] * 4
    os.kill(program.pids[0], signal.SIGUSR1)
    assert program.wait() == 0  # unlike the end of the process, this includes the saving of its output
    assert program.output().split()[-2:] == ["silent", "reset"]


def kill_by_fault(cluster, _monitor):
    cluster.kill("n1", peers="silence")


def kill_by_click(cluster, _monitor):
    cluster.inner.monitor.kill("n1", "kill-n1", "silence")


def kill_by_rule(cluster, monitor):
    with monitor.rule("n1->n2 kill source peers=silence"):
        eventually(lambda: "n1" not in cluster.inner.alive(), "the kill")


@pytest.mark.cluster(nodes=2)
@pytest.mark.parametrize("kill", [kill_by_fault, kill_by_click, kill_by_rule])
def test_a_failed_host_sends_its_peers_nothing_but_a_reset_at_its_restart(cluster, monitor, kill):
    n1 = cluster.inner.topology.host("n1")
    with cluster.on("n1"):
        listener = socket.create_server((n1.address, 0))
    with listener, cluster.on("n2"):
        peer = socket.create_connection((n1.presented, listener.getsockname()[1]), PATIENCE_S)
        of_node, _ = listener.accept()

    with peer:
        kill(cluster, monitor)
        with of_node:  # it stands for a socket of the node, which the kernel closes with data in it
            of_node.sendall(b"undelivered")
        assert_silent(peer)

        cluster.start("n1")
        peer.settimeout(PATIENCE_S)
        with pytest.raises(ConnectionResetError):
            peer.recv(1)
    cluster.wait_healthy()


@pytest.mark.cluster(nodes=2, disks=True)
def test_no_node_runs_on_while_the_hosts_lose_power(cluster, monkeypatch):
    pids = [cluster.inner._nodes[node].pid for node in ("n1", "n2")]
    were_stopped = []

    def power_off(host):
        were_stopped.append(until(lambda: all(map(is_paused, pids)), PATIENCE_S))
        host_power.power_off(host)

    monkeypatch.setattr("raftmon.driver.run.cluster.cluster.power_off", power_off)
    with cluster.fault("power-cut", node="all"):
        assert were_stopped == [True, True]


@pytest.mark.cluster(nodes=1)
def test_a_cut_at_the_sender_fails_the_send_and_counts_each_packet(cluster):
    with cluster.on("c1"):
        sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    node = (cluster.inner.topology.host("n1").address, 9)

    with sender:
        with cluster.fault("cut", links="c1->n1", how="drop-at-sender"):
            assert cluster.receipt().verdict == "inconclusive"
            for _ in range(3):
                with pytest.raises(PermissionError):
                    sender.sendto(b"x", node)
            assert cluster.receipt() == ("confirmed", "3 of 3 packets stopped")
        with cluster.cut("c1", "n1"):
            sender.sendto(b"x", node)
    use(connect(cluster)).close()

    (cut,) = Recording(cluster.inner.folder).log.sender_cuts
    assert cut.links == ["c1->n1"]
    assert cut.start_ns < cut.stop_ns
