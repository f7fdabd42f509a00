"""Which refusals waive the write of the final check."""

from unittest.mock import patch

import pytest

from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.adapters.hooks import ASKS_FOR_CREDENTIALS, QUOTA_IS_FULL
from raftmon.adapters.registry import system
from raftmon.setup.topology import Topology
from tests.entrances.test_table import EXAMPLE

NODE = Topology.star(1).nodes[0]
NO_SPACE = "RESOURCE_EXHAUSTED: etcdserver: mvcc: database space exceeded"


@pytest.mark.parametrize(
    ("quota", "size", "error", "waiver"),
    [
        ("16000000", 15_000_000, NO_SPACE, QUOTA_IS_FULL),
        ("8000000000", 20_480, NO_SPACE, ""),
        ("0", 20_480, NO_SPACE, ""),
        (None, 20_480, NO_SPACE, ""),
        ("16000000", 15_000_000, "DEADLINE_EXCEEDED", ""),
        (None, 0, "INVALID_ARGUMENT: etcdserver: user name is empty", ASKS_FOR_CREDENTIALS),
    ],
)
def test_etcd_may_refuse_only_for_credentials_or_a_set_quota_that_is_full(quota, size, error, waiver):
    adapter = EtcdAdapter({})
    with (
        patch.object(adapter.server_settings, "find_value", {"quota-backend-bytes": quota}.get),
        patch.object(adapter, "_status", return_value={"dbSize": str(size)}),
    ):
        assert adapter.find_waiver(NODE, error, 1) == waiver


@pytest.mark.parametrize(
    ("name", "error", "waiver"),
    [
        ("redis", "OOM command not allowed when used memory > 'maxmemory'.", QUOTA_IS_FULL),
        ("redis", "NOAUTH Authentication required.", ASKS_FOR_CREDENTIALS),
        ("redis", "READONLY You can't write against a read only replica.", ""),
        (str(EXAMPLE / "my-raft.toml"), "n1 answered put with '401 no token'", ASKS_FOR_CREDENTIALS),
        (str(EXAMPLE / "my-raft.toml"), "n1 answered put with '500 entry 401'", ""),
    ],
    ids=range(5),
)
def test_other_systems_name_their_reasons(name, error, waiver):
    assert system(name, {}).find_waiver(NODE, error, 1) == waiver
