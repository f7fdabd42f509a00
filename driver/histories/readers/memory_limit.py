"""Limits the memory for reading a history, so that a message is printed before the kernel kills a process."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path

from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import free_memory, taken_bytes

MEMORY_CHECK_INTERVAL = 1 << 16
"""Number of events between two checks."""
_MIN_BYTES = 20e6  # what the readers themselves take
_RESERVED_SHARE = 0.05  # share of the free memory, for other processes


_bound: ContextVar[tuple[float, str] | None] = ContextVar("bound", default=None)
"""The most bytes that the process may take, and the reason."""


@contextmanager
def bounded_memory(memory_mb: float | None, path: Path) -> Iterator[None]:
    """Limit the memory in the block to ``memory_mb`` and to what is free. Raises InputError instead of MemoryError."""
    free = free_memory()
    allowed = None if memory_mb is None else memory_mb * 1e6
    bound = None
    if allowed is not None and (free is None or allowed < free):
        bound = (
            taken_bytes() + max(allowed, _MIN_BYTES),
            f"{path} takes more than the {memory_mb:g} MB that --memory allows",
        )
    elif free is not None:
        reason = f"{path} takes more than the {free / 1e6:,.0f} MB that this machine has free"
        bound = taken_bytes() + free * (1 - _RESERVED_SHARE), reason

    token = _bound.set(bound)
    try:
        yield
    except MemoryError:
        raise _too_large(f"{path} takes more memory than there is") from None
    finally:
        _bound.reset(token)


def _too_large(size: str) -> InputError:
    return InputError(f"{size}: give more, or a part of the history (the operations of some keys, or of a time)")


def check_memory(more: int = 0) -> None:
    """Raise InputError if the process, with ``more`` bytes, exceeds the limit of ``bounded_memory``."""
    bound = _bound.get()
    if bound is not None and taken_bytes() + more > bound[0]:
        raise _too_large(bound[1])
