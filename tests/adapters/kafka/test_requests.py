"""Kafka's declaration for ``raftmon search`` on a real cluster: a topic keeps what the model expects."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.adapters.request_programs import played

pytestmark = [pytest.mark.net, pytest.mark.servers]


def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    result = played(
        tmp_path,
        "kafka",
        None,
        {"request": "send", "times": 20},
        {"request": "retain", "arguments": {"retention_ms": None}},
        {"fault": "restart", "node": "follower"},
        {"fault": "settle"},
        {"request": "send"},
        {"request": "delete_records", "arguments": {"before": "middle"}},
        {"request": "elect"},
        {"request": "move", "arguments": {"broker": 2}},
        {"fault": "settle"},  # a client has six seconds between two faults
        {"request": "transaction", "arguments": {"count": 5, "end": "commit", "group": True}},
        {"request": "transaction", "arguments": {"count": 5, "end": "abort", "group": True}},
        {"fault": "settle"},
        {"request": "commit", "times": 5},
        {"request": "reassign", "arguments": {"brokers": [3, 2]}},
        {"request": "send"},
        objects=[{"retention_ms": None, "segment_ms": 20, "cleanup_policy": "compact,delete"}],
        copies=2,
    )
    assert result.failures == []
    assert result.made == result.judged
    assert result.made
    for step in ("move {'broker': 2}", "reassign {'brokers': [3, 2]}"):
        assert [line for line in result.trace if f"{step} -> 0" in line], result.trace
