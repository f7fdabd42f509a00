"""Search for a linearization of an object that holds one value, such as a register or a lock.

Models describe their operations as effects on that value. Five rules use this to prune most of Wing and Gong's search
(``search.py``). They do not change the verdict.

- *Bounds.* If only one operation can have written a value that others needed, the value was there once, without
  interruption. This operation then came before those that needed the value, and every other change came before it or
  after all of them. Each such fact moves the earliest or latest time of an operation. A few rounds compute the
  consequences. (Gibbons and Korach's zones, ``zones.py``, are the case that this decides completely.)
- *Dead ends.* The value is not replaced while a remaining operation needs it and no other can restore it in time.
- *Need.* An operation that is possible at any value, such as a write, is tried only if another operation needs its
  result, or if it is the next one that must happen.
- *Overwritten.* A write can be placed directly before an earlier write of the order, if it had been called by then. It
  is overwritten at once, so the value stays the same. ``since`` is the latest call time for which this holds.
- *Equal effects.* Of operations with equal effects, the first to return is placed first. Operations that can be placed
  as overwritten form a separate group.

Each rule is proved by exchange: in a linearization that breaks the rule, one operation can be moved past others that it
does not affect, and the result follows the rule. All values that no operation needs count as one value.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any

import numpy as np

from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.model import NOT, SAME, Effect
from raftmon.driver.checkers.linearizability.problem import SearchProblem
from raftmon.driver.checkers.linearizability.walk import VisitedSet, WalkResult, from_missing
from raftmon.driver.histories.history import NEVER, Integers

_ROUNDS = 3


def shrink_bounds(
    earliest: Integers,
    latest: Integers,
    changes: Sequence[int],
    once: Mapping[int, Sequence[int]],
    first: Sequence[int],
) -> int | None:
    """Narrow the times ``earliest`` and ``latest`` (by operation), and return an operation without a possible time.

    Returns None if there is no such operation. ``changes`` are operations that certainly happened and replace the
    value. ``once`` maps the only operation that can have written a value to those that needed it. ``first`` are the
    operations that needed the initial value, if no operation can have restored it.
    """
    writers = np.array([*once], np.int64)
    readers = np.array([reader for group in once.values() for reader in group], np.int64)
    counts = list(map(len, once.values()))
    starts = np.cumsum([0, *counts])[:-1]  # the index of each writer's first reader
    replacing = np.array(changes, np.int64)
    initial_readers = np.array(first, np.int64)

    for _ in range(_ROUNDS):
        before = earliest.copy(), latest.copy()
        begins = earliest[replacing]
        ends = latest[replacing]
        latest[initial_readers] = np.minimum(latest[initial_readers], ends.min(initial=NEVER))
        if len(writers):
            # A writer comes after every change that ended before its value was needed. Its readers come before every
            # change that began after the value had to be there.
            by_end = np.argsort(ends)
            by_begin = np.argsort(begins)
            begun = np.maximum.accumulate([_LONG_AGO, *begins[by_end]])
            ended = np.minimum.accumulate([NEVER, *ends[by_begin][::-1]])[::-1]
            needed = np.maximum.reduceat(earliest[readers], starts)
            earliest[writers] = np.maximum(earliest[writers], begun[np.searchsorted(ends[by_end], needed)])
            latest[writers] = np.minimum(latest[writers], np.minimum.reduceat(latest[readers], starts))
            replaced_by = ended[np.searchsorted(begins[by_begin], latest[writers], "right")]
            earliest[readers] = np.maximum(earliest[readers], np.repeat(earliest[writers], counts))
            latest[readers] = np.minimum(latest[readers], np.repeat(replaced_by, counts))
        if np.array_equal(before, (earliest, latest)):
            break
    return next(iter(np.flatnonzero(earliest > latest).tolist()), None)


_NOT, _SAME, _LOST = -1, -2, 0  # replace a value's number; values that no operation needs are _LOST
_LONG_AGO = -NEVER
Path = tuple[int, bool, Any] | None  # (operation, whether it was overwritten at once, path before it)
Configuration = tuple[int, int, int, int, int, Path]  # low, window, used, value, since, path


def guided_walk(problem: SearchProblem, effects: Sequence[Effect], initial: Hashable, limits: Limits) -> WalkResult:
    """See ``walk``. ``effects`` are those of the problem's operations, ``initial`` is the initial value."""
    return _GuidedWalker(problem, effects, initial, limits).run()


@dataclass(slots=True, eq=False)
class _Kind:
    """Operations with equal effects. ``needs`` are the values of ``changes`` at which they are possible."""

    number: int
    changes: dict[int, int]
    otherwise: int
    needs: tuple[int, ...]
    observes: bool
    total: bool  # possible at any value
    overwrites: bool  # the new value does not depend on the old one
    minds: bool  # possible at any value except some

    @property
    def results(self) -> set[int]:
        return {*self.changes.values(), self.otherwise} - {_NOT, _SAME}

    def after(self, value: int) -> int:
        """Return the value after the operation, or _NOT if it is impossible."""
        result = self.changes.get(value, self.otherwise)
        return value if result == _SAME else result


def _classify_effects(effects: Sequence[Effect], initial: Hashable) -> tuple[int, list[_Kind]]:
    """Number the values. Return the number of the initial value, and the kind of each effect."""
    numbers: dict[Any, int] = {NOT: _NOT, SAME: _SAME}
    for effect in effects:
        for value in effect.changes:
            if value not in numbers:
                numbers[value] = len(numbers) - 1

    known: dict[Hashable, _Kind] = {}
    kinds = []
    for effect in effects:
        changes = {numbers[value]: numbers.get(after, _LOST) for value, after in effect.changes.items()}
        otherwise = numbers.get(effect.otherwise, _LOST)
        signature = (tuple(changes.items()), otherwise)
        kind = known.get(signature)
        if kind is None:
            results = changes.values()
            kind = known[signature] = _Kind(
                len(known),
                changes,
                otherwise,
                needs=tuple(value for value, after in changes.items() if after != _NOT),
                observes=otherwise < 0 and all(after in (_NOT, _SAME, value) for value, after in changes.items()),
                total=otherwise != _NOT and _NOT not in results,
                overwrites=otherwise >= 0 and all(after == otherwise for after in results),
                minds=otherwise != _NOT and _NOT in results,
            )
        kinds.append(kind)
    return numbers.get(initial, _LOST), kinds


class _IndefiniteOperations:
    """Indefinite operations. Those of a kind have adjacent bits in ``used``, and are used in order of their calls."""

    def __init__(
        self, kinds: Sequence[_Kind], definite: int, earliest: Sequence[int], last_need: dict[int, int]
    ) -> None:
        members: dict[int, list[int]] = defaultdict(list)
        self.kinds = {kinds[n].number: kinds[n] for n in range(definite, len(kinds)) if not kinds[n].observes}
        for number in sorted(range(definite, len(kinds)), key=earliest.__getitem__):
            if kinds[number].number in self.kinds:
                members[kinds[number].number].append(number)
        self._earliest = earliest
        self._members = members

        self._bit_field: dict[int, tuple[int, int]] = {}
        shift = 0
        for kind, numbers in members.items():
            self._bit_field[kind] = shift, (1 << len(numbers)) - 1
            shift += len(numbers)

        self.bringing = defaultdict[int, list[int]](list)
        self.leaving = defaultdict[int, list[int]](list)
        for kind in members:
            for value in self.kinds[kind].results:
                self.bringing[value].append(kind)
            for value in self.kinds[kind].needs:
                self.leaving[value].append(kind)

        writes = [kind for kind in members if self.kinds[kind].otherwise >= 0]
        once = {kind for kind in writes if self.kinds[kind].otherwise in last_need}
        self._often = [kind for kind in writes if kind not in once]
        self._once = sorted(once, key=lambda kind: earliest[members[kind][0]])
        self._once_earliest = [earliest[members[kind][0]] for kind in self._once]
        self._once_needed = list(accumulate((last_need[self.kinds[kind].otherwise] for kind in self._once), max))

    def next(self, kind: int, used: int, latest: int) -> tuple[int, int] | None:
        """Return the next operation of a kind that can have happened by ``latest``, and the new ``used``, or None."""
        shift, mask = self._bit_field[kind]
        numbers = self._members[kind]
        count = (used >> shift & mask).bit_count()
        if count == len(numbers) or self._earliest[numbers[count]] > latest:
            return None
        return numbers[count], used | 1 << (shift + count)

    def writes(self, low: int, latest: int) -> Iterator[int]:
        """Yield the kinds that replace any value, except those whose own value is not needed any more."""
        yield from self._often
        for position in range(bisect_right(self._once_earliest, latest) - 1, -1, -1):
            if self._once_needed[position] < low:
                return
            yield self._once[position]


class _GuidedWalker:
    def __init__(self, problem: SearchProblem, effects: Sequence[Effect], initial: Hashable, limits: Limits) -> None:
        self.definite = problem.definite
        self.limits = limits
        self.calls = problem.calls
        self.initial, self.kinds = _classify_effects(effects, initial)
        self.needers: dict[int, list[int]] = defaultdict(list)  # definite operations that need exactly this value
        self.bringers: dict[int, list[int]] = defaultdict(list)
        for number, kind in enumerate(self.kinds):
            if number < self.definite and len(kind.needs) == 1 and kind.otherwise == _NOT:
                self.needers[kind.needs[0]].append(number)
            if not kind.observes:
                for value in kind.results:
                    self.bringers[value].append(number)

        once = {  # values that only one operation can have written
            value: needers
            for value, needers in self.needers.items()
            if len(self.bringers[value]) == 1 and value != self.initial
        }
        certain_changes = [
            n for n in range(self.definite) if not self.kinds[n].observes and self.kinds[n].otherwise != _SAME
        ]
        readers_of_writer = {self.bringers[value][0]: needers for value, needers in once.items()}
        initial_readers = [] if self.bringers[self.initial] else self.needers[self.initial]
        earliest = np.array(problem.calls, np.int64)
        latest = np.array(problem.returns + [NEVER] * (len(problem.calls) - problem.definite), np.int64)
        conflict = shrink_bounds(earliest, latest, certain_changes, readers_of_writer, initial_readers)
        self.earliest = earliest.tolist()
        self.latest = latest.tolist()
        self.impossible = (
            readers_of_writer[conflict][0] if conflict is not None and conflict >= self.definite else conflict
        )

        last_need = {value: needers[-1] for value, needers in once.items()}
        self.optional = _IndefiniteOperations(self.kinds, self.definite, self.earliest, last_need)
        self.seen = VisitedSet()

    def run(self) -> WalkResult:
        if self.impossible is not None:
            return False, [], [self.impossible], "", 0

        entered = 0
        best = -1
        best_path = None
        best_next: list[int] = []
        stack: list[Configuration] = [(0, 0, 0, self.initial, _LONG_AGO, None)]
        while stack:
            low, window, used, value, since, path = stack.pop()
            low, window, path, candidates, blocking = self._place_observations(low, window, value, path)
            done = low + window.bit_count()
            if done > best:
                best = done
                best_path = path
                best_next = candidates
            if low == self.definite:
                return True, self._order(path), [], "", entered
            if self.seen.before((low, window, value), used, since):
                continue
            entered += 1
            reason = self.limits.reached(entered)
            if reason is not None:
                return False, self._order(best_path), best_next, reason, entered
            stack += self._branches((low, window, used, value, since, path), candidates, blocking)
        return False, self._order(best_path), best_next, "", entered

    def _place_observations(
        self, low: int, window: int, value: int, path: Path
    ) -> tuple[int, int, Path, list[int], int]:
        """Place every legal observation. Also return what can be next, and the operation that must end first."""
        calls = self.calls
        latest = self.latest
        earliest = self.earliest
        kinds = self.kinds
        total = self.definite
        while True:
            candidates = []
            end = NEVER
            blocking = -1
            number = low
            bits = window
            while number < total and calls[number] <= end:
                if not bits & 1:
                    candidates.append(number)
                    if latest[number] < end or blocking < 0:
                        end = latest[number]
                        blocking = number
                bits >>= 1
                number += 1
            candidates = [operation for operation in candidates if earliest[operation] <= end]

            absorbed = False
            for operation in candidates:
                kind = kinds[operation]
                if kind.observes and kind.after(value) != _NOT:
                    window |= 1 << (operation - low)
                    path = (operation, False, path)
                    absorbed = True
            if not absorbed:
                return low, window, path, candidates, blocking
            low, window = from_missing(low, window)

    def _branches(self, configuration: Configuration, candidates: list[int], blocking: int) -> list[Configuration]:
        """Return the configurations to try next, the best one last."""
        low, window, used, value, since, path = configuration
        kinds = self.kinds
        latest = self.latest
        end = latest[blocking]
        needed, needs_change = self._needed_values(candidates, used, end)
        leaving = self._can_replace(candidates, used, value, end)

        ranked: list[tuple[int, int, Configuration]] = []
        seen: set[tuple[int, bool]] = set()
        for number in sorted(candidates, key=latest.__getitem__):
            kind = kinds[number]
            after = kind.after(value)
            if kind.observes or after == _NOT:
                continue
            further = from_missing(low, window | 1 << (number - low))
            wanted = leaving if after == value else after in needed or needs_change
            can_be_overwritten = kind.total and self.earliest[number] <= since
            if number == blocking and can_be_overwritten:
                branch = (*further, used, value, since, (number, True, path))
                ranked.append((1 if wanted else 0, latest[number], branch))
            if (kind.number, can_be_overwritten) in seen or (kind.total and number != blocking and not wanted):
                continue
            seen.add((kind.number, can_be_overwritten))
            if after != value and self._is_dead_end(*further, used, value):
                continue
            branch = (*further, used, after, end if kind.overwrites else since, (number, False, path))
            ranked.append((0 if wanted or not kind.total else 2, latest[number], branch))

        rewrite_helps = leaving and since < end  # writing the current value again lets other writes be overwritten
        for kind_number in self._useful_kinds(needed, needs_change, value, low, end):
            kind = self.optional.kinds[kind_number]
            more_used = self.optional.next(kind_number, used, end)
            after = kind.after(value)
            if (kind_number, False) in seen or more_used is None or after == _NOT:
                continue
            if after == value and not (rewrite_helps and kind.overwrites):
                continue
            if after == value or not self._is_dead_end(low, window, more_used[1], value):
                since_now = end if kind.overwrites else since
                branch = (low, window, more_used[1], after, since_now, (more_used[0], False, path))
                ranked.append((3, kind_number, branch))

        ranked.sort(key=lambda entry: entry[:2], reverse=True)
        return [branch for _, _, branch in ranked]

    def _needed_values(self, candidates: list[int], used: int, end: int) -> tuple[set[int], bool]:
        """Return the needed values, and whether an operation needs any value except the current one."""
        needed: set[int] = set()
        needs_change = False
        for operation in candidates:
            kind = self.kinds[operation]
            needed.update(kind.needs)
            needs_change |= kind.minds

        waiting = list(needed) if self.optional.kinds else []
        while waiting:
            for number in self.optional.bringing.get(waiting.pop(), ()):
                new_values = [value for value in self.optional.kinds[number].needs if value not in needed]
                if new_values and self.optional.next(number, used, end) is not None:
                    needed.update(new_values)
                    waiting += new_values
        return needed, needs_change

    def _can_replace(self, candidates: list[int], used: int, value: int, end: int) -> bool:
        """Whether an operation that needs ``value`` can replace it now, perhaps after a write of the same value."""
        if any(value in self.kinds[operation].needs and not self.kinds[operation].observes for operation in candidates):
            return True
        return any(self.optional.next(kind, used, end) is not None for kind in self.optional.leaving.get(value, ()))

    def _useful_kinds(self, needed: set[int], needs_change: bool, value: int, low: int, end: int) -> dict[int, None]:
        """Return indefinite kinds worth trying: they write a needed value or, if ``needs_change``, replace any."""
        optional = self.optional
        if not optional.kinds:
            return {}
        kinds = dict.fromkeys(kind for needed_value in needed for kind in optional.bringing.get(needed_value, ()))
        if needs_change:
            kinds.update(dict.fromkeys(optional.leaving.get(value, ())))
            kinds.update(dict.fromkeys(optional.writes(low, end)))
        return kinds

    def _is_dead_end(self, low: int, window: int, used: int, value: int) -> bool:
        """Whether a remaining operation needs ``value``, which was just replaced, and none can restore it in time."""
        calls = self.calls
        latest = self.latest
        needers = self.needers.get(value)
        if not needers or needers[-1] < low:
            return False

        end = NEVER
        for position in range(bisect_left(needers, low), len(needers)):
            operation = needers[position]
            if calls[operation] > end:
                break
            if not window >> (operation - low) & 1:
                end = min(end, latest[operation])
        if end == NEVER:
            return False

        bringers = self.bringers[value]
        for position in range(bisect_left(bringers, low), len(bringers)):
            operation = bringers[position]
            if operation >= self.definite or calls[operation] > end:
                break
            if not window >> (operation - low) & 1:
                return False
        return all(self.optional.next(kind, used, end) is None for kind in self.optional.bringing.get(value, ()))

    def _order(self, path: Path) -> list[int]:
        """Return the operations along a path. Those overwritten at once come directly before the write that did it."""
        steps = []
        while path is not None:
            number, at_once, path = path
            steps.append((number, at_once))

        groups: list[tuple[list[int], list[int]]] = [([], [])]
        for number, at_once in reversed(steps):
            if at_once:
                groups[-1][0].append(number)
                continue
            if self.kinds[number].overwrites:
                groups.append(([], []))
            groups[-1][1].append(number)
        return [number for overwritten, rest in groups for number in (*overwritten, *rest)]
