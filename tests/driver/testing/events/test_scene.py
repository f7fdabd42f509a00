"""A recovery ends early if a node gets the same snapshot again and again."""

import sqlite3
import time
from types import SimpleNamespace

import pytest

from raftmon.driver.testing.events import scene
from raftmon.driver.testing.events.scene import SNAPSHOT_LOOP, Scene
from raftmon.driver.testing.outcomes import Stuck

SINCE_NS = time.monotonic_ns() - 20 * 10**9


def check(snapshots):
    """Each snapshot is its target, its index, whether it was delivered, and its time."""
    database = sqlite3.connect(":memory:")
    database.execute("CREATE TABLE messages (kind, source, target, snapshot_index, delivered, time_ns)")
    database.executemany("INSERT INTO messages VALUES ('MsgSnap', 'n1', ?, ?, ?, ?)", snapshots)
    cluster = SimpleNamespace(query=lambda sql, *values: database.execute(sql, values).fetchall())
    inner = SimpleNamespace(monitor=None)
    try:
        Scene._require_no_snapshot_loop(SimpleNamespace(cluster=cluster, inner=inner, has_messages=True), SINCE_NS)
    finally:
        database.close()


def test_one_snapshot_that_is_delivered_a_hundred_times_is_a_loop():
    with pytest.raises(Stuck, match="n1 delivered its snapshot at index 8 to n2 100 times") as stuck:
        check([("n2", 8, 1, SINCE_NS + 1)] * 100)
    assert stuck.value.symptom == SNAPSHOT_LOOP


@pytest.mark.parametrize(
    "last",
    [("n3", 8, 1, SINCE_NS + 1), ("n2", 9, 1, SINCE_NS + 1), ("n2", 8, 0, SINCE_NS + 1), ("n2", 8, 1, SINCE_NS - 1)],
    ids=["another node", "another snapshot", "lost", "earlier"],
)
def test_other_snapshots_do_not_count(last):
    check([("n2", 8, 1, SINCE_NS + 1)] * 99 + [last])


def test_a_loop_under_a_rule_of_the_user_is_not_the_servers(monkeypatch):
    monkeypatch.setattr(scene, "has_lasting_rules", lambda _cluster: True)
    check([("n2", 8, 1, SINCE_NS + 1)] * 100)
