"""Collects a checker's findings by name, limits their number, and turns them into a Result."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

from raftmon.driver.checkers.base import Counterexample, Result, Valid
from raftmon.driver.histories.operation import Operation
from raftmon.driver.histories.text_timeline import draw_timeline

T = TypeVar("T")

MAX_EXAMPLES = 20
"""The number of examples that are kept for each name. Further ones are only counted."""


@dataclass(slots=True)
class Tally(Generic[T]):
    """The number of findings for each name, with the first examples."""

    counts: dict[str, int] = field(default_factory=dict)
    examples: dict[str, list[T]] = field(default_factory=dict)

    def count(self, name: str, make: Callable[[], T]) -> None:
        """Count a finding of this name. Create and keep it if there is room."""
        self.counts[name] = self.counts.get(name, 0) + 1
        examples = self.examples.setdefault(name, [])
        if len(examples) < MAX_EXAMPLES:
            examples.append(make())


@dataclass(frozen=True, slots=True)
class CheckerFinding:
    """One anomaly: its name, a complete description, and the operations involved."""

    name: str
    sentence: str
    operations: tuple[Operation, ...] = ()
    key: Any = None
    at_ns: int | None = None
    facts: dict[str, Any] = field(default_factory=dict)

    def as_json(self) -> dict[str, Any]:
        """Return plain JSON values. Operations are given by their index."""
        return {
            "name": self.name,
            "sentence": self.sentence,
            "key": self.key,
            "at_ns": self.at_ns,
            "operations": [operation.index for operation in self.operations],
            **self.facts,
        }


@dataclass(slots=True)
class Findings(Tally[CheckerFinding]):
    """Findings by name. ``renamed`` maps the names that shared code reports to those in this checker's results."""

    renamed: Mapping[str, str] = field(default_factory=dict)

    def add(
        self,
        name: str,
        sentence: str,
        operations: Iterable[Operation] = (),
        *,
        key: Any = None,
        at_ns: int | None = None,
        **facts: Any,
    ) -> None:
        """Add a finding. By default, ``at_ns`` is when the last of its operations returned."""
        name = self.renamed.get(name, name)

        def build_finding() -> CheckerFinding:
            involved = tuple(sorted(operations, key=lambda operation: operation.call_ns))
            last_ns = max(
                (operation.return_ns for operation in involved if operation.return_ns is not None), default=None
            )
            return CheckerFinding(name, sentence, involved, key, last_ns if at_ns is None else at_ns, facts)

        # Every finding is counted, but only the first few of each name are built and kept.
        self.count(name, build_finding)

    def result(
        self,
        checker: str,
        *,
        good: str,
        details: dict[str, Any],
        harmless: Sequence[str] = (),
        unknown: str | None = None,
    ) -> Result:
        """Return *invalid* if there are findings except ``harmless`` ones, else *unknown* if given, else *valid*.

        ``unknown`` is the reason for that verdict. ``details`` also gets ``anomalies`` {name: count} and ``examples``.
        The counterexample is the earliest finding.
        """
        examples = [finding for name in self.examples for finding in self.examples[name]]
        details = {"anomalies": dict(self.counts), "examples": [finding.as_json() for finding in examples], **details}
        harmful = [finding for finding in examples if finding.name not in harmless]
        if harmful:
            first = min(harmful, key=lambda finding: math.inf if finding.at_ns is None else finding.at_ns)
            counts = ", ".join(f"{name} ({count})" for name, count in self.counts.items() if name not in harmless)
            picture = draw_timeline(first.operations)
            counterexample = Counterexample(first.operations, first.sentence, first.key, first.at_ns, picture)
            return Result(
                Valid.NO, checker, f"found {counts}. First, {first.name}: {first.sentence}", details, counterexample
            )

        if unknown is not None:
            return Result(Valid.UNKNOWN, checker, unknown, details)
        return Result(Valid.YES, checker, good, details)


def milliseconds(span_ns: int) -> str:
    """Format a time span in ms."""
    return f"{span_ns / 1e6:.3f} ms"
