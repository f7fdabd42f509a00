"""Decides which of the waiting candidates is triaged next."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from typing import Generic

from raftmon.driver.tools.search.engine.records import Candidate, Case, Result

_MAX_WAITING_PER_GROUP = 8  # further candidates of a group hardly show anything else


class Backlog(Generic[Case, Result]):
    """The candidates that are ``waiting`` or ``in_triage``. ``turns`` counts the triages of each group.

    ``is_explained`` returns whether an earlier finding may be the cause of a candidate. The caller holds a lock.
    """

    def __init__(self, is_explained: Callable[[Candidate[Case, Result]], bool]) -> None:
        self.waiting: list[Candidate[Case, Result]] = []
        self.in_triage: list[Candidate[Case, Result]] = []
        self.turns: Counter[Hashable] = Counter()
        self._is_explained = is_explained

    def is_duplicate(self, candidate: Candidate[Case, Result]) -> bool:
        """Whether a new failure is not worth investigating. Failures of one group probably have the same cause."""
        group_was_investigated = self.turns[candidate.group] > 0
        if candidate.harmless and group_was_investigated and self._is_explained(candidate):
            return True
        waiting_in_group = sum(other.group == candidate.group for other in self.waiting)
        return waiting_in_group >= _MAX_WAITING_PER_GROUP

    def has_untried(self) -> bool:
        """Whether a candidate waits for its first turn."""
        return any(not candidate.postponed and not self._is_explained(candidate) for candidate in self.waiting)

    def take_for_rerun(self) -> Candidate[Case, Result] | None:
        """Remove and return a candidate that an earlier finding may explain, if there is one."""
        return self._take_best([candidate for candidate in self.waiting if self._is_explained(candidate)])

    def take_for_triage(self, *, searching: bool) -> Candidate[Case, Result] | None:
        """Begin the turn of a candidate, if one is ready. ``searching`` is whether new trials still run."""
        ready = [candidate for candidate in self.waiting if self._is_ready(candidate, searching=searching)]
        best = self._take_best(ready)
        if best is not None:
            self.in_triage.append(best)
            self.turns[best.group] += 1
        return best

    def _is_ready(self, candidate: Candidate[Case, Result], *, searching: bool) -> bool:
        """Whether a candidate may be triaged in parallel with those that are in triage."""
        # Candidates of one group probably have the same cause, so only one new and one postponed one run at a time.
        rivals = [other for other in self.in_triage if other.postponed == candidate.postponed]
        if any(other.group == candidate.group for other in rivals):
            return False
        if not searching:
            return True

        # Postponed candidates take minutes. Several of them would keep all new ones waiting.
        if candidate.postponed and rivals:
            return False
        return not self._is_explained(candidate)  # an explained one is rerun instead

    def _take_best(self, candidates: Sequence[Candidate[Case, Result]]) -> Candidate[Case, Result] | None:
        """Remove and return the candidate that is most probably new and severe."""
        if not candidates:
            return None

        def rank(candidate: Candidate[Case, Result]) -> tuple[int, ...]:
            # The lowest wins: new before postponed, then the least investigated group, then the search's priority.
            return candidate.postponed, self.turns[candidate.group], *candidate.priority

        best = min(candidates, key=rank)
        self.waiting.remove(best)
        return best
