from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading

import pytest

from raftmon.driver.run.interruption import EXIT_INTERRUPTED, Interruption


class Told:
    """What was given up, and with which status the process ended."""

    def __init__(self) -> None:
        self.why: list[str] = []
        self.status: int | None = None
        self.ended = threading.Event()

    def leave(self, status: int) -> None:
        self.status = status
        self.ended.set()


@pytest.fixture(autouse=True)
def as_in_a_run():
    """Every signal raises KeyboardInterrupt, SIGHUP is ignored as under nohup."""
    handlers = {signal.SIGINT: signal.default_int_handler, signal.SIGTERM: signal.default_int_handler}
    before = {number: signal.signal(number, handler) for number, handler in handlers.items()}
    before[signal.SIGHUP] = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


def test_the_first_signal_interrupts_and_the_second_gives_up():
    told = Told()
    with Interruption(told.why.append, leave=told.leave):
        with pytest.raises(KeyboardInterrupt):
            os.kill(os.getpid(), signal.SIGTERM)
        assert told.status is None
        os.kill(os.getpid(), signal.SIGINT)
        assert told.why == ["a second SIGINT"]
        assert told.status == EXIT_INTERRUPTED
    assert signal.getsignal(signal.SIGTERM) is signal.default_int_handler


@pytest.mark.parametrize(("echo_s", "why"), [(600, []), (0, ["a second SIGTERM"])])
def test_a_signal_that_timeout_sends_twice_counts_once(monkeypatch, echo_s, why):
    monkeypatch.setattr("raftmon.driver.run.interruption._ECHO_S", echo_s)
    told = Told()
    with Interruption(told.why.append, leave=told.leave) as interruption:
        interruption.defer()
        signal.raise_signal(signal.SIGTERM)
        signal.raise_signal(signal.SIGTERM)
    assert told.why == why


def test_a_run_that_does_not_end_in_time_is_given_up():
    told = Told()
    with Interruption(told.why.append, end_s=0.01, leave=told.leave):
        with pytest.raises(KeyboardInterrupt):
            os.kill(os.getpid(), signal.SIGINT)
        assert told.ended.wait(30)
    assert told.why == ["it did not end within 0.01 s"]


def test_the_process_ends_even_where_nothing_can_be_saved():
    told = Told()

    def full_disk(_why: str) -> None:
        raise OSError("no space left")

    with Interruption(full_disk, leave=told.leave):
        with pytest.raises(KeyboardInterrupt):
            os.kill(os.getpid(), signal.SIGTERM)
        with pytest.raises(OSError, match="no space"):
            os.kill(os.getpid(), signal.SIGINT)
    assert told.status == EXIT_INTERRUPTED


def test_a_run_that_ended_is_not_given_up_and_an_ignored_signal_stays_so():
    told = Told()
    with Interruption(told.why.append, end_s=0.05, leave=told.leave):
        assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
        with pytest.raises(KeyboardInterrupt):
            os.kill(os.getpid(), signal.SIGINT)
    assert not told.ended.wait(0.2)


_FORK = """
import os, signal, threading
os.register_at_fork(after_in_parent=lambda: os.kill(os.getpid(), signal.SIGINT))
from raftmon.driver.run.interruption import Interruption
try:
    with Interruption(print):
        if not os.fork():
            os._exit(0)
        threading.Event().wait(60)
        print("ignored")
except KeyboardInterrupt:
    print("interrupted")
"""


@pytest.mark.slow
def test_a_signal_while_a_process_is_started_is_not_lost():
    """Python ignores what is raised in the hooks around a fork."""
    done = subprocess.run(
        [sys.executable, "-P", "-Wignore::DeprecationWarning", "-c", _FORK], capture_output=True, text=True, check=False
    )
    assert (done.stdout, done.stderr) == ("interrupted\n", "")
