"""What nats-server is configured with."""

import sys
from pathlib import Path

import orjson
import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.nats.adapter import NatsAdapter
from raftmon.adapters.nats.client import NatsClient
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology


def configured(tmp_path: Path, **options: str) -> dict:
    topology = Topology.star(3)
    NatsAdapter({"server": sys.executable, **options}).command(topology.nodes[0], topology, tmp_path)
    return orjson.loads((tmp_path / "nats.conf").read_bytes())


def test_the_sync_interval_is_the_servers_own_unless_it_is_asked_for(tmp_path: Path) -> None:
    assert "sync_interval" not in configured(tmp_path)["jetstream"]
    assert configured(tmp_path, sync_interval="always")["jetstream"]["sync_interval"] == "always"
    assert configured(tmp_path, sync_interval="10s")["jetstream"]["sync_interval"] == "10s"


@pytest.mark.parametrize("value", ["never", "10", "", "1s; rm"])
def test_a_sync_interval_that_is_none_is_refused(value: str) -> None:
    with pytest.raises(InputError, match="give always, or a time"):
        NatsAdapter({"sync_interval": value})


def test_a_request_that_is_dropped_during_the_election_does_not_fail_a_hand_over(monkeypatch):
    script = [
        ("INFO", {"cluster": {"leader": "n1"}}),
        ("LEADER.STEPDOWN", {}),
        ("INFO", Definite("TimeoutError: timed out")),
        ("INFO", {"cluster": {}}),
        ("INFO", {"cluster": {"leader": "n3"}}),
    ]

    def api(_client, request, _body=None, *, read):
        expected, response = script.pop(0)
        assert (request.rpartition(".")[0], read) == (f"STREAM.{expected}", expected == "INFO")
        if isinstance(response, Exception):
            raise response
        return response

    monkeypatch.setattr(NatsClient, "api", api)
    first, second, _ = Topology.star(3).nodes
    assert NatsAdapter({}).move_leader(first, second, 30.0) == "n1 stepped down as leader of the stream; n3 leads"
