"""Every system that raftmon ships keeps the contract, on a real cluster of three nodes."""

import shutil
from pathlib import Path

import psutil
import pytest

from raftmon.adapters.contract import Context, ContractCluster, run_contract
from raftmon.adapters.contract.checks import CHECKS
from raftmon.adapters.contract.cluster import Broken
from raftmon.adapters.contract.operations import (
    OPERATION_CHECKS,
    dead_or_stopped_node_fails_in_time,
    member_leaves_and_joins,
)
from raftmon.adapters.registry import SYSTEMS, system
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import until

VERSIONS = {"etcd": ("etcd@3.4.23", "etcd@3.5.1"), "ovsdb": ("ovsdb@3.1.0",)}
"""The servers to test, of systems that are not tested on the default one."""
OPTIONS = {"antietcd": {"use_locks": False}}
"""With its locks, a change of leader can end a node of antietcd (the known bug ``antietcd-locks``)."""
WITHOUT = {"memory", "nothing", "rabbitmq", "maelstrom"}
"""Systems that the contract is not about: two have no nodes, RabbitMQ has queues only, and one has no server."""


def servers():
    """Yield each other system, once for each server to test. Rows with the same adapter are one system."""
    systems = {kind.adapter: name for name, kind in reversed(SYSTEMS.items()) if name not in WITHOUT}
    for name in reversed(systems.values()):
        kind = SYSTEMS[name]
        for server in VERSIONS.get(name, (None if kind.server_is_library else kind.server,)):
            yield name, server


# What is known to be the system's own fault, with the evidence; whether it shows is a matter of timing.
KNOWN = {
    # Its clients ask any node who leads and then talk to the leader, past a relay: this one is skipped.
    # Lost answers are tested in tests/adapters/dqlite/test_adapter.py.
    "dqlite": {"lost_answer_is_unknown"},
    # So do these. Lost answers are tested in tests/adapters/redis/test_adapter.py.
    "redis": {"lost_answer_is_unknown"},
    # So does librdkafka, which sends again by itself; the idempotent producer has the leader drop what comes twice.
    "kafka": {"lost_answer_is_unknown"},
}


OUTAGES = (dead_or_stopped_node_fails_in_time,)
ELSEWHERE = {"kafka": {member_leaves_and_joins}}
"""Checks that take long, and whose subject has a test of its own (tests/driver/run/test_kafka.py)."""


def contract(adapter, folder):
    """Every check on one cluster. Operations on a node that does not answer are waited for: they get less time."""
    others = [check for check in CHECKS if check not in OUTAGES and check not in ELSEWHERE.get(adapter.name, ())]
    with ContractCluster(adapter, 3, folder) as cluster:
        return run_contract(Context(cluster, adapter, 2.0), checks=others) + run_contract(
            Context(cluster, adapter, 1.0), checks=OUTAGES
        )


OPERATIONS = {check.__name__ for check in OPERATION_CHECKS}
"""What not every system has is skipped."""


def broken_promises(results, known=frozenset()):
    wrong = [one for one in results if one.kept is False or (one.kept is None and one.name not in OPERATIONS)]
    return [str(one) for one in wrong if one.name not in known]


@pytest.mark.net
@pytest.mark.servers
@pytest.mark.parametrize(("name", "server"), servers())
def test_the_system_keeps_every_promise(name, server, tmp_path):
    if name == "antietcd" and shutil.which("npm") is None:
        pytest.skip("npm is not installed")
    adapter = system(name, OPTIONS.get(name, {}) | ({"server": str(resolve(server).path)} if server else {}))
    known = KNOWN.get(name, frozenset())
    assert broken_promises(contract(adapter, tmp_path), known) == []


EXAMPLE = Path(__file__).parents[3] / "examples" / "systems" / "my_system.py"


@pytest.mark.net
def test_the_example_of_the_guide_keeps_every_promise(tmp_path):
    adapter = system(str(EXAMPLE))
    results = contract(adapter, tmp_path)
    assert broken_promises(results) == []


@pytest.mark.net
def test_a_broken_promise_names_a_node_that_ended_by_itself(tmp_path):
    def fails(_context):
        raise Broken("no write")

    adapter = system(str(EXAMPLE))
    with ContractCluster(adapter, 3, tmp_path) as cluster:
        cluster.kill(cluster.topology.nodes[1])
        last = cluster.topology.nodes[2].address
        (server,) = (one for one in psutil.Process().children() if last in one.cmdline())
        server.terminate()
        assert until(cluster.deaths, 30.0)
        (result,) = run_contract(Context(cluster, adapter, 1.0), checks=[fails])
    assert result.sentence.startswith("no write; n3 ended with exit code -15: ")
    assert "n2" not in result.sentence


def test_a_new_system_takes_less_than_sixty_lines():
    assert len(EXAMPLE.read_text().splitlines()) < 60


def test_outside_the_sandbox_no_cluster_is_started(tmp_path):
    with pytest.raises(RaftmonError, match="inside the sandbox only"):
        ContractCluster(system("etcd"), 1, tmp_path)
