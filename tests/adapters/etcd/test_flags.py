"""etcd 3.6 has other names for flags that were experimental."""

import sys

import pytest

from raftmon.adapters.etcd import flags as etcd
from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.adapters.etcd.flags import translate_flags, version_numbers
from raftmon.adapters.registry import with_server
from raftmon.setup.topology import Topology

OLD = [
    "--experimental-compaction-batch-limit=1",
    "--backend-batch-interval=30s",
    "--experimental-enable-lease-checkpoint=true",
    "--experimental-initial-corrupt-check",
]


def test_old_names_are_kept_until_there_are_new_ones():
    for version in ((), (3, 4, 23), (3, 5, 30)):
        assert translate_flags(OLD, version) == tuple(OLD)


def test_what_became_a_feature_gate_is_one_from_3_6_on():
    assert translate_flags(OLD, (3, 6, 0)) == (
        "--compaction-batch-limit=1",
        "--backend-batch-interval=30s",
        "--feature-gates=LeaseCheckpoint=true,InitialCorruptCheck=true",
    )
    assert translate_flags(["--max-txn-ops=9"], (3, 7, 0)) == ("--max-txn-ops=9",)


def test_new_names_start_an_old_release():
    flags = ["--feature-gates=InitialCorruptCheck=true", "--compaction-batch-limit=1"]
    assert translate_flags(flags, (3, 5, 30)) == ("--experimental-initial-corrupt-check=true", OLD[0])


def test_each_nodes_binary_is_asked_which_names_it_knows(tmp_path, monkeypatch):
    assert version_numbers(sys.executable) == sys.version_info[:3]
    topology = Topology.star(3)

    def last_flag(version):
        monkeypatch.setattr(etcd, "version_numbers", lambda binary: version)
        adapter = EtcdAdapter({"server": sys.executable, "server_flags": OLD[:1]})
        return adapter.command(topology.nodes[0], topology, tmp_path).argv[-1]

    assert last_flag((3, 5, 30)) == "--experimental-compaction-batch-limit=1"
    assert last_flag((3, 7, 4)) == "--compaction-batch-limit=1"


@pytest.mark.servers
@pytest.mark.parametrize("known_flags", [False, True])
def test_an_unknown_flag_reaches_the_server_unless_it_is_to_be_left_out(tmp_path, known_flags):
    options = {"server_flags": ["--no-such-flag=1", "--max-txn-ops=9"], "known_flags": known_flags}
    topology = Topology.star(1)
    adapter = EtcdAdapter(with_server("etcd", None, options))
    argv = adapter.command(topology.nodes[0], topology, tmp_path).argv
    assert adapter.flag("no-such-flag") == (None if known_flags else "1")
    assert "--max-txn-ops=9" in argv
    assert ("--no-such-flag=1" in argv) is not known_flags


@pytest.mark.servers
def test_flags_that_a_version_lacks_are_left_out_if_wanted(tmp_path):
    flags = ["--experimental-snapshot-catchup-entries=5", "--backend-batch-limit=1"]
    topology = Topology.star(3)

    def given(**options):
        adapter = EtcdAdapter(with_server("etcd", "etcd@3.4.23", {"server_flags": flags, **options}))
        return [flag for flag in adapter.command(topology.nodes[0], topology, tmp_path).argv if flag in flags]

    assert given() == flags
    assert given(known_flags=True) == flags[1:]
