"""A Maelstrom node runs unchanged behind the bridge."""

import contextlib
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.maelstrom import bridge
from raftmon.adapters.registry import with_server
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.replay import code_of
from raftmon.setup.binaries.servers import cache_folder
from raftmon.setup.errors import InputError
from raftmon.setup.util.numbered_keys import name_key, number_key

NODE = shlex.join([sys.executable, str(Path(__file__).with_name("forwarding_node.py"))])


@pytest.mark.cluster(system="maelstrom", server=NODE, judge=False)  # n3 is no part of the cluster
def test_operations_succeed_through_nodes_that_forward_or_refuse(cluster):
    for number, node in enumerate(cluster.nodes):
        client = cluster.recorded(node)
        key = f"k{number}"
        assert client.read(key) is None
        client.write(key, 1)
        client.cas(key, 1, 2)
        with pytest.raises(Definite, match="22"):
            client.cas(key, 1, 3)
        assert client.read(key) == 2

    served_by = set()
    for node in cluster.nodes:
        client = cluster.recorded(node)
        client.inner.stay_at_node()
        with contextlib.suppress(Definite):
            client.read("k0")
        served_by.add(client.inner.served_by)
    assert served_by == set(cluster.nodes)

    cluster.isolate("n1")
    with pytest.raises(Definite):
        cluster.recorded("n2", 0.5).read("k0")
    cluster.heal()


@pytest.mark.parametrize(
    ("line", "message"), [("hello", "log to stderr"), ('{"dest": "lin-kv", "body": {}}', "services are not available")]
)
def test_a_line_that_cannot_be_delivered_ends_the_node(line, message):
    argv = [sys.executable, "-I", bridge.__file__, "n1", "n1=127.0.0.1", "echo", line]
    process = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert process.returncode == 1
    assert message in process.stderr


def test_the_program_is_required():
    with pytest.raises(InputError, match="--server PROGRAM"):
        with_server("maelstrom", None, {})


def test_a_command_needs_trust_even_if_it_looks_like_a_path_in_the_cache():
    server = f"{cache_folder()}/python node.py"
    assert code_of(RunConfig(system="maelstrom", server=server)) == [server]


@pytest.mark.parametrize("key", ["k0", "k19", "once-7", "key00012", "s3", "t0-k1", "t41-k0", "key", "raftmon-connect"])
def test_the_number_of_a_key_is_reversible(key):
    assert name_key(number_key(key)) == key


@pytest.mark.parametrize("key", ["mine", "k007", "k1000000", ""])
def test_other_keys_stay_text(key):
    assert number_key(key) == key
