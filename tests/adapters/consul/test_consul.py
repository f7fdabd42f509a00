"""What Consul's log entries do to keys, and what a server is started with."""

import sys
from pathlib import Path

import orjson
import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.consul.adapter import ConsulAdapter, ConsulClient, encode_value
from raftmon.adapters.consul.codec import operations
from raftmon.setup.topology import Topology

SET, CAS, TRANSACTION, SESSION = 2, 2, 8, 3


def msgpack(value) -> bytes:
    """Short texts, lists and maps."""
    if isinstance(value, dict):
        return bytes([0x80 | len(value)]) + b"".join(msgpack(one) for pair in value.items() for one in pair)
    if isinstance(value, list):
        return bytes([0x90 | len(value)]) + b"".join(map(msgpack, value))
    return bytes([0xA0 | len(value)]) + value.encode()


def entry(key, value="1"):
    return {"Key": key, "Value": value}


def read(kind, content):
    return [(one.name, one.key, one.value, one.effect) for one in operations(0, bytes([kind]) + msgpack(content))]


def test_changes_of_keys_are_read():
    assert read(SET, {"Op": "set", "DirEnt": entry("x")}) == [("put", b"x", b"1", "write")]
    assert read(CAS, {"Op": "cas", "DirEnt": entry("x")}) == [("cas", b"x", b"1", "conditional")]
    assert read(SET | 0x80, {"Op": "set", "DirEnt": entry("x")}) == [("put", b"x", b"1", "write")]


def test_what_a_transaction_sets_depends_on_its_conditions():
    parts = [{"KV": {"Verb": "check-index", "DirEnt": entry("x")}}, {"KV": {"Verb": "set", "DirEnt": entry("y", "2")}}]
    found = read(TRANSACTION, {"Ops": parts})
    assert found == [("check-index", b"x", b"1", "none"), ("put", b"y", b"2", "conditional")]


def test_other_entries_change_no_key():
    assert read(SESSION, {}) == [("session", b"", b"", "none")]
    assert operations(1, b"") is None  # the library's own


@pytest.mark.parametrize(("options", "given"), [({}, True), ({"node_id": "file"}, False)])
def test_a_server_keeps_its_id_if_the_command_line_has_it(tmp_path: Path, options: dict, given: bool):
    topology = Topology.star(3)
    command = ConsulAdapter({"server": sys.executable, **options}).command(topology.nodes[0], topology, tmp_path)
    assert any(word.startswith("-node-id=") for word in command.argv) is given
    assert f"-retry-join={topology.nodes[1].presented}" in command.argv
    assert orjson.loads((tmp_path / "settings.json").read_bytes())["performance"] == {"raft_multiplier": 1}


def test_a_transaction_that_finds_another_value_was_answered(monkeypatch):
    client = ConsulClient("127.0.0.1", 1.0)
    monkeypatch.setattr(client, "ask", lambda *_, **__: {"Results": [{"KV": entry("x", encode_value(2))}]})
    with pytest.raises(Definite, match="x was 2, not 1") as refusal:
        client.transact({"x": 1}, {"x": 3})
    assert refusal.value.is_conflict
