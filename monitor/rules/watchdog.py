"""Interrupts a call of user code that does not return, and never the code around that call."""

from __future__ import annotations

import ctypes
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any, TypeVar

_T = TypeVar("_T")

LIMIT_S = 1.0
"""The time limit for one call of a user's rule. No packet moves during a call."""
_CHECK_S = 0.1
_WAKING_SIGNAL = signal.SIGURG  # ignored by default, and otherwise unused


class UserCodeHung(BaseException):
    """Raised inside user code that did not return. It is no ``Exception``, so that no handler there catches it."""


class Watchdog:
    """Limits the calls of one thread to ``limit_s``. Only the main thread is also woken from a sleep or a wait."""

    def __init__(self, limit_s: float = LIMIT_S, clock_ns: Callable[[], int] = time.monotonic_ns) -> None:
        self.limit_s = limit_s
        self._clock_ns = clock_ns
        self._entered_ns: int | None = None  # of the current call
        self._is_interrupting = False
        self._thread_id = 0
        self._ended = threading.Event()

    def start(self) -> None:
        """Start watching the calling thread. Until then, calls have no limit."""
        self._thread_id = threading.get_ident()
        if threading.current_thread() is threading.main_thread():
            signal.signal(_WAKING_SIGNAL, lambda _number, _frame: None)
        threading.Thread(target=self._watch, name="rule-watchdog", daemon=True).start()

    def stop(self) -> None:
        """Stop watching."""
        self._ended.set()

    def call(self, function: Callable[..., _T], *arguments: Any) -> _T:
        """Return ``function(*arguments)``. Raises UserCodeHung if it exceeds the limit."""
        try:
            self._entered_ns = self._clock_ns()
            return function(*arguments)
        finally:
            self._entered_ns = None
            while self._is_interrupting:  # an exception that is under way must arrive here, and not in the caller
                time.sleep(0)

    def _watch(self) -> None:
        exempt_ns = 0  # the time before this does not count
        while not self._ended.wait(_CHECK_S):
            entered_ns = self._entered_ns
            if entered_ns is None:
                continue
            now_ns = self._clock_ns()
            if _is_importing_scapy(self._thread_id):
                exempt_ns = now_ns
            elif now_ns - max(entered_ns, exempt_ns) >= self.limit_s * 1e9:
                self._interrupt(entered_ns)
                exempt_ns = now_ns  # code that catches the exception gets another one after the limit

    def _interrupt(self, entered_ns: int) -> None:
        """Raise UserCodeHung in the call that began at this time, unless it has just returned."""
        # Under a tracer, Python 3.11 spins at the start of any Python function while the exception is pending.
        is_main_thread = self._thread_id == threading.main_thread().ident
        self._is_interrupting = True
        if self._entered_ns == entered_ns:
            ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(self._thread_id), ctypes.py_object(UserCodeHung))
            if is_main_thread:
                signal.pthread_kill(self._thread_id, _WAKING_SIGNAL)
        self._is_interrupting = False


def call_with_limit(function: Callable[[], object], limit_s: float) -> None:
    """Make a rare call from any thread. Raises UserCodeHung if it exceeds the limit.

    A thread other than the main one cannot be woken, so it leaves the call to a new thread, which it can abandon.
    """
    watchdog = Watchdog(limit_s)
    outcome: Future[object] = Future()

    def call() -> None:
        watchdog.start()
        try:
            outcome.set_result(watchdog.call(function))
        except BaseException as error:
            outcome.set_exception(error)
        finally:
            watchdog.stop()

    if threading.current_thread() is threading.main_thread():
        call()
    else:
        threading.Thread(target=call, name="rule-hook", daemon=True).start()
    if not wait([outcome], limit_s).done:
        raise UserCodeHung
    if (error := outcome.exception()) is not None:
        raise error


def _is_importing_scapy(thread_id: int) -> bool:
    """Whether the thread executes the top level of a module of scapy."""
    innermost = sys._current_frames().get(thread_id)
    if innermost is None:
        return False

    for frame, _line in traceback.walk_stack(innermost):
        is_top_level = frame.f_code.co_name == "<module>"
        if is_top_level and frame.f_globals.get("__name__", "").partition(".")[0] == "scapy":
            return True
    return False
