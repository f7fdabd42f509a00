"""Members of a cluster: how a node that joins an established one is started, and what nodes tell of their members."""

import json
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.adapters.capabilities import Members
from raftmon.adapters.dqlite import client as dqlite_client
from raftmon.adapters.ovsdb.adapter import servers_in
from raftmon.adapters.registry import system
from raftmon.adapters.zookeeper import adapter as zookeeper
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Topology

STATUS = """\
5c2f
Name: raftmon
Cluster ID: 3d1a (3d1af8ae-7a5c-4b0e-93f5-1f1d7d3c2a11)
Server ID: 5c2f (5c2f0d6e-45a3-4d6c-8d7b-0a7a3f0c1b22)
Address: tcp:10.77.1.2:6643
Status: cluster member
Role: leader
Connections: ->91ab <-91ab
Servers:
    5c2f (5c2f at tcp:10.77.1.2:6643) (self) next_index=2 match_index=9
    91ab (91ab at tcp:10.77.12.2:6643) next_index=10 match_index=9 last msg 12 ms ago
"""


@pytest.fixture
def launcher(tmp_path):
    for name in ("ovsdb-server", "ovsdb-tool"):
        (tmp_path / name).write_text("#!/bin/sh\n")
        (tmp_path / name).chmod(0o755)
    return str(tmp_path / "ovsdb-server")


def joins(name, server, folder, *, transparent):
    """The start line of n1, the first of all, when it joins n2 and n3; and its folder."""
    topology = Topology.star(3, transparent=transparent).with_members(["n1", "n2", "n3"])
    return system(name, {"server": server}).command(topology.host("n1"), topology, folder).argv


def test_the_first_node_founds_no_second_cluster_when_it_joins_an_established_one(launcher, tmp_path):
    start = Path(joins("ovsdb", launcher, tmp_path / "ovsdb", transparent=True)[1]).read_text()
    assert "create-cluster" not in start
    assert "raftmon tcp:10.77.1.2:6643 tcp:10.77.2.2:6643 tcp:10.77.3.2:6643" in start
    dqlite = joins("dqlite", sys.executable, tmp_path / "dqlite", transparent=True)
    assert dqlite[dqlite.index("--join") + 1] == "10.77.2.2:9001,10.77.3.2:9001"
    assert "--initial-cluster-state=existing" in joins("etcd", sys.executable, tmp_path / "etcd", transparent=False)
    joins("hashicorp-raft", sys.executable, tmp_path / "raft", transparent=False)
    assert json.loads((tmp_path / "raft" / "config.json").read_text())["join"] is True


def test_ovsdb_tells_its_servers_behind_everything_else():
    assert servers_in(STATUS) == {"10.77.1.2:6643": "5c2f", "10.77.12.2:6643": "91ab"}
    assert servers_in("Status: joining cluster\n") == {}


def test_zookeepers_members_are_named_by_their_numbers(monkeypatch):
    told = "clientPort=2181\nmembership: \nserver.1=10.78.1.2:2888:3888:participant\nserver.4=10.78.4.2:2888:3888\n"
    monkeypatch.setattr(
        zookeeper, "_send_admin_command", lambda _node, word, _timeout_s: told if word == b"conf" else ""
    )
    node = Topology.star(1).nodes[0]
    assert list(system("zookeeper").members(node, 1.0)) == ["n1", "n4"]
    monkeypatch.setattr(zookeeper, "_send_admin_command", lambda *_: "")
    with pytest.raises(RaftmonError, match="n1 did not tell its members"):
        system("zookeeper").members(node, 1.0)


def test_dqlites_leader_removes_a_node_whom_another_was_asked_to_remove(monkeypatch):
    nodes = Topology.star(3, transparent=True).nodes
    asked = []
    known = {f"{node.address}:9001": 70 + node.index for node in nodes}
    monkeypatch.setattr(dqlite_client, "nodes", lambda _address, _timeout_s: known)
    monkeypatch.setattr(dqlite_client, "remove", lambda *given: asked.append(given))
    monkeypatch.setattr("raftmon.adapters.dqlite.adapter.ask_client", lambda *_: "10.77.2.2:9001")
    dqlite = system("dqlite")
    dqlite.remove_member(nodes[0], nodes[2], 1.0)
    assert asked == [(("10.77.2.2", 9001), 73, 1.0)]
    del known["10.77.3.2:9001"]
    with pytest.raises(RaftmonError, match="n3 is not a node of the cluster as n1 knows it"):
        dqlite.remove_member(nodes[0], nodes[2], 1.0)


def test_an_old_server_on_hashicorp_raft_is_said_to_be_old(monkeypatch):
    def refuse(*_):
        raise RaftmonError("n1: UNKNOWN_OPERATION: members")

    monkeypatch.setattr("raftmon.adapters.clients.line_adapter.ask_node", refuse)
    with pytest.raises(RaftmonError, match="too old for members: build it again"):
        system("hashicorp-raft").members(SimpleNamespace(name="n1"), 1.0)


@pytest.mark.parametrize(
    "name", ["etcd", "nats", "ovsdb", "dqlite", "hashicorp-raft", "zookeeper", "pysyncobj", "kafka"]
)
def test_every_system_of_registers_can_change_its_members(name):
    assert isinstance(system(name), Members)
