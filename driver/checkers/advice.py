"""What a user can do about an unknown verdict. Checkers name the advice in their results."""

from __future__ import annotations

import enum
from collections.abc import Iterable

SAID = "What to do: "
"""Begins the advice in messages that contain their own."""


class Advice(enum.StrEnum):
    """The kinds of advice, as results.json names them. If several apply, the first one is given."""

    IN_SENTENCE = "in-sentence"
    GIVE_INITIAL = "give-initial"
    RAISE_LIMITS = "raise-limits"
    FIX_FUNCTION_NAME = "fix-function-name"
    CHOOSE_CHECKER = "choose-checker"
    STATE_PROMISE = "state-promise"
    FIX_CHECKER = "fix-checker"
    CHECK_AGAIN = "check-again"


_TEXTS = {
    Advice.IN_SENTENCE: "",
    Advice.GIVE_INITIAL: "give the initial value that the result suggests: raftmon check {} --initial VALUE",
    Advice.RAISE_LIMITS: "give the checkers more time or memory: raftmon check {} --timeout 600 --memory 16000",
    Advice.FIX_FUNCTION_NAME: "correct the operation's name in the file, and check it again",
    Advice.CHOOSE_CHECKER: (
        "name a checker that understands these operations (--list has them): raftmon check {} --checker NAME"
    ),
    Advice.STATE_PROMISE: "name the checker that fits what the system promises: raftmon check {} --checker NAME",
    Advice.FIX_CHECKER: "fix the checker at that line, and check again: raftmon check {}",
    Advice.CHECK_AGAIN: "see why: raftmon check {}",
}


def what_to_do(advice: Iterable[Advice], target: str) -> str:
    """Return the text of the most important advice, or "". ``target`` is the run or file, as on a command line."""
    applicable = set(advice)
    return next((_TEXTS[kind].format(target) for kind in Advice if kind in applicable), "")
