"""The three verdicts, which checkers give and runs store."""

from __future__ import annotations

import enum

from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID


class Valid(enum.StrEnum):
    """The three verdicts. Their values are the words that are printed."""

    YES = "valid"
    NO = "invalid"
    UNKNOWN = "unknown"

    @property
    def exit_status(self) -> int:
        """The exit status: 0 for valid, 1 for invalid, 2 for unknown."""
        return _EXIT_STATUS[self]


_EXIT_STATUS = {Valid.YES: EXIT_VALID, Valid.NO: EXIT_INVALID, Valid.UNKNOWN: EXIT_UNKNOWN}
