# cython: boundscheck=False, wraparound=False, initializedcheck=False
"""The depth-first search through the configurations of a problem. ``search.py`` explains the algorithm.

All that the search keeps is in arrays of integers, so that with the types of ``_walk.pxd`` it compiles to plain C.

A walk returns (found, order, stuck, reason, configurations):

- whether there is a linearization
- a linearization, or the longest prefix of one, as numbers of operations
- the operations of which one had to come next, but none could
- why the walk was given up, or ""
- the number of configurations that were entered
"""

from __future__ import annotations

from array import array
from typing import Protocol

from raftmon.driver.checkers.linearizability.limits import CLOCK_INTERVAL, Limits
from raftmon.driver.checkers.linearizability.problem import SearchProblem
from raftmon.driver.histories.history import NEVER

LOST = "the search got lost"
"""The reason of a walk that was given up because it exceeded its patience."""

WalkResult = tuple[bool, list[int], list[int], str, int]
REASON = 3  # its position in a result

_NONE = -1  # no index or operation; as a state, the result of an illegal step
_UNKNOWN = -2  # a step that the model has not been asked about
_WORD_BITS = 30
_INITIAL_PAIRS = 64
_MAX_LENGTH = 1 << 30  # twice as many would overflow an index of 32 bits
_FIRST_FACTOR = 0x1E3779B97F4A7C15  # multiply-shift hashing needs two large odd numbers
_SECOND_FACTOR = 0x3F58476D1CE4E5B9


class Heuristic(Protocol):
    """What a walk may know about one model. ``candidates`` are the definite operations that may come next."""

    def is_dead_end(self, state: int, candidates: list[int], optional: list[int]) -> bool:
        """Whether no linearization continues from here. ``optional`` are the optional operations that may come next."""

    def sort_best_last(self, branches: list[int], candidates: list[int]) -> list[int]:
        """Return ``branches``, the legal ones of the candidates, with the one to be tried first at the end."""


def _make_array(length: int, value: int) -> array[int]:
    return array("i", [value]) * length


def _double(numbers: array[int], filler: int) -> array[int]:
    """Return a copy of twice the length. An array cannot grow in place while compiled code points into it."""
    if len(numbers) >= _MAX_LENGTH:
        raise MemoryError("the search ran out of memory")
    longer = _make_array(2 * len(numbers), filler)
    memoryview(longer)[: len(numbers)] = numbers
    return longer


class _PairTable:
    """A hash table that numbers pairs of integers from 0. Each pair has a value, which begins as ``default``.

    A pair can hold the index of another pair. So the table also numbers linked lists, and equal lists share an index.
    """

    def __init__(self, default: int) -> None:
        self.firsts = _make_array(_INITIAL_PAIRS, 0)
        self.seconds = _make_array(_INITIAL_PAIRS, 0)
        self.values = _make_array(_INITIAL_PAIRS, default)
        self._default = default
        self._count = 0
        self._buckets = _make_array(_INITIAL_PAIRS, _NONE)  # the latest pair of each
        self._next_in_bucket = _make_array(_INITIAL_PAIRS, _NONE)
        self._mask = _INITIAL_PAIRS - 1

    def intern(self, first: int, second: int) -> int:
        """Return the index of a pair, and add it if it is new. That may replace the arrays."""
        bucket = (first * _FIRST_FACTOR + second * _SECOND_FACTOR) >> 32 & self._mask
        index = self._buckets[bucket]
        while index != _NONE:
            if self.firsts[index] == first and self.seconds[index] == second:
                return index
            index = self._next_in_bucket[index]

        index = self._count
        self._count += 1
        self.firsts[index] = first
        self.seconds[index] = second
        self._next_in_bucket[index] = self._buckets[bucket]
        self._buckets[bucket] = index
        if index == self._mask:
            self._grow()
        return index

    def _grow(self) -> None:
        """Double the table, and add its pairs again. They get the same indexes, and so keep their values."""
        count = self._count
        self.firsts = _double(self.firsts, 0)
        self.seconds = _double(self.seconds, 0)
        self.values = _double(self.values, self._default)
        self._buckets = _make_array(2 * count, _NONE)
        self._next_in_bucket = _make_array(2 * count, _NONE)
        self._mask = 2 * count - 1
        self._count = 0
        for index in range(count):
            self.intern(self.firsts[index], self.seconds[index])


class Walker:
    """Keeps one order of operations, which it extends and takes back.

    Operations are numbered as in ``SearchProblem``. Those below ``_definite`` must be placed, and the others may be.
    Without a ``heuristic``, the operation that returns first is tried first.
    """

    def __init__(self, problem: SearchProblem, heuristic: Heuristic | None = None) -> None:
        total = len(problem.operations)
        groups = [group for group in problem.classes if group]
        self._heuristic = heuristic
        self._steps = problem.steps
        self._barren = problem.steps.barren
        self._definite = problem.definite
        self._calls = array("q", problem.calls)
        self._returns = array("q", problem.returns)
        self._kinds = array("i", problem.steps.kinds)
        self._observes = array("b", problem.observes)

        # The order so far.
        self._order = _make_array(total, _NONE)
        self._length = 0
        self._is_placed = array("b", bytes(total))
        self._state = 0
        self._states = _make_array(total + 1, 0)  # by the length at which the order branches
        self._first_missing = 0  # all operations before it are placed
        self._missing_observations = sum(problem.observes)

        # The definite operations that may come next, in order of call, and the earliest of their returns.
        self._candidates = _make_array(total, _NONE)
        self._candidate_count = 0
        self._deadline = NEVER
        self._first_of_kind = _make_array(total, _NONE)

        # The optional operations in the order, as a list in ``_used_lists``. Those of a class are used in turn.
        self._used = _NONE
        self._used_count = 0
        self._used_with = _make_array(total, _NONE)  # by placed operation: the list that ends with it
        self._class_of = _make_array(total, _NONE)
        for number, group in enumerate(groups):
            for operation in group:
                self._class_of[operation] = number
        self._next_of_class = array("i", [group.start for group in groups])
        self._class_ends = array("i", [group.stop for group in groups])

        # The stack of branches that are still to be tried: an operation, and the length of the order before it.
        self._branches = _make_array(total + 1, _NONE)
        self._branch_lengths = _make_array(total + 1, 0)
        self._branch_count = 0

        self._transitions = _PairTable(_UNKNOWN)  # (state, kind), with the next state
        self._used_lists = _PairTable(_NONE)  # (shorter list, optional operation)
        self._visits = _PairTable(_NONE)  # (shorter list, list of used operations)
        self._roots = _PairTable(_NONE)  # (state, first missing operation)
        self._configurations = _PairTable(_NONE)  # (root or shorter configuration, word), with its list of visits

        # The order with the most definite operations so far, and its candidates.
        self._best = _make_array(total, _NONE)
        self._best_length = 0
        self._best_definite = -1
        self._best_candidates: list[int] = []
        self._shared_length = 0  # of the prefix that it shares with the current order

    def restart(self) -> None:
        """Forget the last run, apart from the model's answers."""
        self._shorten(0)
        self._state = 0
        self._branch_count = 0
        self._configurations = _PairTable(_NONE)
        self._best_definite = -1

    def run(self, limits: Limits, patience: int = 0) -> WalkResult:
        """Search for an order of all definite operations that the model accepts. See the module for the result.

        ``patience`` is the number of configurations, beyond two for each operation placed, after which the walk is
        given up as LOST.
        """
        entered = 0
        interval = CLOCK_INTERVAL
        reason = None
        while True:
            self._place_observations()
            if self._length - self._used_count > self._best_definite:
                self._keep_as_best()
            if not self._candidate_count:
                break

            if not self._is_dead_end() and self._enter():
                entered += 1
                if entered % interval == 0:
                    is_lost = patience > 0 and entered > patience + 2 * self._best_definite
                    reason = LOST if is_lost else limits.reached(entered)
                    if reason is not None:
                        break
                self._push_branches()

            if not self._branch_count:
                break
            self._take_next_branch()

        order = [self._best[position] for position in range(self._best_length)]
        return self._best_definite == self._definite, order, self._best_candidates, reason or "", entered

    def _step(self, operation: int) -> int:
        """Return the state after an operation, or _NONE if it is illegal now. The model is asked only once."""
        index = self._transitions.intern(self._state, self._kinds[operation])
        after = self._transitions.values[index]
        if after == _UNKNOWN:
            after = self._steps.step(self._state, self._kinds[operation])
            self._transitions.values[index] = after
        return after

    def _place_observations(self) -> None:
        """Place every observation that can come next and is legal, and list the other candidates.

        Observations leave the state as it is, so none is a branch, and one pass in order of call finds them all.
        """
        count = 0
        deadline = NEVER
        operation = self._first_missing
        while operation < self._definite and self._calls[operation] <= deadline:
            if self._is_placed[operation]:
                pass
            elif self._observes[operation] and self._step(operation) != _NONE:
                self._place(operation)
                self._missing_observations -= 1
            else:
                self._candidates[count] = operation
                count += 1
                if self._returns[operation] < deadline:
                    deadline = self._returns[operation]
            operation += 1

        self._candidate_count = count
        self._deadline = deadline
        if count:
            self._first_missing = self._candidates[0]

    def _place(self, operation: int) -> None:
        self._is_placed[operation] = True
        self._order[self._length] = operation
        self._length += 1

    def _keep_as_best(self) -> None:
        for position in range(self._shared_length, self._length):
            self._best[position] = self._order[position]
        self._best_length = self._shared_length = self._length
        self._best_definite = self._length - self._used_count
        self._best_candidates = self._list_candidates()

    def _list_candidates(self) -> list[int]:
        return [self._candidates[position] for position in range(self._candidate_count)]

    def _is_dead_end(self) -> bool:
        """Whether a missing operation has become impossible."""
        if self._missing_observations and self._barren[self._state]:
            return True
        if self._heuristic is None:
            return False
        optional = [self._find_optional(group) for group in range(len(self._class_ends))]
        optional = [operation for operation in optional if operation != _NONE]
        return self._heuristic.is_dead_end(self._state, self._list_candidates(), optional)

    def _enter(self) -> bool:
        """Record a visit of the configuration. Return False if it had one with no other optional operations used."""
        configuration = self._number_configuration()
        visit = self._configurations.values[configuration]
        while visit != _NONE:
            if self._are_all_placed(self._visits.seconds[visit]):
                return False
            visit = self._visits.firsts[visit]

        visit = self._visits.intern(self._configurations.values[configuration], self._used)
        self._configurations.values[configuration] = visit
        return True

    def _number_configuration(self) -> int:
        """Return the index of the state and the candidates, which determine the definite operations that are placed.

        The candidates are a bit set that begins at the first one. It is stored as a list of as many words as it needs.
        """
        start = self._first_missing
        prefix = ~self._roots.intern(self._state, start)  # negative, so that it is no index of a configuration
        word = 0
        for position in range(self._candidate_count):
            operation = self._candidates[position]
            while operation - start >= _WORD_BITS:
                prefix = self._configurations.intern(prefix, word)
                start += _WORD_BITS
                word = 0
            word |= 1 << (operation - start)
        return self._configurations.intern(prefix, word)

    def _are_all_placed(self, used: int) -> bool:
        """Whether the order has every operation of a list in ``_used_lists``."""
        while used != _NONE:
            operation = self._used_lists.seconds[used]
            if not self._is_placed[operation]:
                return False
            if self._used_with[operation] == used:  # the order shares the rest of the list
                return True
            used = self._used_lists.firsts[used]
        return True

    def _find_optional(self, group: int) -> int:
        """Return the first unused operation of a class if it may come next, else _NONE."""
        operation = self._next_of_class[group]
        if operation < self._class_ends[group] and self._calls[operation] <= self._deadline:
            return operation
        return _NONE

    def _push_branches(self) -> None:
        """Push the legal changes. Of each kind, only the candidate that returns first needs to be tried."""
        if self._branch_count + len(self._order) > len(self._branches):
            self._branches = _double(self._branches, _NONE)
            self._branch_lengths = _double(self._branch_lengths, 0)
        self._states[self._length] = self._state
        bottom = self._branch_count

        for position in range(self._candidate_count):
            operation = self._candidates[position]
            rival = self._first_of_kind[self._kinds[operation]]
            if not self._observes[operation] and (rival == _NONE or self._returns[operation] < self._returns[rival]):
                self._first_of_kind[self._kinds[operation]] = operation

        self._push_optional()
        self._push_definite()
        for position in range(bottom, self._branch_count):
            self._branch_lengths[position] = self._length

    def _push_optional(self) -> None:
        """Push the optional operations that change the state, unless a candidate of their kind must come anyway."""
        for group in range(len(self._class_ends)):
            operation = self._find_optional(group)
            if operation != _NONE and self._first_of_kind[self._kinds[operation]] == _NONE:
                after = self._step(operation)
                if after != _NONE and after != self._state:
                    self._branches[self._branch_count] = operation
                    self._branch_count += 1

    def _push_definite(self) -> None:
        """Push the legal operations of ``_first_of_kind``, the most promising one last, and empty that array."""
        bottom = self._branch_count
        for position in range(self._candidate_count):
            operation = self._candidates[position]
            if self._first_of_kind[self._kinds[operation]] != operation:
                continue
            self._first_of_kind[self._kinds[operation]] = _NONE
            if self._step(operation) == _NONE:
                continue

            place = self._branch_count  # an insertion sort, which leaves the earliest return on top
            while place > bottom and self._returns[self._branches[place - 1]] < self._returns[operation]:
                self._branches[place] = self._branches[place - 1]
                place -= 1
            self._branches[place] = operation
            self._branch_count += 1

        if self._heuristic is not None:
            branches = [self._branches[place] for place in range(bottom, self._branch_count)]
            for place, operation in enumerate(
                self._heuristic.sort_best_last(branches, self._list_candidates()), bottom
            ):
                self._branches[place] = operation

    def _take_next_branch(self) -> None:
        """Go back to where the branch on top of the stack begins, and place its operation."""
        self._branch_count -= 1
        operation = self._branches[self._branch_count]
        self._shorten(self._branch_lengths[self._branch_count])

        self._state = self._states[self._length]
        self._state = self._step(operation)
        self._place(operation)
        if operation >= self._definite:
            self._used = self._used_with[operation] = self._used_lists.intern(self._used, operation)
            self._used_count += 1
            self._next_of_class[self._class_of[operation]] += 1

    def _shorten(self, length: int) -> None:
        """Take back the operations of the order beyond ``length``."""
        for position in range(length, self._length):
            operation = self._order[position]
            self._is_placed[operation] = False
            if operation < self._definite:
                self._missing_observations += self._observes[operation]
                if operation < self._first_missing:
                    self._first_missing = operation
            else:
                self._used = self._used_lists.firsts[self._used]
                self._used_count -= 1
                self._next_of_class[self._class_of[operation]] -= 1
        self._length = length
        if length < self._shared_length:
            self._shared_length = length
