"""Integers beyond 64 bits stay exact in a history. As floats, two neighbours would be equal."""

import json

import pytest

from raftmon.driver.cli import main

LARGE = 2**64 + 1


def write_events(folder, written, read):
    calls = [("invoke", "write", written), ("ok", "write", written), ("invoke", "read", None), ("ok", "read", read)]
    events = [{"process": 0, "type": kind, "f": f, "key": LARGE, "value": value} for kind, f, value in calls]
    path = folder / "events.jsonl"
    path.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    return str(path)


def write_table(folder, written, read):
    path = folder / "table.csv"
    path.write_text(f"process,f,value,start,end\n0,write,{written},1,2\n1,read,{read},3,4\n")
    return str(path)


@pytest.mark.parametrize("write", [write_events, write_table])
@pytest.mark.parametrize("written", [LARGE, -LARGE])
@pytest.mark.parametrize(("difference", "status"), [(0, 0), (1, 1)])
def test_a_read_of_the_next_integer_is_wrong(tmp_path, capsys, write, written, difference, status):
    assert main(["check", write(tmp_path, written, written + difference), "--json"]) == status
    example = json.loads(capsys.readouterr().out)["checkers"]["register"]["counterexample"]
    assert not status or example["operations"][-1]["value"] == written + difference


@pytest.mark.parametrize(("initial", "status"), [(LARGE, 0), (LARGE + 1, 1)])
def test_the_initial_value_is_exact(tmp_path, initial, status):
    path = tmp_path / "table.csv"
    path.write_text(f"process,f,value,start,end\n0,read,{LARGE},1,2\n0,write,1,3,4\n")
    assert main(["check", str(path), "--initial", str(initial)]) == status


def test_convert_keeps_every_digit(tmp_path):
    converted = tmp_path / "converted.jsonl"
    assert main(["convert", write_events(tmp_path, LARGE, LARGE + 1), str(converted)]) == 0
    last = json.loads(converted.read_text().splitlines()[-1])
    assert (last["key"], last["value"]) == (LARGE, LARGE + 1)
