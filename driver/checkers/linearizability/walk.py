"""The search through the configurations of a problem, in Python. ``_walk.pyx`` is the compiled version.

``walk(problem, limits)`` returns (found, order, stuck, reason, configurations):

- whether there is a linearization
- a linearization, or the longest prefix of one, as numbers of operations
- the operations of which one had to come next, but none could
- why the walk was given up, or ""
- the number of configurations that were entered

``search.py`` explains the algorithm. ``patience`` is the number of configurations, beyond two for each operation
placed, after which the walk is given up as LOST.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmon.driver.checkers.linearizability.limits import LOOK_EVERY, Limits
from raftmon.driver.checkers.linearizability.problem import SearchProblem
from raftmon.driver.histories.history import NEVER

LOST = "the search got lost"
"""The reason of a walk that was given up because it exceeded its patience."""

WalkResult = tuple[bool, list[int], list[int], str, int]
Path = tuple[int, Any] | None  # (operation, path before it): shared between branches, so never copied


def from_missing(low: int, window: int) -> tuple[int, int]:
    """Return ``low`` and ``window`` (see ``Walker``), moved to the first missing operation."""
    passed = (~window & (window + 1)).bit_length() - 1  # ones at the low end
    return low + passed, window >> passed


def open_operations(calls: Sequence[int], returns: Sequence[int], low: int, window: int) -> tuple[list[int], int]:
    """Return the unplaced operations that may come next, and the earliest return of any unplaced one.

    An operation may come next if it was called by that return. Operations are numbered in order of call. All before
    ``low`` are placed, and ``low + i`` if bit i of ``window`` is set.
    """
    earliest = NEVER
    candidates = []
    number = low
    total = len(returns)
    while number < total and calls[number] <= earliest:
        if not window & 1:
            candidates.append(number)
            if returns[number] < earliest:
                earliest = returns[number]
        window >>= 1
        number += 1
    return candidates, earliest


class VisitedSet:
    """The configurations that were entered.

    Each is stored with the optional operations used by then, and with the time until which other writes can have been
    overwritten. If it is reached again with no fewer operations used and no later time, it leads to nothing new.
    """

    def __init__(self) -> None:
        self._known: dict[tuple[int, int, int], list[tuple[int, int]]] = {}

    def before(self, configuration: tuple[int, int, int], used: int, since: int = 0) -> bool:
        """Whether the configuration was entered under conditions at least as good. Stores it if not.

        That means with a subset of the optional operations in the bit set ``used``, and with no earlier ``since``.
        """
        known = self._known.get(configuration)
        if known is None:
            self._known[configuration] = [(used, since)]
            return False
        if any(old_used & used == old_used and since <= old_since for old_used, old_since in known):
            return True
        known.append((used, since))
        return False


def walk(problem: SearchProblem, limits: Limits, patience: int = 0) -> WalkResult:
    """Search the configurations depth-first, and return the result that the module's docstring describes."""
    return Walker(problem, limits, patience).run()


class Walker:
    """Searches configurations of the form (low, window, used, state, path, observations left).

    ``low`` is the first missing definite operation. Bit i of ``window`` is set if ``low + i`` is placed. Bit j of
    ``used`` is set if the optional operation ``definite + j`` is.
    """

    def __init__(self, problem: SearchProblem, limits: Limits, patience: int) -> None:
        self.problem = problem
        self.limits = limits
        self.patience = patience
        self.seen = VisitedSet()
        self.entered = 0  # the number of configurations

        # The longest order so far, and the operations that could have followed it.
        self.best_length = -1
        self.best_path: Path = None
        self.best_next: list[int] = []

        # The operations that may come next in the current configuration, and their earliest return.
        self.candidates, self.end = open_operations(problem.calls, problem.returns, low=0, window=0)

    def run(self) -> WalkResult:
        """Search depth-first for an order of all definite operations that the model accepts.

        Return (whether there is one, the longest order found, the operations that could not follow it, why the search
        was given up or "", the number of configurations entered).
        """
        problem = self.problem
        stack: list[tuple[int, int, int, int, Path, int]] = [(0, 0, 0, 0, None, sum(problem.observes))]
        while stack:
            # Placed are all operations before ``low``, later ones with a bit in ``window``, and the indefinite ones in
            # ``used``. ``unseen`` counts the reads that are not placed yet.
            low, window, used, state, path, unseen = stack.pop()
            low, window, path, unseen, branches = self._place_observations(low, window, state, path, unseen)
            taken = low + window.bit_count()
            if taken > self.best_length:
                self.best_length = taken
                self.best_path = path
                self.best_next = self.candidates
            if low == problem.definite:
                return True, order_of(path), [], "", self.entered
            if self.seen.before((low, window, state), used) or self._is_dead_end(used, state, unseen):
                continue

            self.entered += 1
            reason = self.limits.reached(self.entered)
            if self.patience and self.entered % LOOK_EVERY == 0 and self.entered > self.patience + 2 * self.best_length:
                reason = LOST  # too much backtracking for the progress made
            if reason is not None:
                return False, order_of(self.best_path), self.best_next, reason, self.entered

            for number, after in self._indefinite_steps(used, state, branches):
                now_used = used | 1 << (number - problem.definite)
                stack.append((low, window, now_used, after, (number, path), unseen))
            for number, after in self._best_last(branches):
                stack.append((*from_missing(low, window | 1 << (number - low)), used, after, (number, path), unseen))
        return False, order_of(self.best_path), self.best_next, "", self.entered

    def _is_dead_end(self, used: int, state: int, unseen: int) -> bool:
        """Whether a missing operation, or one of ``unseen`` observations, has become impossible."""
        return bool(unseen) and self.problem.steps.barren[state]

    def _place_observations(
        self, low: int, window: int, state: int, path: Path, unseen: int
    ) -> tuple[int, int, Path, int, list[tuple[int, int]]]:
        """Append every read that can come next and is legal in ``state``. Reads change nothing, so none is a branch.

        All operations before ``low`` are placed, and ``low + i`` if bit i of ``window`` is set. ``unseen`` counts the
        unplaced reads. Return these updated, and the legal changes as (operation, next state).
        """
        step = self.problem.steps.step
        kinds = self.problem.steps.kinds
        returns = self.problem.returns
        while True:
            branches: dict[int, tuple[int, int]] = {}  # the first to return of each kind
            placed_any = False
            self.candidates, self.end = open_operations(self.problem.calls, returns, low, window)
            for number in self.candidates:
                after = step(state, kinds[number])
                if after < 0:  # illegal
                    continue
                if self.problem.observes[number]:
                    window |= 1 << (number - low)
                    path = (number, path)
                    unseen = unseen - 1
                    placed_any = True
                    continue
                known = branches.get(kinds[number])
                if known is None or returns[number] < returns[known[0]]:
                    branches[kinds[number]] = number, after
            if not placed_any:
                return low, window, path, unseen, [*branches.values()]
            low, window = from_missing(low, window)

    def _best_last(self, branches: list[tuple[int, int]]) -> list[tuple[int, int]]:
        """Return the steps in the order in which they are stacked. By default, the first to return is tried first."""
        returns = self.problem.returns
        return sorted(branches, key=lambda branch: (-returns[branch[0]], branch[0]))

    def _indefinite_steps(self, used: int, state: int, branches: list[tuple[int, int]]) -> list[tuple[int, int]]:
        """Return the next indefinite operation of each class, and the state after it.

        They are tried after definite ones. Operations with the same effect as a definite one that can be next are left
        out, because the definite one must come anyway.
        """
        problem = self.problem
        kinds = problem.steps.kinds
        definite_kinds = {kinds[number] for number, _ in branches}
        steps: list[tuple[int, int]] = []
        for group in problem.classes:
            for number in group:
                if used >> (number - problem.definite) & 1:
                    continue  # it is in the order already
                if problem.calls[number] <= self.end and kinds[number] not in definite_kinds:
                    after = problem.steps.step(state, kinds[number])
                    if after >= 0 and after != state:  # legal, and not useless
                        steps.append((number, after))
                break  # the others of the class have the same effect, and are called later
        return steps


def order_of(path: Path) -> list[int]:
    """Convert a linked list ``(last operation, path before it)`` to a list in forward order."""
    numbers = []
    while path is not None:
        number, path = path
        numbers.append(number)
    return numbers[::-1]
