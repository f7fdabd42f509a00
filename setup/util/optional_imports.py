"""Keeps a library from importing an optional dependency that is slow to import."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator


@contextlib.contextmanager
def hide_module(name: str) -> Iterator[None]:
    """Make the import of a module fail during the block, in all threads. A module that is imported already stays."""
    if name in sys.modules:
        yield
        return

    sys.modules[name] = None  # type: ignore[assignment]  # Python raises ModuleNotFoundError for None
    try:
        yield
    finally:
        del sys.modules[name]
