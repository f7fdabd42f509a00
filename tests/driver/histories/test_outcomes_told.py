"""How operations ended, by a column of outcomes: nobody is said to have succeeded who is not."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftmon.driver.histories.readers.formats import read_history


@pytest.mark.parametrize(
    ("column", "told", "ended"),
    [
        ("status", "ok ok _", "ok ok info"),  # who says nothing where the others do
        ("status", "_ _ timeout", "ok ok info"),  # where errors alone are told
        ("status", "ok ok NULL", "ok ok info"),
        ("status", "ok ok N/A", "ok ok info"),
        ("status", "- - timeout", "ok ok info"),
        ("status", "ok ok -1", "ok ok info"),
        ("success", "t t f", "ok ok info"),
        ("ok", "Y Y N", "ok ok info"),
        ("status", "200 200 504", "ok ok info"),
        ("status", "200 200 404", "ok ok info"),  # a write: its path was wrong, say
        ("outcome", "ok ok fail", "ok ok fail"),
    ],
)
def test_outcomes(column: str, told: str, ended: str, tmp_path: Path) -> None:
    rows = [f"a,put,{at},{at},{at + 1},{word.strip('_')}" for at, word in enumerate(told.split(" "))]
    (tmp_path / "h.csv").write_text("\n".join([f"client,op,value,start,end,{column}", *rows, ""]))
    history = read_history(tmp_path / "h.csv")
    assert " ".join(one.outcome.value for one in history) == ended
    assert history.problems == []


def test_a_text_of_json_is_no_yes_because_of_its_digits(tmp_path: Path) -> None:
    rows = [
        f'{{"client": "a", "op": "put", "value": {at}, "start": {at}, "end": {at}.5, "status": "{told}"}}'
        for at, told in enumerate(("ok", "-1"))
    ]
    (tmp_path / "h.jsonl").write_text("\n".join(rows))
    assert [one.outcome.value for one in read_history(tmp_path / "h.jsonl")] == ["ok", "info"]


def test_answers_that_never_differ_are_none_where_reads_have_values(tmp_path: Path) -> None:
    rows = [
        "client,op,value,start,end,response",
        "a,put,1,0,1,sent",
        "b,get,1,2,3,sent",
        "a,put,2,4,5,sent",
        "b,get,2,6,7,sent",
        "",
    ]
    (tmp_path / "h.csv").write_text("\n".join(rows))
    assert [one.value for one in read_history(tmp_path / "h.csv")] == [1, 1, 2, 2]


def test_where_answers_have_a_column_an_ok_beside_them_is_no_answer(tmp_path: Path) -> None:
    rows = ["client,op,args,answer,ok,start,end", "a,put,1,,true,0,1", "b,get,5,1,true,2,3", ""]
    (tmp_path / "h.csv").write_text("\n".join(rows))
    history = read_history(tmp_path / "h.csv")
    assert ([one.value for one in history], history.problems) == ([1, 1], [])


def test_reads_alone_of_which_one_failed_are_whole(tmp_path):
    path = tmp_path / "history.jsonl"
    lines = [("invoke", {}), ("ok", {}), ("invoke", {}), ("fail", {"error": "timed out"})]
    path.write_text(
        "".join(
            json.dumps({"time_ns": at, "process": 0, "type": kind, "f": "read", "key": "x", "value": None, **more})
            + "\n"
            for at, (kind, more) in enumerate(lines)
        )
    )
    history = read_history(path)
    assert history.problems == []
    assert [one.outcome.value for one in history.operations] == ["ok", "fail"]
