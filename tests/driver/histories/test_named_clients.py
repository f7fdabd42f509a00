"""Clients that have names in a file are shown by them."""

import json
import pickle

import pytest

from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.histories.writers import write_history
from tests.driver.analysis.report.test_linearization import drawing

TABLE = "client,op,value,start,end\nalice,write,1,1,2\nbob,write,2,3,4\nbob,read,1,5,6\n"
EVENTS = [
    ("alice", "write", 1, 1, 2),
    ("bob", "write", 2, 3, 4),
    ("bob", "read", 1, 5, 6),
]
LINES = "".join(
    json.dumps({"process": process, "type": kind, "f": f, "value": value, "time": at}) + "\n"
    for process, f, value, *times in EVENTS
    for kind, at in zip(("invoke", "ok"), times, strict=True)
)


@pytest.mark.parametrize("text", [TABLE, LINES], ids=["table", "events"])
def test_verdicts_and_counterexamples_name_them(tmp_path, text):
    (tmp_path / "h").write_text(text)
    history = pickle.loads(pickle.dumps(read_history(tmp_path / "h")))
    result = checkers_for("", history)[1].check(history)
    assert "process bob's read -> 1" in result.sentence
    assert "process alice  write 1" in result.counterexample.timeline
    assert [one["process"] for one in result.as_json()["counterexample"]["operations"]] == ["alice", "bob", "bob"]
    assert [row[0] for row in drawing(history, [result])["rows"]] == ["alice", "bob", "bob"]


def test_what_is_odd_is_told_with_their_names(tmp_path):
    (tmp_path / "h").write_text(LINES.splitlines()[0] + "\n" + LINES.replace('"time": 1}', '"time": 0}'))
    assert any("process alice begins write 1" in str(problem) for problem in read_history(tmp_path / "h").problems)
    (tmp_path / "h").write_text(TABLE.replace("5,6", "3,6"))
    history = read_history(tmp_path / "h")
    assert "process bob had several operations in flight" in str(history.notes[0])
    assert [str(one.process) for one in history] == ["alice", "bob", "bob"]


def test_converted_they_are_numbers(tmp_path):
    (tmp_path / "h").write_text(TABLE)
    write_history(read_history(tmp_path / "h"), tmp_path / "h.jsonl")
    processes = [json.loads(line)["process"] for line in (tmp_path / "h.jsonl").read_text().splitlines()]
    assert processes == [0, 0, 1, 1, 1, 1]
