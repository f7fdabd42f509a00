"""The example for HTTP, TLS and votes that come later: its client, against a server that answers as OpenBao does."""

from __future__ import annotations

import http.server
import json
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest

from raftmon.setup.plugins.loader import load_module
from raftmon.systems import Definite

SYSTEM = Path(__file__).parents[2] / "examples" / "systems" / "openbao.py"
NODE = SimpleNamespace(name="n1", address="127.0.0.1", presented="127.0.0.1")
TOPOLOGY = SimpleNamespace(nodes=[NODE, SimpleNamespace(name="n2", address="127.0.0.2", presented="127.0.0.3")])
TOPOLOGY.established = False


class Bao(http.server.BaseHTTPRequestHandler):
    """Three requests of OpenBao's API (https://openbao.org/api-docs/), on one node."""

    protocol_version = "HTTP/1.1"
    keys: dict[str, list[str]]
    voters: list[bool]

    def respond(self, status: int, body: Any) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        values = self.keys.get(self.path)
        if self.headers["X-Vault-Token"] != "raftmon-token":
            self.respond(403, {"errors": ["permission denied"]})
        elif self.path == "/v1/sys/storage/raft/configuration":
            self.respond(200, {"data": {"config": {"servers": [{"voter": voter} for voter in self.voters]}}})
        elif self.path == "/v1/sys/leader":
            self.respond(200, {"ha_enabled": True, "is_self": True})
        elif values is None:
            self.respond(404, {"errors": []})
        else:
            self.respond(200, {"data": {"data": {"value": values[-1]}, "metadata": {"version": len(values)}}})

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        values = self.keys.setdefault(self.path, [])
        if body["options"].get("cas", len(values)) != len(values):
            said = "check-and-set parameter did not match the current version"
            self.respond(400, {"errors": [said]})
            return
        values.append(body["data"]["value"])
        self.respond(200, {"data": {"version": len(values)}})

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def example() -> ModuleType:
    return load_module(SYSTEM, "system")


@pytest.fixture
def bao(example: ModuleType, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """The adapter, with a server that has the certificate which the adapter made."""
    adapter = example.OpenBao()
    adapter.command(NODE, TOPOLOGY, tmp_path / "nodes" / "n1")
    Bao.keys, Bao.voters = {}, [True, False]
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(tmp_path / "nodes" / "tls.pem")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Bao) as server:
        server.daemon_threads = True
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        monkeypatch.setattr(example, "API", server.server_port)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield adapter
        server.shutdown()


@pytest.mark.slow
def test_a_value_changes_only_if_its_version_is_the_one_that_was_read(bao: Any) -> None:
    client, other = bao.connect(NODE, 20.0), bao.connect(NODE, 20.0)
    assert client.read("x") is None
    client.cas("x", None, 2**60 + 1)
    assert client.read("x") == 2**60 + 1
    with pytest.raises(Definite) as refused:
        client.cas("x", 1, 2)
    assert (refused.value.seen, refused.value.has_seen) == (2**60 + 1, True)
    _, version = client.found("x")
    other.write("x", 5)
    with pytest.raises(Definite, match="did not match"):
        client.write("x", 6, cas=version)
    assert client.read("x") == 5
    assert bao.leadership(NODE, 20.0).leads
    client.close()
    other.close()


@pytest.mark.slow
def test_a_cluster_is_ready_when_all_its_nodes_vote(bao: Any) -> None:
    assert not bao.ready(NODE, TOPOLOGY, 0.5)
    Bao.voters = [True, True]
    assert bao.ready(NODE, TOPOLOGY, 20.0)


def test_clients_elsewhere_find_the_certificate_in_the_runs_folder(
    bao: Any, example: ModuleType, tmp_path: Path
) -> None:
    away = example.OpenBao()
    away.use_folder(tmp_path)
    client = away.connect(NODE, 20.0)
    assert client.read("x") is None
    client.close()
    example.certify(tmp_path / "another.pem", [NODE])
    away.certificate = tmp_path / "another.pem"
    with pytest.raises(Definite, match="CERTIFICATE_VERIFY_FAILED"):
        away.connect(NODE, 20.0).read("x")


def test_the_first_node_founds_the_cluster_and_the_others_join(example: ModuleType, tmp_path: Path) -> None:
    configs = []
    for node in TOPOLOGY.nodes:
        command = example.OpenBao().command(node, TOPOLOGY, tmp_path / node.name)
        configs.append(json.loads(Path(command.argv[-1].partition("=")[2]).read_text()))
    assert ["initialize" in config for config in configs] == [True, False]
    joins = [config["storage"]["raft"].get("retry_join", []) for config in configs]
    assert [[one["leader_api_addr"] for one in each] for each in joins] == [[], ["https://127.0.0.1:8200"]]
