"""Consul's key-value store and etcd's JSON gateway, as their documentation shows requests and responses."""

from __future__ import annotations

import json
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import pytest

from raftmon.driver.checkers.base import combine
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.tools.captures.verdict import check_captures
from tests.driver.tools.captures.made_captures import Http, entry, packed, write_capture
from tests.support.command_line import raftmon

CLIENTS = Path(__file__).parent / "clients"


def judged(tmp_path, packets, **options):
    history, results = check_captures([write_capture(tmp_path / "made.pcapng", packets)], check_safely, **options)
    return combine(results).value, history, "; ".join(one.sentence for one in results)


def consul(packets):
    return Http(packets, "10.0.0.9:8500")


def test_clients_of_consul(tmp_path):
    packets = []
    one, other = consul(packets), consul(packets)
    one.call(1, "PUT /v1/kv/a/x?cas=0", "1", "true")
    other.call(2, "GET /v1/kv/a/x?consistent", "", [entry("a/x", "1", 10)], packs=True)
    other.call(3, "PUT /v1/kv/a/x?cas=10&flags=3", "2", "true")
    one.call(4, "PUT /v1/kv/a/x?cas=10", "3", "false")
    one.call(5, "GET /v1/kv/a/x?consistent&raw", "", "2")
    one.call(6, "GET /v1/kv/a/?recurse&consistent", "", [entry("a/x", "2", 12)])
    one.call(7, "GET /v1/kv/a/?keys", "", ["a/x"])
    one.call(8, "DELETE /v1/kv/a/?recurse", "", "true")
    one.call(9, "GET /v1/kv/a/x?consistent", "", "", "404 Not Found")
    verdict, history, _ = judged(tmp_path, packets, closed=True)
    assert verdict == "valid"
    assert [(o.f, o.value) for o in history if o.node is not None][:6] == [
        ("cas", [None, "1"]),
        ("read", "1"),
        ("cas", ["1", "2"]),
        ("cas", ["1", "3"]),
        ("read", "2"),
        ("read", "2"),
    ]


def test_a_deeply_nested_body_does_not_end_the_reading_of_its_connection(tmp_path):
    packets = []
    client = consul(packets)
    client.call(1, "PUT /v1/txn", "[" * 5000 + "]" * 5000, "invalid", "400 Bad Request")
    client.call(2, "GET /v1/kv/x?consistent", "", "[" * 5000 + "]" * 5000)
    client.call(3, "PUT /v1/kv/x", "later", "true")
    _, history, _ = judged(tmp_path, packets)
    assert ("write", "later") in [(operation.f, operation.value) for operation in history]


@pytest.mark.parametrize(("mode", "expected"), [("?consistent", "invalid"), ("", "valid"), ("?stale", "valid")])
def test_only_consistent_reads_of_consul_are_never_late(tmp_path, mode, expected):
    packets = []
    one, other = consul(packets), consul(packets)
    for number in range(5):
        one.call(10 * number + 1, "PUT /v1/kv/x", f"{number}", "true")
        other.call(10 * number + 3, "GET /v1/kv/x?consistent", "", [entry("x", f"{number}", 10 + number)])
    other.call(60, f"GET /v1/kv/x{mode}", "", [entry("x", "3", 13)])
    assert judged(tmp_path, packets)[0] == expected
    assert judged(tmp_path, packets, strict=True)[0] == "invalid"


def test_transactions_of_consul_have_versions(tmp_path):
    packets = []
    one, other = consul(packets), consul(packets)
    for number in (1, 2):
        done = {"Results": [{"KV": {**entry("x", "", 20 + number), "Value": None}}], "Errors": None}
        asked = [{"KV": {"Verb": "set", "Key": "x", "Value": packed(f"{number}")}}]
        one.call(number, "PUT /v1/txn", asked, done)
    one.call(3, "PUT /v1/txn", [{"KV": {"Verb": "delete", "Key": "y"}}], {"Errors": []}, "409 Conflict")
    other.call(4, "GET /v1/kv/x?stale", "", [entry("x", "1", 21)])
    verdict, _, sentences = judged(tmp_path, packets)
    assert verdict == "valid"
    assert "1 reads were late" in sentences


@pytest.mark.parametrize("found", ["1", "2"])
def test_clients_of_the_gateway_of_etcd(tmp_path, found):
    packets = []
    one, other = Http(packets, "10.0.0.9:2379"), Http(packets, "10.0.0.9:2379")
    key = packed("x")
    one.call(1, "POST /v3/kv/put", {"key": key, "value": packed("1")}, {"header": {"revision": "2"}})
    condition = {"key": key, "target": "MOD", "modRevision": "2", "result": "EQUAL"}
    asked = {"compare": [condition], "success": [{"requestPut": {"key": key, "value": packed("2")}}]}
    put = {"response_put": {"header": {"revision": "3"}}}
    one.call(2, "POST /v3/kv/txn", asked, {"header": {"revision": "3"}, "succeeded": True, "responses": [put]})
    one.call(3, "POST /v3/kv/put", {"key": key}, {"error": "x", "code": 3, "message": "x"}, "400 Bad Request")
    pair = {
        "key": key,
        "create_revision": "2",
        "mod_revision": str(int(found) + 1),
        "version": "1",
        "value": packed(found),
    }
    other.call(4, "POST /v3/kv/range", {"key": key}, {"header": {"revision": "3"}, "kvs": [pair], "count": "1"})
    verdict, history, _ = judged(tmp_path, packets)
    assert ("cas", ["1", "2"]) in [(one.f, one.value) for one in history]
    assert verdict == ("valid" if found == "2" else "invalid")


@pytest.mark.servers
@pytest.mark.parametrize(("system", "client"), [("etcd", "etcd_gateway.py"), ("consul", "consul_kv.py")])
def test_real_servers(tmp_path, system, client):
    program = f"{sys.executable} {CLIENTS / client} 3"
    options = ["--system", system, "--fault", "none", "--duration", 3, "--store", tmp_path, "--json"]
    done = raftmon("run", "--client", program, *options)
    assert done.returncode == 0, done.stdout + done.stderr
    found = json.loads(done.stdout)
    assert all(found["operations"][f]["ok"] > 3 for f in ("write", "read", "cas", "delete"))


@pytest.mark.servers
def test_any_bytes_are_compared_with_the_raft_log(tmp_path):
    program = f"{sys.executable} {CLIENTS / 'etcd_values.py'}"
    done = raftmon("run", "--client", program, "--fault", "none", "--store", tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr

    with closing(sqlite3.connect(tmp_path / "latest" / "messages.sqlite")) as messages, messages:
        messages.execute("UPDATE distinct_entries SET value = ? WHERE value_size = 3000", (b"y" * 256,))
    done = raftmon("check", tmp_path / "latest")
    assert done.returncode == 1, done.stdout + done.stderr
    assert "acked-not-committed" in done.stdout
