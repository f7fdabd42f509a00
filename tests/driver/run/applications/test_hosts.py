"""A client host is a host: it has links to the other client hosts, a name, and users."""

import contextlib
import os
import pwd
import socket
import subprocess
import sys

import etcd3
import pytest

from raftmon.setup.errors import InputError
from raftmon.testing import eventually

pytestmark = pytest.mark.cluster(shared=True, nodes=1, client_hosts=3, judge=False)


def reaches(cluster, source, target, timeout_s=10):
    with cluster.on(target), socket.create_server(("", 0)) as server, cluster.on(source), contextlib.suppress(OSError):
        socket.create_connection((target, server.getsockname()[1]), timeout_s).close()
        return True
    return False


@pytest.mark.parametrize(
    "separate",
    [
        lambda cluster, monitor: cluster.cut("c1", "c2"),
        lambda cluster, monitor: cluster.cut("c1", "c2", "reject"),
        lambda cluster, monitor: cluster.isolate(["n1", "c1"]),
        lambda cluster, monitor: cluster.fault("cut(links=c2->c1)"),
        lambda cluster, monitor: cluster.fault("isolate-c1(scope=all)"),
        lambda cluster, monitor: monitor.rule("c1->c2 drop"),
    ],
)
def test_client_hosts_are_separated(cluster, monitor, separate):
    with separate(cluster, monitor):
        assert not reaches(cluster, "c1", "c2", timeout_s=0.3)
        assert reaches(cluster, "c2", "c3")
    assert reaches(cluster, "c1", "c2")
    assert cluster.inner.monitor.stats()["links"]["c2->c3"] == 0, "a link without a rule skips the monitor"


def test_a_host_that_is_cut_from_the_nodes_reaches_its_peers(cluster):
    with cluster.isolate("c1"):
        assert not reaches(cluster, "c1", "n1", timeout_s=0.3)
        assert reaches(cluster, "c1", "c2")


def test_a_receipt_names_the_links_without_evidence(cluster):
    with cluster.fault("cut(links=c1<->c2+c1<->c3)"):
        assert not reaches(cluster, "c1", "c2", timeout_s=0.3)
        eventually(lambda: cluster.receipt().sentence.endswith("none of them on c1<->c3"), "the first link")
        assert not reaches(cluster, "c3", "c1", timeout_s=0.3)
        eventually(lambda: cluster.receipt().sentence.endswith("packets stopped"), "both links")


def test_each_host_has_a_name_that_resolves_everywhere(cluster):
    addresses = {host.name: host.address for host in cluster.inner.topology.hosts()}
    routers_name = socket.gethostname()
    for host in addresses:
        with cluster.on(host):
            assert socket.gethostname() == host
            assert {name: socket.gethostbyname(name) for name in addresses} == addresses
    assert socket.gethostname() == routers_name


@pytest.mark.parametrize("variable", ["no_proxy", "no_grpc_proxy"])
def test_no_proxy_does_not_exempt_a_client_from_a_cut(cluster, monkeypatch, variable):
    monkeypatch.setenv(variable, "localhost,10.0.0.0/8")
    with cluster.on("c1"), etcd3.client("10.77.1.2", timeout=30) as client:
        client.put("a", "1")
        with cluster.cut("c1", "n1", "reject"), pytest.raises(etcd3.Etcd3Exception):
            client.put("a", "2")
    assert os.environ[variable] == "localhost,10.0.0.0/8"


def test_exec_finds_a_running_test(cluster):
    command = [sys.executable, "-m", "raftmon", "exec", "--run", cluster.folder, "n1", "uname", "-n"]
    assert subprocess.check_output(command, text=True) == "n1\n"


def test_a_program_runs_as_the_chosen_user(cluster, monkeypatch):
    monkeypatch.setenv("HOSTNAME", "container")
    script = 'cd "$RAFTMON_DATA" && touch file && echo $(id -u) $(stat -c %u . file) $(uname -n) $HOSTNAME'
    for user, uid in [("nobody", pwd.getpwnam("nobody").pw_uid), (4321, 4321), ("root", 0), (None, 0)]:
        program = cluster.spawn("c2", ["sh", "-c", script], user=user)
        assert (program.wait(), program.output()) == (0, f"{uid} {uid} {uid} c2 c2\n")

    with pytest.raises(InputError, match="there is no user 'no body'"):
        cluster.spawn("c1", "true", user="no body")
