"""Clients and the user's applications on the client hosts of a cluster."""

import time

import pytest

from raftmon.driver.run.applications.instance import InstanceSpec
from raftmon.setup.errors import InputError
from raftmon.setup.util.waiting import until
from tests.driver.run.cluster.fake_system import SLEEP
from tests.driver.run.cluster.virtual_time import KERNEL_POLL_S


@pytest.fixture(autouse=True)
def wait_in_real_time(virtual_time, monkeypatch):
    """The end of an application waits for the thread that reads its output."""
    monkeypatch.setattr("raftmon.setup.util.waiting.time", time)


@pytest.mark.parametrize(("port", "suffix"), [(None, ""), (2379, ":2379")])
def test_an_application_gets_the_endpoints_and_ends_with_the_cluster(simulation, port, suffix):
    simulation.system.client_port = port

    with simulation.create() as cluster:
        cluster.spawn(InstanceSpec("c1", SLEEP, {"OWN": "1"}))
        assert cluster.application_hosts == ("c1",)

    environment = simulation.environments["c1"]
    assert environment["RAFTMON_ENDPOINTS"].split(",") == [node.address + suffix for node in cluster.topology.nodes]
    assert environment["RAFTMON_ADDRESS"] == cluster.topology.host("c1").address
    assert environment["OWN"] == "1"
    assert simulation.list_running() == []


def test_an_application_on_a_node_is_refused(simulation):
    with pytest.raises(InputError, match=r"there is no client host 'n1' \(available: c1\)"):
        simulation.start().spawn(InstanceSpec("n1", SLEEP))


@pytest.mark.parametrize("kind", ["client", "application"])
def test_pausing_a_client_host_stops_the_programs_that_still_run_on_it(simulation, kind):
    cluster = simulation.start()
    cluster.launch("c1", ["true"]).wait()
    if kind == "client":
        cluster.launch("c1", SLEEP)
    else:
        cluster.spawn(InstanceSpec("c1", SLEEP))

    cluster.pause("c1")
    assert until(lambda: cluster.stopped("c1"), 30, KERNEL_POLL_S)
    assert not cluster.stopped("n1")

    cluster.resume("c1")
    assert not cluster.stopped("c1")
