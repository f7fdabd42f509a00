"""The kinds of findings of programs, and comparisons of JSON values."""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftmon.adapters.api_spec import ANY
from raftmon.driver.scenarios.scenario import in_short


def fits(expected: Any, found: Any) -> bool:
    """Whether ``found`` equals ``expected``, in which ``ANY`` matches every value."""
    if expected in (ANY, found):
        return True
    if isinstance(expected, dict) and isinstance(found, dict):
        return expected.keys() == found.keys() and all(fits(expected[key], found[key]) for key in expected)
    if isinstance(expected, list | tuple) and isinstance(found, list | tuple):
        return len(expected) == len(found) and all(map(fits, expected, found))
    return False


def differences(one: Any, other: Any, where: str) -> Iterator[str]:
    """Yield a description of each difference between two JSON values. ``where`` is the path to them."""
    if isinstance(one, dict) and isinstance(other, dict):
        for key in {**one, **other}:
            yield from differences(one.get(key), other.get(key), f"{where}.{key}")
    elif isinstance(one, list | tuple) and isinstance(other, list | tuple) and len(one) == len(other):
        for index, (left, right) in enumerate(zip(one, other, strict=True)):
            yield from differences(left, right, f"{where}.{index}")
    elif one != other:
        yield f"{where} is {short(one, 80)} and {short(other, 80)}"


def short(value: Any, most: int = 260) -> str:
    """Return a value as one line of at most ``most`` characters."""
    return in_short(" ".join(str(value).split()), most)


class FindingKind(enum.StrEnum):
    """The kinds of findings, as reports name them. The most severe kinds are first."""

    GONE = "an object is gone"
    LOST = "acknowledged data is lost"
    BACK = "removed data is back"
    OTHER = "data is not what was written"
    DIFFER = "nodes differ"
    RESPONSE = "a response is wrong"
    HISTORY = "a watch is wrong"
    ENDED = "a node ended by itself"
    ALARM = "the system raised an alarm"
    SILENT = "a node does not serve again"
    LOGGED = "a node logged a failure of its own"
    FAILED = "the search itself failed"

    @property
    def of_object(self) -> bool:
        """Whether such a finding concerns one object. The same fault may show as any of these kinds."""
        kind = FindingKind
        return self in (kind.GONE, kind.LOST, kind.BACK, kind.OTHER, kind.DIFFER, kind.RESPONSE)

    @property
    def harmless(self) -> bool:
        """Whether the nodes hold the right data after such a finding."""
        return self in (FindingKind.RESPONSE, FindingKind.HISTORY)

    def may_show_as(self, other: FindingKind) -> bool:
        """Whether the cause of this may be why ``other`` was found. Damaged data shows as anything but an end.

        An end or an alarm does not explain wrong data, because data is compared only if all nodes serve.
        """
        if other.harmless:
            return self.harmless or self.of_object
        of_nodes = not other.of_object
        return self is other or (not self.harmless and other is not FindingKind.ENDED and (self.of_object or of_nodes))

    def same(self, other: FindingKind) -> bool:
        """Whether two findings may have the same cause. Lost data, for example, may also show in a response."""
        return self is other or (self.of_object and other.of_object)


@dataclass(frozen=True, slots=True)
class Wrong:
    """A finding. ``object`` is the number of the object, or None if the finding concerns the whole cluster."""

    kind: FindingKind
    text: str
    object: int | None = None

    @property
    def sign(self) -> Sign:
        """Return the kind, and which request had what response, without numbers, or whether a single cell differs."""
        if self.kind is FindingKind.DIFFER and self.text.startswith("1 "):
            return Sign(self.kind, "one cell")
        if not self.kind.harmless:
            return Sign(self.kind)
        asked, _, response = self.text.partition(" returned ")
        return Sign(self.kind, _NUMBERS.sub("", f"{asked.partition(' ')[0]} {response.partition(' ')[0]}"))

    def __str__(self) -> str:
        return f"{self.kind}: {self.text}"


_NUMBERS = re.compile(r"[\d.']+")


class Sign(NamedTuple):
    """What findings with the same cause mostly have in common. An empty ``about`` fits everything."""

    kind: FindingKind
    about: str = ""

    def fits(self, one: Wrong) -> bool:
        """Whether another run showed this. Lost data, for example, may also show as nodes that differ."""
        if self.kind.harmless or one.kind.harmless or self.about:
            return self.kind is one.kind and self.about in ("", one.sign.about)
        return self.kind.same(one.kind)


def severity(one: Wrong) -> int:
    """Return the rank of a finding by its kind. 0 is the most severe one."""
    return list(FindingKind).index(one.kind)


def worst(found: Iterable[Wrong]) -> Wrong:
    """Return the most severe finding."""
    return min(found, key=severity)
