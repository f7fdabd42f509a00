"""A sweep can be cut short and resumed, counts nothing twice, and says in its exit status what came of it."""

import contextlib
import json
import time
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import msgspec
import pytest

from raftmon.driver.storage.results import CheckerRow, LeaderAt, Results
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.storage.valid import Valid
from raftmon.driver.tools.trials.matrix import Cell, Matrix
from raftmon.driver.tools.trials.rows import RunRow, summarize_results
from raftmon.driver.tools.trials.run_trial import RunTrial
from raftmon.driver.tools.trials.sweep import Sweep, open_sweep
from raftmon.driver.tools.trials.tables import csv_text, exit_status, flatten_entry, junit
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import InputError
from tests.support.fake_trials import fake_runs

MATRIX = Matrix(systems=("memory",), workloads=("register", "set"), repeat=3)


def row(verdict: str = "valid", **more: Any) -> RunRow:
    return RunRow(verdict=verdict, seconds=0.1, **more)


def run_missing(sweep: Sweep, keep: str = "all") -> None:
    missing = sweep.select_missing(RunTrial(cell=cell, time_limit_s=1) for cell in sweep.list_cells())
    with TrialPool(sweep.folder.parent) as pool:
        list(sweep.run(pool, missing, keep))


def read_rows(sweep: Sweep) -> list[RunRow]:
    return [entry.row for entry in sweep.read_entries()]


def test_what_was_interrupted_goes_on_where_it_was(tmp_path: Path, monkeypatch) -> None:
    begun = []

    def run(cell: Cell, _store: Path) -> RunRow:
        begun.append(cell.number)
        if len(begun) == 5:
            raise KeyboardInterrupt
        return row()

    fake_runs(monkeypatch, run)
    with open_sweep(tmp_path, None, MATRIX, resume=False) as sweep, pytest.raises(KeyboardInterrupt):
        run_missing(sweep)
    with open_sweep(tmp_path, f"sweep-{MATRIX.digest}", None, resume=True) as sweep:
        assert exit_status([row.verdict for row in read_rows(sweep)], MATRIX.count) == 2
        run_missing(sweep)
        assert exit_status([row.verdict for row in read_rows(sweep)], MATRIX.count) == 0
    assert begun == [0, 1, 2, 3, 4, 4, 5]


def test_a_run_that_comes_twice_is_counted_once(tmp_path: Path) -> None:
    sweep = open_sweep(tmp_path, "s", MATRIX, resume=False)
    cell = next(MATRIX.cells())
    sweep.add(cell, row("error"))
    sweep.add(cell, row())
    assert read_rows(sweep) == [row()]


def test_a_sweep_is_neither_begun_twice_nor_mixed_with_another(tmp_path: Path) -> None:
    open_sweep(tmp_path, "s", MATRIX, resume=False).close()
    with pytest.raises(InputError, match="--resume continues it"):
        open_sweep(tmp_path, "s", MATRIX, resume=False)
    with pytest.raises(InputError, match="begun with other lists"):
        open_sweep(tmp_path, "s", Matrix(), resume=True)
    with pytest.raises(InputError, match="no sweep other"):
        open_sweep(tmp_path, "other", MATRIX, resume=True)
    with pytest.raises(InputError, match="not a valid name for a run"):
        open_sweep(tmp_path, "../s", MATRIX, resume=False)
    (tmp_path / "mine").mkdir()
    with pytest.raises(InputError, match="exists and is not a sweep"):
        open_sweep(tmp_path, "mine", MATRIX, resume=False)


@pytest.mark.parametrize(
    ("verdicts", "status"),
    [(["valid"] * 2, 0), (["valid", "invalid"], 1), (["valid", "unknown"], 2), (["valid", "error"], 2), (["valid"], 2)],
)
def test_the_exit_status_is_that_of_the_worst_run(verdicts: list[str], status: int) -> None:
    assert exit_status(verdicts, 2) == status


def test_a_run_disturbed_by_others_is_done_again_alone_and_fewer_run_at_once(tmp_path: Path, monkeypatch) -> None:
    on, most, tries = 0, 0, []

    def once(cell: Cell, _store: Path) -> RunRow:
        nonlocal on, most
        on += 1
        most = max(most, on)
        tries.append(cell)
        deadline = time.monotonic() + 2
        while on < 2 and len(tries) < 2 and time.monotonic() < deadline:  # the first two meet
            time.sleep(0.001)
        disturbed = len(tries) == 2 and tries.count(cell) == 1
        on -= 1
        return row("unknown" if disturbed else "valid", disturbed=disturbed)

    said: list[str] = []
    fake_runs(monkeypatch, once)
    cells = list(MATRIX.cells())
    with TrialPool(tmp_path, said.append, jobs=2) as pool:
        done = list(pool.map(RunTrial(cell=cell, time_limit_s=1) for cell in cells))
    assert most == 2
    assert sorted(trial.cell.key for trial, _ in done) == sorted(cell.key for cell in cells)
    assert [one.verdict for _, one in done] == ["valid"] * len(cells)
    assert pool.jobs == 1
    assert "disturbed beside other runs" in said[0]


def test_valid_runs_go_and_the_others_stay_where_only_failed_ones_are_kept(tmp_path: Path, monkeypatch) -> None:
    folders = {verdict: RunFolder.create(tmp_path, verdict) for verdict in ("valid", "invalid")}
    matrix = Matrix(systems=("memory",), workloads=("register", "set"))

    rows = [row(verdict, path=str(folder.path)) for verdict, folder in folders.items()]
    fake_runs(monkeypatch, lambda cell, _store: rows[cell.number])
    sweep = open_sweep(tmp_path, "s", matrix, resume=False)
    run_missing(sweep, "failed")
    assert not folders["valid"].path.exists()
    assert folders["invalid"].is_run
    assert [one.path for one in read_rows(sweep)] == [None, str(folders["invalid"].path)]


def test_the_tables_hold_every_run_and_junit_counts_them(tmp_path: Path) -> None:
    sweep = open_sweep(tmp_path, "s", MATRIX, resume=False)
    for number, cell in enumerate(MATRIX.cells()):
        sweep.add(cell, row(("valid", "invalid", "unknown")[number % 3], sentence='a "<\x00&'))
    rows = list(map(flatten_entry, sweep.read_entries()))
    assert len(csv_text(rows).splitlines()) == 7
    suite = ET.fromstring(junit(rows, "s"))
    assert [suite.get(name) for name in ("tests", "failures", "skipped", "errors")] == ["6", "2", "2", "0"]
    assert len(suite.findall("testcase/failure")) == 2


@pytest.mark.parametrize(("before", "after", "gained"), [(2, 5, 3), (1, 0, None), (0, 0, None), (None, 4, None)])
def test_terms_are_gained_where_both_are_known(before, after, gained):
    """nats-server says of some leaders alone in which term they lead; 0 is none."""
    leader_before, leader_after = (None if term is None else LeaderAt("n1", term) for term in (before, after))
    assert summarize_results(Results(leader_before=leader_before, leader_after=leader_after)).terms == gained


def test_a_row_has_the_sentence_of_the_worst_checker_whatever_its_words() -> None:
    checkers = {
        "cache": CheckerRow(Valid.YES, "cache", "invalidations came in order"),
        "set": CheckerRow(Valid.UNKNOWN, "set", "unknown: no last read"),
        "bank": CheckerRow(Valid.NO, "bank", "money is missing"),
    }
    summary = summarize_results(Results(valid=Valid.NO, checkers=checkers))
    assert (summary.sentence, summary.violations) == ("money is missing", {"bank": "money is missing"})


@pytest.mark.parametrize("name", ["sw", None])
@pytest.mark.parametrize(
    "recorded",
    [
        "app '?pw=$<RAFTMON_PASSWORD:url>' '$<RAFTMON_PASSWORD:base64,root:,>' '-p$RAFTMON_PASSWORD'",
        "app '?pw=Zq81%2Fa%2Bb' cm9vdDpacTgxL2ErYg== '-p$<RAFTMON_PASSWORD>'",
    ],
    ids=["1.2.0", "1.3.0"],
)
@pytest.mark.parametrize("file", ["matrix.json", "private-matrix.json"])
def test_an_earlier_sweep_with_a_password_in_its_program_is_resumed(tmp_path, monkeypatch, name, recorded, file):
    monkeypatch.setenv("RAFTMON_PASSWORD", "Zq81/a+b")
    folder = tmp_path / (name or "sweep-0123abcd")
    folder.mkdir()
    (folder / file).write_text(json.dumps(msgspec.to_builtins(MATRIX) | {"options": ["--client", recorded]}))

    typed = MATRIX.change(options=("--client", "app ?pw=Zq81%2Fa%2Bb cm9vdDpacTgxL2ErYg== -pZq81/a+b"))
    with contextlib.closing(open_sweep(tmp_path, name, typed, resume=True)) as sweep:
        assert sweep.folder == folder
    with pytest.raises(InputError, match=r"other lists|no sweep"):
        open_sweep(tmp_path, name, MATRIX.change(options=("--client", "app other")), resume=True)


@pytest.mark.parametrize("option", ["--client=app Zq81", "--rule-option=hook=Zq81"])
def test_only_its_owner_can_read_the_programs_and_the_rules_options_of_a_sweep(tmp_path, option):
    matrix = MATRIX.change(options=(option,))
    open_sweep(tmp_path, "sw", matrix, resume=False).close()
    (path,) = (tmp_path / "sw").glob("*.json")
    assert (path.name, path.stat().st_mode & 0o777) == ("private-matrix.json", 0o600)
    with contextlib.closing(open_sweep(tmp_path, "sw", None, resume=True)) as sweep:
        assert sweep.matrix == matrix
