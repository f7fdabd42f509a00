"""Columns with names that may mean the same: what is always the same in one of them changes no verdict."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.selection import checkers_for_history
from raftmon.driver.histories.readers.field_names import NAMES, by_role
from raftmon.driver.histories.readers.formats import read_history


@pytest.mark.parametrize(
    ("header", "best"),
    [
        ("workerId,cmd,rowKey,v,sent_at_ms,finished", "workerId cmd rowKey v sent_at_ms finished"),
        ("v,client,op,value,finished,start,end", "client op value start end"),
        ("session_id,client,verb,op,start,end", "client op start end"),
        ("pid,client,method,op,began,start,end", "client op start end"),
    ],
)
def test_a_name_gives_way_to_a_better_one(header: str, best: str) -> None:
    assert {names[0] for names in by_role(header.split(",")).values()} == {*best.split()}


OPERATIONS = """client,op,key,value,start,end
a,put,x,1,0,10
b,get,x,1,20,30
a,put,x,2,40,50
b,get,x,1,60,70
c,put,x,3,62,75
"""
EVENTS = """client,type,op,key,value,ts
a,invoke,put,x,1,0
a,ok,put,x,1,10
a,invoke,put,x,2,40
a,ok,put,x,2,50
b,invoke,get,x,,60
c,invoke,put,x,3,62
b,ok,get,x,1,70
c,ok,put,x,3,75
"""
OTHERS = ("process", "f", "type", "key", "value", "expected", "call", "return", "time")


@pytest.mark.slow
@pytest.mark.parametrize("table", [OPERATIONS, EVENTS], ids=["operations", "events"])
@pytest.mark.parametrize("same", ["1", "run 7"])
def test_a_column_that_always_says_the_same_changes_no_verdict(table: str, same: str, tmp_path: Path) -> None:
    header, *rows = table.splitlines()
    names = [name for meaning in OTHERS for name in NAMES[meaning].split()]
    told = set()
    for name in set(names) - set(header.split(",")):
        (tmp_path / "h.csv").write_text("\n".join([f"{name},{header}", *(f"{same},{row}" for row in rows), ""]))
        history = read_history(tmp_path / "h.csv")
        _, register = (checker.check(history) for checker in checkers_for_history(history))
        if register.valid is not Valid.NO or history.problems:
            told.add((name, register.sentence[:60], str(history.problems[:1])))
    assert told == set()


@pytest.mark.parametrize("spell", [str.lower, str.title, str.upper])
def test_from_and_to_beside_an_amount_are_accounts_in_any_case(spell):
    assert by_role(map(spell, ["from", "to", "amount", "value"]))["value"] == [spell("value")]
