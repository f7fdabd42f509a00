"""The search for the end of a unit (a message with its framing) while its bytes arrive."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any


@dataclass(slots=True)
class UnitProgress:
    """How far the search for the end of a stream's first unit has come. ``resume`` is None before it begins."""

    resume: Any = None


@dataclass(frozen=True, slots=True)
class ResumableUnit:
    """A ``Codec.unit`` that reads no byte twice if its caller keeps the progress while the unit arrives.

    Without that, the time to find the end of a large message would grow with the square of its size.

    ``split(unit)`` is for units that define what later ones use. It returns these definitions, which always pass, and
    the message without them.
    """

    search: Callable[[bytes | bytearray, UnitProgress], int | None]
    split: Callable[[bytes], tuple[bytes, bytes]] | None = None

    def __call__(self, data: bytes | bytearray) -> int | None:
        """Return the size of the first unit, or None if more bytes are needed. Raises Malformed."""
        return self.search(data, UnitProgress())
