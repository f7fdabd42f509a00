"""Redis' cluster mode: the servers' first table, the client's redirections, and both on real servers."""

from __future__ import annotations

import socketserver
import threading
from contextlib import closing
from itertools import chain
from pathlib import Path

import pytest
from redis.crc import key_slot

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Inspect, MoveLeader, Transactions
from raftmon.adapters.contract import ContractCluster
from raftmon.adapters.redis import client as redis_client
from raftmon.adapters.redis.client import ClusterClient
from raftmon.adapters.redis.cluster import ClusterServer, first_servers
from raftmon.adapters.registry import system
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually
from tests.adapters.contract.test_systems import broken_promises, contract

HERE, THERE = "127.0.0.3", "127.0.0.5"


@pytest.mark.parametrize(("nodes", "masters", "servers"), [(3, 3, 6), (5, 5, 10), (6, 3, 6), (7, 3, 7)])
def test_every_slot_has_one_master_and_every_master_a_replica_on_another_node(nodes, masters, servers) -> None:
    made = first_servers(Topology.star(nodes, transparent=True))
    leading = {one.identity: one for one in made if one.master == "-"}
    assert (len(leading), len(made)) == (masters, servers)
    assert len({one.address for one in leading.values()}) == masters
    assert sorted(chain.from_iterable(chain.from_iterable(one.slots for one in made))) == list(range(16384))
    replicas = [one for one in made if one.master != "-"]
    assert {one.master for one in replicas} == set(leading)
    assert all(leading[one.master].address != one.address for one in replicas)


def test_two_nodes_are_too_few() -> None:
    with pytest.raises(InputError, match="give --nodes 3 or more"):
        first_servers(Topology.star(2, transparent=True))


def test_the_servers_files_name_themselves_and_a_saved_table_stays(tmp_path: Path) -> None:
    topology = Topology.star(3, transparent=True)
    adapter = system("redis", {"server": "/bin/true", "mode": "cluster", "down_ms": 700})
    command = adapter.command(topology.nodes[0], topology, tmp_path)
    for argv, port in ((command.argv, 6379), (command.beside["second"], 6380)):
        assert {"cluster-enabled yes", "cluster-node-timeout 700", f"port {port}"} <= set(
            Path(argv[1]).read_text().splitlines()
        )
        table = Path(argv[1]).with_name("nodes.conf")
        *lines, state = table.read_text().splitlines()
        (own,) = [line for line in lines if "myself" in line]
        assert f" 10.77.1.2:{port}@1{port} myself," in own
        assert [ClusterServer.parse(line) for line in lines] == first_servers(topology)
        assert state == "vars currentEpoch 3 lastVoteEpoch 0"
        table.write_text("saved")
    adapter.command(topology.nodes[0], topology, tmp_path)
    assert table.read_text() == "saved"


def test_what_a_cluster_lacks_is_not_offered() -> None:
    adapter = system("redis", {"mode": "cluster"})
    assert isinstance(adapter, MoveLeader)
    assert not isinstance(adapter, Inspect)  # its nodes have different keys
    assert not issubclass(adapter.client_class(), Transactions)
    with pytest.raises(InputError, match="no option 'sentinel'"):
        system("redis", {"mode": "cluster", "sentinel": False})


class Playing(socketserver.StreamRequestHandler):
    """Gives the answers of ``server.answers`` in their order."""

    def handle(self) -> None:
        while line := self.rfile.readline():
            words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:]))]
            if words[0] == b"CLIENT":  # redis-py says who it is
                self.wfile.write(b"+OK\r\n")
                continue
            self.server.asked.append(words[0])
            self.wfile.write(self.server.answers.pop(0))


@pytest.fixture
def servers(monkeypatch):
    """The node's own server, and another one at the same port of another address."""
    made = []
    for address in (HERE, THERE):
        port = made[0].server_address[1] if made else 0
        one = socketserver.ThreadingTCPServer((address, port), Playing)
        one.daemon_threads, one.answers, one.asked = True, [], []
        threading.Thread(target=one.serve_forever, args=(0.01,)).start()
        made.append(one)
    monkeypatch.setattr(redis_client, "CLIENT_PORT", made[0].server_address[1])
    yield made
    for one in made:
        one.shutdown()
        one.server_close()


def redirection(kind: str, server) -> bytes:
    return f"-{kind} {key_slot(b'x')} {THERE}:{server.server_address[1]}\r\n".encode()


def test_moved_is_remembered_and_wait_goes_where_the_write_went(servers) -> None:
    here, there = servers
    here.answers[:] = [redirection("MOVED", there)]
    there.answers[:] = [b"+OK\r\n", b":1\r\n", b"$1\r\n7\r\n"]
    with closing(ClusterClient(HERE, 5.0, wait=1)) as client:
        client.write("x", 7)
        assert client.read("x") == 7
    assert (here.asked, there.asked) == ([b"EVAL"], [b"EVAL", b"WAIT", b"GET"])


def test_a_dead_master_is_not_remembered(servers) -> None:
    here, _ = servers
    here.answers[:] = [b"-MOVED %d 127.0.0.6:%d\r\n" % (key_slot(b"x"), here.server_address[1]), b"+OK\r\n"]
    with closing(ClusterClient(HERE, 5.0)) as client:
        with pytest.raises(Definite, match="nothing was sent"):
            client.write("x", 1)
        client.write("x", 2)  # a replica has taken over
    assert here.asked == [b"EVAL", b"EVAL"]


def test_ask_is_for_one_command(servers) -> None:
    here, there = servers
    here.answers[:] = [redirection("ASK", there), b"$1\r\n8\r\n"]
    there.answers[:] = [b"+OK\r\n", b"$1\r\n7\r\n"]
    with closing(ClusterClient(HERE, 5.0)) as client:
        assert (client.read("x"), client.read("x")) == (7, 8)
    assert (here.asked, there.asked) == ([b"GET", b"GET"], [b"ASKING", b"GET"])


@pytest.mark.parametrize(
    ("answer", "outcome"),
    [(b"-CLUSTERDOWN The cluster is down\r\n", Definite), (b"-ERR something new\r\n", Indefinite)],
)
def test_only_a_known_refusal_is_definite(servers, answer, outcome) -> None:
    servers[0].answers[:] = [answer]
    with pytest.raises(outcome), closing(ClusterClient(HERE, 5.0)) as client:
        client.write("x", 1)


def test_servers_that_redirect_to_each_other_are_given_up(servers) -> None:
    here, there = servers
    here.answers[:] = [redirection("MOVED", there)]
    there.answers[:] = [redirection("MOVED", there)] * 5
    with pytest.raises(Definite, match="5 redirections"), closing(ClusterClient(HERE, 5.0)) as client:
        client.write("x", 1)


@pytest.mark.net
@pytest.mark.servers
def test_a_cluster_keeps_the_contract(tmp_path) -> None:
    adapter = system("redis", {"server": str(resolve("redis").path), "mode": "cluster"})
    results = contract(adapter, tmp_path)
    assert broken_promises(results, {"lost_answer_is_unknown"}) == []
    assert {"leader_hands_over", "member_leaves_and_joins"} <= {one.name for one in results if one.kept}


@pytest.mark.net
@pytest.mark.servers
def test_clients_follow_a_slot_that_moves_and_a_failover_by_command(tmp_path) -> None:
    adapter = system("redis", {"server": str(resolve("redis").path), "mode": "cluster"})
    with (
        ContractCluster(adapter, 3, tmp_path) as cluster,
        closing(adapter.connect(cluster.topology.nodes[2], 5.0)) as client,
    ):
        nodes = {node.name: node for node in cluster.topology.nodes}

        def leader() -> str | None:
            views = {name: adapter.leadership(node, 5.0) for name, node in nodes.items()}
            leading = [name for name, view in views.items() if view is not None and view.leads]
            return leading[0] if len(leading) == 1 else None

        client.write("k0", 1)
        old = leader()
        assert old is not None
        other = next(name for name in nodes if name != old)
        source, target = (adapter.native(nodes[name], 5.0) for name in (old, other))
        slot, ids = key_slot(b"k0"), [one.execute_command("CLUSTER MYID") for one in (source, target)]
        target.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", ids[0])
        source.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", ids[1])
        source.execute_command("MIGRATE", nodes[other].address, 6379, "k0", 0, 5000)
        client.cas("k0", 1, 2)  # the old master answers ASK
        for one in (target, source):
            one.execute_command("CLUSTER SETSLOT", slot, "NODE", ids[1])
        assert client.read("k0") == 2
        eventually(lambda: leader() == other, "that the nodes know the slot's new master")
        adapter.move_leader(nodes[other], nodes[old], 10.0)
        eventually(lambda: leader() not in (None, other), "that the nodes know the replica that took over")
        client.cas("k0", 2, 3)
        assert client.read("k0") == 3
