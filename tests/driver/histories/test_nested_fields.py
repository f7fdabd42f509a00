"""Events and operations whose fields hold objects, as harnesses in Go, Rust and JavaScript write them."""

import json

import pytest

from raftmon.driver.checkers.base import Valid, combine
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.histories.readers.formats import read_history

RIGHT = [("write", 1, None), ("read", None, 1), ("write", 2, None), ("read", None, 2)]
WRONG = [*RIGHT[:3], ("read", None, 1)]

OPERATIONS = {
    "lower case of Porcupine's": lambda f, sent, got: {
        "client_id": 1,
        "input": {"op": f, "key": "x", "value": sent},
        "output": {"value": got},
    },
    "request and response": lambda f, sent, got: {
        "client": 1,
        "request": {"method": {"read": "GET", "write": "PUT"}[f], "path": "/x", "body": sent},
        "response": {"status": 200, "body": got},
    },
    "enums of Rust": lambda f, sent, got: {
        "client": 1,
        "op": {"Write": {"key": "x", "value": sent}} if sent else {"Read": {"key": "x"}},
        "result": {"Ok": {"Some": got} if got else None},
    },
    "a result with a status": lambda f, sent, got: {
        "client": 1,
        "op": f,
        "value": sent,
        "result": {"ok": 1, "value": got},
    },
    "a list with ok": lambda f, sent, got: {
        "client": 1,
        "op": f,
        "value": sent,
        "output": ["ok", got] if got else "ok",
    },
    "a value and whether it was there": lambda f, sent, got: {
        "client": 1,
        "op": f,
        "value": sent,
        "output": [got, True] if got else None,
    },
}


def judged(path, rows):
    path.write_text("\n".join(map(json.dumps, rows)))
    history = read_history(path)
    return combine([one.check(history) for one in checkers_for("", history)])


@pytest.mark.parametrize(("rows", "right"), [(RIGHT, Valid.YES), (WRONG, Valid.NO)])
@pytest.mark.parametrize("shape", OPERATIONS.values(), ids=OPERATIONS)
def test_operations_of_objects(tmp_path, shape, rows, right):
    operations = [{**shape(*row), "start": 2 * at, "end": 2 * at + 1} for at, row in enumerate(rows)]
    assert judged(tmp_path / "h.jsonl", operations) is right


@pytest.mark.parametrize(("rows", "right"), [(RIGHT, Valid.YES), (WRONG, Valid.NO)])
@pytest.mark.parametrize(("call", "back"), [("invoke", "ok"), ("call", "return"), ("Invocation", "Response")])
def test_events_of_objects_and_of_other_types(tmp_path, call, back, rows, right):
    asked = [{"process": 1, "type": call, "op": {"f": f, "key": "x", "value": sent}} for f, sent, _ in rows]
    told = [{"process": 1, "type": back, "op": {"f": f, "key": "x", "value": got or sent}} for f, sent, got in rows]
    assert judged(tmp_path / "h.jsonl", [one for both in zip(asked, told, strict=True) for one in both]) is right
    plain = [{"process": 1, "type": one["type"], **one["op"]} for both in zip(asked, told, strict=True) for one in both]
    assert judged(tmp_path / "h.jsonl", plain) is right
    for one in plain[1::2]:
        del one["f"], one["key"]  # who answers need not repeat the question
    assert judged(tmp_path / "h.jsonl", plain) is right


@pytest.mark.parametrize(("read", "right"), [(5, Valid.YES), (4, Valid.NO)])
def test_an_answer_with_its_revision(tmp_path, read, right):
    events = [("invoke", "write", 4), ("ok", "write", 4), ("invoke", "write", 5), ("ok", "write", 5)]
    events += [("invoke", "read", None), ("ok", "read", {"value": read, "revision": 7})]
    rows = [{"process": 1, "type": kind, "f": f, "value": value} for kind, f, value in events]
    assert judged(tmp_path / "h.jsonl", rows) is right


def test_maps_that_were_written_are_values(tmp_path):
    value = {"value": 5}
    rows = [
        {"process": 1, "type": kind, "f": f, "value": value} for f in ("write", "read") for kind in ("invoke", "ok")
    ]
    assert judged(tmp_path / "h.jsonl", rows) is Valid.YES


def test_an_ok_with_an_error_is_none(tmp_path):
    rows = [{"process": 1, "type": "call", "f": "write", "value": 1}, {"process": 1, "type": "return", "f": "write"}]
    rows[-1]["error"] = "connection reset"
    read = [{"process": 2, "type": kind, "f": "read", "value": None} for kind in ("call", "return")]
    assert judged(tmp_path / "h.jsonl", rows + read) is Valid.YES
