"""A pytest plugin that gives every test a deadline. pytest-timeout ends a test that exceeds it, with its stacks.

A test that needs longer has its own ``pytest.mark.timeout``. The deadlines catch hangs on a busy machine, so they are
far above the usual durations.

pytest-timeout's own timers do not fit. raftmon resets the process's only alarm (SIGALRM) when a run is interrupted, and
it does not fork while there is a second thread. So each test gets a POSIX timer with a signal that nothing else uses.
"""

import ctypes
import os
import signal
import struct
import sys
import threading
import time

import pytest
import pytest_timeout

from tests.support.tiers import NOT_FAST

FAST_S = 120
OTHER_S = 900

_SIGEV_SIGNAL = 0
_SIGEVENT_BYTES = 64


@pytest.hookimpl(trylast=True)  # after tests/support/tiers.py, which derives markers from fixtures
def pytest_itemcollected(item):
    if item.get_closest_marker("timeout") is None:
        item.add_marker(pytest.mark.timeout(OTHER_S if any(map(item.get_closest_marker, NOT_FAST)) else FAST_S))


def pytest_timeout_set_timer(item, settings):
    if sys.platform != "linux" or settings.method != "signal":
        return None
    if threading.current_thread() is not threading.main_thread():  # only that can set a handler
        return None

    def fail(_number, _frame):
        __tracebackhide__ = True
        pytest_timeout.timeout_sigalrm(item, settings)

    signal.signal(signal.SIGRTMIN, fail)
    timer = _Timer(signal.SIGRTMIN, settings.timeout)
    item.cancel_timeout = timer.cancel  # pytest-timeout calls it at a failure, and again at the test's end
    return True


class _Timer:
    """Sends a signal to this process once, after ``seconds``. See timer_create(2)."""

    def __init__(self, number, seconds):
        self._library = ctypes.CDLL("librt.so.1", use_errno=True)
        self._id = ctypes.c_void_p()
        self._pid = os.getpid()  # a fork does not inherit the timer

        event = struct.pack("Pii", 0, number, _SIGEV_SIGNAL).ljust(_SIGEVENT_BYTES, b"\0")
        interval_and_delay = struct.pack("4l", 0, 0, *divmod(round(seconds * 1e9), 10**9))
        self._call("timer_create", time.CLOCK_MONOTONIC, event, ctypes.byref(self._id))
        self._call("timer_settime", self._id, 0, interval_and_delay, None)

    def cancel(self):
        if self._pid == os.getpid():
            self._pid = None
            self._call("timer_delete", self._id)

    def _call(self, name, *arguments):
        if getattr(self._library, name)(*arguments) != 0:
            raise OSError(ctypes.get_errno(), f"{name} failed")
