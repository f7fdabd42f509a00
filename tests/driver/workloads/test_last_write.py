"""Every workload's final reads reach its newest data: they find the loss of a run's very last write."""

from __future__ import annotations

import copy
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.workloads.registry import WORKLOADS
from tests.driver.workloads.fake_run import FakeRun, verdicts
from tests.driver.workloads.fake_store import FakeStore

STEPS = 200
STORED = ("data", "log", "locks", "leases", "queues", "objects", "events", "past", "logs")


class Row(NamedTuple):
    """A workload, and the function of its operation that is lost. The parameters let it outgrow its first keys."""

    workload: str
    f: str
    parameters: dict[str, Any]


ROWS = [
    Row("register", "write", {}),
    Row("register", "cas", {}),
    Row("uniform", "write", {"max_key": 50_000}),
    Row("set", "add", {"size": 2, "at_once": 4}),
    Row("append", "txn", {"length": 3}),
    Row("bank", "transfer", {}),
    Row("lock", "add", {}),
    Row("watch", "write", {}),
    Row("lease", "write", {}),
    Row("lease", "attach", {"renewals": 0, "revoked": 1.0}),
    Row("lease", "revoke", {"renewals": 0, "revoked": 1.0}),
    Row("kubernetes", "update", {}),
    Row("kubernetes", "delete", {}),
    Row("txn", "transact", {}),
    Row("queue", "enqueue", {}),
    Row("log", "send", {}),
    Row("log", "txn", {"transactions": 2}),
    Row("reads", "write", {}),
    Row("mixed", "write", {"watchers_every": 4}),
    Row("mixed", "txn", {"watchers_every": 4, "transactions": 0.9}),
]


def test_every_workload_has_a_row():
    assert {row.workload for row in ROWS} == set(WORKLOADS)


def copy_contents(store: FakeStore) -> dict[str, Any]:
    return copy.deepcopy({name: getattr(store, name) for name in STORED})


def restore_contents(store: FakeStore, contents: dict[str, Any]) -> None:
    """Change the containers in place, because the clients share them."""
    for name, earlier in contents.items():
        container = getattr(store, name)
        container.clear()
        (container.extend if isinstance(container, list) else container.update)(earlier)


def judge(row: Row, path: Path, *, loses: bool) -> dict[str, Valid]:
    """Return the verdicts on a run that ends with the row's operation."""
    run = FakeRun(row.workload, row.parameters, FakeStore())
    for _ in range(STEPS):
        run.step()
    for _ in range(10 * STEPS):
        before = copy_contents(run.store)
        if run.step().f == row.f and copy_contents(run.store) != before:
            break
    else:
        pytest.fail(f"no {row.f} changed the store")

    if loses:
        restore_contents(run.store, before)
    return verdicts(row.workload, run.finish(path))


@pytest.mark.parametrize("row", ROWS, ids=lambda row: f"{row.workload}-{row.f}")
def test_the_loss_of_the_last_write_is_found(row, tmp_path):
    assert set(judge(row, tmp_path / "kept.jsonl", loses=False).values()) == {Valid.YES}
    assert Valid.NO in judge(row, tmp_path / "lost.jsonl", loses=True).values()
