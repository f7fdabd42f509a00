"""One direction of a connection. It is apart from ``tcp_table.py``, whose compiled version would have its own class."""

from __future__ import annotations

from typing import NamedTuple


class Flow(NamedTuple):
    """One direction of a connection: its endpoints as text, and whether the capture has its first packet.

    ``opener`` is true for the side that sent the SYN, or else the first captured packet. ``dialled_ns`` is the time
    of that SYN, or 0 if it is not known.
    """

    source: str
    source_port: int
    target: str
    target_port: int
    opener: bool
    from_start: bool
    dialled_ns: int = 0

    @property
    def reverse(self) -> Flow:
        """The other direction of the same connection."""
        return Flow(
            self.target,
            self.target_port,
            self.source,
            self.source_port,
            not self.opener,
            self.from_start,
            self.dialled_ns,
        )
