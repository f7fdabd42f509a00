"""Whole operations as JSON: as pandas and people's own loggers write them."""

import json

import pytest

from raftmon.driver.histories.readers.formats import read_history

ROWS = [
    {"client": "a", "op": "write", "key": "x", "val": "5", "start_ms": 1, "end_ms": 2, "error": None},
    {"client": "b", "op": "cas", "key": "x", "old": "5", "val": 6, "start_ms": 3, "end_ms": 4, "error": "timeout"},
    {"client": "c", "op": "read", "key": "x", "val": "5", "start_ms": 5, "end_ms": None, "error": None},
    {"client": "c", "op": "read", "key": "x", "val": [1, None], "start_ms": 7, "end_ms": 8, "error": None},
]
MS = 1_000_000


@pytest.mark.parametrize(
    "write",
    [
        json.dumps,
        lambda rows: json.dumps(rows, indent=2),
        lambda rows: "\n".join(map(json.dumps, rows)),
        lambda rows: "\n".join(json.dumps(row, indent=4) for row in rows),
    ],
)
def test_operations_are_read_by_the_names_of_their_fields(tmp_path, write):
    (tmp_path / "h.json").write_text(write(ROWS))
    history = read_history(tmp_path / "h.json")
    assert history.problems == []
    assert [(one.f, one.key, one.value, one.call_ns, one.outcome.value) for one in history] == [
        ("write", "x", "5", 1 * MS, "ok"),
        ("cas", "x", ["5", 6], 3 * MS, "info"),
        ("read", "x", None, 5 * MS, "info"),
        ("read", "x", [1, None], 7 * MS, "ok"),
    ]


def test_what_is_no_json_is_named_by_its_number(tmp_path):
    (tmp_path / "h.jsonl").write_text("\n".join([*map(json.dumps, ROWS[:2]), "{oops", json.dumps(ROWS[2])]))
    history = read_history(tmp_path / "h.jsonl")
    assert len(history) == 2
    assert [problem.line for problem in history.problems] == [3]


def test_events_that_are_broken_over_lines_are_events(tmp_path):
    rows = [
        {"process": 0, "type": kind, "f": "write", "value": {"a": [1, 2, 3]}, "time": at}
        for at, kind in enumerate(("invoke", "ok"))
    ]
    (tmp_path / "h.json").write_text("\n".join(json.dumps(row, indent=2) for row in rows))
    assert [(one.f, one.value, one.outcome.value) for one in read_history(tmp_path / "h.json")] == [
        ("write", {"a": [1, 2, 3]}, "ok")
    ]
