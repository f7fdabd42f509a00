"""Galera's declaration for ``raftmon search`` on a real cluster: what it does is what the model expects."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.adapters.request_programs import every_request, played

pytestmark = [pytest.mark.net, pytest.mark.servers]


def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    """Every request that a table always takes, with each of its values, under faults."""
    put = {"request": "put", "arguments": {"row": 1}, "times": 3}
    column = {"request": "add_column", "arguments": {"column": "INT NOT NULL DEFAULT 5", "key": True}}
    asked = [one for one in every_request("galera") if one["request"] not in ("add_versions", "add_column")]
    asked.insert(0, column)
    steps = [*asked, put, {"request": "select"}]
    faults = [{"fault": "cut", "node": "follower"}, {"fault": "heal"}, {"fault": "roll"}]
    result = played(tmp_path, "galera", None, *steps, *faults, *steps, copies=2, calm=True)
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (2, 2), result.trace


def test_a_table_with_versions_is_as_the_model_says(tmp_path: Path) -> None:
    put = {"request": "put", "arguments": {"row": 1}}
    steps = [{"request": "add_versions"}, put, put, {"request": "truncate"}, {"request": "add_versions"}, put]
    result = played(tmp_path, "galera", None, *steps)
    assert (result.failures, result.judged) == ([], 1), result.trace
