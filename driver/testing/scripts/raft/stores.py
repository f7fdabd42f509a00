"""Compares the stores of two nodes in a directed test."""

from __future__ import annotations

import contextlib
import itertools
from typing import Any

from raftmon.adapters.capabilities import Inspect
from raftmon.driver.run.final_reads import stored
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.steering.clients import NodeClient
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.fixture import lacks_stores as lacks_stores
from raftmon.setup.errors import RaftmonError

_REQUEST_S = 3.0
_APPLY_S = 5.0
"""How long a store may lag behind the index that its node reports as applied."""


def check_same_store(raft: TestRaft, node: str, occasion: str, *evidence: Message) -> None:
    """Wait until a node has applied what the leader has. The property is broken if their stores differ then."""
    inner = raft.cluster.inner
    system = inner.capability(Inspect)
    if system is None:
        _check_same_values(raft, node, occasion, *evidence)
        return

    def applied_index(name: str) -> int:
        return system.applied_index(inner.topology.host(name), _REQUEST_S) or 0

    def read_store(name: str) -> dict[str, list[Any]]:
        with contextlib.suppress(RaftmonError):
            return dict(stored(system, inner.topology.host(name), _REQUEST_S))
        return {}

    def find_difference() -> str | None:
        expected = raft.until(lambda: read_store(raft.leader), f"the store of {raft.leader}")
        actual = raft.until(lambda: read_store(node), f"the store of {node}")
        for key in sorted(expected.keys() | actual.keys()):
            if actual.get(key) != expected.get(key):
                own = _describe(actual.get(key))
                return f"{key} is {own} on {node}, and {_describe(expected.get(key))} on {raft.leader}"
        return None

    index = raft.until(lambda: applied_index(raft.leader), f"the applied index of {raft.leader}")
    raft.until(lambda: applied_index(node) >= index, f"{node} to apply entry {index}")
    raft.within(lambda: find_difference() is None, _APPLY_S)
    if difference := find_difference():
        raft.broken(f"{occasion}, {difference}", *evidence)


def _check_same_values(raft: TestRaft, node: str, occasion: str, *evidence: Message) -> None:
    """Compare the test's keys by local reads. A node that returns a later write has applied all earlier entries."""
    marker = raft.new_key()
    # A node that has missed entries may have caused an election.
    client = NodeClient(raft.cluster, raft.leader, _REQUEST_S, may_search=True)
    values = itertools.count(1)

    def have_applied() -> bool:
        return all(raft.has_applied(name, marker) for name in (raft.leader, node))

    def write_marker() -> bool | None:
        client.write(marker, next(values))  # repeatedly, because a heartbeat need not carry the commit index
        return raft.within(have_applied, raft.quiet_s)

    raft.until(write_marker, f"{raft.leader} and {node} to apply a write")

    def find_difference() -> str | None:
        for key in raft.keys[: raft.keys.index(marker)]:
            own, expected = (raft.read_local(name, key) for name in (node, raft.leader))
            if own != expected:
                own, expected = ("missing" if value is None else value for value in (own, expected))
                return f"{key} is {own} on {node}, and {expected} on {raft.leader}"
        return None

    if not raft.within(lambda: find_difference() is None, _APPLY_S) and (difference := find_difference()):
        raft.broken(f"{occasion}, {difference}", *evidence)


def _describe(content: list[Any] | None) -> str:
    if content is None:
        return "missing"
    revision, value = content
    return f"{value} (revision {revision})" if revision else str(value)
