"""Writes the steps of a session as a frozen test."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from raftmon.driver.testing.stepping.steps import AGAIN, BEAT, DO, GIVE, KILL, LOSE, STAND, START, WAIT
from raftmon.setup.errors import InputError

REGISTER = "x"
"""The only key that a session writes and reads."""
_FIELDS = {"t": "term = {{raft.term{}}}", "i": "index = {{raft.index{}}}"}
_TEST = '''"""Written by raftmon step."""

import pytest
{helpers}

@pytest.mark.cluster({marker})
def {name}(raft):
{body}
    raft.assert_transcript()
'''
_HELPERS = {
    "wait": '''

def wait(raft):
    """Let time pass for the leaders. A follower's timeout is random, so its clock stands still."""
    for node, log in raft.logs().items():
        if log.role == "leader":
            raft.tick(node, count=5)
''',
    "of_read": '''

def of_read(raft, number):
    """Return the condition for the messages of a read. The first read has the number 1."""
    ids = []
    for message in raft.messages("message", after=raft.step_ns):
        if message.kind.startswith("MsgReadIndex"):
            ids.append(message.operations[0]["request"].zfill(16))
        elif message.kind.startswith("MsgHeartbeat") and message.context:
            ids.append(message.context)
    ids = list(dict.fromkeys(ids))
    raft.need(number <= len(ids), f"read {number} has sent no message")
    read_id = ids[number - 1]
    return f'(context = "0x{read_id}" or request = "{int(read_id, 16):x}")'
''',
}


def format_test(steps: Sequence[str], options: Mapping[str, Any], file: Path) -> str:
    """Return the text of a test. ``options`` are those of its marker. Raises InputError for a step that it lacks."""
    marker = ", ".join(f"{name}={value!r}" for name, value in {"frozen": True, **options}.items())
    name = "test_" + re.sub(r"\W", "_", file.stem, flags=re.ASCII).removeprefix("test_")
    translator = _Translator({step.removeprefix(f"{AGAIN} ") for step in steps if step.startswith(AGAIN)})
    body = "\n".join(f"    {line}" for step in steps for line in translator.translate(step))
    helpers = "".join(text for helper, text in _HELPERS.items() if f"{helper}(raft" in body)
    return _TEST.format(helpers=helpers, marker=marker, name=name, body=body)


class _Translator:
    """``copied`` has the names of the messages that some step delivers once more."""

    def __init__(self, copied: Collection[str]) -> None:
        self._writes = 0
        self._copied = copied
        self._variables: dict[str, str] = {}  # by the name of the delivered message

    def translate(self, step: str) -> list[str]:
        verb, *words = step.split()
        name = " ".join(words)
        if verb == GIVE:
            delivery = f"raft.deliver({_format_filter(words)}, count=1)"
            if name not in self._copied or name in self._variables:
                return [delivery]
            self._variables[name] = f"message_{len(self._variables) + 1}"
            return [f"{self._variables[name]} = {delivery}"]
        if verb == LOSE:
            return [f"raft.drop({_format_filter(words)}, count=1)"]
        if verb == AGAIN and name in self._variables:
            return [f"raft.duplicate({self._variables[name]})"]
        if verb == BEAT:
            newest = f'raft.in_flight("{words[0]}->{words[1]} MsgHeartbeat")[-1]'
            return [f'raft.tick("{words[0]}")', f"raft.deliver({newest})"]
        if verb == WAIT:
            return ["wait(raft)"]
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


def _format_filter(words: list[str]) -> str:
    """Return Python's text for the filter of a message's name, such as ``n1 n2 MsgApp t1 i2 e1``."""
    source, target, kind, *numbers = words
    conditions = []
    for letter, number in ((word[0], int(word[1:])) for word in numbers):
        if letter in _FIELDS:
            conditions.append(_FIELDS[letter].format(f" {'+' if number > 0 else '-'} {abs(number)}" if number else ""))
        elif letter == "e":
            conditions.append(f"entries = {number}")
        elif letter == "r":
            conditions.append(f"{{of_read(raft, {number})}}")
    if kind == "MsgApp" and not any(word.startswith("e") for word in numbers):
        conditions.append("entries = 0")
    text = f"{source}->{target} {kind} {' and '.join(conditions)}".strip()
    return f'f"{text}"' if "{" in text else f'"{text}"'
