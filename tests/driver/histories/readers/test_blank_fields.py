"""An empty or blank field, wherever it is, leads to a verdict or to a sentence, and never to a crash."""

import csv
import itertools
import json

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.cli import main

OPERATIONS = [
    {"client": 0, "op": "put", "key": "k", "value": "a", "start": 1, "end": 2, "status": "ok"},
    {"client": 1, "op": "cas", "key": "k", "value": "b", "expected": "a", "start": 3, "end": 4, "status": "ok"},
    {"client": 2, "op": "get", "key": "k", "value": "b", "start": 5, "end": 6, "status": "ok"},
]
EVENTS = [
    {"process": 0, "type": "invoke", "f": "write", "key": "k", "value": 1, "time": 1},
    {"process": 0, "type": "ok", "f": "write", "key": "k", "value": 1, "time": 2},
    {"process": 1, "type": "invoke", "f": "read", "key": "k", "value": None, "time": 3},
    {"process": 1, "type": "ok", "f": "read", "key": "k", "value": 1, "time": 4},
]
OPTIONAL = [
    "outcome",
    "ok",
    "result",
    "error",
    "message",
    "swapped",
    "found",
    "latency",
    "node",
    "host",
    "index",
    "txn",
]


def write_jsonl(path, records):
    path.write_text("".join(json.dumps(record) + "\n" for record in records))


def write_csv(path, records):
    with path.open("w", newline="") as file:
        writer = csv.DictWriter(file, list(dict.fromkeys(itertools.chain(*records))))
        writer.writeheader()
        writer.writerows(records)


def generate_histories(records, field, blanks):
    """Yield the records with each blank in the field of one record, or of all."""
    everywhere = range(len(records))
    for blank, rows in itertools.product(blanks, [*([row] for row in everywhere), everywhere]):
        yield [{**record, field: blank} if row in rows else record for row, record in enumerate(records)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "write", "blanks"), [("h.jsonl", write_jsonl, ["", " \t", [], {}]), ("h.csv", write_csv, ["", "\u00a0"])]
)
@pytest.mark.parametrize("records", [OPERATIONS, EVENTS], ids=["operations", "events"])
def test_no_blank_field_crashes_the_reader_or_a_checker(tmp_path, capsys, name, write, blanks, records):
    for field in (*records[1], *OPTIONAL):
        for history in generate_histories(records, field, blanks):
            write(tmp_path / name, history)
            assert main(["check", str(tmp_path / name)]) in (0, 1, 2, 64), history
            assert "Error" not in capsys.readouterr().out, history  # the exception of a checker makes it *unknown*


@pytest.mark.parametrize("field", ["status", "outcome"])
@pytest.mark.parametrize("blank", ["", " ", None])
def test_a_blank_outcome_makes_its_operation_indefinite(tmp_path, capsys, field, blank):
    put = {"client": 0, "op": "put", "key": "k", "value": "a", "start": 1, "end": 2, field: blank}
    get = {"client": 1, "op": "get", "key": "k", "value": "a", "start": 3, "end": 4, field: "ok"}
    write_jsonl(tmp_path / "h.jsonl", [put, get])
    assert main(["check", str(tmp_path / "h.jsonl")]) == Valid.YES.exit_status
    assert "1 indefinite" in capsys.readouterr().out


def test_a_register_whose_key_is_a_list_can_have_an_initial_value(tmp_path, capsys):
    reads = [{**OPERATIONS[2], "client": value, "key": key, "value": value} for key, value in (([], "a"), ("k", "b"))]
    write_jsonl(tmp_path / "h.jsonl", reads)
    main(["check", str(tmp_path / "h.jsonl")])
    assert "[]: 'a', k: 'b' was there before anything was written" in " ".join(capsys.readouterr().out.split())
    assert main(["check", str(tmp_path / "h.jsonl"), "--initial", '{"[]": "a", "k": "b"}']) == 0
