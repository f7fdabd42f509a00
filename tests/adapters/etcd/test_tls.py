"""``--system-option tls=...`` is real mutual TLS, and runs work on it."""

import http.client
import json
import ssl
from contextlib import closing
from pathlib import Path

import pytest

from raftmon.adapters.registry import with_server
from raftmon.adapters.tls_identity import TlsIdentity
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.errors import InputError
from raftmon.setup.util.waiting import eventually
from tests.support.command_line import raftmon

pytestmark = pytest.mark.servers

MARKER = "a-value-that-is-easy-to-find"


def answers(target: str, context: ssl.SSLContext) -> bool:
    try:
        with closing(http.client.HTTPSConnection(target, timeout=20, context=context)) as connection:
            connection.request("GET", "/version")
            return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False


@pytest.mark.net
@pytest.mark.parametrize(("mode", "tls_ports"), [("off", ()), ("peers", (2380,)), ("all", (2379, 2380))])
def test_ports_demand_a_certificate_and_values_are_not_on_the_wire(mode, tls_ports, tmp_path):
    folder = RunFolder.create(tmp_path, "tls")
    spec = ClusterSpec.star(3, system="etcd", system_options=with_server("etcd", None, {"tls": mode}))
    with Cluster(spec, folder) as cluster:
        node = cluster.topology.host("n1")
        with closing(cluster.adapter.connect(node, 10.0)) as client:
            eventually(lambda: client.write("x", MARKER) is None, "a write")

        identity = TlsIdentity.of_client(folder.path)
        for port in tls_ports:
            assert answers(f"{node.address}:{port}", identity.context)
            assert not answers(f"{node.address}:{port}", ssl.create_default_context(cafile=identity.authority))

        if tls_ports:
            with pytest.raises(InputError, match="use TLS"):
                cluster.monitor.add("MsgApp drop")

    assert (MARKER.encode() in folder.packets.read_bytes()) is (mode == "off")
    assert (folder.read("monitor.json")["recorder"]["sinks"]["messages"]["tls_bytes"] > 0) is (mode != "off")


@pytest.mark.net
def test_the_leader_is_found_after_authentication_was_enabled(tmp_path):
    system_options = with_server("etcd", None, {"tls": "all", "user": "root:secret"})
    spec = ClusterSpec.star(1, system="etcd", system_options=system_options)
    with Cluster(spec, RunFolder.create(tmp_path, "tls")) as cluster:
        node = cluster.topology.host("n1")
        cluster.adapter.enable_authentication(node, 30.0)
        assert cluster.adapter.leadership(node, 30.0).leads


def test_a_run_with_faults_is_checked_and_names_tls(tmp_path):
    done = raftmon(
        *("run", "--store", tmp_path, "--system-option", "tls=all", "--duration", "6", "--rate", "20", "--json"),
        *("--fault", "halves@2s..3s,kill-one@4s..5s", "--rule", "slow: delay 1ms"),
    )
    results = json.loads(done.stdout)

    assert results["checkers"]["register"]["valid"] == "valid"
    assert "experiment" not in results["checkers"], results["sentences"]
    assert results["monitor"]["rules"]["slow"]["hits"] > 0
    assert "does not terminate TLS" in Path(results["path"], "report.html").read_text()
