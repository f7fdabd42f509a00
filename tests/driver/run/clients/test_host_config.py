"""The spec of the load reaches every host whole."""

from __future__ import annotations

from pathlib import Path

from raftmon.driver.run.clients.fleet import host_configs
from raftmon.driver.run.clients.host_config import HostConfig
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.spec import ClusterSpec
from raftmon.setup.topology import Topology

ASKED = RunConfig(
    system="nothing",
    clients=5,
    keys=7,
    rate=90.0,
    arrival="poisson",
    op_timeout_s=0.5,
    pin="n2",
    seed="8",
    options={},
)


def test_what_was_asked_for_is_what_each_client_host_reads(tmp_path: Path):
    load = ASKED.to_load()
    assert (load.clients, load.rate, load.arrival, load.op_timeout_s, load.seed) == (5, 90.0, "poisson", 0.5, "8")
    assert load.parameters["keys"] == 7
    hosts = host_configs(ClusterSpec(Topology.star(3, 2), system="nothing"), load, tmp_path)
    assert [list(host.slots) for host in hosts] == [[0, 2, 4], [1, 3]]
    for host in hosts:
        file = tmp_path / f"{host.host}.json"
        host.save(file)
        read = HostConfig.read(file)
        assert read.load == load
        assert read.targets == dict.fromkeys(host.slots, "n2")
