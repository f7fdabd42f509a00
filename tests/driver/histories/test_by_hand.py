"""Histories that a person wrote: a refusal names what to do with this very file, and doing it helps."""

import json
import re

import pytest

from raftmon.driver.histories.readers.formats import read_history
from raftmon.setup.errors import InputError

ROWS = (("alice", "write", "x", 1, 10, 12), ("bob", "read", "x", 1, 20, 22))
READ = [("write", "x", 1, "alice"), ("read", "x", 1, "bob")]
WRITTEN = {
    "csv": lambda names, rows: "".join(",".join(map(str, row)) + "\n" for row in (names, *rows)),
    "markdown": lambda names, rows: "".join(
        f"| {' | '.join(map(str, row))} |\n" for row in (names, [":--"] * len(names), *rows)
    ),
    "jsonl": lambda names, rows: "".join(json.dumps(dict(zip(names, row, strict=True))) + "\n" for row in rows),
    "json": lambda names, rows: json.dumps([dict(zip(names, row, strict=True)) for row in rows], indent=1),
    "logfmt": lambda names, rows: "".join(
        " ".join(f"{name}={cell}" for name, cell in zip(names, row, strict=True)) + "\n" for row in rows
    ),
}


def refusal(path):
    with pytest.raises(InputError) as refused:
        read_history(path)
    return str(refused.value)


def operations(history):
    return [(one.f, one.key, one.value, str(one.process)) for one in history]


@pytest.mark.parametrize("kind", WRITTEN)
@pytest.mark.parametrize(
    ("names", "advice"),
    [
        ("who what key value start end", "client=who, function=what"),
        ("client op key value t0 t1", "begin=t0, end=t1"),
        ("who what key value t0 t1", "client=who, function=what, begin=t0, end=t1"),
        ("client op key value time", "begin=time, end=time"),
        ("who what key value time", "client=who, function=what, begin=time, end=time"),
    ],
)
def test_the_example_names_the_files_own_fields_and_works(tmp_path, kind, names, advice):
    path, fields = tmp_path / "h", names.split()
    path.write_text(WRITTEN[kind](fields, [row[: len(fields)] for row in ROWS]))
    given = re.search(r"--read '(.*?)'", refusal(path))
    assert given is not None
    assert given[1] == advice
    history = read_history(path, read=given[1])
    assert (operations(history), history.problems) == (READ, [])


@pytest.mark.parametrize("kind", WRITTEN)
def test_operations_without_times_are_refused_with_the_way_out(tmp_path, kind):
    path = tmp_path / "h"
    path.write_text(WRITTEN[kind](("client", "op", "key", "value"), [row[:4] for row in ROWS]))
    found = refusal(path)
    assert "is known as begin, end: add begin and end (without a clock, count the steps: 1, 2, 3)" in found
    assert "--read" not in found


@pytest.mark.parametrize("text", ["Alice writes 1 to x.\nThen Bob reads it.\n", "alice: write x 1\nbob: read x\n"])
def test_free_text_is_not_told_to_name_fields(tmp_path, text):
    (tmp_path / "h").write_text(text)
    found = refusal(tmp_path / "h")
    assert "its lines are free text" in found
    assert "--read" not in found


def test_the_rows_that_every_refusal_shows_can_be_read(tmp_path):
    (tmp_path / "h").write_text("no history\n")
    row, header = re.search(r"like (a,\S+) below (\S+)", refusal(tmp_path / "h")).groups()
    (tmp_path / "h").write_text(f"{header}\n{row}\n")
    assert operations(read_history(tmp_path / "h")) == [("read", "x", 5, "a")]
