"""Both sides of the pipe to a process that works in a sandbox of its own."""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmon.driver.trials.worker_process import TookTooLong, WorkerProcess, kept
from raftmon.setup.errors import RaftmonError

pytestmark = pytest.mark.net
MODULE = """
import os, sys, time
from raftmon.driver.trials.worker_process import tell, worker

def play(orders):
    for order in orders:
        tell(f"at {order}")
        print("a library prints", flush=True)
        print('{"a": "line of JSON"}', flush=True)
        if order == "raise":
            raise KeyError("n9")
        if order == "end":
            sys.exit("no more")
        if order == "crash":
            os.kill(os.getpid(), 11)
        if order == "last":
            time.sleep(600)
        yield {"order": order, "pid": os.getpid()}

if __name__ == "__main__":
    raise SystemExit(worker(play))
"""


@pytest.fixture
def process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[WorkerProcess]:
    (tmp_path / "worker_of_a_test.py").write_text(MODULE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with WorkerProcess("worker_of_a_test", tmp_path / "log") as made:
        yield made


def test_one_process_does_one_order_after_the_other_and_says_how_it_goes_on(process: WorkerProcess) -> None:
    said: list[str] = []
    first, second = (process.ask(order, say=said.append) for order in ("a", "b"))
    assert (first["order"], second["order"], said) == ("a", "b", ["at a", "at b"])
    assert first["pid"] == second["pid"]


def test_a_mistake_in_a_users_file_is_told_with_its_line(process: WorkerProcess) -> None:
    with pytest.raises(RaftmonError, match=r"KeyError: 'n9' \(.*worker_of_a_test\.py, line 11, in play\)") as raised:
        process.ask("raise")
    assert raised.value.exit_status == 64


def test_the_last_words_of_one_that_ended_are_told(process: WorkerProcess, tmp_path: Path) -> None:
    with pytest.raises(RaftmonError, match=rf"no more \(see {tmp_path}/log\)"):
        process.ask("end")
    with pytest.raises(RaftmonError, match="no more"):
        process.ask("a")


def test_a_crash_of_a_library_is_told_by_its_signal(process: WorkerProcess) -> None:
    with pytest.raises(RaftmonError, match="it was killed by SIGSEGV, without any output"):
        process.ask("crash")


def test_one_that_takes_too_long_is_ended(process: WorkerProcess) -> None:
    process.ask("a")
    with pytest.raises(TookTooLong, match=r"it did not end within 0\.1 s"):
        process.ask("last", 0.1)


FOR_EACH = """
import os
import time
from raftmon.driver.trials.worker_process import worker_for_each

AT_FIRST = os.getpid()

def play(order):
    if order == "raise":
        raise KeyError("n9")
    if order == "end":
        raise SystemExit("no more")
    if order == "sleep":
        time.sleep(600)
    return {"imported_by": AT_FIRST, "done_by": os.getpid()}

if __name__ == "__main__":
    raise SystemExit(worker_for_each(play))
"""


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    (tmp_path / "each_of_a_test.py").write_text(FOR_EACH)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join((str(tmp_path), os.environ.get("PYTHONPATH", ""))))
    return "each_of_a_test"


def ask(module: str, order: str) -> dict[str, object]:
    with kept(module) as process:
        return process.ask(order)


def test_each_order_has_a_process_of_its_own_that_imports_nothing_again(module: str) -> None:
    first, second = ask(module, "a"), ask(module, "b")
    assert second["imported_by"] == first["imported_by"]
    assert second["done_by"] != first["done_by"]


def test_after_a_failure_the_next_order_is_done_by_another_process(module: str) -> None:
    first = ask(module, "a")
    with pytest.raises(RaftmonError, match="KeyError: 'n9'"):
        ask(module, "raise")
    with pytest.raises(RaftmonError, match="no more"):
        ask(module, "end")
    assert ask(module, "a")["imported_by"] != first["imported_by"]


def test_one_that_took_too_long_is_asked_no_more_wherever_that_is_caught(module: str) -> None:
    first = ask(module, "a")
    with kept(module) as process, pytest.raises(TookTooLong):
        process.ask("sleep", 0.1)
    assert ask(module, "a")["imported_by"] != first["imported_by"]


def test_a_forked_process_starts_its_own_workers(module):
    first = ask(module, "a")

    def ask_again():
        assert ask(module, "a")["imported_by"] != first["imported_by"]

    child = multiprocessing.get_context("fork").Process(target=ask_again)
    child.start()
    child.join(60)
    child.kill()
    assert child.exitcode == 0
    assert ask(module, "a")["imported_by"] == first["imported_by"]
