"""The kinds of findings of programs, and comparisons of JSON values."""

from __future__ import annotations

import enum
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftmon.adapters.api_spec import ANY
from raftmon.driver.escaping import in_short


def fits(expected: Any, actual: Any) -> bool:
    """Whether ``actual`` equals ``expected``, in which ``ANY`` matches every value."""
    if expected in (ANY, actual):
        return True
    if isinstance(expected, dict) and isinstance(actual, dict):
        return expected.keys() == actual.keys() and all(fits(expected[key], actual[key]) for key in expected)
    if isinstance(expected, list | tuple) and isinstance(actual, list | tuple):
        return len(expected) == len(actual) and all(map(fits, expected, actual))
    return False


def differences(left: Any, right: Any, path: str, name: Callable[[str], str] = str) -> Iterator[str]:
    """Yield a description of each difference between the two JSON values at ``path``, which ``name`` words."""
    if isinstance(left, dict) and isinstance(right, dict):
        for key in left | right:
            yield from differences(left.get(key), right.get(key), f"{path}.{key}", name)
    elif isinstance(left, list | tuple) and isinstance(right, list | tuple) and len(left) == len(right):
        for index in range(len(left)):
            yield from differences(left[index], right[index], f"{path}.{index}", name)
    elif left != right:
        yield f"{name(path)} is {short(left, 80)} and {short(right, 80)}"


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
    def concerns_one_object(self) -> bool:
        """Whether such a finding concerns one object. The same fault may show as any of these kinds."""
        kind = FindingKind
        return self in (kind.GONE, kind.LOST, kind.BACK, kind.OTHER, kind.DIFFER, kind.RESPONSE)

    @property
    def harmless(self) -> bool:
        """Whether the nodes hold the right data after such a finding."""
        return self in (FindingKind.RESPONSE, FindingKind.HISTORY)

    def may_show_as(self, other: FindingKind) -> bool:
        """Whether a bug that was found as this kind may also cause a failure of the kind ``other``."""
        if self is other:
            return True

        # "Harmless" kinds are wrong responses or watches with intact data. Damaged data can cause them too.
        if other.harmless:
            return self.harmless or self.concerns_one_object
        # But they cause no damage themselves, and only a crash explains a crash.
        if self.harmless or other is FindingKind.ENDED:
            return False
        # A node's end or an alarm does not explain wrong data, because data is compared only if all nodes serve.
        return self.concerns_one_object or not other.concerns_one_object

    def may_share_cause(self, other: FindingKind) -> bool:
        """Whether two findings may have the same cause. Lost data, for example, may also show in a response."""
        return self is other or (self.concerns_one_object and other.concerns_one_object)


@dataclass(frozen=True, slots=True)
class Failure:
    """What is wrong after a program. ``object`` is the number of the object, or None for the whole cluster.

    ``detail`` distinguishes failures of one kind that probably have different causes.
    """

    kind: FindingKind
    text: str
    object: int | None = None
    detail: str = ""

    @property
    def signature(self) -> FailureSignature:
        """Return what a repeat must show to count as this failure."""
        return FailureSignature(self.kind, self.detail)

    @classmethod
    def from_observer(cls, text: str) -> Failure:
        """Return a failure that a system's ``Observer`` reports. Those with the same first word count as the same."""
        return cls(FindingKind.HISTORY, text, detail=response_detail(text, ""))

    def __str__(self) -> str:
        return f"{self.kind}: {self.text}"


SINGLE_CELL = "one cell"
"""The detail of nodes that have the same cells, and differ in exactly one."""
_NUMBERS = re.compile(r"[\d.']+")


def response_detail(request: str, response: str) -> str:
    """Return the first words of a request and of its wrong response, without numbers, which vary between runs."""
    first_words = (text.partition(" ")[0].rstrip(";") for text in (request, response))
    return _NUMBERS.sub("", " ".join(first_words))


class FailureSignature(NamedTuple):
    """What failures with the same cause mostly have in common. An empty ``detail`` fits everything."""

    kind: FindingKind
    detail: str = ""

    def fits(self, failure: Failure) -> bool:
        """Whether a failure of another run is the same. Lost data, for example, may also show as nodes that differ."""
        if self.detail:
            return self == failure.signature
        if self.kind.harmless or failure.kind.harmless:
            return self.kind is failure.kind
        return self.kind.may_share_cause(failure.kind)


def severity(failure: Failure) -> int:
    """Return the rank of a failure by its kind. 0 is the most severe one."""
    return list(FindingKind).index(failure.kind)


def worst(failures: Iterable[Failure]) -> Failure:
    """Return the most severe failure."""
    return min(failures, key=severity)
