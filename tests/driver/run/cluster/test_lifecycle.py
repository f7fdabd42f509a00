"""A cluster starts its parts in order, says why it is not ready, and leaves nothing behind."""

import math
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.adapters.base import NodeCommand
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.node import NodeStartError
from raftmon.setup.topology import Topology
from tests.driver.run.cluster.fake_system import SLEEP
from tests.driver.run.cluster.simulation import CRASH, NODES, START_TIMEOUT_S, read_events

SETUP = ["monitor up", "network up", "firewall up"]
STARTS = ["start n1", "start n2", "start n3"]
TEARDOWN = ["monitor down", "firewall down", "network down"]


def test_nodes_start_behind_the_monitor_and_end_with_the_cluster(simulation):
    cluster = simulation.create()
    cluster.meanwhile = lambda: simulation.steps.append("meanwhile")

    with cluster:
        assert cluster.alive() == simulation.list_running() == NODES

    assert simulation.steps == [*SETUP, *STARTS, "meanwhile", *TEARDOWN]
    assert simulation.messages == []
    assert simulation.firewall_options == {"client_traffic": False, "wanted_clients": True}
    assert simulation.list_running() == []
    assert cluster.deaths() == []


def test_an_unmonitored_cluster_on_a_given_network_starts_only_its_nodes(simulation):
    with simulation.create(network=simulation, monitored=False) as cluster:
        assert cluster.monitor is None

    assert simulation.steps == STARTS


def test_a_system_without_nodes_starts_only_its_clients_and_on_this_machine(simulation, tmp_path):
    cluster = Cluster(ClusterSpec(Topology.star(1).with_members([]), system="memory"), RunFolder(tmp_path))
    exit_codes = []
    cluster.meanwhile = lambda: exit_codes.append(cluster.launch("c1", ["sh", "-c", "exit 7"]).wait())

    with cluster:
        assert exit_codes == [7]

    assert simulation.steps == []


def test_each_disk_is_mounted_once_and_outlives_its_node(simulation):
    with simulation.create(disks=True, seed="7") as cluster:
        cluster.start_fresh("n2", NODES)
        assert cluster.disk("n2").seed == "7 n2"
        with pytest.raises(RaftmonError, match="n4 has no disk"):
            cluster.disk("n4")

    mounts = ["mount n1", "mount n2", "mount n3"]
    unmounts = ["unmount n3", "unmount n2", "unmount n1"]
    assert simulation.steps == [*SETUP, *mounts, *STARTS, "start n2", *unmounts, *TEARDOWN]


def test_a_command_of_the_wrong_type_is_refused_and_the_network_removed(simulation):
    simulation.system.command = lambda *_: ["server"]

    with pytest.raises(InputError, match="the adapter fake: command returned list"):
        simulation.start()

    assert simulation.steps == [*SETUP, *TEARDOWN]


def test_a_relative_data_folder_is_in_the_folder_of_its_node(simulation):
    cluster = simulation.start()

    assert cluster.log_folder("n2") == cluster.folder.path / "nodes/n2/data"


def test_an_absolute_data_folder_stays_where_it_is(simulation):
    simulation.system.command = lambda _node, _topology, folder: NodeCommand(SLEEP, folder / "db")
    cluster = simulation.start()

    assert cluster.log_folder("n2") == cluster.folder.path / "nodes/n2/db"


@pytest.mark.parametrize("way", ["absolute", "upward", "link", "below a link", "the run"])
def test_a_data_folder_outside_the_nodes_own_is_refused_before_any_start(simulation, tmp_path_factory, way):
    mine = tmp_path_factory.mktemp("mine")

    def command(_node, _topology, folder):
        (folder / "link").symlink_to(mine)
        paths = {"absolute": mine, "upward": os.path.relpath(mine, folder), "link": "link", "below a link": "link/new"}
        return NodeCommand(SLEEP, paths.get(way, "../.."))

    simulation.system.command = command
    with pytest.raises(InputError, match=r"keeps the data of n1 in .* keep them below the folder"):
        simulation.start()


def test_a_member_whose_data_became_a_link_is_not_erased(simulation, tmp_path_factory):
    mine = tmp_path_factory.mktemp("mine")
    (mine / "notes.txt").write_text("mine")
    cluster = simulation.start()
    data = cluster.log_folder("n2")
    data.rename(data.with_name("moved"))
    data.symlink_to(mine)

    with pytest.raises(InputError, match="keeps the data of n2"):
        cluster.start_fresh("n2", ["n1", "n2", "n3"])
    assert (mine / "notes.txt").read_text() == "mine"


def test_the_start_waits_for_the_slowest_node(simulation):
    simulation.system.ready_at_s = {"n3": 15}

    simulation.start()

    assert simulation.time.elapsed_s == 15


@pytest.mark.parametrize(
    ("counters", "advice"),
    [
        ({}, "if it only needs longer, give --start-timeout"),
        ({"links": {"n1->n2": 4}}, "n3 exchanged no data with n1 and n2.*each must listen on its own address"),
        (
            {"load": {"starved_ns": [[0, 1 << 62]]}, "links": {"n1->n2": 4}},
            "the monitor was starved .* for 20.0 s of those 20.0",
        ),
        ({"load": {"starved_ns": [[0, 1]]}}, "if it only needs longer"),
    ],
)
def test_nodes_share_the_time_limit_and_the_error_names_the_likely_cause(simulation, counters, advice):
    simulation.system.ready_at_s = {"n1": 15, "n3": math.inf}
    simulation.monitor.counters.update(counters)

    with pytest.raises(NodeStartError, match=f"n3 was not ready after 5 s: {advice}"):
        simulation.start()

    assert simulation.time.elapsed_s == START_TIMEOUT_S
    assert simulation.list_running() == []


def test_a_node_that_ends_ends_the_wait_for_the_others(simulation):
    simulation.system.ready_at_s = {"n1": math.inf}
    simulation.system.programs["n2"] = ["sh", "-c", "echo no  space; exit 3"]
    cluster = simulation.create()
    cluster.meanwhile = lambda: simulation.await_end("n2")

    with pytest.raises(NodeStartError, match=r"(?s)n2 ended with exit code 3 before it was ready.*no space"), cluster:
        pass


def test_a_wait_for_named_nodes_ignores_that_others_are_down(simulation):
    cluster = simulation.start()
    simulation.crash("n3")

    cluster.wait_ready(nodes=cluster.topology.nodes[:2])

    with pytest.raises(NodeStartError, match=f"n3 ended with exit code {-CRASH}"):
        cluster.wait_ready()


def test_the_death_of_the_monitor_ends_the_nodes_and_fails_the_cluster(simulation):
    cluster = simulation.start()

    simulation.monitor_process.die()

    assert simulation.list_running() == []
    assert cluster.deaths() == []
    with pytest.raises(RaftmonError, match="the monitor has died"):
        simulation.close()
    assert simulation.steps[-3:] == TEARDOWN


@pytest.mark.parametrize(("hook", "shares"), [("peers_use_tls", 2), ("clients_use_tls", 2), ("transparent", 0)])
def test_with_tls_the_adapters_of_all_servers_get_the_same_folder(simulation, hook, shares):
    folders = []
    simulation.system.use_folder = folders.append
    setattr(simulation.system, hook, True)

    cluster = simulation.start(servers={"n2": "old"})

    assert folders == [cluster.folder.path] * shares
    assert simulation.monitor_process.decoding == ("fake", hook == "peers_use_tls", ())


@pytest.mark.parametrize(("system", "name"), [("", "fake"), ("mine.py", "mine.py")])
def test_nodes_with_the_same_server_share_an_adapter(simulation, system, name):
    simulation.start(system=system, servers={"n2": "old", "n3": "old"})

    assert [simulation.environments[node]["SERVER"] for node in NODES] == ["default", "old", "old"]
    assert simulation.steps.count(f"new adapter of {name}") == 1


@pytest.mark.parametrize(
    ("speaks", "given", "library", "decoded", "codecs"),
    [
        ("raft", (), "etcd", "raft", ("etcd",)),
        ("raft", (), "", "raft", ()),
        ("raft", ("hashicorp-raft",), "etcd", "hashicorp-raft", ("hashicorp-raft",)),
        ("etcd", (), "etcd", "etcd", ()),
    ],
)
def test_the_adapter_learns_the_given_or_recognized_codecs(simulation, speaks, given, library, decoded, codecs):
    learned = []
    simulation.system.use_codecs = learned.append
    simulation.system.speaks = speaks
    simulation.monitor.counters["library"] = library

    simulation.start(codecs=given)

    assert learned == [codecs]
    assert simulation.monitor_process.decoding[0] == decoded


def test_the_user_reads_which_environment_variables_reach_the_nodes(simulation, monkeypatch, read_notices):
    simulation.system.environment_prefix = "FAKE_SERVER_"
    monkeypatch.setenv("FAKE_SERVER_QUOTA", "5")
    monkeypatch.setenv("FAKE_SERVER_PASSWORD", "hidden")

    cluster = simulation.start()

    assert read_notices() == [
        "the nodes get the environment variables FAKE_SERVER_QUOTA=5",
        "the nodes do not get the environment variables FAKE_SERVER_PASSWORD",
    ]
    (event,) = read_events(cluster.folder, "server environment")
    assert event["variables"] == ["FAKE_SERVER_QUOTA=5"]


def test_an_adapter_may_describe_the_settings_itself(simulation, read_notices):
    simulation.system.server_settings = SimpleNamespace(describe=lambda: "the quota is 5", record=dict)

    cluster = simulation.start()

    assert read_notices() == ["the quota is 5"]
    assert read_events(cluster.folder, "server environment") == []


@pytest.mark.parametrize("backup", [None, Path("first.db")])
def test_a_cluster_starts_from_the_backup_if_one_is_given(simulation, backup):
    simulation.system.support_backups(backup)

    cluster = simulation.start()

    origins = [path.read_text() for path in cluster.folder.path.glob("nodes/*/data/origin")]
    assert origins == (["first.db, generation 1"] * 3 if backup else [])
    assert simulation.messages == (["restoring a copy of first.db"] if backup else [])
