"""Conditions on single Raft messages: kind, group, numbers, context, keys, and operations of the entries."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, ClassVar, cast

from raftmon.monitor.raft.fields import MESSAGE_FIELDS, Value, expand_values
from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.rules.conditions import COMPARE, TESTS, Always, Match, Never, Size, leaves
from raftmon.setup.errors import InputError
from raftmon.setup.shipped_files import locate

HeadTest = Callable[[MessageHead], bool]


@dataclass(frozen=True, slots=True)
class _OfMessages(Match):
    """Base class of conditions on messages. Their tests take the header of a message instead of a packet."""

    of_messages: ClassVar[bool] = True


@dataclass(frozen=True, slots=True)
class AnyMessage(_OfMessages):
    """Messages of every kind, also those that a user's codec defines."""


@dataclass(frozen=True, slots=True)
class KindIs(_OfMessages):
    """Messages of one kind."""

    kind: str


@dataclass(frozen=True, slots=True)
class Number(_OfMessages):
    """Messages whose ``field`` (a number or a flag) compares to ``value`` as given. False if it is unknown."""

    field: str
    operator: str
    value: int | float


@dataclass(frozen=True, slots=True)
class TextField(_OfMessages):
    """Messages whose ``field`` equals (``=``) or contains (``~``) any of ``values``, or none of them (``!=``, ``!~``).

    For a field of entries, one such entry suffices.
    """

    field: str
    operator: str
    values: tuple[Value, ...]


def _compile_number(condition: Number, _connections: object) -> HeadTest:
    """Return a test that compares a numeric field of a message. It is false if the field is unknown."""
    read = MESSAGE_FIELDS[condition.field].read
    assert read is not None
    compare = COMPARE[condition.operator]
    value = condition.value
    return lambda head: (number := read(head)) is not None and compare(number, value)


def _compile_text(condition: TextField, _connections: object) -> HeadTest:
    """Return a test of a text field. A message can have several texts, such as keys, and one of them suffices."""
    field = MESSAGE_FIELDS[condition.field]
    read = field.read
    assert read is not None

    alternatives = b"|".join(map(re.escape, expand_values(field, condition.values)))
    pattern = re.compile(alternatives, re.IGNORECASE if field.ignores_case else re.NOFLAG)
    matches = pattern.search if "~" in condition.operator else pattern.fullmatch
    if condition.operator.startswith("!"):
        return lambda head: not all(map(matches, read(head)))
    return lambda head: any(map(matches, read(head)))


TESTS.update(
    {
        AnyMessage: lambda _x, _: lambda _head: True,
        KindIs: lambda x, _: lambda head: head.kind == x.kind,
        Number: _compile_number,
        TextField: _compile_text,
    }
)


def fields_read(match: Match) -> frozenset[str]:
    """Return the names of the fields that a condition compares, besides kind and link."""
    names = {leaf.field for leaf in leaves(match) if isinstance(leaf, Number | TextField)}
    if any(isinstance(leaf, Size) for leaf in leaves(match)):
        names.add("size")
    return frozenset(names)


def head_test(match: Match) -> HeadTest:
    """Return the condition as a function on messages. Raises InputError if a part of it applies only to packets."""
    for leaf in leaves(match):
        if leaf.stage != "message" and not isinstance(leaf, Always | Never | Size):
            raise InputError(
                f"a message rule cannot ask for {type(leaf).__name__}, which only packets have: name links, kinds, or "
                f"fields such as term, size and key ({locate('docs/reference/filters.md')})"
            )
    return cast("HeadTest", match.compile(cast("Any", None)))
