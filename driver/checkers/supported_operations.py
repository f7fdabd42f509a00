"""Restricts checkers to operations that they understand.

``understood(checkers)`` returns each checker so that it gets only the operations that it understands. Operations are
skipped if none of the checkers understands their function, or if their value does not have the checker's shape
(``value_shapes.py``). They are reported. Their effect is unknown, and so is the verdict. An *invalid* verdict remains
only if the skipped operations certainly wrote nothing, because otherwise they may have written any value that was read.
Every message ends with how much was understood (``coverage.py``).

If the type of the history was not specified, its functions decide. That is a guess: a semaphore has acquire and release
like a lock. If a finding depends on this interpretation (``ONLY_IF`` in its details), the verdict is then unknown.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches

import numpy as np

from raftmon.driver.checkers.advice import SAID, Advice
from raftmon.driver.checkers.base import (
    BY_GRAVITY,
    ONLY_IF,
    UNDERSTOOD,
    Checker,
    Counterexample,
    Result,
    Valid,
    stops_by_itself,
)
from raftmon.driver.checkers.coverage import Extent, extent_of, with_extent
from raftmon.driver.checkers.formatting import value_text
from raftmon.driver.checkers.initial_values import check_with_initial_values
from raftmon.driver.checkers.registry import CheckerKind
from raftmon.driver.checkers.runner import Limited
from raftmon.driver.histories.functions import TAKING
from raftmon.driver.histories.history import History, is_pair
from raftmon.driver.histories.operation import LAST_READS

_MIN_TRIAL_S = 2.0
_SIMPLE_CHECKERS = frozenset(("fifo-queue", "unordered-queue", "lock", "set-full"))
"""Checkers of objects whose operations have no further fields, besides those with initial values."""
_TYPO_SIMILARITY = 0.7  # minimal similarity to a known name for a likely typing error
_RETURNING_DATA = TAKING | {"drain"}

READ_ONLY = frozenset(("range-read",))
"""Functions that no checker examines, and that certainly write nothing."""


def _format_counts(counts: Counter[str]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items()))


def _count_operations(history: History, functions: Iterable[str]) -> Counter[str]:
    columns = history.columns
    totals = dict(zip(columns.f_names, np.bincount(columns.f, minlength=len(columns.f_names)).tolist(), strict=False))
    return Counter({name: totals[name] for name in functions if totals.get(name)})


def explaining(checker: Checker, explain_s: float) -> Checker:
    """Return a copy of ``checker`` that spends at most ``explain_s`` on explanations, if it supports that."""
    method = getattr(checker, "explaining", None)
    return checker if method is None else method(explain_s)


@dataclass(frozen=True, slots=True)
class Understanding:
    """Runs ``checker`` on what its row, ``kind``, says that it understands.

    ``lenient`` is the row's checker with weaker conditions. No checker understands the ``foreign`` functions.
    ``guessed``: the functions chose the checker, not the user. ``limits`` (seconds, MB) bound all its work. If it does
    not support an initial value that was given, ``takes_initial`` is false. It ``is_of_workload`` if raftmon has
    recorded the history with a workload that lists this checker, so that the notation is beyond doubt.
    """

    checker: Checker
    kind: CheckerKind
    lenient: Checker | None = None
    foreign: frozenset[str] = frozenset()
    guessed: bool = False
    limits: tuple[float | None, float | None] = (None, None)
    takes_initial: bool = True
    is_of_workload: bool = False

    @property
    def name(self) -> str:
        """The checker's name."""
        return self.checker.name

    @property
    def stops_by_itself(self) -> bool:
        """Whether the checker always respects its limits (see ``runner.py``)."""
        return stops_by_itself(self.checker)

    def limited(self, timeout_s: float | None, memory_mb: float | None) -> Understanding:
        """Return a copy whose checker has these limits, if it supports them."""
        checker = self.checker
        checker = checker.limited(timeout_s, memory_mb) if isinstance(checker, Limited) else checker
        return replace(self, checker=checker, limits=(timeout_s, memory_mb))

    def explaining(self, explain_s: float) -> Understanding:
        """Return a copy whose checker may spend ``explain_s`` seconds on an explanation, if it supports that."""
        return replace(self, checker=explaining(self.checker, explain_s))

    def check(self, history: History) -> Result:
        """Run the checker on the operations that it understands, and add how many were examined and skipped.

        The verdict becomes unknown if skipped operations, or another reading of the history, could change it.
        """
        if not self.takes_initial:
            sentence = f"unknown: {self.name} has no initial value to choose: leave --initial out"
            return Result(Valid.UNKNOWN, self.name, sentence)

        present = history.functions()
        functions = self.kind.functions
        if functions is None:
            # A user's checker gets every operation.
            return with_extent(self.checker.check(history), extent_of(history, present))
        supported = present & (functions | self.kind.aliases.keys())
        extent = extent_of(history, supported)
        if present and not supported:
            sentence = (
                f"unknown: {self.name} understands none of these operations "
                f"({_format_counts(_count_operations(history, present))}); it "
                f"understands {', '.join(sorted(functions))}"
            )
            return with_extent(Result(Valid.UNKNOWN, self.name, sentence, advice=[Advice.CHOOSE_CHECKER]), extent)

        restricted = self._convert(history, supported)
        reason_by_row = self.kind.shape.strange(restricted) if self.kind.shape is not None else {}
        if self.is_of_workload and not self.foreign and (invented := self._find_invented(restricted, reason_by_row)):
            return with_extent(invented, extent)

        restricted, unfit_values, only_reads_skipped = self._skip(restricted, reason_by_row)
        started = time.perf_counter()
        result = check_with_initial_values(self.checker, restricted, self.kind.beginnings)
        skipped = result.details.get("skipped")  # transactions that Elle's own parser skipped
        extent = extent.less(unfit_values.total() + (skipped if isinstance(skipped, int) else 0))
        self._report_skipped(
            result, _count_operations(history, present & self.foreign), unfit_values, only_reads_skipped
        )
        if result.valid is Valid.NO:
            self._qualify_invalid(result, restricted, self._make_trial(started))
        return with_extent(result, extent)

    def _qualify_invalid(self, result: Result, history: History, check: Callable[[History], Result]) -> None:
        """Retract an invalid verdict that depends on how the history is read, or add under which condition it holds."""
        from raftmon.driver.checkers.interpretations import other_interpretations

        # Unknown fields may matter in other people's files. Those of a run's history have known meanings.
        is_simple_object = self.kind.beginnings is not None or self.name in _SIMPLE_CHECKERS
        try_fields = history.meta.folder is None and not history.meta.is_recorded and is_simple_object
        for reading in other_interpretations(history, result.counterexample, fields=try_fields):
            valid = check(history.with_operations(reading.operations)).valid
            if valid is Valid.YES or (valid is Valid.UNKNOWN and not reading.needs_proof):
                result.retract(
                    f"{reading.doubt}, nothing is wrong. {SAID}{reading.advice}. Otherwise: {result.sentence}"
                )
                result.advice = [Advice.IN_SENTENCE]
                return

        # The history may be valid with other initial values.
        doubt = self.kind.beginnings and self.kind.beginnings.doubt(check, history)
        if doubt:
            result.details[ONLY_IF] = doubt
            result.advice.append(Advice.GIVE_INITIAL)
            result.text += "" if self.guessed else f". But {doubt}"
        if self.guessed:
            self._retract_guess(result, history)

    def _retract_guess(self, result: Result, history: History) -> None:
        """Make an invalid verdict unknown if it holds only under a condition, as the user did not choose the checker.

        One such condition is that the system promises more than the weaker (``lenient``) checker tests.
        """
        if self.lenient is not None and len(history) >= self.kind.lenient_from:
            lenient_result = self.lenient.check(history)
            if lenient_result.valid is Valid.YES and not lenient_result.details[UNDERSTOOD]["passed_over"]:
                result.advice = [Advice.STATE_PROMISE]
                result.details[ONLY_IF] = (
                    f"{self.lenient.name} finds it in order ({lenient_result.finding}); "
                    "if more is promised name "
                    f"the checker (--checker {self.name})"
                )
        if ONLY_IF in result.details:
            result.retract(f"{result.details[ONLY_IF]}. Otherwise: {result.sentence}")

    def _make_trial(self, started: float) -> Callable[[History], Result]:
        """Return a function that checks another interpretation, in about twice the time of the first check."""
        without_explanation = explaining(self.checker, 0.0)
        timeout_s, memory_mb = self.limits
        trial_s = max(_MIN_TRIAL_S, 2 * (time.perf_counter() - started))  # per trial, to not delay a clear verdict

        def check(history: History) -> Result:
            left_s = trial_s if timeout_s is None else timeout_s - (time.perf_counter() - started)
            if left_s <= 0:
                return Result(Valid.UNKNOWN, self.name, "")
            limited = (
                without_explanation.limited(min(left_s, trial_s), memory_mb)
                if isinstance(without_explanation, Limited)
                else without_explanation
            )
            return check_with_initial_values(limited, history, self.kind.beginnings)

        return check

    def _report_skipped(
        self, result: Result, unknown_functions: Counter[str], unfit_values: Counter[str], only_reads: bool
    ) -> None:
        """Report skipped operations. The result becomes unknown unless it is invalid and only reads were skipped."""
        if not unknown_functions and not unfit_values:
            return
        result.details["passed_over"] = dict(unknown_functions + unfit_values)
        result.advice.append(Advice.CHOOSE_CHECKER)
        clauses = [_format_counts(unfit_values)] if unfit_values else []
        if unknown_functions:
            known = list(self.kind.functions or ())
            meant = {name: get_close_matches(name, known, 1, _TYPO_SIMILARITY) for name in unknown_functions}
            typo_hints = [f"did you mean {similar[0]} by {name}?" for name, similar in meant.items() if similar]
            clauses.append(
                " ".join([f"{_format_counts(unknown_functions)}, which no checker here understands", *typo_hints])
            )
            if typo_hints:
                result.advice.append(Advice.FIX_FUNCTION_NAME)

        message = f"skipped: {'; '.join(clauses)}"
        if result.valid is Valid.NO and unknown_functions.keys() <= READ_ONLY and only_reads:
            result.text += f" ({message})"
            return
        rest = f"; of the rest: {result.sentence}" if result.sentence else ""
        if result.valid is Valid.NO:
            rest = f"; they may have written what was read. Without them it would be: {result.sentence}"
        result.retract(message + rest)

    def _convert(self, history: History, supported: set[str]) -> History:
        """Return the checker's operations of a history, under its own names and in its own notation."""
        aliases = self.kind.aliases
        if supported != history.functions() or aliases.keys() & supported:
            own = (operation for operation in history.operations if operation.f in supported)
            history = history.with_operations(
                replace(operation, f=aliases[operation.f]) if operation.f in aliases else operation for operation in own
            )
        convert_notation = self.kind.plainly
        return history if convert_notation is None else convert_notation(history)

    def _find_invented(self, history: History, reason_by_row: dict[int, str]) -> Result | None:
        """Return *invalid* if a server has answered a workload's read with a kind of value that no client writes."""
        for row, why in reason_by_row.items():
            read = history.columns.operation(row)
            if read.ok and read.f in _RETURNING_DATA and read.value is not None and read.process < LAST_READS.stop:
                sentence = (
                    f"operation {read.index}, a {read.f} of {value_text(read.key)}, {why}: "
                    f"it returned {value_text(read.value)}, which no client wrote"
                )
                example = Counterexample((read,), sentence, read.key, read.return_ns, minimal=True, anomaly="phantom")
                return Result(Valid.NO, self.name, sentence, {"anomalies": {"phantom": 1}}, example)
        return None

    def _skip(self, history: History, reason_by_row: dict[int, str]) -> tuple[History, Counter[str], bool]:
        """Return the history without these rows, their numbers by description, and whether they only read."""
        shape = self.kind.shape
        if shape is None or not reason_by_row:
            return history, Counter(), True
        names = [history.columns.f_names[code] for code in history.columns.f[list(reason_by_row)].tolist()]
        counts = Counter(f"{f} that {why}" for f, why in zip(names, reason_by_row.values(), strict=True))
        kept = [operation for row, operation in enumerate(history.operations) if row not in reason_by_row]
        return history.with_operations(kept), counts, shape.reads.issuperset(names)


class UnsupportedFunctions:
    """The verdict on a history if no checker understands any of its functions."""

    name = "functions"

    def __init__(self, available: Sequence[str]) -> None:
        self._available = list(available)

    def check(self, history: History) -> Result:
        """Return *unknown*, with the functions in the message."""
        counts = _count_operations(history, history.functions())
        sentence = (
            f"unknown: no checker understands any operation of this history ({_format_counts(counts)}); name one with "
            "--checker (raftmon check --list has them all), or bring your own: --checker FILE.py:Name"
        )
        details = {"passed_over": dict(counts), "checkers": self._available}
        result = Result(Valid.UNKNOWN, self.name, sentence, details, advice=[Advice.CHOOSE_CHECKER])
        return with_extent(result, extent_of(history, ()))


def restrict_checkers(
    checkers: Sequence[Understanding], history: History | None, *, guessed: bool = False
) -> Sequence[Checker]:
    """Tell each checker which of the history's functions none of them understands, and whether --initial is usable.

    ``guessed`` is true if the checkers were chosen by the history's functions, and not by the user.
    """
    kinds = [checker.kind for checker in checkers]
    if any(kind.functions is None for kind in kinds):  # a user's checker decides itself what it understands
        return [replace(checker, guessed=guessed) for checker in checkers]

    known: set[str] = set()
    for kind in kinds:
        known.update(kind.functions or (), kind.aliases)
    foreign = frozenset(() if history is None else history.functions() - known)

    has_initial = history is not None and history.meta.initial is not None
    takes_initial = not has_initial or any(kind.beginnings for kind in kinds)
    return [replace(checker, guessed=guessed, foreign=foreign, takes_initial=takes_initial) for checker in checkers]


def take_apart(history: History) -> History:
    """Return ``history`` with keys, if no operation has one and all values are pairs ``[key, value]``."""
    operations = history.operations
    has_keys = any(operation.key is not None for operation in operations)
    all_are_pairs = all(operation.value is None or is_pair(operation.value) for operation in operations)
    if has_keys or not all_are_pairs:
        return history
    return history.with_operations(
        operation if operation.value is None else replace(operation, key=operation.value[0], value=operation.value[1])
        for operation in operations
    )


class PerKey:
    """Runs ``checker`` on each key's operations. The worst verdict counts. ``details``: ``keys`` {key: verdict}."""

    def __init__(self, checker: Checker) -> None:
        self.name = checker.name
        self._checker = checker

    def explaining(self, explain_s: float) -> PerKey:
        """Return a copy that may spend ``explain_s`` seconds on an explanation."""
        return PerKey(explaining(self._checker, explain_s))

    def check(self, history: History) -> Result:
        """Check every key. The message is that of the first key with the worst verdict."""
        groups = take_apart(history).by_key()
        results = {key: self._checker.check(history.with_operations(operations)) for key, operations in groups.items()}
        if not results:
            return self._checker.check(history)

        key = min(results, key=lambda key: BY_GRAVITY.index(results[key].valid))
        worst = results[key]
        alike = sum(result.valid is worst.valid for result in results.values())

        # The counts of examined and skipped operations of that key are replaced by the totals of all keys.
        extents = [
            Extent(**extent) for result in results.values() if (extent := result.details.get(UNDERSTOOD)) is not None
        ]
        sentence = f"{alike} of {len(results):,} keys {worst.valid.value}; key {value_text(key)}: {worst.text}"
        details = {**worst.details, "keys": {value_text(key): result.valid.value for key, result in results.items()}}
        result = Result(worst.valid, self.name, sentence, details, worst.counterexample, advice=worst.advice)
        result.remedy = worst.remedy
        totals = [sum(counts) for counts in zip(*extents, strict=True)]
        return with_extent(result, Extent(*totals)) if extents else result
