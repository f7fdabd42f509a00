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
from raftmon.driver.checkers.linearizability.walk import Walked, from_missing, open_operations
from raftmon.driver.histories.history import NEVER

_NOBODY = -1
Done = tuple[int, int]  # of a row: the first missing operation, and a bit for each later one
Path = tuple[int, int, Any] | None  # (enqueue, its dequeue, path before it); an empty result has _NOBODY as its enqueue


class _At(NamedTuple):
    """A configuration. ``unended`` counts the indefinite dequeues used, ``unsure`` is a bit set of such enqueues."""

    puts: Done
    takes: Done
    empties: Done
    unended: int
    unsure: int
    begun: int  # latest call time of the dequeues placed so far
    path: Path


def fifo_walk(problem: SearchProblem, limits: Limits) -> Walked:
    """See ``walk``. The prepared operations are (put, taken, take or empty; value)."""
    return _Pairing(problem, limits).run()


class _Row:
    """Definite operations of one kind in order of their calls."""

    def __init__(self, numbers: Sequence[int], problem: SearchProblem, values: Sequence[Any]) -> None:
        self.numbers = numbers
        self.calls = [problem.calls[number] for number in numbers]
        self.ends = [problem.returns[number] for number in numbers]
        self.values = [values[number] for number in numbers]
        self.places: dict[Any, list[int]] = defaultdict(list)
        for place, value in enumerate(self.values):
            self.places[value].append(place)

    def next(self, done: Done) -> tuple[int, list[int]]:
        """Return the earliest end of the remaining operations, and the places of those called by then."""
        found, end = open_operations(self.calls, self.ends, *done)
        return end, found

    def count(self, done: Done, value: Any) -> int:
        low, window = done
        places = self.places.get(value, ())
        left = places[bisect_left(places, low) :]
        return sum(not window >> (place - low) & 1 for place in left) if window else len(left)

    def with_one(self, done: Done, place: int) -> Done:
        low, window = done
        return from_missing(low, window | 1 << (place - low))

    def is_done(self, done: Done) -> bool:
        return done[0] == len(self.calls)


class _Pairing:
    def __init__(self, problem: SearchProblem, limits: Limits) -> None:
        self.calls, self.limits = problem.calls, limits
        prepared = [problem.steps.operations[kind] for kind in problem.steps.kinds]
        values = [value for _, value in prepared]
        rows: dict[str, list[int]] = defaultdict(list)
        for number in range(problem.definite):
            rows[prepared[number][0]].append(number)
        self.puts, self.takes, self.empties = (_Row(rows[f], problem, values) for f in ("put", "taken", "empty"))
        wanted = Counter(self.takes.values)
        unsure = []
        self.unended = []
        for number in sorted(range(problem.definite, len(prepared)), key=problem.calls.__getitem__):
            if prepared[number][0] == "take":
                self.unended.append(number)
            elif values[number] in wanted:
                unsure.append(number)
        self.unsure: dict[Any, list[tuple[int, int]]] = defaultdict(list)  # by value: (enqueue, its bit)
        for place, number in enumerate(unsure):
            self.unsure[values[number]].append((number, 1 << place))
        there = Counter(self.puts.values) + Counter(values[number] for number in unsure)
        self.alone = {value for value, count in wanted.items() if count == 1 and there[value] == 1}
        self.memo: set[tuple[Done, Done, Done, int, int]] = set()

    def run(self) -> Walked:
        start = _At((0, 0), (0, 0), (0, 0), 0, 0, -NEVER, None)
        entered, stack, best, furthest = 0, [start], -1, start
        while stack:
            at: _At | None = stack.pop()
            while at is not None:
                next_puts, next_takes = self.puts.next(at.puts), self.takes.next(at.takes)
                at = self._with_empties(at, min(next_puts[0], next_takes[0]))
                if at[:5] in self.memo:
                    break
                self.memo.add(at[:5])
                if self.takes.is_done(at.takes) and self.empties.is_done(at.empties):
                    return True, self._order(at.path, at.puts), [], "", entered
                done = sum(low + window.bit_count() for low, window in at[:3])
                if done > best:
                    best, furthest = done, at
                entered += 1
                reason = self.limits.reached(entered)
                if reason is not None:
                    return False, self._order(furthest.path), self._stuck(furthest), reason, entered
                further = self._further(at, next_puts, next_takes)
                stack += reversed(further[1:])
                at = further[0] if further else None
        return False, self._order(furthest.path), self._stuck(furthest), "", entered

    def _with_empties(self, at: _At, end: int) -> _At:
        """Place every empty result that fits here. ``end`` is the earliest end of the other remaining operations."""
        if self.empties.is_done(at.empties):
            return at
        done, path = at.empties, at.path
        while at.begun <= end and done[0] < len(self.empties.calls):
            first = done[0]
            if self.empties.calls[first] > min(end, self.empties.next(done)[0]):
                break
            path, done = (_NOBODY, self.empties.numbers[first], path), self.empties.with_one(done, first)
        return at._replace(empties=done, path=path)

    def _stuck(self, at: _At) -> list[int]:
        rows = ((self.takes, at.takes), (self.empties, at.empties))
        return [row.numbers[place] for row, done in rows for place in row.next(done)[1]]

    def _further(self, at: _At, next_puts: tuple[int, list[int]], next_takes: tuple[int, list[int]]) -> list[_At]:
        """Return the configurations that can be next, or a single one if no other can be better."""
        takes, quiet = self.takes, self.empties.is_done(at.empties)
        end, left = next_takes
        before = end if quiet else min(end, self.empties.next(at.empties)[0])
        end, puts = next_puts
        there: dict[Any, int] = {}  # by value: the enqueue that ended first
        for place in puts:
            if self.puts.calls[place] <= before:
                known = there.setdefault(self.puts.values[place], place)
                if self.puts.ends[place] < self.puts.ends[known]:
                    there[self.puts.values[place]] = place
        put_before, limit = min(before, end), NEVER
        found: list[_At] = []
        choices: dict[Any, list[int]] = {}
        for take in left:
            value = takes.values[take]
            if takes.calls[take] > before:
                break
            if value not in self.alone:
                choices.setdefault(value, []).append(take)
                continue
            more = self._pair(at, take, there, put_before)
            if more is not None:
                if quiet:
                    return [more]
                found, limit = [more], takes.calls[take]  # later calls can wait
                break
        for some in choices.values():
            pairs = (self._pair(at, take, there, put_before) for take in self._best(some, quiet=quiet))
            found += [more for more in pairs if more is not None]
        if there and at.unended < len(self.unended) and self.calls[self.unended[at.unended]] <= min(before, limit):
            found += self._unended(at, there)
        return found

    def _best(self, some: list[int], *, quiet: bool) -> list[int]:
        """Return the first of one value's dequeues to end and, as long as empty results remain, earlier calls."""
        ends = self.takes.ends
        if quiet:
            return [min(some, key=ends.__getitem__)]
        kept = some[:1]
        for take in some[1:]:
            if ends[take] < ends[kept[-1]]:
                kept.append(take)
        return kept

    def _unended(self, at: _At, there: dict[Any, int]) -> list[_At]:
        """Return the configuration in which the next unended dequeue takes the enqueue that blocks all others."""
        first = min(there.values(), key=self.puts.ends.__getitem__)
        if self.puts.values[first] in self.alone or not self._spare(at, self.puts.values[first]):
            return []
        unended = self.unended[at.unended]
        path = (self.puts.numbers[first], unended, at.path)
        puts, begun = self.puts.with_one(at.puts, first), max(at.begun, self.calls[unended])
        return [at._replace(puts=puts, unended=at.unended + 1, begun=begun, path=path)]

    def _spare(self, at: _At, value: Any) -> bool:
        """Whether more enqueues than dequeues of ``value`` remain."""
        unsure = sum(not at.unsure & bit for _, bit in self.unsure.get(value, ()))
        return self.puts.count(at.puts, value) + unsure > self.takes.count(at.takes, value)

    def _pair(self, at: _At, take: int, there: dict[Any, int], put_before: int) -> _At | None:
        """Return the configuration after this dequeue and its enqueue, or None if there is no such enqueue."""
        value, puts, unsure = self.takes.values[take], at.puts, at.unsure
        put = there.get(value)
        if put is not None:
            number, puts = self.puts.numbers[put], self.puts.with_one(puts, put)
        else:
            left = ((number, bit) for number, bit in self.unsure.get(value, ()) if not unsure & bit)
            number, bit = next(left, (_NOBODY, 0))
            if number == _NOBODY or self.calls[number] > put_before:
                return None
            unsure |= bit
        path = (number, self.takes.numbers[take], at.path)
        begun = max(at.begun, self.takes.calls[take])
        return _At(puts, self.takes.with_one(at.takes, take), at.empties, at.unended, unsure, begun, path)

    def _order(self, path: Path, puts: Done | None = None) -> list[int]:
        """Return the linearization of these pairs and, if ``puts`` is given, of values that stay in the queue."""
        steps = []
        while path is not None:
            put, take, path = path
            steps.append((put, take))
        put_at = take_at = -NEVER
        timed: list[tuple[int, int, int]] = []  # (earliest time, position at that time, operation)
        for place, (put, take) in enumerate(reversed(steps)):
            if put == _NOBODY:
                put_at = take_at = max(put_at, take_at, self.calls[take])
            else:
                put_at = max(put_at, self.calls[put])
                take_at = max(take_at, put_at, self.calls[take])
                timed.append((put_at, 2 * place, put))
            timed.append((take_at, 2 * place + 1, take))
        if puts is not None:
            low, window = puts
            left = [number for place, number in enumerate(self.puts.numbers[low:]) if not window >> place & 1]
            for place, number in enumerate(left, len(steps)):
                put_at = max(put_at, self.calls[number])
                timed.append((put_at, 2 * place, number))
        return [number for _, _, number in sorted(timed)]
