"""Notices the faults and rules for ``with`` that a test has created, and has not entered."""

from __future__ import annotations

import warnings
from typing import NamedTuple

from raftmon.driver.testing.outcomes import NeverEntered, RaftmonWarning
from raftmon.driver.testing.reporting.callers import Place, find_caller, is_result_used


class _Creation(NamedTuple):
    call: str
    place: Place | None
    is_kept: bool  # for example in a table, from which the test chooses

    def describe(self) -> str:
        where = f"{self.place}: " if self.place else ""
        return f"{where}{self.call} did nothing, because it acts only during a block. Write:\n    with {self.call}:"


class UnenteredBlocks:
    """The blocks of one test."""

    def __init__(self) -> None:
        self._waiting: dict[object, _Creation] = {}
        self._has_entered_any = False

    def clear(self) -> None:
        """Forget the blocks of the last test."""
        self._waiting.clear()
        self._has_entered_any = False

    def note_creation(self, block: object, call: str) -> None:
        """Note that the test's expression ``call`` is making a block."""
        self._waiting[block] = _Creation(call, find_caller(), is_result_used())

    def note_entry(self, block: object) -> None:
        """Note that the test enters a block."""
        self._waiting.pop(block, None)
        self._has_entered_any = True

    def describe_forgotten(self) -> str:
        """Describe the blocks that the test has discarded, or all if it has entered none. Empty if there are none."""
        forgotten = [each for each in self._waiting.values() if not (each.is_kept and self._has_entered_any)]
        return "\n".join(dict.fromkeys(each.describe() for each in forgotten))

    def check(self) -> None:
        """Raise NeverEntered if the test has forgotten a ``with``. Warn of the blocks that it has not chosen."""
        if forgotten := self.describe_forgotten():
            raise NeverEntered(forgotten)
        for call, place, _ in dict.fromkeys(self._waiting.values()):
            if place is not None:
                message = f"{call} had no effect, because no `with` entered it"
                warnings.warn_explicit(message, RaftmonWarning, place.file, place.line)


UNENTERED = UnenteredBlocks()
"""A process runs one test at a time."""
