"""Redis' declaration for ``raftmon search`` on a real cluster: what it does is what the model expects."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.adapters.redis import requests as declaration
from raftmon.driver.tools.search.api.spec_loader import declared_api
from raftmon.setup.topology import Topology
from tests.adapters.request_programs import played

pytestmark = [pytest.mark.net, pytest.mark.servers]


def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    """Every command once, with the simplest arguments, but those of which consumers are not replicated."""
    requests = declared_api("redis").requests
    steps = [
        {"request": name, "arguments": {word: values[0] for word, values in kind.arguments.items()}}
        for name, kind in requests.items()
        if "XREADGROUP" not in name
    ]
    half = len(steps) // 2
    faults = [{"fault": "cut", "node": "follower"}, {"fault": "heal"}, {"fault": "restart-all"}]
    result = played(tmp_path, "redis", None, *steps[:half], *faults, *steps[half:], copies=2)
    assert result.failures == []
    assert (result.made, result.judged) == (2, 2)
    assert not [line for line in result.trace if "unknown after" in line or "ERR" in line]


@pytest.mark.parametrize("when", [[-1, 1800000000000], [-1, -1], ValueError("unknown command")])
def test_nodes_must_agree_on_when_a_field_expires(monkeypatch: pytest.MonkeyPatch, when: object) -> None:
    responses = {
        "KEYS": [b"s:h1"],
        "ROLE": [b"master"],
        "TYPE": b"hash",
        "PEXPIRETIME": -1,
        "HGETALL": [b"f2", b"2.", b"f1", b"1."],
        "HPEXPIRETIME": when,
    }

    class Server:
        def __init__(self, _host: object, _name: str) -> None: ...
        def close(self) -> None: ...
        def own(self, commands: list[list[object]]) -> list[object]:
            return [responses[str(one[0])] for one in commands]

    monkeypatch.setattr(declaration, "RedisRequests", Server)
    found = declaration.API.contents(Topology.star(1, 1).nodes[0], ["s"])["s"]["h1"]
    expiry = [["f1", 1800000000000], ["f2", -1]] if when == [-1, 1800000000000] else []
    assert found == ({"f1": "1.", "f2": "2."}, ["hash", -1, *expiry])
