"""A call in the background gives the result or the error of a plain call, and leaves no process."""

import os
import signal

import pytest

from raftmon.setup.process.background_call import BackgroundCall


def test_a_large_result_comes_from_another_process():
    with BackgroundCall(lambda: (os.getpid(), bytes(1 << 20))) as call:
        pid, data = call.wait()
    assert pid != os.getpid()
    assert data == bytes(1 << 20)


def test_an_error_is_raised_in_the_caller():
    with BackgroundCall(lambda: 1 / 0) as call, pytest.raises(ZeroDivisionError):
        call.wait()


def test_the_caller_takes_over_from_a_child_that_is_killed():
    caller = os.getpid()
    with BackgroundCall(lambda: os.getpid() == caller or os.kill(os.getpid(), signal.SIGKILL)) as call:
        assert call.wait() is True


def test_the_caller_does_the_work_if_it_cannot_fork(monkeypatch):
    def refuse():
        raise BlockingIOError

    monkeypatch.setattr(os, "fork", refuse)
    with BackgroundCall(os.getpid) as call:
        assert call.wait() == os.getpid()


def test_the_child_ends_with_the_block():
    reader, writer = os.pipe()
    with BackgroundCall(signal.pause):
        os.close(writer)
    with open(reader, "rb") as pipe:
        assert pipe.read() == b""  # the child had the last writing end
