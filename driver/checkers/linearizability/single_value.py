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
from raftmon.driver.checkers.linearizability.walk import WalkResult
from raftmon.driver.checkers.linearizability.windows import from_missing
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
        # The initial value is read before any change ends.
        latest[initial_readers] = np.minimum(latest[initial_readers], ends.min(initial=NEVER))
        if len(writers):
            # A writer comes after every change that ended before its value was last needed, and before its readers.
            by_end = np.argsort(ends)
            latest_begin_so_far = np.maximum.accumulate([_LONG_AGO, *begins[by_end]])
            last_needed = np.maximum.reduceat(earliest[readers], starts)
            changes_ended = np.searchsorted(ends[by_end], last_needed)
            earliest[writers] = np.maximum(earliest[writers], latest_begin_so_far[changes_ended])
            latest[writers] = np.minimum(latest[writers], np.minimum.reduceat(latest[readers], starts))

            # Readers come after their writer, and before every change that began after the value had to be there.
            by_begin = np.argsort(begins)
            earliest_end_from_here = np.minimum.accumulate([NEVER, *ends[by_begin][::-1]])[::-1]
            changes_begun = np.searchsorted(begins[by_begin], latest[writers], "right")
            replaced_by = earliest_end_from_here[changes_begun]
            earliest[readers] = np.maximum(earliest[readers], np.repeat(earliest[writers], counts))
            latest[readers] = np.minimum(latest[readers], np.repeat(replaced_by, counts))
        if np.array_equal(before, (earliest, latest)):
            break
    return next(iter(np.flatnonzero(earliest > latest).tolist()), None)


_IMPOSSIBLE, _UNCHANGED, _UNNEEDED = -1, -2, 0  # replace a value's number; the last is for all that no operation needs
_WANTED, _OVERWRITTEN, _UNWANTED, _INDEFINITE = range(4)  # priorities of branches, the best first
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
    always_possible: bool  # possible at any value
    overwrites: bool  # the new value does not depend on the old one
    excludes_values: bool  # possible at any value except some

    @classmethod
    def of(cls, number: int, changes: dict[int, int], otherwise: int) -> _Kind:
        """Derive the properties of an effect that maps old values by ``changes``, and all others to ``otherwise``."""
        results = changes.values()
        writes_by_default = otherwise not in (_IMPOSSIBLE, _UNCHANGED)
        keeps_listed_values = all(after in (_IMPOSSIBLE, _UNCHANGED, value) for value, after in changes.items())
        return cls(
            number,
            changes,
            otherwise,
            needs=tuple(value for value, after in changes.items() if after != _IMPOSSIBLE),
            observes=keeps_listed_values and not writes_by_default,
            always_possible=otherwise != _IMPOSSIBLE and _IMPOSSIBLE not in results,
            overwrites=writes_by_default and all(after == otherwise for after in results),
            excludes_values=otherwise != _IMPOSSIBLE and _IMPOSSIBLE in results,
        )

    @property
    def results(self) -> set[int]:
        return {*self.changes.values(), self.otherwise} - {_IMPOSSIBLE, _UNCHANGED}

    def after(self, value: int) -> int:
        """Return the value after the operation, or _IMPOSSIBLE if it is impossible."""
        result = self.changes.get(value, self.otherwise)
        return value if result == _UNCHANGED else result


def _classify_effects(effects: Sequence[Effect], initial: Hashable) -> tuple[int, list[_Kind]]:
    """Replace values by numbers, and let equal effects share one _Kind. Return the initial value's number, and those.

    Values that an operation tests for are numbered from 1. All other values are interchangeable, and share one number.
    """
    numbers: dict[Any, int] = {NOT: _IMPOSSIBLE, SAME: _UNCHANGED}
    for effect in effects:
        for value in effect.changes:
            if value not in numbers:
                numbers[value] = len(numbers) - 1

    known: dict[Hashable, _Kind] = {}
    kinds = []
    for effect in effects:
        changes = {numbers[value]: numbers.get(after, _UNNEEDED) for value, after in effect.changes.items()}
        otherwise = numbers.get(effect.otherwise, _UNNEEDED)
        signature = (tuple(changes.items()), otherwise)
        kind = known.get(signature)
        if kind is None:
            kind = known[signature] = _Kind.of(len(known), changes, otherwise)
        kinds.append(kind)
    return numbers.get(initial, _UNNEEDED), kinds


class _IndefiniteOperations:
    """Indefinite operations. Those of a kind have adjacent bits in ``used``, and are used in order of their calls."""

    def __init__(
        self, kinds: Sequence[_Kind], definite: int, earliest: Sequence[int], last_need: dict[int, int]
    ) -> None:
        """Index the changes of unknown outcome, which are the operations from number ``definite`` on, by their effect.

        ``earliest`` has each operation's earliest time. ``last_need`` maps each value with a single writer to the last
        operation that needs it.
        """
        members: dict[int, list[int]] = defaultdict(list)
        self.kinds = {kinds[n].number: kinds[n] for n in range(definite, len(kinds)) if not kinds[n].observes}
        for number in sorted(range(definite, len(kinds)), key=earliest.__getitem__):
            if kinds[number].number in self.kinds:
                members[kinds[number].number].append(number)
        self._earliest = earliest
        self._members = members

        # Each kind gets a (shift, mask) in the bit set of used operations, with one bit per member.
        self._bit_field: dict[int, tuple[int, int]] = {}
        shift = 0
        for kind, numbers in members.items():
            self._bit_field[kind] = shift, (1 << len(numbers)) - 1
            shift += len(numbers)

        # By value: the kinds that can write it, and those that need it in order to replace it.
        self.writing = defaultdict[int, list[int]](list)
        self.replacing = defaultdict[int, list[int]](list)
        for kind in members:
            for value in self.kinds[kind].results:
                self.writing[value].append(kind)
            for value in self.kinds[kind].needs:
                self.replacing[value].append(kind)

        # Writes of a value with a single writer are sorted by time, so that outdated ones can be skipped quickly.
        writes = [kind for kind in members if self.kinds[kind].otherwise >= 0]
        once = {kind for kind in writes if self.kinds[kind].otherwise in last_need}
        self._shared_writes = [kind for kind in writes if kind not in once]
        self._sole_writes = sorted(once, key=lambda kind: earliest[members[kind][0]])
        self._sole_write_times = [earliest[members[kind][0]] for kind in self._sole_writes]
        self._last_reader_so_far = list(
            accumulate((last_need[self.kinds[kind].otherwise] for kind in self._sole_writes), max)
        )

    def next(self, kind: int, used: int, latest: int) -> tuple[int, int] | None:
        """Return the next operation of a kind that can have happened by ``latest``, and the new ``used``, or None.

        ``used`` is a bit set, in which each kind has a field. Its operations are used in order, so their count is the
        index of the next one.
        """
        shift, mask = self._bit_field[kind]
        numbers = self._members[kind]
        count = (used >> shift & mask).bit_count()
        if count == len(numbers) or self._earliest[numbers[count]] > latest:
            return None
        return numbers[count], used | 1 << (shift + count)

    def writes(self, low: int, latest: int) -> Iterator[int]:
        """Yield the kinds of unconditional writes that are worth trying.

        The only write of a value is skipped if it begins after ``latest``. The scan ends where all readers are placed,
        that is, below the operation ``low``.
        """
        yield from self._shared_writes
        for position in range(bisect_right(self._sole_write_times, latest) - 1, -1, -1):
            if self._last_reader_so_far[position] < low:
                return
            yield self._sole_writes[position]


class _VisitedSet:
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


class _GuidedWalker:
    def __init__(self, problem: SearchProblem, effects: Sequence[Effect], initial: Hashable, limits: Limits) -> None:
        """Index which operations need and write each value, and narrow the times at which they can take effect."""
        self.definite = problem.definite
        self.limits = limits
        self.calls = problem.calls
        self.initial, self.kinds = _classify_effects(effects, initial)
        self.readers_of: dict[int, list[int]] = defaultdict(list)  # definite operations that need exactly this value
        self.writers_of: dict[int, list[int]] = defaultdict(list)
        for number, kind in enumerate(self.kinds):
            if number < self.definite and len(kind.needs) == 1 and kind.otherwise == _IMPOSSIBLE:
                self.readers_of[kind.needs[0]].append(number)
            if not kind.observes:
                for value in kind.results:
                    self.writers_of[value].append(number)

        once = {  # values that only one operation can have written
            value: needers
            for value, needers in self.readers_of.items()
            if len(self.writers_of[value]) == 1 and value != self.initial
        }
        self._narrow_times(problem, once)

        last_need = {value: needers[-1] for value, needers in once.items()}
        self.optional = _IndefiniteOperations(self.kinds, self.definite, self.earliest, last_need)
        self.seen = _VisitedSet()

    def _narrow_times(self, problem: SearchProblem, once: dict[int, list[int]]) -> None:
        """Set ``earliest`` and ``latest`` of each operation, and ``impossible`` if one is left without a time.

        ``once`` maps each value with a single writer to the operations that need it.
        """
        certain_changes = [
            n for n in range(self.definite) if not self.kinds[n].observes and self.kinds[n].otherwise != _UNCHANGED
        ]
        readers_of_writer = {self.writers_of[value][0]: needers for value, needers in once.items()}
        initial_readers = [] if self.writers_of[self.initial] else self.readers_of[self.initial]
        earliest = np.array(problem.calls, np.int64)
        latest = np.array(problem.returns + [NEVER] * (len(problem.calls) - problem.definite), np.int64)
        conflict = shrink_bounds(earliest, latest, certain_changes, readers_of_writer, initial_readers)
        self.earliest: list[int] = earliest.tolist()
        self.latest: list[int] = latest.tolist()

        if conflict is not None and conflict >= self.definite:
            conflict = readers_of_writer[conflict][0]  # an indefinite write is optional, so its reader is to blame
        self.impossible: int | None = conflict

    def run(self) -> WalkResult:
        """Search depth-first for an order of all definite operations.

        Return (whether there is one, the longest order found, the operations that could not follow it, why the search
        was given up or "", the number of configurations entered).
        """
        if self.impossible is not None:
            return False, [], [self.impossible], "", 0

        entered = 0
        best = -1
        best_path = None
        best_next: list[int] = []
        stack: list[Configuration] = [(0, 0, 0, self.initial, _LONG_AGO, None)]
        while stack:
            # Placed are all operations before ``low``, later ones with a bit in ``window``, and the indefinite ones in
            # ``used``. Writes called by ``since`` can still be hidden before the last write.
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
        """Append every read that can come next and accepts ``value``. Reads change nothing, so this needs no branching.

        All operations before ``low`` are placed, and ``low + i`` if bit i of ``window`` is set. Return the new ``low``,
        ``window`` and ``path``, the operations that can be next, and the one that must end first.
        """
        calls = self.calls
        latest = self.latest
        earliest = self.earliest
        kinds = self.kinds
        total = self.definite
        while True:
            # An operation can be next if it begins before any unplaced operation ends.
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

            placed_any = False
            for operation in candidates:
                kind = kinds[operation]
                if kind.observes and kind.after(value) != _IMPOSSIBLE:
                    window |= 1 << (operation - low)
                    path = (operation, False, path)
                    placed_any = True
            if not placed_any:
                return low, window, path, candidates, blocking
            low, window = from_missing(low, window)

    def _branches(self, configuration: Configuration, candidates: list[int], blocking: int) -> list[Configuration]:
        """Return the configurations after each change that is worth trying next, the best one last.

        ``candidates`` are the definite operations that can be next, and ``blocking`` is the one that must end first.
        """
        low, window, used, value, since, path = configuration
        kinds = self.kinds
        latest = self.latest
        end = latest[blocking]
        needed, needs_change = self._needed_values(candidates, used, end)
        can_replace = self._can_replace(candidates, used, value, end)

        ranked: list[tuple[int, int, Configuration]] = []
        tried: set[tuple[int, bool]] = set()
        for number in sorted(candidates, key=latest.__getitem__):
            kind = kinds[number]
            after = kind.after(value)
            if kind.observes or after == _IMPOSSIBLE:
                continue
            placed = from_missing(low, window | 1 << (number - low))
            wanted = can_replace if after == value else after in needed or needs_change
            # A write that was called before the last write took effect can be hidden directly before that one.
            can_be_overwritten = kind.always_possible and self.earliest[number] <= since
            if number == blocking and can_be_overwritten:
                branch = (*placed, used, value, since, (number, True, path))
                ranked.append((_OVERWRITTEN if wanted else _WANTED, latest[number], branch))

            can_wait = kind.always_possible and number != blocking and not wanted
            if can_wait or (kind.number, can_be_overwritten) in tried:  # of equal effects, the first to end suffices
                continue
            tried.add((kind.number, can_be_overwritten))
            if after != value and self._is_dead_end(*placed, used, value):
                continue
            branch = (*placed, used, after, end if kind.overwrites else since, (number, False, path))
            ranked.append((_WANTED if wanted or not kind.always_possible else _UNWANTED, latest[number], branch))

        # Indefinite operations are the last resort. Writing the current value again lets more writes be hidden.
        rewrite_helps = can_replace and since < end
        for kind_number in self._useful_kinds(needed, needs_change, value, low, end):
            kind = self.optional.kinds[kind_number]
            more_used = self.optional.next(kind_number, used, end)
            after = kind.after(value)
            if (kind_number, False) in tried or more_used is None or after == _IMPOSSIBLE:
                continue
            if after == value and not (rewrite_helps and kind.overwrites):
                continue
            number, now_used = more_used
            if after == value or not self._is_dead_end(low, window, now_used, value):
                since_now = end if kind.overwrites else since
                branch = (low, window, now_used, after, since_now, (number, False, path))
                ranked.append((_INDEFINITE, kind_number, branch))

        ranked.sort(key=lambda entry: entry[:2], reverse=True)
        return [branch for _, _, branch in ranked]

    def _needed_values(self, candidates: list[int], used: int, end: int) -> tuple[set[int], bool]:
        """Return the values that the next operations wait for, and whether one waits for any other value than some."""
        needed: set[int] = set()
        needs_change = False
        for operation in candidates:
            kind = self.kinds[operation]
            needed.update(kind.needs)
            needs_change |= kind.excludes_values

        # If an unused indefinite cas can write a needed value, the value that it expects is needed, too.
        waiting = list(needed) if self.optional.kinds else []
        while waiting:
            for number in self.optional.writing.get(waiting.pop(), ()):
                new_values = [value for value in self.optional.kinds[number].needs if value not in needed]
                if new_values and self.optional.next(number, used, end) is not None:
                    needed.update(new_values)
                    waiting += new_values
        return needed, needs_change

    def _can_replace(self, candidates: list[int], used: int, value: int, end: int) -> bool:
        """Whether an operation that needs ``value`` can replace it now, perhaps after a write of the same value."""
        if any(value in self.kinds[operation].needs and not self.kinds[operation].observes for operation in candidates):
            return True
        return any(self.optional.next(kind, used, end) is not None for kind in self.optional.replacing.get(value, ()))

    def _useful_kinds(self, needed: set[int], needs_change: bool, value: int, low: int, end: int) -> dict[int, None]:
        """Return the kinds of indefinite operations that are worth trying, as an ordered set.

        They write a ``needed`` value. If any change helps (``needs_change``), they may also just replace ``value``.
        """
        optional = self.optional
        if not optional.kinds:
            return {}
        kinds = dict.fromkeys(kind for needed_value in needed for kind in optional.writing.get(needed_value, ()))
        if needs_change:
            kinds.update(dict.fromkeys(optional.replacing.get(value, ())))
            kinds.update(dict.fromkeys(optional.writes(low, end)))
        return kinds

    def _is_dead_end(self, low: int, window: int, used: int, value: int) -> bool:
        """Whether a remaining operation needs ``value``, which was just replaced, and none can restore it in time.

        All operations before ``low`` are placed, and ``low + i`` if bit i of ``window`` is set.
        """
        calls = self.calls
        latest = self.latest
        readers = self.readers_of.get(value)
        if not readers or readers[-1] < low:
            return False

        # Find by when the value must be back.
        deadline = NEVER
        for position in range(bisect_left(readers, low), len(readers)):
            operation = readers[position]
            if calls[operation] > deadline:
                break
            if not window >> (operation - low) & 1:
                deadline = min(deadline, latest[operation])
        if deadline == NEVER:
            return False

        # Look for an unplaced writer that is called by then: a definite one, or else an indefinite one.
        writers = self.writers_of[value]
        for position in range(bisect_left(writers, low), len(writers)):
            operation = writers[position]
            if operation >= self.definite or calls[operation] > deadline:
                break
            if not window >> (operation - low) & 1:
                return False
        return all(self.optional.next(kind, used, deadline) is None for kind in self.optional.writing.get(value, ()))

    def _order(self, path: Path) -> list[int]:
        """Return the operations along a path. Those overwritten at once come directly before the write that did it."""
        steps = []
        while path is not None:
            number, at_once, path = path
            steps.append((number, at_once))

        order: list[int] = []
        since_last_write: list[int] = []  # held back, because overwritten operations go before them
        for number, at_once in reversed(steps):
            if at_once:
                order.append(number)
                continue
            if self.kinds[number].overwrites:
                order += since_last_write
                since_last_write = []
            since_last_write.append(number)
        return order + since_last_write
