"""A stored result is used only while the run and the code are those that made it."""

import math
import shutil

import pytest

from raftmon.driver.storage import derived
from raftmon.driver.storage.derived import DERIVED, DerivedResults


@pytest.fixture
def run(tmp_path, monkeypatch):
    for name in ("source/checker.py", "run/history.jsonl", "run/nodes/n1/stdout.log"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("first")
    monkeypatch.setattr(derived, "_SOURCE_FOLDERS", [tmp_path / "source"])
    monkeypatch.setattr(derived, "IMPORTED_NS", math.inf)
    DerivedResults.create(tmp_path / "run", {"answer": "stored"})
    return tmp_path / "run"


def recall(run):
    derived = DerivedResults(run)
    if derived.get("answer") is None:
        derived.update({"answer": "computed"})
    return derived.get("answer")


def test_reading_a_run_does_not_outdate_its_results(run):
    (run / "report.html").write_text("page")
    (run / "messages.sqlite-wal").touch()
    assert recall(run) == "stored"


@pytest.mark.parametrize("name", ["history.jsonl", "nodes/n1/stdout.log", "new", "../source/checker.py", DERIVED])
def test_a_result_is_replaced_after_a_change(run, name):
    (run / name).write_text("changed")
    assert recall(run) == "computed"
    assert DerivedResults(run).get("answer") == "computed"


@pytest.mark.parametrize(("old", "new"), [("stored", "edited"), ('"format":1', '"format":2'), ("results", "other")])
def test_an_edited_file_is_not_believed(run, old, new):
    (run / DERIVED).write_text((run / DERIVED).read_text().replace(old, new))
    assert recall(run) == "computed"


def test_a_copy_is_examined_anew(run):
    assert recall(shutil.copytree(run, run.with_name("copy"))) == "computed"


def test_a_process_that_is_older_than_the_source_neither_reads_nor_stores(run, monkeypatch):
    monkeypatch.setattr(derived, "IMPORTED_NS", 0)
    assert recall(run) == "computed"
    assert "computed" not in (run / DERIVED).read_text()


def test_an_older_run_gets_no_file(run):
    (run / DERIVED).unlink()
    assert recall(run) == "computed"
    assert not (run / DERIVED).exists()


def test_a_link_is_not_written_through(run):
    (run / DERIVED).unlink()
    (run / DERIVED).symlink_to("history.jsonl")
    assert recall(run) == "computed"
    assert (run / "history.jsonl").read_text() == "first"
