"""A history that raftmon has recorded means what it says."""

import contextlib
import json
import subprocess
import sys

import pytest

from raftmon.driver.analysis.verdict.history import choose_checkers
from raftmon.driver.checkers.base import Valid, combine
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.histories.readers.recorded import read_recorded
from raftmon.driver.histories.writers import write_history
from raftmon.driver.storage.recording import Recording

INVENTED = ["error", "ERR timeout", "not found", "garbage", "5", "", [5], {"value": 5}, 5.5, True]


def record(folder, *operations, workload=None):
    """Write (function, argument, result) one after the other. With a workload, the folder is that of a run."""
    with contextlib.closing(EventWriter(folder / "history.jsonl")) as events:
        for number, (f, argument, result) in enumerate(operations):
            events.put(2 * number, 0, "invoke", f, "k1", argument, {})
            events.put(2 * number + 1, 0, "ok", f, "k1", result, {})
    if workload:
        settings = {"system": "etcd", "workload": workload, "monitored": False}
        (folder / "config.json").write_text(json.dumps({"config": settings}))
    return folder / "history.jsonl"


def judge(path):
    recording = Recording.of_history(read_history(path))
    return combine([check_safely(checker, recording.history) for checker in choose_checkers(recording)])


def read_twice(value):
    return [("write", 5, 5), ("read", None, value), ("read", None, value)]


@pytest.mark.parametrize("value", [*INVENTED, 5])
def test_a_run_reads_only_what_was_written(tmp_path, value):
    path = record(tmp_path, *read_twice(value), workload="register")
    assert [operation.value for operation in read_recorded(tmp_path)] == [5, value, value]
    assert judge(path) is (Valid.YES if repr(value) == "5" else Valid.NO)


@pytest.mark.parametrize("value", ["error", "not found", "5"])
def test_the_file_keeps_its_verdict_outside_its_run_and_after_a_conversion(tmp_path, value):
    path = record(tmp_path, *read_twice(value))
    write_history(read_history(path), tmp_path / "copy.jsonl")
    assert judge(path) is judge(tmp_path / "copy.jsonl") is Valid.NO


@pytest.mark.parametrize(("workload", "verdict"), [("register", Valid.NO), (None, Valid.YES)])
def test_reformatted_lines_are_guessed_at_only_outside_a_run(tmp_path, workload, verdict):
    path = record(tmp_path, ("write", 4, 4), ("read", None, 4), *read_twice("error"), workload=workload)
    path.write_text("".join(json.dumps(json.loads(line)) + "\n" for line in path.read_text().splitlines()))
    assert judge(path) is verdict


@pytest.mark.parametrize(
    ("workload", "change", "read", "right", "invented"),
    [
        ("set", "add", "read", [5], "error"),
        ("set", "add", "read", [5], [5, "error"]),
        ("counter", "add", "read", 5, "error"),
        ("queue", "enqueue", "drain", [5], "error"),
    ],
)
def test_other_workloads_accept_no_invented_value(tmp_path, workload, change, read, right, invented):
    for name, value in (("right", right), ("invented", invented)):
        (tmp_path / name).mkdir()
        path = record(tmp_path / name, (change, 5, 5), (read, None, value), workload=workload)
        assert (judge(path) is Valid.NO) == (name == "invented")


@pytest.mark.parametrize(("later", "verdict"), [(5, Valid.UNKNOWN), ("error", Valid.NO)])
def test_an_invented_value_may_be_an_initial_one_only_before_the_first_write(tmp_path, later, verdict):
    assert judge(record(tmp_path, ("read", None, "error"), *read_twice(later), workload="register")) is verdict


def test_a_users_workload_may_return_false_from_a_cas(tmp_path):
    record(tmp_path, ("write", 5, 5), ("cas", [4, 6], False), ("read", None, 5), workload="mine")
    assert [operation.outcome for operation in read_recorded(tmp_path)] == ["ok", "fail", "ok"]


@pytest.mark.slow
def test_the_verdict_of_a_run_imports_no_reader_of_other_files(tmp_path):
    record(tmp_path, *read_twice(5), workload="register")
    program = """
import pathlib, sys
from raftmon.driver.analysis.verdict.judge import judge
from raftmon.driver.storage.recording import Recording
assert len(Recording.open(pathlib.Path(sys.argv[1])).history) == 3
judge(Recording.open(pathlib.Path(sys.argv[1])))
print(*sys.modules)
"""
    modules = subprocess.check_output([sys.executable, "-c", program, tmp_path], text=True).split()
    readers = {name.rpartition(".")[2] for name in modules if ".histories.readers." in name}
    assert "recorded" in readers
    assert readers.isdisjoint(["formats", "notation", "records", "cells", "jepsen", "porcupine", "csv_records"])
