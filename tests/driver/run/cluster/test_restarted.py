"""Who is waited for before a run's last reads."""

from __future__ import annotations

import time
from types import SimpleNamespace

from raftmon.driver.run.cluster.health import await_restarted
from raftmon.setup.topology import Topology


def cluster(restarted, serves):
    return SimpleNamespace(topology=Topology.star(2), restarted=lambda: restarted, serves=serves)


def test_a_node_that_was_restarted_is_waited_for_until_it_serves() -> None:
    answers, said = iter((False, False, True)), []
    await_restarted(
        cluster({"n2": time.monotonic_ns()}, lambda node, _s: node == "n1" or next(answers)), 3600.0, 1.0, said.append
    )
    assert next(answers, None) is None
    assert said == ["waiting for n2 to serve after a restart, for at most 3600 s"]


def test_a_node_that_died_again_or_had_its_time_is_not_waited_for() -> None:
    asked = []
    await_restarted(cluster({}, asked.append), 3600.0, 1.0, asked.append)
    await_restarted(cluster({"n2": time.monotonic_ns() - 61 * 10**9}, asked.append), 60.0, 1.0, asked.append)
    assert asked == []
