"""What nodes say of themselves becomes an event when it changes, and only then."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Any

import orjson

from raftmon.adapters.capabilities import Leadership
from raftmon.driver.run.cluster.leadership import log_statuses
from raftmon.setup.util.eventlog import open_event_log
from tests.driver.run.cluster.leaks import LeakWatch
from tests.support.run_logs import MemoryLog

LEADS, FOLLOWS = Leadership(True, 2), Leadership(False, 2)


def _watch(path: Path, *rounds: Any) -> list[dict[str, Any]]:
    """The events of a watch that is told these things one after the other."""
    left, done = list(rounds), threading.Event()

    def ask(_timeout_s: float) -> Any:
        if len(left) == 1:
            done.set()
        answer = left[0] if len(left) == 1 else left.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    with log_statuses(ask, open_event_log(path, "test"), poll_s=0.001):
        assert done.wait(30)
    return [orjson.loads(line) for line in path.read_bytes().splitlines()]


def test_each_change_is_one_event_with_node_term_and_role(tmp_path: Path) -> None:
    first = {"n1": LEADS, "n2": FOLLOWS}
    events = _watch(tmp_path / "e.jsonl", first, first, {"n1": None, "n2": Leadership(True, 3)})
    said = [(e["node"], e.get("term"), e["role"]) for e in events if e["event"] == "status"]
    assert said == [("n1", 2, "leader"), ("n2", 2, "follower"), ("n1", None, "silent"), ("n2", 3, "leader")]


def test_only_what_changed_is_an_event(tmp_path: Path) -> None:
    before = {"n1": LEADS, "n2": FOLLOWS, "n3": FOLLOWS}
    now = {"n1": LEADS, "n2": Leadership(False, 3), "n3": None, "n4": FOLLOWS}
    events = _watch(tmp_path / "e.jsonl", before, now, {"n1": LEADS}, {"n1": None}, {})
    said = [(e["node"], e.get("term"), e["role"]) for e in events[len(before) :]]
    changed = [("n2", 3, "follower"), ("n3", None, "silent"), ("n4", 2, "follower")]
    assert said == [*changed, ("n2", None, "silent"), ("n4", None, "silent"), ("n1", None, "silent")]


def test_a_question_that_fails_is_told_and_asked_again(tmp_path: Path) -> None:
    events = _watch(tmp_path / "e.jsonl", OSError("no route"), {"n1": LEADS})
    assert [event["event"] for event in events] == ["status unknown", "status"]
    assert events[0]["error"].startswith("OSError: no route (")


def test_the_polling_has_ended_when_the_block_is_left():
    leaks = LeakWatch()

    with log_statuses(lambda _timeout_s: {}, MemoryLog(), poll_s=600):
        assert not leaks.would_block_exit()

    assert leaks.list_new_threads() == []
