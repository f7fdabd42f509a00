"""The record of an exemption: why some failures do not count against the server."""

from __future__ import annotations

import enum

from msgspec import Struct


class Scope(enum.StrEnum):
    """A group of checks."""

    EXITS = "exits"  # a node ends by itself
    STOPS = "stops"  # it crashes or hangs after SIGTERM
    FINAL_CHECK = "final check"
    DATA = "data"  # the history, the messages and the stores


class Exemption(Struct, frozen=True):
    """Covers what the ``checks`` find on the ``nodes`` (none: on all), from when its ``cause`` has acted.

    Only an exemption that the user or the adapter has declared can let a run pass. One that raftmon infers makes a
    failure *unknown*.
    """

    cause: str
    checks: tuple[Scope, ...]
    nodes: tuple[str, ...]
    since_ns: int
    is_declared: bool
    until_ns: int | None = None

    def covers(self, check: Scope, node: str, at_ns: int) -> bool:
        """Whether it applies to what a check has found on a node at a time."""
        is_in_time = self.since_ns <= at_ns and (self.until_ns is None or at_ns < self.until_ns)
        return check in self.checks and is_in_time and (not self.nodes or node in self.nodes)
