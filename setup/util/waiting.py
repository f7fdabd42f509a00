"""Waits for a condition, with a timeout."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, TypeVar

from raftmon.setup.errors import InputError, RaftmonError

T = TypeVar("T")
E = TypeVar("E", bound=BaseException)
TIMEOUT_MARK = "raftmon_wait_ns"
"""The attribute of an error that has the start and the end of its wait (CLOCK_MONOTONIC)."""

MISTAKES = (NameError, TypeError, AttributeError, ImportError, NotImplementedError, InputError)
"""Exceptions after which repeating a call does not help."""


class NotInTime(RaftmonError, AssertionError):
    """A condition did not become true in time. This is a failure in a test, and an error in a command."""


def mark_timeout(error: E, waited_s: float) -> E:
    """Return ``error``, marked as the end of a wait of ``waited_s``. It shows slowness, and no wrong answer."""
    now_ns = time.monotonic_ns()
    setattr(error, TIMEOUT_MARK, (now_ns - round(waited_s * 1e9), now_ns))
    return error


def find_mark(error: BaseException | None, name: str) -> Any:
    """Return the attribute ``name`` of an error or of one of its causes, or None."""
    while error is not None and not hasattr(error, name):
        error = error.__cause__
    return getattr(error, name, None)


def attempt(
    ask: Callable[[], T],
    mistakes: tuple[type[Exception], ...] = MISTAKES,
    not_yet: tuple[type[Exception], ...] = (Exception,),
) -> tuple[T | None, Exception | None]:
    """Return the result of ``ask``, or the exception that counts as *not yet*. ``mistakes`` and others are raised."""
    try:
        return ask(), None
    except mistakes:
        raise
    except not_yet as error:
        return None, error


def until(ask: Callable[[], T], timeout_s: float, poll_s: float = 0.05) -> T:
    """Return the first true result of ``ask``, or its last result after ``timeout_s`` seconds."""
    deadline = time.monotonic() + timeout_s
    while not (answer := ask()) and time.monotonic() < deadline:
        time.sleep(poll_s)
    return answer


def retry(call: Callable[[], T], timeout_s: float, not_yet: type[Exception] = Exception, poll_s: float = 0.02) -> T:
    """Repeat a call while it raises ``not_yet``, and return its result. After ``timeout_s``, the error is raised."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return call()
        except not_yet:
            if time.monotonic() >= deadline:
                raise
        time.sleep(poll_s)


def eventually(
    ask: Callable[[], T | None],
    what: str,
    timeout_s: float = 30.0,
    poll_s: float = 0.05,
    not_yet: tuple[type[Exception], ...] = (),
) -> T:
    """Return the first true result of ``ask``. Raises AssertionError with ``what`` after ``timeout_s`` seconds.

    The exceptions ``not_yet`` count as a false result. The message has the last one.
    """
    last_error: Exception | None = None

    def poll() -> T | None:
        nonlocal last_error
        answer, last_error = attempt(ask, (), not_yet)
        return answer

    if answer := until(poll, timeout_s, poll_s):
        return answer
    why = "" if last_error is None else f" ({type(last_error).__name__}: {last_error})"
    raise mark_timeout(NotInTime(f"timed out after {timeout_s:g} s waiting for: {what}{why}"), timeout_s)
