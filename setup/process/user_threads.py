"""Lets a process end although a user's code has left threads or timers running."""

from __future__ import annotations

import atexit
import contextlib
import gc
import io
import threading


def abandon_threads_at_exit() -> None:
    """Treat all threads as daemons when this process ends. Call it before the user's code is loaded.

    ``os._exit`` would not wait either, but it skips the user's ``atexit`` functions. Python has no public way to skip
    only the waiting.
    """
    threading._shutdown = lambda: None  # type: ignore[attr-defined]
    atexit.register(_flush_files)


def _flush_files() -> None:
    """Write what open files have buffered. Python does not close those that a running thread can still reach."""
    if threading.active_count() == 1:
        return
    gc.unfreeze()
    for file in gc.get_objects():
        if issubclass(type(file), io.TextIOWrapper | io.BufferedWriter | io.BufferedRandom):
            with contextlib.suppress(OSError, ValueError):  # it is closed, or its disk is full
                if file.writable():
                    file.flush()
