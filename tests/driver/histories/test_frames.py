"""A history as one JSON value: a list of records, which may be inside of something else."""

import json

import pytest

from raftmon.driver.histories.readers.formats import read_history
from raftmon.setup.errors import InputError

pytestmark = pytest.mark.extended

EVENTS = [
    {"process": 0, "type": "invoke", "f": "write", "value": 1, "time": 1},
    {"process": 0, "type": "ok", "f": "write", "value": 1, "time": 2},
    {"process": 1, "type": "invoke", "f": "read", "value": None, "time": 3},
    {"process": 1, "type": "ok", "f": "read", "value": 1, "time": 4},
]
OPERATIONS = [
    {"client": 0, "op": "write", "value": 1, "result": "ok", "start": 1, "end": 2},
    {"client": 1, "op": "read", "value": None, "result": 1, "start": 3, "end": 4},
]
FRAMES = {
    "columns": lambda rows: {name: {str(at): row[name] for at, row in enumerate(rows)} for name in rows[0]},
    "split": lambda rows: {"columns": list(rows[0]), "index": [0], "data": [list(row.values()) for row in rows]},
    "index": lambda rows: {str(at): row for at, row in enumerate(rows)},
    "a list a column": lambda rows: {name: [row[name] for row in rows] for name in rows[0]},
}
WAYS = {
    "table": lambda rows: {"schema": {"fields": [{"name": "index"}]}, "data": rows},
    "records": lambda rows: rows,
    "inside": lambda rows: {"seed": 3, "nodes": ["a", "b"], "history": rows},
    "a list a client": lambda rows: [rows[: len(rows) // 2], rows[len(rows) // 2 :]],
    "a list a client by name": lambda rows: {"0": rows[: len(rows) // 2], "1": rows[len(rows) // 2 :]},
}


@pytest.mark.parametrize("rows", [EVENTS, OPERATIONS], ids=["events", "operations"])
@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize("way", WAYS)
def test_every_way_of_writing_the_list_gives_the_same_history(tmp_path, rows, indent, way):
    (tmp_path / "h.json").write_text(json.dumps(WAYS[way](rows), indent=indent))
    history = read_history(tmp_path / "h.json")
    assert [(one.process, one.f, one.value, one.call_ns, one.return_ns) for one in history] == [
        (0, "write", 1, 1, 2),
        (1, "read", 1, 3, 4),
    ]
    assert history.problems == []


@pytest.mark.parametrize("rows", [EVENTS, OPERATIONS], ids=["events", "operations"])
@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize("way", FRAMES)
def test_a_frame_without_a_list_of_rows_is_refused_with_what_to_do(tmp_path, rows, indent, way):
    (tmp_path / "h.json").write_text(json.dumps(FRAMES[way](rows), indent=indent))
    with pytest.raises(InputError, match=r"a data frame that has no list of rows.*orient='records'"):
        read_history(tmp_path / "h.json")


def test_a_list_inside_a_map_of_edn(tmp_path):
    events = "{:process 0 :type :invoke :f :write :value 1 :time 1} {:process 0 :type :ok :time 2}"
    (tmp_path / "h").write_text(f'{{:name "test" :history [{events}]}}')
    history = read_history(tmp_path / "h")
    assert [(one.f, one.value, one.call_ns, one.return_ns) for one in history] == [("write", 1, 1, 2)]
    assert history.problems == []


def test_lists_of_clients_without_times_are_in_no_order(tmp_path):
    rows = [{name: value for name, value in event.items() if name != "time"} for event in EVENTS]
    (tmp_path / "h.json").write_text(json.dumps([rows[:2], rows[2:]]))
    with pytest.raises(InputError, match="one list per client, without times"):
        read_history(tmp_path / "h.json")


def test_rows_without_names_are_refused_with_what_to_do(tmp_path):
    (tmp_path / "h.json").write_text(json.dumps([list(row.values()) for row in EVENTS]))
    with pytest.raises(InputError, match=r"rows without the names of their columns.*orient='records'"):
        read_history(tmp_path / "h.json")
