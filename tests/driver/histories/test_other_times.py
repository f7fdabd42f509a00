"""Times under other names, with units of their own, and of several runs in one file."""

import json

import pytest

from raftmon.driver.checkers.base import Valid, combine
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.histories.readers.formats import read_history

RIGHT = [(0, "write", 1), (1, "read", 1), (0, "write", 2), (1, "read", 2)]
WRONG = [*RIGHT[:3], (1, "read", 1)]


def judged(path, text):
    path.write_text(text)
    history = read_history(path)
    return combine([one.check(history) for one in checkers_for("", history)]), list(map(str, history.problems))


def events(rows, moment, name="time"):
    """Rows one after the other; ``moment`` makes a time of how many ended before."""
    return [
        {"process": process, "type": kind, "f": f, "value": value if kind == "ok" or f == "write" else None}
        | {name: moment(2 * at + (kind == "ok"))}
        for at, (process, f, value) in enumerate(rows)
        for kind in ("invoke", "ok")
    ]


def by_process(rows):
    return "\n".join(map(json.dumps, sorted(rows, key=lambda event: event["process"])))


@pytest.mark.parametrize(
    ("name", "moment"),
    [
        ("timestamp", int),
        ("ts_us", lambda at: at + 0.5),
        ("when", lambda at: f"2026-01-31T12:00:{at:02}.5Z"),
        ("ts", lambda at: 1_700_000_000.25 + at),
    ],
)
def test_the_time_of_an_event_may_have_another_name(tmp_path, name, moment):
    assert judged(tmp_path / "h.jsonl", by_process(events(RIGHT, moment, name)))[0] is Valid.YES
    assert judged(tmp_path / "h.jsonl", by_process(events(WRONG, moment, name)))[0] is Valid.NO


def test_a_field_that_may_be_the_time_is_named(tmp_path):
    verdict, problems = judged(tmp_path / "h.jsonl", by_process(events(RIGHT, int, "wall")))
    assert verdict is Valid.UNKNOWN
    assert "'wall'" in problems[0]


def test_two_runs_in_one_file_are_told(tmp_path):
    both = [*events(RIGHT, int), *events([(0, "write", 7), (1, "read", 7)], int)]
    verdict, problems = judged(tmp_path / "h.jsonl", "\n".join(map(json.dumps, both)))
    assert verdict is Valid.UNKNOWN
    assert "another run" in problems[0]


@pytest.mark.parametrize(("rows", "right"), [(RIGHT, Valid.YES), (WRONG, Valid.NO)])
@pytest.mark.parametrize("header", ["client,op,value,start,end", "Prozess,Funktion,Wert,Beginn,Ende"])
def test_times_with_their_units_and_comments_in_a_table(tmp_path, header, rows, right):
    lines = [f"{process},{f},{value},{at}.5ms,{at}700µs" for at, (process, f, value) in enumerate(rows)]
    assert judged(tmp_path / "h.csv", "\n".join([header, *lines[:2], "# paused", *lines[2:], ""]))[0] is right


@pytest.mark.parametrize(("rows", "right"), [(RIGHT, Valid.YES), (WRONG, Valid.NO)])
def test_a_duration_as_go_prints_it(tmp_path, rows, right):
    lines = [f"{process},{f},{value},2026-01-31T12:00:{at:02}Z,1.2ms" for at, (process, f, value) in enumerate(rows)]
    assert judged(tmp_path / "h.csv", "\n".join(["client,op,value,start,duration", *lines, ""]))[0] is right


def test_a_log_whose_newest_line_stands_first_is_read_from_its_end(tmp_path):
    lines = ["client,type,op,value,ts", "b,ok,get,1,40", "b,invoke,get,,30", "a,ok,put,1,20", "a,invoke,put,1,10"]
    (tmp_path / "h.csv").write_text("\n".join(lines) + "\n")
    history = read_history(tmp_path / "h.csv")
    assert [(one.f, one.value, one.call_ns, one.return_ns) for one in history] == [
        ("put", 1, 10, 20),
        ("get", 1, 30, 40),
    ]
    assert (history.problems, [note.sentence for note in history.notes]) == (
        [],
        ["the newest event is first: events are read from the last line on"],
    )


@pytest.mark.parametrize(
    "written",
    [
        "2026/01/01 00:00:00.0{}",  # Go's log
        "2026-01-01 00:00:00.0{} +0000 UTC m=+0.0{}",  # and its times
        "2026-01-01 01:00:00.0{} +0100 CET",
        "20260101T000000.0{}Z",
    ],
)
def test_dates_with_the_year_first_are_read(tmp_path, written):
    rows = [f"a,put,1,{written.format(10, 10)},{written.format(25, 25)}", ""]
    (tmp_path / "h.csv").write_text("\n".join(["client,op,value,start,end", *rows]))
    (one,) = read_history(tmp_path / "h.csv")
    assert one.return_ns - one.call_ns == 15_000_000
