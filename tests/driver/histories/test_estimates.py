"""A history that cannot fit the memory is refused before it is read; one that fits is read."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftmon.driver.histories.readers.formats import Reading, read_history
from raftmon.setup.errors import InputError

COUNT = 30_000
ROWS = [{"process": one % 5, "f": "write", "value": 1, "start": 2 * one, "end": 2 * one + 1} for one in range(COUNT)]
FORMS = {
    "JSON lines": lambda: "\n".join(map(json.dumps, ROWS)),
    "JSON": lambda: json.dumps(ROWS),
    "log": lambda: "\n".join(f"10:02:11 INFO {json.dumps(row)}" for row in ROWS),
    "logfmt": lambda: "\n".join(" ".join(f"{name}={value}" for name, value in row.items()) for row in ROWS),
}


@pytest.mark.parametrize(("form", "most"), [("JSON", 24), ("log", 24)])
def test_one_that_is_too_large_is_refused_before_it_is_read(
    form: str, most: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, reading = tmp_path / "history", Reading()
    path.write_text(FORMS[form]())
    monkeypatch.setattr("raftmon.driver.histories.readers.memory_limit._MIN_BYTES", 0)
    with pytest.raises(InputError, match=f"takes more than the {most} MB that --memory allows"):
        read_history(path, reading=reading, memory_mb=most)
    assert reading.done <= 1 << 20 < reading.size


@pytest.mark.slow
@pytest.mark.parametrize("form", FORMS)
def test_one_that_fits_is_read(form: str, tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_text(FORMS[form]())
    assert len(read_history(path, memory_mb=60)) == COUNT


def test_large_values_are_not_taken_for_many_operations(tmp_path: Path) -> None:
    rows = [{**row, "value": "process: " * 2000} for row in ROWS[:300]]
    path = tmp_path / "history"
    path.write_text("\n".join(map(json.dumps, [*ROWS[:5], *rows])))
    assert len(read_history(path, memory_mb=60)) == 305
