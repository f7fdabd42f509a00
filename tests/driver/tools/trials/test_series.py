"""A command that is given again keeps the earlier rows, and ``--resume`` finds the series that is meant."""

import random
import subprocess
import sys

import pytest

from raftmon.driver.tools.trials.ledger import Ledger
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.series import SeriesPaths, open_series
from raftmon.setup.errors import InputError


def measure(paths, seeds, label, *, resume=False, stop_after=None, say=lambda _text: None):
    """Add rows with this label for the missing seeds, and return the labels of the series by seed."""
    cells = [Cell(seed=seed) for seed in seeds]
    with open_series(paths, cells, Ledger, say, resume=resume) as ledger:
        for cell in [cell for cell in cells if cell.key not in ledger.list_plans()][:stop_after]:
            ledger.add(cell, RunRow(verdict="valid", sentence=label))
        return read_labels(ledger)


def read_labels(ledger):
    return {cell.seed: row.sentence for cell, row in ledger.read_entries()}


@pytest.fixture(params=[False, True], ids=["files", "folders"])
def paths(request, tmp_path):
    return SeriesPaths(tmp_path, "command", has_folder=request.param)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_no_order_of_commands_loses_or_mixes_rows(paths, seed):
    rng = random.Random(seed)
    model = []  # the trials and the rows of each series that has a row
    for step in map(str, range(25)):
        seeds, resume, stop_after = rng.choice(["abcd", "wxyz"]), rng.random() < 0.5, rng.randrange(4)
        own = [rows for trials, rows in model if trials == seeds]
        rows = own[-1] if resume and own else {}
        is_new = not rows
        rows |= dict.fromkeys([each for each in seeds if each not in rows][:stop_after], step)
        if is_new and rows:
            model.append((seeds, rows))

        assert measure(paths, seeds, step, resume=resume, stop_after=stop_after) == rows

    stored = []
    for path in reversed(paths.list_stored()):
        with Ledger(path) as ledger:
            stored.append(read_labels(ledger))
    assert list(filter(None, stored)) == [rows for _, rows in model]


def test_resume_prefers_the_same_trials_to_a_newer_series_with_some_of_them(paths):
    measure(paths, "abc", "long", stop_after=2)
    measure(paths, "a", "short")
    assert measure(paths, "abc", "resumed", resume=True) == {"a": "long", "b": "long", "c": "resumed"}
    assert measure(paths, "ad", "more", resume=True) == {"a": "short", "d": "more"}


def test_a_new_series_says_where_the_earlier_rows_are_and_what_resume_would_do(paths):
    said = []
    measure(paths, "ab", "first", say=said.append)
    (first,) = paths.list_stored()
    assert said == []

    with (
        pytest.raises(KeyboardInterrupt, match=f"no run has ended, so --resume continues {first}"),
        open_series(paths, [Cell(seed="a")], Ledger, said.append, resume=False),
    ):
        raise KeyboardInterrupt
    assert said == [f"measuring again, without --resume; {first} keeps 2 earlier runs"]


def test_a_damaged_series_stops_only_resume(paths):
    measure(paths, "a", "first")
    paths.list_stored()[0].write_bytes(b"no database" * 100)
    with pytest.raises(InputError, match="is not a ledger"):
        measure(paths, "a", "resumed", resume=True)
    assert measure(paths, "a", "second") == {"a": "second"}


@pytest.mark.parametrize("resume", [False, True])
def test_a_second_command_is_refused_and_the_first_goes_on(paths, resume):
    with open_series(paths, [Cell(seed="a")], Ledger, print, resume=False) as first:
        with pytest.raises(InputError, match="another command is making these runs"):
            measure(paths, "a", "second", resume=resume)
        first.add(Cell(seed="a"), RunRow(verdict="valid", sentence="first"))
    assert paths.list_stored() == [first.path]
    assert measure(paths, "a", "later", resume=True) == {"a": "first"}


def test_different_parts_of_a_ledger_can_be_used_at_once(tmp_path):
    path = tmp_path / "answers.sqlite"
    with Ledger(path, part="a"), Ledger(path, part="b"), pytest.raises(InputError, match="another command"):
        Ledger(path, part="a")


_HOLD = """
import pathlib, sys
from raftmon.driver.tools.trials.ledger import Ledger
with Ledger(pathlib.Path(sys.argv[1])):
    print(flush=True)
    sys.stdin.read()
"""


@pytest.mark.slow
def test_a_killed_command_leaves_no_lock(tmp_path):
    path = tmp_path / "ledger.sqlite"
    with subprocess.Popen([sys.executable, "-c", _HOLD, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        holder.stdout.readline()
        with pytest.raises(InputError, match="another command"):
            Ledger(path)
        holder.kill()
    Ledger(path).close()
