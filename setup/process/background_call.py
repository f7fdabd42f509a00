"""Computes a function's result in a fork, so that another processor shares the work."""

from __future__ import annotations

import contextlib
import gc
import os
import pickle
import signal
from collections.abc import Callable
from typing import Generic, NoReturn, Self, TypeVar

from raftmon.setup.process.python_child import end_with_parent, fork

_Result = TypeVar("_Result")


class BackgroundCall(Generic[_Result]):
    """A context manager that starts ``function`` in a child process, and ends the child with the block.

    If the child cannot start, raises or is killed, ``wait`` calls the function in this process, so that errors are
    those of a plain call. The function must therefore have no side effects. It must open its own databases.
    """

    def __init__(self, function: Callable[[], _Result]) -> None:
        self._function = function
        self._child: int | None = None

    def __enter__(self) -> Self:
        reader, writer = os.pipe()
        self._pipe = open(reader, "rb")
        with contextlib.suppress(OSError):  # a limit on processes or memory
            self._child = fork()
        if self._child == 0:
            self._run_in_child(writer)
        os.close(writer)
        return self

    def __exit__(self, *_: object) -> None:
        self._pipe.close()
        if self._child is not None:
            with contextlib.suppress(ProcessLookupError, ChildProcessError):  # if SIGCHLD is ignored
                os.kill(self._child, signal.SIGKILL)
                os.waitpid(self._child, 0)

    def wait(self) -> _Result:
        """Return the function's result. Call this once."""
        with contextlib.suppress(EOFError, pickle.UnpicklingError):
            result: _Result = pickle.loads(self._pipe.read())
            return result
        return self._function()

    def _run_in_child(self, writer: int) -> NoReturn:
        try:
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                signal.signal(number, signal.SIG_IGN)  # the parent decides what they mean
            end_with_parent(signal.SIGKILL)
            gc.freeze()  # a collection would copy the parent's pages
            self._pipe.close()
            with open(writer, "wb") as pipe:
                pipe.write(pickle.dumps(self._function()))
        finally:
            os._exit(0)  # no atexit, and no flushing of the parent's buffers
