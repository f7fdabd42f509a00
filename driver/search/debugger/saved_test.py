"""Writes the steps of a session as a frozen test."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from raftmon.driver.testing.stepping.steps import AGAIN, BEAT, DO, GIVE, KILL, LOSE, STAND, START, WAIT
from raftmon.setup.errors import InputError

REGISTER = "x"
"""The only key that a session writes and reads."""
_TICKS_PER_WAIT = 5
_FIELDS = {"t": "term = {{raft.term{}}}", "i": "index = {{raft.index{}}}"}
_TEST = '''"""Written by raftmon step."""

import pytest


@pytest.mark.cluster({marker})
def {name}(raft):
{body}
    raft.assert_transcript()
'''


def format_test(steps: Iterable[str], options: Mapping[str, Any], file: Path) -> str:
    """Return the text of a test. ``options`` are those of its marker. Raises InputError for a step that it lacks."""
    marker = ", ".join(f"{name}={value!r}" for name, value in {"frozen": True, **options}.items())
    name = "test_" + re.sub(r"\W", "_", file.stem, flags=re.ASCII).removeprefix("test_")
    translator = _Translator()
    body = "\n".join(f"    {line}" for step in steps for line in translator.translate(step))
    return _TEST.format(marker=marker, name=name, body=body)


class _Translator:
    def __init__(self) -> None:
        self._writes = 0
        self._delivered: set[str] = set()

    def translate(self, step: str) -> list[str]:
        verb, *words = step.split()
        name = " ".join(words)
        if verb == GIVE:
            self._delivered.add(name)
            return [f"raft.deliver({_format_filter(words)}, count=1)"]
        if verb == LOSE:
            return [f"raft.drop({_format_filter(words)}, count=1)"]
        if verb == AGAIN and name in self._delivered:
            return [f"raft.duplicate(raft.messages({_format_filter(words, ' and delivered')})[-1])"]
        if verb == BEAT:
            return [f'raft.tick("{words[0]}")', f'raft.deliver("{words[0]}->{words[1]} MsgHeartbeat")']
        if verb == WAIT:
            return [f"raft.tick(count={_TICKS_PER_WAIT})"]
        if verb in (KILL, START):
            return [f'raft.{"kill" if verb == KILL else "restart"}("{words[0]}")']
        if verb == DO and words[0] == "write":
            self._writes += 1
            return [f'raft.propose("{words[1]}", "{REGISTER}", {int(words[2]) if words[2:] else self._writes})']
        if verb == DO and words[0] == "read":
            return [f'raft.begin_read("{words[1]}", "{REGISTER}")']
        if verb == DO and words[0] == STAND:
            return [f'raft.transfer("{words[1]}")']
        raise InputError(f"a test has no step like {step!r}: save a scenario instead, with save FILE.py")


def _format_filter(words: list[str], more: str = "") -> str:
    """Return Python's text for the filter of a message's name, such as ``n1 n2 MsgApp t1 i2 e1``."""
    source, target, kind, *numbers = words
    conditions = []
    for letter, number in ((word[0], int(word[1:])) for word in numbers):
        if letter in _FIELDS:
            conditions.append(_FIELDS[letter].format(f" {'+' if number > 0 else '-'} {abs(number)}" if number else ""))
        elif letter == "e":
            conditions.append(f"entries = {number}")
    text = f"{source}->{target} {kind} {' and '.join(conditions)}".strip() + more
    return f'f"{text}"' if "{" in text else f'"{text}"'
