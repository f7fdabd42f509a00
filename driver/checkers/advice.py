"""What a user can do about an unknown verdict. Checkers name the advice in their results."""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Mapping
from typing import Any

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
    Advice.GIVE_INITIAL: "say what was there at first, as the sentence has it: raftmon check {} --initial VALUE",
    Advice.RAISE_LIMITS: "give the checkers more time or memory: raftmon check {} --timeout 600 --memory 16000",
    Advice.FIX_FUNCTION_NAME: "write the operation's name as it is meant, in the file, and check it again",
    Advice.CHOOSE_CHECKER: (
        "name a checker that understands these operations: raftmon check {} --checker NAME (--list has them)"
    ),
    Advice.STATE_PROMISE: "name the checker that fits what the system promises: raftmon check {} --checker NAME",
    Advice.FIX_CHECKER: "mend the checker at that line, and check again: raftmon check {}",
    Advice.CHECK_AGAIN: "see why: raftmon check {}",
}

_RELEASED_WORDING = {
    Advice.IN_SENTENCE: r"What to do: ",
    Advice.GIVE_INITIAL: r"say so with --initial",
    Advice.RAISE_LIMITS: r"was not done after|ran out of|time-out|undecided|had to be searched|limit",
    Advice.FIX_FUNCTION_NAME: r"did you mean \S+ by \S+\?",
    Advice.CHOOSE_CHECKER: r"passed over: |understands none|no checker understands|knows none of",
    Advice.STATE_PROMISE: r"only if|if more is promised",
    Advice.FIX_CHECKER: r"the checker \S+ failed: .*, line \d+, in ",
    Advice.CHECK_AGAIN: r"the checker \S+ (failed|was interrupted|died|was killed)",
}
"""The sentences of releases whose results have no field ``advice``. New sentences need no pattern."""


def what_to_do(advice: Iterable[Advice], target: str) -> str:
    """Return the text of the most important advice, or "". ``target`` is the run or file, as on a command line."""
    applicable = set(advice)
    return next((_TEXTS[kind].format(target) for kind in Advice if kind in applicable), "")


def read_advice(stored_result: Mapping[str, Any]) -> list[Advice]:
    """Return the advice of a result in results.json. Kinds that this version does not know are left out."""
    if "advice" in stored_result:
        return [kind for kind in Advice if kind in stored_result["advice"]]
    return [kind for kind, pattern in _RELEASED_WORDING.items() if re.search(pattern, stored_result["sentence"])]
