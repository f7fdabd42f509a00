"""A disk that fills up ends a search within seconds; what was found until then is reported."""

from __future__ import annotations

import contextlib
import errno
import json
import signal
import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.cli.console import say
from raftmon.driver.cli.disk_full import StoreRoom, until_full
from raftmon.driver.run.interruption import SIGNALS
from raftmon.driver.tools.search.commands import search
from raftmon.driver.tools.search.commands.findings import SearchReport
from raftmon.driver.tools.search.engine.report import written_if_room
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, RaftmonError

WHAT_TO_DO = "make room, or give --store a folder on another disk"


@pytest.fixture(autouse=True)
def handlers() -> Iterator[None]:
    before = {number: signal.getsignal(number) for number in SIGNALS}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.fixture
def fill(monkeypatch: pytest.MonkeyPatch):
    return lambda: monkeypatch.setattr(StoreRoom, "_free_bytes", lambda _: 0)


@pytest.mark.slow
def test_a_disk_that_fills_up_interrupts_the_work(tmp_path: Path, fill) -> None:
    with StoreRoom(tmp_path / "store") as room:
        fill()
        time.sleep(60)
        raise AssertionError("nothing interrupted it")
    assert room.full


def test_a_disk_with_room_changes_nothing(tmp_path: Path) -> None:
    with pytest.raises(KeyboardInterrupt), StoreRoom(tmp_path / "store") as room:
        raise KeyboardInterrupt
    assert not room.full


def test_a_disk_that_is_full_is_refused(tmp_path: Path, fill) -> None:
    fill()
    with pytest.raises(RaftmonError, match=WHAT_TO_DO), StoreRoom(tmp_path / "store"):
        raise AssertionError("it began")


def test_a_share_of_the_disk_that_is_used_up_counts(tmp_path: Path) -> None:
    with StoreRoom(tmp_path) as room:
        raise OSError(errno.EDQUOT, "Disk quota exceeded", str(tmp_path / "order.json"))
    assert room.full


def test_a_ledger_that_finds_no_room_counts(tmp_path: Path) -> None:
    with contextlib.closing(sqlite3.connect(tmp_path / "ledger.sqlite")) as ledger:
        ledger.execute("PRAGMA max_page_count = 1")
        with pytest.raises(RaftmonError, match=WHAT_TO_DO), until_full(tmp_path):
            ledger.execute("CREATE TABLE runs (verdict)")


@pytest.mark.slow
@pytest.mark.parametrize(("first", "status"), [(EXIT_INVALID, EXIT_INVALID), (EXIT_VALID, EXIT_INTERNAL)])
def test_a_search_reports_what_was_found_before(
    first: int, status: int, tmp_path: Path, fill, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    def fails(_arguments: object) -> SearchReport:
        fill()
        time.sleep(60)
        raise AssertionError("nothing interrupted it")

    ways = {"api": lambda _: SearchReport({"found": ["a loss"]}, first, lambda: None), "orders": fails, "faults": fails}
    monkeypatch.setattr(search, "_SEARCHES", ways)
    assert main(["search", "--json", "--store", str(tmp_path)]) == status
    output, errors = capfd.readouterr()
    assert json.loads(output)["found"] == ["a loss"]
    assert errors.count(WHAT_TO_DO) == 1
    assert "docs/troubleshooting.md" in errors


def test_a_search_that_is_interrupted_begins_no_other_way(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    report = SearchReport({}, EXIT_UNKNOWN, lambda: None, interrupted=True)
    monkeypatch.setattr(search, "_SEARCHES", {"api": lambda _: report})  # another would be a KeyError
    assert main(["search", "--store", str(tmp_path)]) == EXIT_UNKNOWN


def test_a_file_without_room_is_named_and_the_rest_goes_on(capfd: pytest.CaptureFixture[str]) -> None:
    with written_if_room(Path("found.py"), say):
        raise OSError(errno.ENOSPC, "No space left on device")
    assert "found.py is not written: No space left on device" in capfd.readouterr().err


@pytest.mark.parametrize(
    ("free_mb", "of_the_tests", "status"),
    [
        (0, EXIT_INVALID, EXIT_INTERNAL),
        (40, EXIT_INVALID, EXIT_INTERNAL),
        (40, EXIT_UNKNOWN, EXIT_INTERNAL),
        (40, EXIT_VALID, EXIT_VALID),
        (4000, EXIT_INVALID, EXIT_INVALID),
    ],
)
def test_tests_that_fail_without_room_do_not_blame_the_system(
    free_mb, of_the_tests, status, tmp_path, monkeypatch, capsys
):
    def run_scripts(*_):
        monkeypatch.setattr(StoreRoom, "_free_bytes", lambda _: free_mb << 20)
        return of_the_tests

    monkeypatch.setattr("raftmon.driver.cli.test.run_scripts", run_scripts)
    assert main(["test", "sanity", "--store", str(tmp_path)]) == status
    assert ("another disk" in " ".join(capsys.readouterr().err.split())) == (status == EXIT_INTERNAL)
