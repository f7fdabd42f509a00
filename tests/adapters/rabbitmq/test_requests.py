"""RabbitMQ's declaration for ``raftmon search`` on a real cluster: what it does is what the model expects."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.adapters.request_programs import played

pytestmark = [pytest.mark.net, pytest.mark.servers]


def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    """A queue without a limit and one with it, each with messages that are fetched before and after a restart."""
    requests = [
        {"request": "publish", "arguments": {"size": 0}, "times": 20},
        {"request": "get", "times": 3},
        {"request": "give_back"},
    ]
    steps = [{**one, "object": index} for index in (0, 1) for one in requests]
    result = played(
        tmp_path,
        "rabbitmq",
        None,
        *steps,
        {"fault": "restart"},
        *steps,
        {"fault": "rebalance"},
        {"request": "purge"},
        objects=[{"max_length": None}, {"max_length": 10}],
        calm=True,
    )
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (2, 2), result.trace
    assert [line for line in result.trace if " get " in line and "-> 13." in line], result.trace
