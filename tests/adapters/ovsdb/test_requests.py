"""OVSDB's declaration for ``raftmon search`` on a real cluster: what it does is what the model expects."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.adapters.api_spec import NotDone
from raftmon.adapters.base import Definite
from raftmon.adapters.ovsdb.requests import OvsdbRequests
from raftmon.setup.topology import Topology
from tests.adapters.request_programs import every_request, played


class _Refusing:
    """A node that refuses every insert, while the cluster has these rows."""

    def __init__(self, rows: list[object]) -> None:
        self._rows = rows

    def transact(self, _database: str, operations: list[dict[str, object]], *, read: bool = False) -> list[object]:
        if operations[-1]["op"] == "insert":
            raise Definite("refused") from RuntimeError("constraint violation")
        return [{"count": 1}, {"rows": self._rows}]


def test_a_refusal_counts_only_if_the_cluster_has_the_row() -> None:
    """A node that is behind refuses by its old data. Such a request is sent again."""
    client = OvsdbRequests(Topology.star(1, 1).nodes[0], "o")
    insert = {"row": "a", "number": 1}
    client._client = _Refusing([{"name": "oa", "numbers": 1, "options": ["map", []]}])
    assert client.ask("insert", insert) == ["no", "constraint violation"]
    client._client = _Refusing([])
    with pytest.raises(NotDone, match="old data"):
        client.ask("insert", insert)


@pytest.mark.net
@pytest.mark.servers
def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    """Every request with each of its values, under faults."""
    insert = {"request": "insert", "arguments": {"row": "a"}}
    add, move = {**insert, "request": "add", "times": 3}, {"request": "move", "arguments": {"row": "a", "to": "b"}}
    steps = [*every_request("ovsdb"), insert, add, {**insert, "arguments": {"row": "b"}}, move]
    faults = [{"fault": "cut", "node": "follower"}, {"fault": "heal"}, {"fault": "compact"}, {"fault": "roll"}]
    result = played(tmp_path, "ovsdb", None, *steps, *faults, *steps, copies=2, calm=True)
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (2, 2), result.trace
    assert [line for line in result.trace if " move " in line and "[1, 1]" in line]
