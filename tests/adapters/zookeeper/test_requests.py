"""ZooKeeper's declaration for ``raftmon search`` on a real cluster: what it does is what the model expects."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.adapters.request_programs import every_request, played

pytestmark = [pytest.mark.net, pytest.mark.servers]


def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    """Every request with each of its arguments' values, under faults."""
    both = {"node": "a", "other": "b", "version": "right"}
    own = {"request": "create", "arguments": {"node": "b", "ephemeral": True}}
    steps = [
        own,
        *every_request("zookeeper"),
        *({"request": "create", "arguments": {"node": node}} for node in ("a", "b", "a/x")),
        *({"request": name, "arguments": both} for name in ("both", "set", "both", "get", "delete")),
        {**own, "arguments": {"node": "b/x", "ephemeral": True}},
    ]
    faults = [{"fault": "cut", "node": "follower"}, {"fault": "heal"}, {"fault": "restart-all"}]
    result = played(tmp_path, "zookeeper", None, *steps, *faults, *steps, copies=2, calm=True)
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (2, 2), result.trace
    for done in (" both ", "'ephemeral': True", " end_session "):
        assert [line for line in result.trace if done in line and "-> done" in line], done
