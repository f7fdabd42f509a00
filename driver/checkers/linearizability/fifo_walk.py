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
from raftmon.driver.checkers.linearizability.walk import WalkResult
from raftmon.driver.checkers.linearizability.windows import from_missing, open_operations
from raftmon.driver.histories.history import NEVER

_NO_ENQUEUE = -1
Done = tuple[int, int]  # of a row: the first missing operation, and a bit for each later one
Path = (
    tuple[int, int, Any] | None
)  # (enqueue, its dequeue, path before it); an empty result has _NO_ENQUEUE as its enqueue


class _Configuration(NamedTuple):
    """The operations placed so far. Indefinite dequeues are counted, and indefinite enqueues are a bit set."""

    puts: Done
    takes: Done
    empties: Done
    indefinite_takes_used: int
    indefinite_puts_used: int
    last_take_call: int  # latest call time of the dequeues placed so far
    path: Path


def fifo_walk(problem: SearchProblem, limits: Limits) -> WalkResult:
    """See ``walk.py``. The prepared operations are (put, taken, take or empty; value)."""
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
        """Return how many of the remaining operations have this value.

        All operations before ``low`` are done. Bit i of ``window`` is set if operation ``low + i`` is done, too.
        """
        low, window = done
        places = self.places.get(value, ())
        left = places[bisect_left(places, low) :]
        return sum(not window >> (position - low) & 1 for position in left) if window else len(left)

    def mark_done(self, done: Done, place: int) -> Done:
        low, window = done
        return from_missing(low, window | 1 << (place - low))

    def is_done(self, done: Done) -> bool:
        return done[0] == len(self.calls)


class _Pairing:
    def __init__(self, problem: SearchProblem, limits: Limits) -> None:
        """Sort a queue's operations into enqueues, dequeues with a value, empty results, and indefinite ones."""
        self.calls = problem.calls
        self.limits = limits
        prepared = [problem.steps.operations[kind] for kind in problem.steps.kinds]
        values = [value for _, value in prepared]
        rows: dict[str, list[int]] = defaultdict(list)
        for number in range(problem.definite):
            rows[prepared[number][0]].append(number)
        self.puts = _OperationList(rows["put"], problem, values)
        self.takes = _OperationList(rows["taken"], problem, values)
        self.empties = _OperationList(rows["empty"], problem, values)

        # An indefinite enqueue matters only if its value was dequeued.
        dequeue_counts = Counter(self.takes.values)
        indefinite_puts = []
        self.indefinite_takes = []
        for number in sorted(range(problem.definite, len(prepared)), key=problem.calls.__getitem__):
            if prepared[number][0] == "take":
                self.indefinite_takes.append(number)
            elif values[number] in dequeue_counts:
                indefinite_puts.append(number)
        self.indefinite_puts: dict[Any, list[tuple[int, int]]] = defaultdict(list)  # by value: (enqueue, its bit)
        for position, number in enumerate(indefinite_puts):
            self.indefinite_puts[values[number]].append((number, 1 << position))

        enqueue_counts = Counter(self.puts.values) + Counter(values[number] for number in indefinite_puts)
        self.unique_values = {
            value for value, count in dequeue_counts.items() if count == 1 and enqueue_counts[value] == 1
        }
        self.visited: set[tuple[Done, Done, Done, int, int]] = set()

    def run(self) -> WalkResult:
        """Search depth-first for an order of pairs (enqueue, dequeue) that covers all dequeues and empty results.

        Return (whether there is one, the longest order found, the operations that could not follow it, why the search
        was given up or "", the number of configurations entered).
        """
        start = _Configuration(
            puts=(0, 0),
            takes=(0, 0),
            empties=(0, 0),
            indefinite_takes_used=0,
            indefinite_puts_used=0,
            last_take_call=-NEVER,
            path=None,
        )
        entered = 0
        stack = [start]
        best = -1
        furthest = start
        while stack:
            current: _Configuration | None = stack.pop()
            while current is not None:
                next_puts = self.puts.next(current.puts)
                next_takes = self.takes.next(current.takes)
                earliest_end = min(next_puts[0], next_takes[0])
                current = self._with_empties(current, earliest_end)
                identity = (
                    current.puts,
                    current.takes,
                    current.empties,
                    current.indefinite_takes_used,
                    current.indefinite_puts_used,
                )
                if identity in self.visited:
                    break
                self.visited.add(identity)
                if self.takes.is_done(current.takes) and self.empties.is_done(current.empties):
                    return True, self._order(current.path, current.puts), [], "", entered

                # Remember the configuration with the most operations placed, to report where the search got stuck.
                done = sum(low + window.bit_count() for low, window in (current.puts, current.takes, current.empties))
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
        """Append the dequeues that found the queue empty to the order, as far as real time allows them to be next.

        ``end`` is the earliest end of the other remaining operations. Nothing that was called later can precede those.
        """
        if self.empties.is_done(current.empties):
            return current
        done = current.empties
        path = current.path
        while current.last_take_call <= end and not self.empties.is_done(done):
            first, _ = done  # the first remaining one
            earliest_empty_end, _ = self.empties.next(done)
            if self.empties.calls[first] > min(end, earliest_empty_end):
                break
            path = (_NO_ENQUEUE, self.empties.numbers[first], path)
            done = self.empties.mark_done(done, first)
        return current._replace(empties=done, path=path)

    def _stuck(self, current: _Configuration) -> list[int]:
        rows = ((self.takes, current.takes), (self.empties, current.empties))
        return [row.numbers[position] for row, done in rows for position in row.next(done)[1]]

    def _successors(
        self, current: _Configuration, next_puts: tuple[int, list[int]], next_takes: tuple[int, list[int]]
    ) -> list[_Configuration]:
        """Return the configurations after each pair (enqueue, dequeue) that can be next, or a single one if it is best.

        ``next_puts`` and ``next_takes`` each have the earliest end of the remaining operations, and those called by
        then.
        """
        takes = self.takes
        no_empties_left = self.empties.is_done(current.empties)
        # Only operations that were called before any remaining dequeue ended can be next.
        deadline, open_takes = next_takes
        if not no_empties_left:
            earliest_empty_end, _ = self.empties.next(current.empties)
            deadline = min(deadline, earliest_empty_end)
        earliest_put_end, open_puts = next_puts
        first_puts = self._first_put_by_value(open_puts, deadline)
        put_before = min(deadline, earliest_put_end)

        last_useful_call = NEVER
        successors: list[_Configuration] = []
        dequeues_by_value: dict[Any, list[int]] = {}
        for take in open_takes:
            value = takes.values[take]
            if takes.calls[take] > deadline:
                break
            if value not in self.unique_values:
                dequeues_by_value.setdefault(value, []).append(take)
                continue
            # A unique value has only one possible pair, which is placed as soon as it fits.
            successor = self._pair(current, take, first_puts, put_before)
            if successor is not None:
                if no_empties_left:
                    return [successor]
                successors = [successor]
                last_useful_call = takes.calls[take]  # later calls can wait
                break

        for dequeues in dequeues_by_value.values():
            for take in self._best_dequeues(dequeues, no_empties_left=no_empties_left):
                successor = self._pair(current, take, first_puts, put_before)
                if successor is not None:
                    successors.append(successor)

        if first_puts and current.indefinite_takes_used < len(self.indefinite_takes):
            next_indefinite = self.indefinite_takes[current.indefinite_takes_used]
            if self.calls[next_indefinite] <= min(deadline, last_useful_call):
                successors += self._use_indefinite_dequeue(current, first_puts)
        return successors

    def _first_put_by_value(self, positions: list[int], deadline: int) -> dict[Any, int]:
        """Return for each value the enqueue that ends first, of those at ``positions`` called by ``deadline``."""
        puts = self.puts
        first_puts: dict[Any, int] = {}
        for position in positions:
            if puts.calls[position] <= deadline:
                value = puts.values[position]
                if value not in first_puts or puts.ends[position] < puts.ends[first_puts[value]]:
                    first_puts[value] = position
        return first_puts

    def _best_dequeues(self, dequeues: list[int], *, no_empties_left: bool) -> list[int]:
        """Return which dequeues of one value, given in order of call, are worth trying next.

        Usually it is the one that ends first. While empty results remain, an early call is an advantage, too, so only
        those are dropped that neither begin nor end earlier than another one.
        """
        ends = self.takes.ends
        if no_empties_left:
            return [min(dequeues, key=ends.__getitem__)]
        kept = dequeues[:1]
        for take in dequeues[1:]:
            if ends[take] < ends[kept[-1]]:
                kept.append(take)
        return kept

    def _use_indefinite_dequeue(self, current: _Configuration, first_puts: dict[Any, int]) -> list[_Configuration]:
        """Let the next dequeue of unknown outcome remove the value whose enqueue ends first, and so blocks the others.

        Return the resulting configuration, or none if a definite dequeue still needs that value.
        """
        first = min(first_puts.values(), key=self.puts.ends.__getitem__)
        if self.puts.values[first] in self.unique_values or not self._has_spare_enqueue(
            current, self.puts.values[first]
        ):
            return []
        dequeue = self.indefinite_takes[current.indefinite_takes_used]
        path = (self.puts.numbers[first], dequeue, current.path)
        puts = self.puts.mark_done(current.puts, first)
        begun = max(current.last_take_call, self.calls[dequeue])
        return [
            current._replace(
                puts=puts, indefinite_takes_used=current.indefinite_takes_used + 1, last_take_call=begun, path=path
            )
        ]

    def _has_spare_enqueue(self, current: _Configuration, value: Any) -> bool:
        """Whether more enqueues than dequeues of ``value`` remain."""
        unsure = sum(not current.indefinite_puts_used & bit for _, bit in self.indefinite_puts.get(value, ()))
        return self.puts.count(current.puts, value) + unsure > self.takes.count(current.takes, value)

    def _pair(
        self, current: _Configuration, take: int, first_puts: dict[Any, int], put_before: int
    ) -> _Configuration | None:
        """Return the configuration after this dequeue and its enqueue, or None if there is no such enqueue.

        A definite enqueue from ``first_puts`` is preferred. Otherwise the first unused indefinite one is taken, if it
        was called by ``put_before``.
        """
        value = self.takes.values[take]
        puts = current.puts
        unsure = current.indefinite_puts_used
        put = first_puts.get(value)
        if put is not None:
            enqueue = self.puts.numbers[put]
            puts = self.puts.mark_done(puts, put)
        else:
            unused = ((enqueue, bit) for enqueue, bit in self.indefinite_puts.get(value, ()) if not unsure & bit)
            enqueue, bit = next(unused, (_NO_ENQUEUE, 0))
            if enqueue == _NO_ENQUEUE or self.calls[enqueue] > put_before:
                return None
            unsure |= bit

        path = (enqueue, self.takes.numbers[take], current.path)
        begun = max(current.last_take_call, self.takes.calls[take])
        return _Configuration(
            puts,
            self.takes.mark_done(current.takes, take),
            current.empties,
            current.indefinite_takes_used,
            unsure,
            begun,
            path,
        )

    def _order(self, path: Path, puts: Done | None = None) -> list[int]:
        """Convert a path of pairs (enqueue, dequeue) to a linearization. With ``puts``, add the unpaired enqueues.

        Each operation gets the earliest time that keeps enqueues in order, dequeues in order, and each dequeue after
        its enqueue. The operations are then sorted by these times.
        """
        steps = []
        while path is not None:
            put, take, path = path
            steps.append((put, take))

        put_at = take_at = -NEVER
        timed: list[tuple[int, int, int]] = []  # (earliest time, position at that time, operation)
        for position, (put, take) in enumerate(reversed(steps)):
            if put == _NO_ENQUEUE:  # an empty result, which all later operations follow
                put_at = take_at = max(put_at, take_at, self.calls[take])
            else:
                put_at = max(put_at, self.calls[put])
                take_at = max(take_at, put_at, self.calls[take])
                timed.append((put_at, 2 * position, put))
            timed.append((take_at, 2 * position + 1, take))

        if puts is not None:
            low, window = puts  # all before low are paired, and those with a bit in window
            left = [number for position, number in enumerate(self.puts.numbers[low:]) if not window >> position & 1]
            for position, number in enumerate(left, len(steps)):
                put_at = max(put_at, self.calls[number])
                timed.append((put_at, 2 * position, number))
        return [number for _, _, number in sorted(timed)]
