"""Which codec reads a described system, and the comparison of its log with the clients."""

import json
from pathlib import Path

import pytest

from raftmon.adapters.registry import system, with_server
from raftmon.driver.run.cluster.options import list_codecs, spoken_codec
from raftmon.monitor.raft.codecs.table import all_codecs, codec_of
from raftmon.setup.util.marked_values import mark_value
from tests.adapters.described.test_description import LINES
from tests.monitor.raft.codecs.talks import decoded
from tests.support.open_ended_runs import run_operations

OWN_CODEC = """\
from raftmon.codecs import with_entries
CODEC = with_entries("hashicorp-raft", lambda kind, data: None, name="own", systems=["another"])
"""
ETCD_ON_ANOTHER_PORT = r'''
node = """$SERVER --name {name} --initial-cluster {all} \
    --listen-peer-urls http://{host}:902{i} --initial-advertise-peer-urls http://{host}:902{i} \
    --listen-client-urls http://{host}:2379 --advertise-client-urls http://{host}:2379"""
peer = "{name}=http://{host}:902{i}"
put = 'POST http://{host}:2379/v3/kv/put {"key": "{key_base64}", "value": "{value_base64}"}'
get = 'POST http://{host}:2379/v3/kv/range {"key": "{key_base64}"}'
missing = '^200 (?!.*"kvs")'
'''


@pytest.fixture
def describe(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("own.py").write_text(OWN_CODEC)

    def create_adapter(codec):
        Path("mine.toml").write_text("".join(f"{key} = {text}\n" for key, text in LINES.items()) + f"codec = '{codec}'")
        return system("mine.toml", {})

    return create_adapter


@pytest.mark.parametrize(
    ("key", "given", "name"),
    [
        ("", (), "raft"),
        ("", ("etcd",), "etcd"),
        ("", ("own.py",), "own"),
        ("own.py", (), "own"),
        ("own.py", ("etcd",), "own"),
        ("etcd", ("own.py",), "etcd"),
        ("raft", ("etcd",), "raft"),
    ],
)
def test_driver_and_monitor_use_the_key_then_the_option(describe, key, given, name):
    adapter = describe(key)
    assert spoken_codec(adapter, given).name == name
    assert codec_of(name, all_codecs(list_codecs(adapter, given))).name == name


@pytest.mark.parametrize("key", ["hashicorp-raft", "own.py"])
def test_marked_values_are_found_under_any_codec(describe, key):
    data = b"\xff\x00" + mark_value("k", 7).encode()
    append = b"\x00\x82\xa4Term\x03\xa7Entries\x91\x82\xa5Index\x01\xa4Data" + bytes([0xA0 + len(data)]) + data
    _, (message,) = decoded(spoken_codec(describe(key)), [("client", append)])
    assert [(each.key, each.value, each.effect) for each in message.entries[0].operations] == [(b"k", b"7", "write")]


@pytest.mark.servers
def test_a_library_is_read_and_steered_from_the_file_alone(tmp_path):
    (tmp_path / "mine.toml").write_text(ETCD_ON_ANOTHER_PORT)
    server = with_server("etcd", "etcd", {})["server"]
    options = ("--rate", 20, "--rule", "MsgApp delay 5ms")

    run = run_operations(40, "--system", "mine.toml", "--server", server, *options, cwd=tmp_path)

    assert run.returncode == 0, run.stdout + run.stderr
    results = json.loads((tmp_path / "store" / "latest" / "results.json").read_text())
    assert results["monitor"]["library"] == "etcd"
    assert results["monitor"]["messages"]["sent"]
    assert results["checkers"]["wire"]["details"]["reads"]
