"""Calls a function in a fork of this process, and fetches its result.

A fork has a copy of all memory, so its function needs no arguments to be sent. It can also be killed, and may change
its limits and namespaces, which a thread cannot. ``multiprocessing`` would do, but takes longer to import than most of
these calls, and lets its child outlive a parent that is killed.
"""

from __future__ import annotations

import contextlib
import gc
import os
import pickle
import select
import signal
import sys
from collections.abc import Callable
from functools import partial
from typing import Generic, NoReturn, Self, TypeVar

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.python_child import end_with_parent, fork, how_it_ended
from raftmon.setup.redaction import format_traceback

Result = TypeVar("Result")


class NoResult(RaftmonError):
    """A fork has ended without a result. ``status`` is its exit status, or the negative number of a signal."""

    def __init__(self, status: int) -> None:
        super().__init__(f"a forked process {how_it_ended(status)}")
        self.status = status

    @property
    def shell_status(self) -> int:
        """The status as shells and sandboxes report it."""
        return self.status if self.status >= 0 else 128 - self.status


class ForkedCall(Generic[Result]):
    """Starts ``function`` in a child process. Raises OSError if a limit on processes or memory prevents that.

    The child ends with ``close``, with a ``with`` block, and with the thread that has started it. It leaves Ctrl-C and
    similar signals to its parent. The function must open its own databases, and its result must be picklable.
    """

    def __init__(self, function: Callable[[], Result], *, prints_errors: bool = True) -> None:
        self._prints_errors = prints_errors
        _flush_output()  # or the child would print it again
        reader, writer = os.pipe()
        self._pipe = open(reader, "rb")  # noqa: SIM115
        try:
            self._child: int | None = fork()
            if self._child == 0:
                self._call_in_child(function, writer)
        except OSError:
            self._pipe.close()
            raise
        finally:
            os.close(writer)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def is_done(self, timeout_s: float | None = 0.0) -> bool:
        """Wait up to ``timeout_s``, and return whether the function has returned, or the child has ended."""
        poll = select.poll()
        poll.register(self._pipe, select.POLLIN)
        return bool(poll.poll(None if timeout_s is None else timeout_s * 1000))

    def wait(self) -> Result:
        """Return the function's result. Raises NoResult if it raised, or if the child was killed. Call this once."""
        try:
            result: Result = pickle.load(self._pipe)
        except (EOFError, pickle.UnpicklingError):
            raise NoResult(self._reap()) from None
        self._reap()
        return result

    def close(self) -> None:
        """Kill the child if it still runs."""
        self._pipe.close()
        if self._child is not None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._child, signal.SIGKILL)
            self._reap()

    def _reap(self) -> int:
        """Wait for the child's end, and return its status."""
        assert self._child is not None
        status = 0
        with contextlib.suppress(ChildProcessError):  # if SIGCHLD is ignored
            _, status = os.waitpid(self._child, 0)
        self._child = None
        return os.waitstatus_to_exitcode(status)

    def _call_in_child(self, function: Callable[[], Result], writer: int) -> NoReturn:
        status = 1
        try:
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                if callable(signal.getsignal(number)):
                    signal.signal(number, partial(_end_if_descendant, os.getpid()))
            end_with_parent(signal.SIGKILL)
            gc.freeze()  # a collection would copy the parent's pages
            self._pipe.close()
            content = pickle.dumps(function())
            _flush_output()
            with open(writer, "wb") as pipe:
                pipe.write(content)
            status = 0
        except BaseException:
            if self._prints_errors:
                print(format_traceback(), end="", file=sys.stderr)
        finally:
            os._exit(status)  # no code of the parent may run in this process afterwards


def _end_if_descendant(child_pid: int, number: int, _frame: object) -> None:
    """Leave a signal to the parent. SIG_IGN would be inherited, and keep the child from ending its own processes."""
    if os.getpid() != child_pid:
        os._exit(128 + number)


def _flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(AttributeError, OSError, ValueError):  # it may be None, full or closed
            stream.flush()
