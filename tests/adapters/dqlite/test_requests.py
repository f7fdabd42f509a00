"""dqlite's declaration for ``raftmon search`` on a real cluster: what it does is what the model expects."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.dqlite.requests import DqliteRequests
from raftmon.setup.topology import Topology
from tests.adapters.request_programs import every_request, played


def test_a_table_that_a_node_does_not_know_yet_is_no_response() -> None:
    """The search sends such a request again."""
    client = DqliteRequests(Topology.star(1, 1).nodes[0], "t")

    def refuse(text: str) -> None:
        def execute(*_: object) -> int:
            raise Definite(f"1: {text}") from OSError("1")

        client._client.execute = execute

    refuse("duplicate column name: more")
    assert client.ask("add_column", {"value": "1."}) == ["no", "1"]
    refuse("no such table: t")
    with pytest.raises(Definite, match="no such table"):
        client.ask("add_column", {"value": "1."})


@pytest.mark.net
@pytest.mark.servers
def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    """Every request with each of its values, under faults."""
    steps = [*every_request("dqlite"), {"request": "put", "arguments": {"row": 1}}, {"request": "select"}]
    faults = [{"fault": "cut", "node": "follower"}, {"fault": "heal"}, {"fault": "roll"}, {"fault": "transfer"}]
    result = played(tmp_path, "dqlite", None, *steps, *faults, *steps, copies=2, calm=True)
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (2, 2), result.trace
    assert [line for line in result.trace if " select " in line and "'1': ['47.', 0]" in line]
