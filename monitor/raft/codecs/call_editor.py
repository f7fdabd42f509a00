"""The interface between the monitor and a transport of calls."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from raftmon.monitor.raft.codecs.units import UnitProgress


@dataclass(frozen=True, slots=True)
class Piece:
    """A unit in a form that may arrive late, or never.

    The pieces of one ``lane`` keep their order. ``shared`` has the bytes that other lanes rely on, which pass at once.
    ``cancels`` means that the caller gives up. Such a piece is discarded if its request waits, so that the server
    still handles the request. ``is_separable`` means that it is one whole message for which nobody waits, so that its
    call goes on without it.
    """

    data: bytes
    lane: int
    shared: bytes = b""
    cancels: bool = False
    is_separable: bool = False


@dataclass(frozen=True, slots=True)
class CallFailure:
    """How a call ends whose message was dropped: by bytes for each end, or by a ``reset`` of the connection."""

    to_caller: bytes = b""
    to_server: bytes = b""
    reset: bool = False


class CallEditor:
    """Knows the framing of one connection. ``forth`` is whether the opener of the connection sent the bytes."""

    @property
    def is_one_way(self) -> bool:
        """Whether no sender waits for a response. A message can then be copied, or take another connection."""
        return False

    def measure(self, forth: bool, data: bytearray, progress: UnitProgress) -> int | None:
        """Return the size of the first unit, or None if more bytes are needed. Raises Malformed."""
        raise NotImplementedError

    def may_be_endless(self, start: bytearray) -> bool:
        """Whether the incomplete unit that begins with these bytes may be a stream, which must not be withheld."""
        return False

    def split(self, forth: bool, unit: bytes) -> list[bytes]:
        """Return the next unit as units with the same meaning, of which each has at most one message."""
        return [unit]

    def detach(self, forth: bool, unit: bytes, *, editable: bool, is_message: bool) -> Piece:
        """Return the next unit as a piece. Unless it is ``editable``, the unit passes unchanged. Raises Malformed."""
        raise NotImplementedError

    def fail(self, piece: Piece) -> CallFailure:
        """Return how the call of a dropped piece ends. Failures are delivered in the order of these calls."""
        raise NotImplementedError

    def refund(self, piece: Piece) -> bytes:
        """Return what the sender of a discarded piece must get, so that it can continue to send."""
        return b""


ChooseEditor = Callable[[bytes], CallEditor | None]
"""Returns the editor of a connection whose opener begins with these bytes, or None for another protocol."""
