"""Text that only resembles JSON or EDN is refused with its cause, and is never read in part without a problem."""

import json

import pytest

from raftmon.driver.histories.history import READABLE
from raftmon.driver.histories.readers.formats import read_history
from raftmon.setup.errors import InputError

EVENTS = [
    {"process": 0, "type": "invoke", "f": "write", "value": "a", "time": 1},
    {"process": 0, "type": "ok", "f": "write", "value": "a", "time": 2},
]
OPERATIONS = [
    {"client": 0, "op": "write", "value": "a", "start": 1, "end": 2},
    {"client": 1, "op": "read", "value": "a", "start": 3, "end": 4},
]


def as_javascript(row, space=" ", quote=repr):
    return "{" + ", ".join(f"{name}:{space}{quote(value)}" for name, value in row.items()) + "}"


LINES = {
    "Python": (str, "json.dumps"),
    "JavaScript": (as_javascript, "JSON.stringify"),
    "JavaScript without spaces": (lambda row: as_javascript(row, ""), "JSON.stringify"),
    "JavaScript with double quotes": (lambda row: as_javascript(row, quote=json.dumps), "JSON.stringify"),
    "curly quotes": (lambda row: json.dumps(row).replace('"', "“"), "curly quotes"),
}
FILES = {
    "lines": lambda lines: "".join(f"{line}\n" for line in lines),
    "array": lambda lines: f"[{', '.join(lines)}]",
    "indented array": lambda lines: "[\n  " + ",\n  ".join(lines) + "\n]\n",
}
both_kinds = pytest.mark.parametrize("rows", [EVENTS, OPERATIONS], ids=["events", "operations"])


@pytest.fixture
def read(tmp_path):
    def read(text):
        (tmp_path / "h").write_text(text)
        return read_history(tmp_path / "h")

    return read


@both_kinds
@pytest.mark.parametrize("file", FILES)
@pytest.mark.parametrize("notation", LINES)
def test_another_notation_is_refused_with_its_cause(read, rows, file, notation):
    write, cause = LINES[notation]
    assert read(FILES[file](map(json.dumps, rows))).problems == []
    with pytest.raises(InputError, match=cause):
        read(FILES[file](map(write, rows)))


@both_kinds
@pytest.mark.parametrize("prefix", ["", "10:02:11 INFO "])
@pytest.mark.parametrize("notation", LINES)
def test_one_line_in_another_notation_makes_the_history_unreadable(read, rows, prefix, notation):
    lines = [*map(json.dumps, rows), LINES[notation][0](rows[0]), json.dumps(rows[1])]
    history = read("".join(f"{prefix}{line}\n" for line in lines))
    assert READABLE in [problem.breaks for problem in history.problems]


@both_kinds
@pytest.mark.parametrize(("before", "cause"), [("```json\n", "code fence"), ("// of n1\n", "comment")])
def test_what_stands_before_the_json_is_named(read, rows, before, cause):
    with pytest.raises(InputError, match=cause):
        read(before + FILES["lines"](map(json.dumps, rows)))


@pytest.mark.parametrize("line", ["{:process 0, :type :invoke, :f :write, :value “a b”}", "0 :invoke :write “a b”"])
def test_a_text_in_curly_quotes_is_not_taken_for_its_first_word(read, line):
    with pytest.raises(InputError, match="curly quotes"):
        read(f"{line}\n")


def test_a_cell_may_have_any_notation(read):
    table = "client,op,value,start,end\n0,write,\"{'a': 1}\",1,2\n0,write,“b”,3,4\n"
    assert [operation.value for operation in read(table)] == [{"a": 1}, "“b”"]


def test_a_printed_object_that_begins_with_a_list_is_not_read_as_edn(read):
    lines = [f"{{ value: [ 1, 2 ], process: 0, type: '{kind}', f: 'cas' }}\n" for kind in ("invoke", "ok")]
    with pytest.raises(InputError, match=r"JSON\.stringify"):
        read("".join(lines))


@pytest.mark.parametrize("banner", ["INFO starting with {'nodes': 3}", "config {nodes: 3, seed: 4}"])
def test_a_log_of_json_may_begin_with_a_printed_object(read, banner):
    lines = "".join(f"INFO {json.dumps(event)}\n" for event in EVENTS)
    history = read(f"{banner}\n{lines}")
    assert ([operation.value for operation in history], history.problems) == (["a"], [])


def test_a_comment_of_edn_may_have_a_printed_object(read):
    lines = "{:process 0, :type :invoke, :f :write, :value 1}\n{:process 0, :type :ok, :f :write, :value 1}\n"
    history = read("; options {nodes: 3, seed: 1}\n" + lines)
    assert ([operation.value for operation in history], history.problems) == ([1], [])
