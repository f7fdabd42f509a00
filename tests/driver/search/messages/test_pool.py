"""A search goes on with another cluster where one is of no use any more."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftmon.driver.search.messages import pool
from raftmon.setup.errors import RaftmonError


def result(schedules: int, seconds: float, stopped: str | None, *found: dict[str, Any]) -> dict[str, Any]:
    sums = {"schedules": schedules, "steps": 10 * schedules, "seconds": seconds, "reset_s": 0.5, "orders": schedules}
    return {**sums, "new": 1, "found": list(found), "stopped": stopped}


@pytest.mark.parametrize(
    ("clusters", "played", "found_in", "stopped"),
    [
        ([result(30, 60.0, None)], 30, [], None),
        (
            [result(5, 20.0, "n1 is gone"), result(7, 40.0, None, {"schedules": 7, "again": 9, "of": 10})],
            12,
            [12],
            None,
        ),
        ([result(5, 20.0, "n1 is gone"), result(0, 0.0, "n2 is gone")], 5, [], "n2 is gone"),
        ([result(5, 20.0, "n1 is gone", {"schedules": 5, "again": 9, "of": 10})], 5, [5], "n1 is gone"),
    ],
)
def test_the_time_is_used(
    clusters: list[dict[str, Any]],
    played: int,
    found_in: list[int],
    stopped: str | None,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    orders = []

    def search(order: dict[str, Any], *_rest: object) -> dict[str, Any]:
        orders.append(order)
        return clusters[len(orders) - 1]

    monkeypatch.setattr(pool, "search_apart", search)
    found = pool.search_on({"seed": 3, "seconds": 60.0}, Path(), "search", lambda _text: None)
    assert len(orders) == len(clusters)
    assert [order["seed"] for order in orders] == list(range(3, 3 + len(clusters)))
    assert (found["schedules"], [one["schedules"] for one in found["found"]]) == (played, found_in)
    assert found["stopped"] == stopped


@pytest.mark.parametrize(("stopped", "broke"), [(None, False), ("n1 is gone", False), (None, True)])
def test_a_cluster_that_is_of_no_use_any_more_or_broke_a_rule_is_kept(
    stopped: str | None, broke: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Arena:
        def __init__(self, _module: str, log: Path, *, hears_ctrl_c: bool) -> None:
            self.nodes = log.parent / "nodes"

        def __enter__(self) -> Arena:
            return self

        def __exit__(self, *_: object) -> None:
            (self.nodes / "n1.log").write_text("its last word")

        def ask(self, _order: dict[str, Any], say: Callable[[str], None]) -> dict[str, Any]:
            say("three nodes")
            return {**result(5, 20.0, stopped), "broke": broke}

    said: list[str] = []
    monkeypatch.setattr(pool, "Apart", Arena)
    pool.search_apart({"seed": 3}, tmp_path, "search", said.append)
    logs = [(tmp_path / file).read_text() for file in sorted(tmp_path.glob("search/2*/nodes/n1.log"))]
    assert logs == (["its last word"] if stopped or broke else [])
    assert len(said) == 1 + len(logs)


def test_clusters_side_by_side_have_seeds_of_their_own_and_one_may_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    found = {"schedules": 7, "again": 9, "of": 10}
    clusters: dict[int, Any] = {3: result(5, 20.0, None), 4: result(7, 19.0, None, found), 5: RaftmonError("no room")}
    ends = []

    def search(order: dict[str, Any], *_rest: object) -> dict[str, Any]:
        ends.append(order["enough"])
        if isinstance(clusters[order["seed"]], RaftmonError):
            raise clusters[order["seed"]]
        return clusters[order["seed"]]

    monkeypatch.setattr(pool, "search_apart", search)
    said: list[str] = []
    searched = pool.search_beside({"seed": 3, "seconds": 20.0}, Path(), "search", said.append, 3)
    assert (searched["schedules"], searched["seconds"], searched["stopped"]) == (12, 20.0, "no room")
    assert searched["found"] == [{**found, "seed": 4}]
    assert said == ["seed 5: no room"]
    assert len(set(ends)) == 1


def test_clusters_side_by_side_that_all_fail_are_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def search(order: dict[str, Any], *_rest: object) -> dict[str, Any]:
        raise RaftmonError("no room")

    monkeypatch.setattr(pool, "search_apart", search)
    with pytest.raises(RaftmonError, match="no room"):
        pool.search_beside({"seed": 3, "seconds": 20.0}, Path(), "search", lambda _text: None, 2)
