"""Searches for a linearization of a FIFO queue by matching enqueues and dequeues.

Whatever the order of enqueues, the n-th enqueue belongs to the n-th dequeue. An order is therefore built from pairs, an
enqueue and the dequeue of an equal value, and the content of the queue is not needed. A configuration is the set of
enqueues and dequeues that are paired. An operation can be the next of its kind if no remaining operation of this kind
ended before its call. For an enqueue, no remaining dequeue may have ended before its call either. (Given that enqueues
and dequeues are in order, and that each dequeue follows its enqueue, real time is only violated if a dequeue ended
before the call of an enqueue that does not come after the dequeue's own.)

- A dequeue that never ended takes the value that blocks all other enqueues, unless a remaining dequeue would then miss
  it.
- An empty result fits between two pairs if no remaining operation ended before its call, nor before the call of a
  placed dequeue. It is placed as soon as it fits, and operations called after its end wait for it.
- Of operations with equal values, the first to end comes first. If a value occurs only once, its pair has no
  alternative: it is placed if it can be next. While empty results remain, a pair whose dequeue was called earlier may
  come first. If all values are unique, there is almost no search.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.problem import SearchProblem
from raftmon.driver.checkers.linearizability.walk import WalkResult, from_missing, open_operations
from raftmon.driver.histories.history import NEVER

_NO_ENQUEUE = -1
Done = tuple[int, int]  # of a row: the first missing operation, and a bit for each later one
Path = (
    tuple[int, int, Any] | None
)  # (enqueue, its dequeue, path before it); an empty result has _NO_ENQUEUE as its enqueue


class _Configuration(NamedTuple):
    """A configuration. ``unended`` counts the indefinite dequeues used, ``unsure`` is a bit set of such enqueues."""

    puts: Done
    takes: Done
    empties: Done
    unended: int
    unsure: int
    begun: int  # latest call time of the dequeues placed so far
    path: Path


def fifo_walk(problem: SearchProblem, limits: Limits) -> WalkResult:
    """See ``walk``. The prepared operations are (put, taken, take or empty; value)."""
    return _Pairing(problem, limits).run()


class _OperationList:
    """Definite operations of one kind in order of their calls."""

    def __init__(self, numbers: Sequence[int], problem: SearchProblem, values: Sequence[Any]) -> None:
        self.numbers = numbers
        self.calls = [problem.calls[number] for number in numbers]
        self.ends = [problem.returns[number] for number in numbers]
        self.values = [values[number] for number in numbers]
        self.places: dict[Any, list[int]] = defaultdict(list)
        for position, value in enumerate(self.values):
            self.places[value].append(position)

    def next(self, done: Done) -> tuple[int, list[int]]:
        """Return the earliest end of the remaining operations, and the places of those called by then."""
        candidates, end = open_operations(self.calls, self.ends, *done)
        return end, candidates

    def count(self, done: Done, value: Any) -> int:
        """Return how many of the remaining operations have this value."""
        low, window = done
        places = self.places.get(value, ())
        left = places[bisect_left(places, low) :]
        return sum(not window >> (position - low) & 1 for position in left) if window else len(left)

    def with_one(self, done: Done, place: int) -> Done:
        low, window = done
        return from_missing(low, window | 1 << (place - low))

    def is_done(self, done: Done) -> bool:
        return done[0] == len(self.calls)


class _Pairing:
    def __init__(self, problem: SearchProblem, limits: Limits) -> None:
        self.calls = problem.calls
        self.limits = limits
        prepared = [problem.steps.operations[kind] for kind in problem.steps.kinds]
        values = [value for _, value in prepared]
        rows: dict[str, list[int]] = defaultdict(list)
        for number in range(problem.definite):
            rows[prepared[number][0]].append(number)
        self.puts, self.takes, self.empties = (
            _OperationList(rows[f], problem, values) for f in ("put", "taken", "empty")
        )

        dequeue_counts = Counter(self.takes.values)
        unsure = []
        self.unended = []
        for number in sorted(range(problem.definite, len(prepared)), key=problem.calls.__getitem__):
            if prepared[number][0] == "take":
                self.unended.append(number)
            elif values[number] in dequeue_counts:
                unsure.append(number)
        self.unsure: dict[Any, list[tuple[int, int]]] = defaultdict(list)  # by value: (enqueue, its bit)
        for position, number in enumerate(unsure):
            self.unsure[values[number]].append((number, 1 << position))

        enqueue_counts = Counter(self.puts.values) + Counter(values[number] for number in unsure)
        self.alone = {value for value, count in dequeue_counts.items() if count == 1 and enqueue_counts[value] == 1}
        self.memo: set[tuple[Done, Done, Done, int, int]] = set()

    def run(self) -> WalkResult:
        start = _Configuration((0, 0), (0, 0), (0, 0), 0, 0, -NEVER, None)
        entered = 0
        stack = [start]
        best = -1
        furthest = start
        while stack:
            current: _Configuration | None = stack.pop()
            while current is not None:
                next_puts = self.puts.next(current.puts)
                next_takes = self.takes.next(current.takes)
                current = self._with_empties(current, min(next_puts[0], next_takes[0]))
                if current[:5] in self.memo:
                    break
                self.memo.add(current[:5])
                if self.takes.is_done(current.takes) and self.empties.is_done(current.empties):
                    return True, self._order(current.path, current.puts), [], "", entered

                done = sum(low + window.bit_count() for low, window in current[:3])
                if done > best:
                    best = done
                    furthest = current
                entered += 1
                reason = self.limits.reached(entered)
                if reason is not None:
                    return False, self._order(furthest.path), self._stuck(furthest), reason, entered
                successors = self._successors(current, next_puts, next_takes)
                stack += reversed(successors[1:])
                current = successors[0] if successors else None
        return False, self._order(furthest.path), self._stuck(furthest), "", entered

    def _with_empties(self, current: _Configuration, end: int) -> _Configuration:
        """Place every empty result that fits here. ``end`` is the earliest end of the other remaining operations."""
        if self.empties.is_done(current.empties):
            return current
        done = current.empties
        path = current.path
        while current.begun <= end and done[0] < len(self.empties.calls):
            first = done[0]
            if self.empties.calls[first] > min(end, self.empties.next(done)[0]):
                break
            path = (_NO_ENQUEUE, self.empties.numbers[first], path)
            done = self.empties.with_one(done, first)
        return current._replace(empties=done, path=path)

    def _stuck(self, current: _Configuration) -> list[int]:
        rows = ((self.takes, current.takes), (self.empties, current.empties))
        return [row.numbers[position] for row, done in rows for position in row.next(done)[1]]

    def _successors(
        self, current: _Configuration, next_puts: tuple[int, list[int]], next_takes: tuple[int, list[int]]
    ) -> list[_Configuration]:
        """Return the configurations that can be next, or a single one if no other can be better."""
        takes = self.takes
        no_empties_left = self.empties.is_done(current.empties)
        end, open_takes = next_takes
        before = end if no_empties_left else min(end, self.empties.next(current.empties)[0])
        end, puts = next_puts

        first_puts: dict[Any, int] = {}  # by value: the enqueue that ended first
        for position in puts:
            if self.puts.calls[position] <= before:
                known = first_puts.setdefault(self.puts.values[position], position)
                if self.puts.ends[position] < self.puts.ends[known]:
                    first_puts[self.puts.values[position]] = position

        put_before = min(before, end)
        limit = NEVER
        successors: list[_Configuration] = []
        choices: dict[Any, list[int]] = {}
        for take in open_takes:
            value = takes.values[take]
            if takes.calls[take] > before:
                break
            if value not in self.alone:
                choices.setdefault(value, []).append(take)
                continue
            successor = self._pair(current, take, first_puts, put_before)
            if successor is not None:
                if no_empties_left:
                    return [successor]
                successors, limit = [successor], takes.calls[take]  # later calls can wait
                break

        for dequeues in choices.values():
            pairs = (
                self._pair(current, take, first_puts, put_before)
                for take in self._best_dequeues(dequeues, quiet=no_empties_left)
            )
            successors += [successor for successor in pairs if successor is not None]
        if (
            first_puts
            and current.unended < len(self.unended)
            and self.calls[self.unended[current.unended]] <= min(before, limit)
        ):
            successors += self._use_indefinite_dequeue(current, first_puts)
        return successors

    def _best_dequeues(self, dequeues: list[int], *, quiet: bool) -> list[int]:
        """Return the first of one value's dequeues to end and, as long as empty results remain, earlier calls."""
        ends = self.takes.ends
        if quiet:
            return [min(dequeues, key=ends.__getitem__)]
        kept = dequeues[:1]
        for take in dequeues[1:]:
            if ends[take] < ends[kept[-1]]:
                kept.append(take)
        return kept

    def _use_indefinite_dequeue(self, current: _Configuration, first_puts: dict[Any, int]) -> list[_Configuration]:
        """Return the configuration in which the next unended dequeue takes the enqueue that blocks all others."""
        first = min(first_puts.values(), key=self.puts.ends.__getitem__)
        if self.puts.values[first] in self.alone or not self._has_spare_enqueue(current, self.puts.values[first]):
            return []
        unended = self.unended[current.unended]
        path = (self.puts.numbers[first], unended, current.path)
        puts = self.puts.with_one(current.puts, first)
        begun = max(current.begun, self.calls[unended])
        return [current._replace(puts=puts, unended=current.unended + 1, begun=begun, path=path)]

    def _has_spare_enqueue(self, current: _Configuration, value: Any) -> bool:
        """Whether more enqueues than dequeues of ``value`` remain."""
        unsure = sum(not current.unsure & bit for _, bit in self.unsure.get(value, ()))
        return self.puts.count(current.puts, value) + unsure > self.takes.count(current.takes, value)

    def _pair(
        self, current: _Configuration, take: int, first_puts: dict[Any, int], put_before: int
    ) -> _Configuration | None:
        """Return the configuration after this dequeue and its enqueue, or None if there is no such enqueue."""
        value = self.takes.values[take]
        puts = current.puts
        unsure = current.unsure
        put = first_puts.get(value)
        if put is not None:
            number = self.puts.numbers[put]
            puts = self.puts.with_one(puts, put)
        else:
            left = ((number, bit) for number, bit in self.unsure.get(value, ()) if not unsure & bit)
            number, bit = next(left, (_NO_ENQUEUE, 0))
            if number == _NO_ENQUEUE or self.calls[number] > put_before:
                return None
            unsure |= bit

        path = (number, self.takes.numbers[take], current.path)
        begun = max(current.begun, self.takes.calls[take])
        return _Configuration(
            puts, self.takes.with_one(current.takes, take), current.empties, current.unended, unsure, begun, path
        )

    def _order(self, path: Path, puts: Done | None = None) -> list[int]:
        """Return the linearization of these pairs and, if ``puts`` is given, of values that stay in the queue."""
        steps = []
        while path is not None:
            put, take, path = path
            steps.append((put, take))

        put_at = take_at = -NEVER
        timed: list[tuple[int, int, int]] = []  # (earliest time, position at that time, operation)
        for position, (put, take) in enumerate(reversed(steps)):
            if put == _NO_ENQUEUE:
                put_at = take_at = max(put_at, take_at, self.calls[take])
            else:
                put_at = max(put_at, self.calls[put])
                take_at = max(take_at, put_at, self.calls[take])
                timed.append((put_at, 2 * position, put))
            timed.append((take_at, 2 * position + 1, take))

        if puts is not None:
            low, window = puts
            left = [number for position, number in enumerate(self.puts.numbers[low:]) if not window >> position & 1]
            for position, number in enumerate(left, len(steps)):
                put_at = max(put_at, self.calls[number])
                timed.append((put_at, 2 * position, number))
        return [number for _, _, number in sorted(timed)]
