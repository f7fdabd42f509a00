"""A ledger of an older raftmon goes on; one of a newer is refused."""

from __future__ import annotations

import contextlib
import json
import sqlite3
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftmon.driver.tools.trials import ledger as module
from raftmon.driver.tools.trials.ledger import LEDGER_FORMAT, Ledger
from raftmon.driver.tools.trials.matrix import Matrix
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.tables import summary_table
from raftmon.setup.errors import InputError

CELLS = list(Matrix(systems=("memory",), repeat=2).cells())


def changed(path: Path, *statements: str) -> None:
    with contextlib.closing(sqlite3.connect(path)) as file, file:
        for statement in statements:
            file.execute(statement)


@pytest.fixture
def ledger(tmp_path: Path) -> Path:
    made = Ledger(tmp_path / "ledger.sqlite")
    made.add(CELLS[0], RunRow(verdict="valid", ok=1, terms=3, path="x"))
    made.close()
    return tmp_path / "ledger.sqlite"


def test_one_with_a_column_fewer_is_copied_and_goes_on(ledger: Path):
    changed(ledger, "ALTER TABLE runs DROP COLUMN terms", "PRAGMA user_version = 0")
    before = ledger.read_bytes()
    opened = Ledger(ledger)
    opened.add(CELLS[1], RunRow(verdict="invalid", terms=4))
    assert [(row.verdict, row.terms) for _, row in opened.read_entries()] == [("valid", None), ("invalid", 4)]
    opened.close()
    assert [file.name for file in sorted(ledger.parent.glob("ledger*"))] == ["ledger.sqlite", "ledger.sqlite.format-0"]
    assert len(before) == (ledger.parent / "ledger.sqlite.format-0").stat().st_size


def test_one_of_the_first_releases_is_left_as_it_is(ledger: Path):
    changed(ledger, "PRAGMA user_version = 0")
    before = ledger.read_bytes()
    Ledger(ledger).close()
    assert ledger.read_bytes() == before
    assert [file.name for file in ledger.parent.glob("ledger*")] == ["ledger.sqlite"]


def test_one_of_a_newer_raftmon_is_refused_with_both_numbers(ledger: Path):
    changed(ledger, f"PRAGMA user_version = {LEDGER_FORMAT + 1}")
    with pytest.raises(
        InputError, match=rf"is of format {LEDGER_FORMAT + 1}, and this raftmon reads formats up to {LEDGER_FORMAT}"
    ):
        Ledger(ledger)


def test_what_is_no_ledger_is_refused(tmp_path: Path):
    changed(tmp_path / "other.sqlite", "CREATE TABLE runs (name TEXT)")
    with pytest.raises(InputError, match="is not a ledger of raftmon"):
        Ledger(tmp_path / "other.sqlite")


FORMAT_1 = ("ALTER TABLE runs DROP COLUMN outage_at_least", "PRAGMA user_version = 1")


def test_a_write_protected_one_is_read_and_takes_no_run(ledger: Path, monkeypatch):
    changed(ledger, *FORMAT_1)
    before = ledger.read_bytes()
    monkeypatch.setattr(module.os, "access", lambda path, _mode: path != ledger)  # root ignores the file's mode
    with Ledger(ledger) as opened:
        assert [(row.verdict, row.outage_at_least) for _, row in opened.read_entries()] == [("valid", None)]
        with pytest.raises(InputError, match="is write-protected"):
            opened.add(CELLS[1], RunRow(verdict="valid"))
    assert [file.read_bytes() for file in ledger.parent.glob("ledger*")] == [before]


def test_a_migration_that_fails_half_way_changes_nothing(ledger: Path, monkeypatch):
    changed(ledger, *FORMAT_1)
    before = ledger.read_bytes()
    monkeypatch.setitem(module._COLUMNS, "impossible", "TEXT PRIMARY KEY")
    with pytest.raises(InputError, match="cannot use"):
        Ledger(ledger)
    assert ledger.read_bytes() == before


def test_one_that_has_the_columns_and_the_old_number_gets_the_new_one(ledger: Path):
    changed(ledger, "PRAGMA user_version = 1")
    Ledger(ledger).close()
    with contextlib.closing(sqlite3.connect(ledger)) as file:
        assert file.execute("PRAGMA user_version").fetchone() == (LEDGER_FORMAT,)


@pytest.mark.parametrize(("run", "start_s", "at_least"), [("1", 3, 1), ("1", 1, 0), ("gone", 3, None)])
def test_an_older_row_learns_from_its_run_that_its_outage_never_ended(ledger: Path, run, start_s, at_least):
    changed(ledger, *FORMAT_1, f"UPDATE runs SET outage_ms = 2000, path = '/moved/store/sweep/{run}'")
    folder = ledger.parent / "sweep"
    (folder / "1").mkdir(parents=True)
    results = {"began_ns": 0, "ended_ns": 5 * 10**9, "outages": [{"start_s": start_s, "ms": 2000}]}
    (folder / "1" / "results.json").write_text(json.dumps(results))
    with contextlib.closing(Ledger(ledger.rename(folder / ledger.name))) as opened:
        assert opened.read_entries()[0].row.outage_at_least == at_least


def test_the_table_has_the_latency_of_the_summary_and_marks_that_of_an_older_row(ledger: Path):
    def show_p99():
        with Ledger(ledger) as opened:
            return next(
                list(each.cells) for each in summary_table(opened.read_entries()).columns if each.header == "p99"
            )

    changed(ledger, "UPDATE runs SET p99_ms = 5816, call_p99_ms = 453")
    assert show_p99() == ["453.0 ms"]
    changed(ledger, "ALTER TABLE runs DROP COLUMN call_p99_ms", "PRAGMA user_version = 2")
    assert show_p99() == ["5816.0 ms*"]


def test_a_row_comes_back_whole_and_finds_its_run_after_a_move_of_the_store(tmp_path: Path):
    (tmp_path / "old" / "etcd" / "1").mkdir(parents=True)
    path = str(tmp_path / "old" / "etcd" / "1")
    row = RunRow(verdict="invalid", disturbed=False, path=path, violations={"set": "lost"}, details={"a": [1.5]})
    with Ledger(tmp_path / "old" / "ledgers" / "a.sqlite") as opened:
        opened.add(CELLS[0], row)

    (tmp_path / "old").rename(tmp_path / "new")
    with Ledger(tmp_path / "new" / "ledgers" / "a.sqlite") as opened:
        ((cell, stored),) = opened.read_entries()
    assert (cell.key, stored) == (CELLS[0].key, replace(row, path=str(tmp_path / "new" / "etcd" / "1")))


def test_a_damaged_row_is_refused_with_its_place(ledger: Path):
    changed(ledger, "UPDATE runs SET terms = 'many'")
    with Ledger(ledger) as opened, pytest.raises(InputError, match=r"has a damaged row .*\$.terms"):
        opened.read_entries()
