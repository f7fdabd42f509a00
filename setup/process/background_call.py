"""Computes a function's result in a fork, so that another processor shares the work."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Generic, Self

from raftmon.setup.process.forked_call import ForkedCall, NoResult, Result


class BackgroundCall(Generic[Result]):
    """A context manager that starts ``function`` in a child process, and ends the child with the block.

    If the child cannot start, raises or is killed, ``wait`` calls the function in this process, so that errors are
    those of a plain call. The function must therefore have no side effects. It must open its own databases.
    """

    def __init__(self, function: Callable[[], Result]) -> None:
        self._function = function
        self._call: ForkedCall[Result] | None = None

    def __enter__(self) -> Self:
        with contextlib.suppress(OSError):  # a limit on processes or memory
            self._call = ForkedCall(self._function, prints_errors=False)
        return self

    def __exit__(self, *_: object) -> None:
        if self._call is not None:
            self._call.close()

    def wait(self) -> Result:
        """Return the function's result. Call this once."""
        if self._call is not None:
            with contextlib.suppress(NoResult):
                return self._call.wait()
        return self._function()
