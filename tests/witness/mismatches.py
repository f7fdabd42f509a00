"""What the witness can find."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from tests.witness.messages import MS, S

LATE_NS = S
"""The largest error of a single time. Time in which a node was paused or starved does not count."""
MEDIAN_ERROR_NS = 50 * MS
STALL_NS = 2 * S


class Flaw(Enum):
    STRAY_ROW = "the log has a message that no node sent"
    MISSING_ROW = "a received message is not in the log"
    STRAY_RECEPTION = "a node received what the log does not explain"
    NOT_RECEIVED = "the log has an arrival that did not happen"
    NOT_LOST = "the log lacks an arrival"
    WRONG_TIME = "the log has a wrong time of arrival"

    NEEDLESS_ACTION = "no rule explains an action"
    MISSING_ACTION = "a rule did not act"
    WRONG_COPIES = "a message has too many copies"
    TOO_EARLY = "a message arrived too early"
    TOO_LATE = "the monitor delivered a message too late, or never"
    OUT_OF_ORDER = "held messages arrived out of order"
    WRONG_TRIGGER = "a trigger fired without its message, or missed it"
    WRONG_COUNT = "a rule's counts are wrong"
    WRONG_DRY_RUN = "the dry run selects other messages than the rules"

    DAMAGED_STREAM = "a node read damaged bytes"
    BROKEN_STREAM = "a stream broke without a fault"
    STALLED_STREAM = "a stream stood still without a fault"


TIMING_FLAWS = frozenset({Flaw.WRONG_TIME, Flaw.TOO_LATE, Flaw.BROKEN_STREAM, Flaw.STALLED_STREAM})
"""A machine that starves the monitor can cause these too."""


class Mismatch(NamedTuple):
    flaw: Flaw
    subject: object
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.flaw.value}: {self.subject} {self.detail}".strip()
