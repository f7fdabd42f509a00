"""Rules in a form that the witness can evaluate by itself, and can write as lines or as Python for raftmon."""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from enum import Enum, auto

from tests.witness.messages import ALL_LINKS, REWRITTEN_VALUE, Condition, Content, Header, Links

_PYTHON = """from raftmon.rules import *

match = {match!r}
calls = 0


def {hook}(view):
    global calls
    calls += 1
    if calls % {every} == 0:
        return {result}
"""


class Given(Enum):
    """How raftmon gets a rule."""

    FLAG = auto()  # --rule, with its window
    SOCKET = auto()  # added and removed at the ends of its window
    PYTHON = auto()  # --rules, for the whole run
    TRIGGER = auto()  # armed at the start of its window, and active for the window's length


@dataclass(frozen=True, kw_only=True)
class Rule:
    name: str
    given: Given = Given.FLAG
    window_s: tuple[float, float] = (0.5, 2.5)
    trigger: Condition | None = None  # of Given.TRIGGER, or of a replay
    every: int = 1

    @property
    def length_s(self) -> float:
        start_s, stop_s = self.window_s
        return round(stop_s - start_s, 2)

    def write_line(self) -> str:
        line = f"{self.name}: {self._write_body()}"
        if self.every > 1:
            line += f" every {self.every}"
        if self.given is Given.FLAG:
            return line + " @{}s..{}s".format(*self.window_s)
        if self.given is Given.TRIGGER:
            return f"when {self.trigger}: {line} for {self.length_s}s"
        return line

    def write_python(self) -> str:
        raise NotImplementedError

    def _write_body(self) -> str:
        raise NotImplementedError


@dataclass(frozen=True, kw_only=True)
class MessageRule(Rule):
    condition: Condition
    action: str
    delay_ms: int = 0
    copies: int = 0
    change: tuple[str, int | str] | None = None  # of a rewrite: a field and its new value
    releases: int = 0  # of a hold: so many messages are released in the middle of its window
    percent: int = 100
    count: int | None = None

    @property
    def takes_all(self) -> bool:
        return self.every == 1 and self.percent == 100 and self.count is None

    def rewrite(self, content: Content) -> Content:
        """Return a message as its receiver gets it if this rule acts."""
        if self.change is None:
            return content
        field, value = self.change
        if field != "value":
            return replace(content, header=replace(content.header, **{field: value}))

        entries = []
        for entry in content.entries:
            puts = tuple((key, REWRITTEN_VALUE if key == self.condition.key else old) for key, old in entry.puts)
            entries.append(entry.with_puts(puts))
        return replace(content, entries=tuple(entries))

    def write_python(self) -> str:
        argument = self.delay_ms or self.copies or ""
        if self.change is not None:
            argument = "{}={!r}".format(*self.change)
        result = f"{self.action}({argument})"
        return _PYTHON.format(match=str(self.condition), hook="message", every=self.every, result=result)

    def _write_body(self) -> str:
        text = f"{self.condition} {self.action}"
        if self.delay_ms:
            text += f" {self.delay_ms}ms"
        if self.copies:
            text += f" {self.copies}"
        if self.change is not None:
            field, value = self.change
            text += f" {field} {json.dumps(value)}"
        if self.action == "replay":
            text += f" when {self.trigger}"
        if self.percent < 100:
            text += f" probability {self.percent}%"
        if self.count is not None:
            text += f" count {self.count}"
        return text


@dataclass(frozen=True, kw_only=True)
class ForgeRule(Rule):
    source: str
    target: str
    header: Header

    def _write_body(self) -> str:
        header = self.header
        return f"{self.source}->{self.target} forge {header.kind} term {header.term} index {header.index}"


@dataclass(frozen=True, kw_only=True)
class PacketRule(Rule):
    """``action`` is in the language that ``given`` needs. It delays each packet by at least ``least_delay_ms``."""

    action: str
    links: Links = ALL_LINKS
    least_delay_ms: int = 0

    @property
    def is_cut(self) -> bool:
        return self.action == "drop" and self.every == 1

    def write_python(self) -> str:
        return _PYTHON.format(match=f"{self.links} tcp", hook="packet", every=self.every, result=self.action)

    def _write_body(self) -> str:
        return f"{self.links} tcp {self.action}".strip()
