"""Runs a checker so that there is always a result: if it crashes or does not end, the verdict is *unknown*.

The checker runs in a forked child, which already has the history and can be stopped at any time. A checker that can
stop by itself, and report its findings so far, has a method ``limited(timeout_s, memory_mb) -> Checker``. It gets
slightly less than the limits. Most of raftmon's checkers need no child for a small history, because they respect their
limits or are bounded by its size (``stops_by_itself``): children would take most of the time for a thousand histories.
"""

from __future__ import annotations

import os
import pickle
import time
from functools import partial
from typing import Protocol, runtime_checkable

from raftmon.driver.checkers.advice import Advice
from raftmon.driver.checkers.base import UNDERSTOOD, Checker, Result, Valid, stops_by_itself
from raftmon.driver.checkers.coverage import extent_of, with_extent
from raftmon.driver.histories.history import History
from raftmon.setup.plugins.user_code import place_in_user_code, with_place
from raftmon.setup.process.forked_call import ForkedCall, NoResult
from raftmon.setup.process.limits import limit_memory
from raftmon.setup.process.python_child import how_it_ended
from raftmon.setup.redaction import format_traceback

TIMEOUT_S = 60.0
MEMORY_MB = 4000.0
_OPERATIONS_PER_TIMEOUT = 200_000
_SOFT_LIMIT_SHARE = 0.96  # of the limits; a checker then stops by itself
_HARD_LIMIT_SHARE = 1.03  # it is then stopped
_SMALL_HISTORY = 500  # operations


@runtime_checkable
class Limited(Protocol):
    """A checker that can respect limits by itself, and still report its findings."""

    def limited(self, timeout_s: float | None, memory_mb: float | None) -> Checker:
        """Return a copy with these limits."""


def check_safely(
    checker: Checker, history: History, timeout_s: float | None = TIMEOUT_S, memory_mb: float | None = MEMORY_MB
) -> Result:
    """Return the result of ``checker.check(history)``, or *unknown* with the reason. Raises only KeyboardInterrupt.

    ``timeout_s`` limits the elapsed time, and ``memory_mb`` the memory that the checker's child process may allocate
    after its start. None means no limit. The default grows with the history of a run. The result's ``seconds`` is
    the total time.
    """
    if timeout_s == TIMEOUT_S and history.meta.folder is not None:  # a long run must not lose its verdict by it
        timeout_s *= len(history) // _OPERATIONS_PER_TIMEOUT + 1
    start = time.perf_counter()
    result = _check_within_limits(checker, history, timeout_s, memory_mb)
    if UNDERSTOOD not in result.details:
        # The checker did not finish, so all operations count as skipped.
        with_extent(result, extent_of(history, functions=()))
    result.names_verdict = result.checker != "availability"  # which only measures
    result.seconds = time.perf_counter() - start
    return result


def _check_within_limits(
    checker: Checker, history: History, timeout_s: float | None, memory_mb: float | None
) -> Result:
    """Run a checker in a child process that enforces the limits, or in this process if it is certain to be quick."""
    if isinstance(checker, Limited):
        # With slightly lower limits it stops by itself, and can report what it has found so far.
        checker = checker.limited(
            None if timeout_s is None else timeout_s * _SOFT_LIMIT_SHARE,
            None if memory_mb is None else memory_mb * _SOFT_LIMIT_SHARE,
        )
    if getattr(checker, "linear", False):  # one of raftmon's that takes less time than a process
        return _check_catching_errors(checker, history)
    try:
        if len(history) <= _SMALL_HISTORY and stops_by_itself(checker):
            return _check_catching_errors(checker, history)  # a process costs more than the check
        return _in_child(checker, history, timeout_s, memory_mb)
    except OSError as error:  # no process can be created, and a verdict without limits is better than none
        result = _check_catching_errors(checker, history)
        result.details["limits"] = f"not enforced: {error.strerror}"
        return result


def unknown(checker: Checker, sentence: str, *advice: Advice) -> Result:
    """Return an unknown result with this message."""
    return Result(Valid.UNKNOWN, checker.name, sentence, advice=list(advice))


def _check_catching_errors(checker: Checker, history: History) -> Result:
    """Run a checker, and turn its exceptions into an unknown verdict."""
    try:
        result = checker.check(history)
        if not isinstance(result, Result) or UNDERSTOOD not in result.details:
            # Add the counts of examined and skipped operations. This raises TypeError for a wrong kind of result.
            functions = getattr(checker, "functions", None)
            with_extent(result, extent_of(history, history.functions() if functions is None else functions))
        return result
    except KeyboardInterrupt:
        raise
    except MemoryError:
        return unknown(checker, f"unknown: the checker {checker.name} ran out of memory", Advice.RAISE_LIMITS)
    except BaseException as error:  # SystemExit from a user's model must not end the others
        advice = Advice.CHECK_AGAIN if place_in_user_code(error) is None else Advice.FIX_CHECKER
        result = unknown(checker, f"unknown: the checker {checker.name} failed: {with_place(error)}", advice)
        result.details["traceback"] = format_traceback()
        return result


def _in_child(checker: Checker, history: History, timeout_s: float | None, memory_mb: float | None) -> Result:
    """Run a checker in a forked child, which sends its result through a pipe, and is killed if it takes too long."""
    subject = f"unknown: the checker {checker.name}"
    with ForkedCall(partial(_work, checker, history, memory_mb), prints_errors=False) as call:
        if not call.is_done(None if timeout_s is None else timeout_s * _HARD_LIMIT_SHARE):
            return unknown(checker, f"{subject} was not done after {timeout_s:g} s", Advice.RAISE_LIMITS)
        try:
            result: Result = pickle.loads(call.wait())
        except NoResult as ended:
            status = ended.status
        else:
            return result

    if status < 0:
        return unknown(checker, f"{subject} {how_it_ended(status)}", Advice.CHECK_AGAIN)
    if memory_mb is None:
        return unknown(checker, f"{subject} ended without a result")
    return unknown(checker, f"{subject} ended without a result (limit {memory_mb:g} MB)", Advice.RAISE_LIMITS)


def _work(checker: Checker, history: History, memory_mb: float | None) -> bytes:
    """Run the checker in the child, and return the result as bytes."""
    os.dup2(2, 1)  # a checker's output must not mix with raftmon's, which may be JSON
    if memory_mb is not None:
        limit_memory(int(memory_mb * 1e6))
    try:
        result = _check_catching_errors(checker, history)
    except KeyboardInterrupt:  # the checker has raised it
        result = unknown(checker, f"unknown: the checker {checker.name} was interrupted", Advice.CHECK_AGAIN)
    try:
        return pickle.dumps(result)
    except Exception as error:  # a user's own objects in the details
        return pickle.dumps(unknown(checker, f"unknown: {checker.name} gave a result that cannot be sent: {error}"))
