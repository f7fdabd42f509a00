"""Both sides of the connection to a process that works in a sandbox."""

from __future__ import annotations

import contextlib
import importlib
import multiprocessing
import os
import sys
from functools import partial

import pytest

from raftmon.driver.tools.trials.sandbox_worker import SandboxWorker, TookTooLong
from raftmon.driver.tools.trials.trial import Launcher
from raftmon.setup.errors import RaftmonError

pytestmark = pytest.mark.net
MODULE = """
import os, sys, time
from raftmon.driver.tools.trials.sandbox_worker import tell

IMPORTED_BY = os.getpid()

def play(request):
    print("a library prints", flush=True)
    if request == "raise":
        raise KeyError("n9")
    if request == "end":
        sys.exit("no more")
    if request == "sleep":
        time.sleep(600)
    return {"request": request, "imported_by": IMPORTED_BY, "done_by": os.getpid(), "input": sys.stdin.read()}

def serve(requests):
    for request in requests:
        tell(f"at {request}")
        if request == "crash":
            os.kill(os.getpid(), 11)
        yield play(request)
"""


@pytest.fixture
def module(tmp_path, monkeypatch):
    (tmp_path / "worker_of_a_test.py").write_text(MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("worker_of_a_test")
    del sys.modules["worker_of_a_test"]


@pytest.fixture
def worker(module, tmp_path):
    with contextlib.closing(SandboxWorker(module.serve, tmp_path / "log")) as started:
        yield started


@pytest.fixture
def call(module):
    with contextlib.closing(Launcher()) as launcher:
        yield lambda request, limit_s=60: launcher.call_in_sandbox(partial(module.play, request), limit_s)


def test_one_process_serves_one_request_after_the_other_and_tells_its_progress(worker):
    said = []
    first, second = (worker.execute(request, said.append) for request in ("a", "b"))
    assert (first["request"], second["request"], said) == ("a", "b", ["at a", "at b"])
    assert first["done_by"] == second["done_by"]
    assert first["input"] == ""  # the connection is not its standard input any more


def test_the_terminals_ctrl_c_does_not_reach_the_process(worker):
    """A process that still imports its modules would print a traceback."""
    assert os.getsid(worker._process.pid) == worker._process.pid


def test_a_mistake_in_a_users_file_is_told_with_its_line(worker):
    with pytest.raises(RaftmonError, match=r"KeyError: 'n9' \(.*worker_of_a_test\.py, line 10, in play\)") as raised:
        worker.execute("raise")
    assert raised.value.exit_status == 64


def test_the_last_words_of_a_process_that_ended_are_told(worker, tmp_path):
    with pytest.raises(RaftmonError, match=rf"no more \(see {tmp_path}/log\)"):
        worker.execute("end")
    with pytest.raises(RaftmonError, match="no more"):
        worker.execute("a")


def test_a_crash_of_a_library_is_told_by_its_signal(worker):
    with pytest.raises(RaftmonError, match="it was killed by SIGSEGV, without any output"):
        worker.execute("crash")


def test_a_request_that_takes_too_long_is_ended(worker):
    worker.timeout_s = 0.1
    with pytest.raises(TookTooLong, match=r"it did not end within 0\.1 s"):
        worker.execute("sleep")


def test_each_call_has_its_own_process_that_imports_nothing_again(call):
    first, second = call("a"), call("b")
    assert second["imported_by"] == first["imported_by"]
    assert second["done_by"] != first["done_by"]


def test_after_a_failure_the_next_call_has_another_process(call):
    first = call("a")
    with pytest.raises(RaftmonError, match="KeyError: 'n9'"):
        call("raise")
    with pytest.raises(RaftmonError, match="no more"):
        call("end")
    with pytest.raises(TookTooLong):
        call("sleep", 0.1)
    assert call("a")["imported_by"] != first["imported_by"]


def test_a_forked_process_can_start_workers(module, call):
    call("a")

    def call_again():
        with contextlib.closing(Launcher()) as launcher:
            launcher.call_in_sandbox(partial(module.play, "b"), 60)

    child = multiprocessing.get_context("fork").Process(target=call_again)
    child.start()
    child.join(60)
    child.kill()
    assert child.exitcode == 0
