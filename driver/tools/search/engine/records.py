"""The records that the engine and a search exchange.

A *case* is what a search generates, such as a program or a schedule. A *trial* is one execution of a case. A trial that
fails becomes a *candidate*. *Triage* confirms and shrinks a candidate, and makes a *finding* of it.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from raftmon.driver.tools.trials.repeats import Repeats

Case = TypeVar("Case")
Result = TypeVar("Result")


@dataclass(frozen=True, slots=True)
class Slot:
    """The position of a new case: ``number`` counts from 1 over all lanes, ``index`` from 0 within its ``lane``.

    With a fixed number of lanes, these do not depend on timing, so a search can seed its cases with them.
    """

    number: int
    lane: int
    index: int


@dataclass(frozen=True, slots=True)
class Trial(Generic[Case, Result]):
    """An executed case, which ended ``after_s`` after the start of the search.

    A *rerun* executes a candidate without the causes of earlier findings. It has the candidate's number and time.
    """

    number: int
    case: Case
    result: Result
    after_s: float
    is_rerun: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class Candidate(Generic[Case, Result]):
    """A failed trial that waits for triage. ``sentence`` describes the failure."""

    number: int
    case: Case
    result: Result
    after_s: float
    sentence: str
    group: Hashable = None
    """Candidates of one group probably have the same cause."""
    priority: tuple[int, ...] = ()
    """Lower values are triaged first."""
    harmless: bool = False
    """Whether the failure leaves the data intact. It is then not rerun if an earlier finding explains it."""
    postponed: bool = False
    """Whether the candidate had a turn, and needs more time."""
    confirmed_at: float = math.inf
    """The clock's time at which the failure first showed again."""


@dataclass(slots=True)
class Finding(Generic[Case, Result]):
    """A candidate after triage. ``case`` is the simplest one that failed, and ``known_as`` the name of a known bug."""

    candidate: Candidate[Case, Result]
    case: Case
    result: Result
    sentence: str
    repeats: Repeats = field(default_factory=Repeats)
    repeatable: bool = False
    known_as: str | None = None
    shrunk_s: float = 0.0


class Dismissal(enum.Enum):
    """The reasons why a candidate does not become a finding."""

    DUPLICATE = "it has the cause of an earlier finding"
    KNOWN_BUG = "a known bug that explains it was reported instead"
    NOT_REPRODUCED = "it did not show again"
    TIMED_OUT = "the search ended before it was confirmed"
    OWN_FAILURE = "raftmon itself failed"


@dataclass(slots=True)
class SearchResult(Generic[Case, Result]):
    """The result of a search. ``seconds`` is the time at which the last new trial ended.

    Duplicates are only counted, because a long search may have very many.
    """

    trials: int = 0
    seconds: float = 0.0
    findings: list[Finding[Case, Result]] = field(default_factory=list)
    duplicates: int = 0
    dismissed: list[tuple[Dismissal, Candidate[Case, Result]]] = field(default_factory=list)
    interrupted: bool = False

    def dismiss(self, candidate: Candidate[Case, Result], reason: Dismissal) -> None:
        """Record that a candidate does not become a finding."""
        if reason is Dismissal.DUPLICATE:
            self.duplicates += 1
        else:
            self.dismissed.append((reason, candidate))

    def dismissed_as(self, wanted: Dismissal) -> list[Candidate[Case, Result]]:
        """Return the candidates that were dismissed for one reason."""
        return [candidate for reason, candidate in self.dismissed if reason is wanted]
