"""The outcomes that the model predicts, and their comparison with a response."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftmon.driver.testing.server_features.api_findings import short

Expected = dict[str, Any]
"""The fields of a response. A value is a scalar, a ``Condition``, the fields of a message, None for a message that is
missing, a list, or a set if the order is free. Fields that are left out may have any value."""


class Standing(enum.Enum):
    """What a correct server does about a refusal. A ``WRONG`` one only gives a known bug its own symptom."""

    REQUIRED = enum.auto()
    ALLOWED = enum.auto()
    WRONG = enum.auto()


@dataclass(frozen=True, slots=True)
class ExpectedError:
    """An error whose message contains ``text``. ``symptom`` names the anomaly of a server that gets it wrong.

    ``also`` are further symptoms, if several bugs can each cause that anomaly.
    """

    text: str
    symptom: str = "refusal missing"
    standing: Standing = Standing.REQUIRED
    also: tuple[str, ...] = ()


def allow(text: str) -> ExpectedError:
    """Return a refusal that is as right as a response, because releases differ and etcd promises neither."""
    return ExpectedError(text, standing=Standing.ALLOWED)


class Refused(Exception):
    """The request is invalid in the model's state."""

    def __init__(self, text: str, symptom: str = "refusal missing") -> None:
        super().__init__(text)
        self.refusal = ExpectedError(text, symptom)


@dataclass(frozen=True, slots=True)
class Condition:
    """An expected value that is not known exactly."""

    description: str
    holds: Callable[[Any], object]


POSITIVE = Condition("a positive number", lambda number: number > 0)


class Difference(NamedTuple):
    """The name of a wrong field, and a phrase such as ``2 instead of 1 as the version of the key "a"``."""

    field: str
    text: str


def compare(message: Any, expected: Mapping[str, Any], owner: str = "") -> Iterator[Difference]:
    """Yield how a protobuf message differs from the expected fields. Fields that its release lacks are skipped."""
    for field, right in expected.items():
        if not hasattr(message, field):
            continue
        value = getattr(message, field)
        place = f"the {field}{owner}"
        if right is None or isinstance(right, dict):
            if message.HasField(field) != (right is not None):
                yield Difference(field, f"{'no' if right else 'an unexpected'} {field}{owner}")
            elif right:
                yield from compare(value, right, f" of {place}")
        elif isinstance(right, list) and all(isinstance(element, dict) for element in right):
            yield from _compare_messages(list(value), right, field, owner)
        elif not _fits(value, right):
            yield Difference(field, f"{_show(value)} instead of {_show(right)} as {place}")


def _compare_messages(
    messages: list[Any], expected: Sequence[Expected], field: str, owner: str
) -> Iterator[Difference]:
    names, expected_names = list(map(_identify, messages)), list(map(_identify, expected))
    if names != expected_names:
        lost = [name for name in expected_names if name not in names]
        extra = [name for name in names if name not in expected_names]
        how = f"in the order {', '.join(names)}" if len(names) == len(expected) else f"instead of {len(expected)}"
        if lost or extra:
            how = f"without {', '.join(lost)}" if lost else f"that wrongly include {', '.join(extra)}"
        yield Difference(field, f"{len(names)} {field}{owner} {short(how, 160)}")
        return
    for name, message, right in zip(names, messages, expected, strict=True):
        yield from compare(message, right, f" of {name}{owner}")


def _identify(element: Any) -> str:
    """Name an element of a list, which is a message or its expected fields."""

    def read(owner: Any, field: str) -> Any:
        return owner.get(field) if isinstance(owner, dict) else getattr(owner, field, None)

    if pair := read(element, "kv"):
        action = "delete" if read(element, "type") else "put"
        return f"the {action} of {_show(read(pair, 'key'))} at revision {read(pair, 'mod_revision')}"
    if key := read(element, "key"):
        return f"the key {_show(key)}"
    if number := read(element, "ID") or read(element, "memberID"):
        return f"the ID {number:x}"
    return _show(element) if isinstance(element, str | bytes) else "an element"


def _fits(value: Any, right: Any) -> bool:
    if isinstance(right, Condition):
        return bool(right.holds(value))
    if isinstance(right, set | frozenset):
        return sorted(value) == sorted(right)
    return bool(value == right)


def _show(value: Any) -> str:
    if isinstance(value, Condition):
        return value.description
    if isinstance(value, bytes):
        value = repr(value[:100])[2:-1]
    if isinstance(value, str):
        return f'"{short(value, 40)}"'
    if isinstance(value, int):
        return str(value).lower()
    return (
        short(", ".join(map(_show, sorted(value) if isinstance(value, set | frozenset) else value)), 120) or "nothing"
    )
