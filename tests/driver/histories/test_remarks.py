"""A column ``message`` holds errors, or what a logger says of every operation."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftmon.driver.histories.readers.formats import read_history


@pytest.mark.parametrize(
    ("messages", "ended"),
    [
        (["done", "done", "done"], "ok ok ok"),
        (["put 1 in 3 ms", "got it", "put 2 in 12 ms"], "ok ok ok"),
        (["", "", "leader changed"], "ok ok info"),
        (["done", "", "done"], "info ok info"),  # who has none is well: then the others are not
        (["put", "got it", "leader changed"], "ok ok info"),
        (["leader changed", "got it", "leader changed"], "info ok info"),
        (["timed out", "timed out", "timed out"], "info info info"),
    ],
)
def test_a_message_is_an_error_where_it_is_not_what_is_always_said(
    messages: list[str], ended: str, tmp_path: Path
) -> None:
    rows = [
        f"a,{f},{value},{at},{at + 1},{said}"
        for at, (f, value, said) in enumerate(zip(("put", "get", "put"), (1, 1, 2), messages, strict=True))
    ]
    (tmp_path / "h.csv").write_text("\n".join(["client,op,value,start,end,message", *rows, ""]))
    assert " ".join(one.outcome.value for one in read_history(tmp_path / "h.csv")) == ended


def test_loggers_put_an_event_into_fields(tmp_path: Path) -> None:
    def line(at: int, kind: str) -> str:
        fields = {"message": "client operation", "client": 1, "phase": kind, "op": "put", "key": "x", "value": 5}
        return json.dumps({"timestamp": f"2026-01-01T00:00:00.00{at}Z", "level": "INFO", "fields": fields})

    (tmp_path / "h.jsonl").write_text(f"{line(1, 'begin')}\n{line(2, 'end')}\n")
    (one,) = read_history(tmp_path / "h.jsonl")
    assert (one.f, one.key, one.value, one.outcome.value, one.return_ns - one.call_ns) == (
        "put",
        "x",
        5,
        "ok",
        1_000_000,
    )
