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

import numpy as np

from raftmon.driver.checkers.advice import SAID, Advice
from raftmon.driver.checkers.base import BY_GRAVITY, ONLY_IF, Checker, Result, Valid, stops_by_itself
from raftmon.driver.checkers.coverage import UNDERSTOOD, Extent, extent_of, judged_words, with_extent
from raftmon.driver.checkers.formatting import value_text
from raftmon.driver.checkers.initial_values import check_with_initial_values
from raftmon.driver.checkers.interpretations import other_interpretations
from raftmon.driver.checkers.registry import CheckerKind
from raftmon.driver.checkers.runner import Limited
from raftmon.driver.histories.history import History, is_pair
from raftmon.setup.errors import nearest

_LEAST_TRIAL_S = 2.0
_PLAIN = frozenset(("fifo-queue", "unordered-queue", "lock", "set-full"))
"""Checkers of objects whose operations have no further fields, besides those with initial values."""
_TYPO_SIMILARITY = 0.7  # minimal similarity to a known name for a likely typing error

READ_ONLY = frozenset(("range-read",))
"""Functions that no checker examines, and that certainly write nothing."""


def _format_counts(counts: Counter[str]) -> str:
    return ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))


def _counts(history: History, functions: Iterable[str]) -> Counter[str]:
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
    not support an initial value that was given, ``takes_initial`` is false.
    """

    checker: Checker
    kind: CheckerKind
    lenient: Checker | None = None
    foreign: frozenset[str] = frozenset()
    guessed: bool = False
    limits: tuple[float | None, float | None] = (None, None)
    takes_initial: bool = True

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
        """Return the checker's verdict, or *unknown* with the reason, and how much it understood."""
        if not self.takes_initial:
            sentence = f"unknown: {self.name} has no initial value to choose: leave --initial out"
            return Result(Valid.UNKNOWN, self.name, sentence)

        present = history.functions()
        functions = self.kind.functions
        if functions is None:
            return with_extent(self.checker.check(history), extent_of(history, present))
        supported = present & (functions | self.kind.aliases.keys())
        extent = extent_of(history, supported)
        if present and not supported:
            sentence = (
                f"unknown: {self.name} understands none of these operations "
                f"({_format_counts(_counts(history, present))}); it "
                f"understands {', '.join(sorted(functions))}"
            )
            return with_extent(Result(Valid.UNKNOWN, self.name, sentence, advice=[Advice.CHOOSE_CHECKER]), extent)

        restricted, strange, only_reads = self._restrict(history, supported)
        started = time.perf_counter()
        result = check_with_initial_values(self.checker, restricted, self.kind.beginnings)
        skipped = result.details.get("skipped")  # transactions that Elle's own parser skipped
        extent = extent.less(strange.total() + (skipped if isinstance(skipped, int) else 0))
        self._report_skipped(result, _counts(history, present & self.foreign), strange, only_reads)
        if result.valid is Valid.NO:
            self._qualify_invalid(result, restricted, self._make_trial(started))
        return with_extent(result, extent)

    def _qualify_invalid(self, result: Result, history: History, check: Callable[[History], Result]) -> None:
        """Retract an invalid verdict that depends on how the history is read, or add under which condition it holds."""
        fields = history.meta.folder is None and (self.kind.beginnings is not None or self.name in _PLAIN)
        for reading in other_interpretations(history, result.counterexample, fields=fields):
            valid = check(history.with_operations(reading.operations)).valid
            if valid is Valid.YES or (valid is Valid.UNKNOWN and not reading.needs_proof):
                result.valid = Valid.UNKNOWN
                result.sentence = (
                    f"unknown: {reading.doubt}, nothing is wrong. {SAID}{reading.advice}. Otherwise: {result.sentence}"
                )
                result.advice = [Advice.IN_SENTENCE]
                return

        doubt = self.kind.beginnings and self.kind.beginnings.doubt(check, history)
        if doubt:
            result.details[ONLY_IF] = doubt
            result.advice.append(Advice.GIVE_INITIAL)
            result.sentence += "" if self.guessed else f". But {doubt}"
        if not self.guessed:
            return

        if self.lenient is not None and len(history) >= self.kind.lenient_from:
            lenient_result = self.lenient.check(history)
            if lenient_result.valid is Valid.YES and not lenient_result.details[UNDERSTOOD]["passed_over"]:
                result.advice = [Advice.STATE_PROMISE]
                result.details[ONLY_IF] = (
                    f"{self.lenient.name} finds it in order ({judged_words(lenient_result.sentence)}); "
                    "if more is promised name "
                    f"the checker (--checker {self.name})"
                )
        if ONLY_IF in result.details:
            result.valid = Valid.UNKNOWN
            result.sentence = f"unknown: {result.details[ONLY_IF]}. Otherwise: {result.sentence}"

    def _make_trial(self, started: float) -> Callable[[History], Result]:
        """Return a function that checks another interpretation, in about twice the time of the first check."""
        plain = explaining(self.checker, 0.0)
        timeout_s, memory_mb = self.limits
        most_s = max(_LEAST_TRIAL_S, 2 * (time.perf_counter() - started))  # per trial, to not delay a clear verdict

        def check(history: History) -> Result:
            left_s = most_s if timeout_s is None else timeout_s - (time.perf_counter() - started)
            if left_s <= 0:
                return Result(Valid.UNKNOWN, self.name, "")
            limited = plain.limited(min(left_s, most_s), memory_mb) if isinstance(plain, Limited) else plain
            return check_with_initial_values(limited, history, self.kind.beginnings)

        return check

    def _report_skipped(self, result: Result, foreign: Counter[str], strange: Counter[str], only_reads: bool) -> None:
        """Report what was skipped, and retract a verdict that it may change."""
        if not foreign and not strange:
            return
        result.details["passed_over"] = dict(foreign + strange)
        result.advice.append(Advice.CHOOSE_CHECKER)
        clauses = [_format_counts(strange)] if strange else []
        if foreign:
            meant = {name: nearest(name, self.kind.functions or (), _TYPO_SIMILARITY) for name in foreign}
            typed = [f"did you mean {similar[0]} by {name}?" for name, similar in meant.items() if similar]
            clauses.append(" ".join([f"{_format_counts(foreign)}, which no checker here understands", *typed]))
            if typed:
                result.advice.append(Advice.FIX_FUNCTION_NAME)

        message = f"passed over: {'; '.join(clauses)}"
        if result.valid is Valid.NO and foreign.keys() <= READ_ONLY and only_reads:
            result.sentence += f" ({message})"
            return
        rest = f"; of the rest: {result.sentence}" if result.sentence else ""
        if result.valid is Valid.NO:
            rest = f"; they may have written what was read. Without them it would be: {result.sentence}"
        result.valid = Valid.UNKNOWN
        result.sentence = f"unknown: {message}{rest}"

    def _restrict(self, history: History, supported: set[str]) -> tuple[History, Counter[str], bool]:
        """Return the history that the checker gets: its operations, under its own names, with values that it can read.

        Also return how many of its operations were skipped, by their description, and whether these only read.
        """
        aliases = self.kind.aliases
        shape = self.kind.shape
        if supported != history.functions() or aliases.keys() & supported:
            own = (operation for operation in history.operations if operation.f in supported)
            history = history.with_operations(
                replace(operation, f=aliases[operation.f]) if operation.f in aliases else operation for operation in own
            )
        history = history if self.kind.plainly is None else self.kind.plainly(history)

        strange = shape.strange(history) if shape is not None else {}
        if shape is None or not strange:
            return history, Counter(), True
        names = [history.columns.f_names[code] for code in history.columns.f[list(strange)].tolist()]
        counts = Counter(f"{f} that {why}" for f, why in zip(names, strange.values(), strict=True))
        kept = [operation for row, operation in enumerate(history.operations) if row not in strange]
        return history.with_operations(kept), counts, shape.reads.issuperset(names)


class UnsupportedFunctions:
    """The verdict on a history if no checker understands any of its functions."""

    name = "functions"

    def __init__(self, available: Sequence[str]) -> None:
        self._available = list(available)

    def check(self, history: History) -> Result:
        """Return *unknown*, with the functions in the message."""
        counts = _counts(history, history.functions())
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
    """Return the checkers, each restricted to what it understands. Without initial values, they reject --initial."""
    kinds = [checker.kind for checker in checkers]
    if any(kind.functions is None for kind in kinds):  # a user's checker decides itself what it understands
        return [replace(checker, guessed=guessed) for checker in checkers]

    known = {f for kind in kinds for f in (*(kind.functions or ()), *kind.aliases)}
    foreign = frozenset(() if history is None else history.functions() - known)
    initial = None if history is None or any(kind.beginnings for kind in kinds) else history.meta.initial
    return [replace(checker, guessed=guessed, foreign=foreign, takes_initial=initial is None) for checker in checkers]


def take_apart(history: History) -> History:
    """Return ``history`` with keys, if no operation has one and all values are pairs ``[key, value]``."""
    operations = history.operations
    if any(
        operation.key is not None or not (operation.value is None or is_pair(operation.value))
        for operation in operations
    ):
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

        key, worst = min(results.items(), key=lambda item: BY_GRAVITY.index(item[1].valid))
        alike = sum(result.valid is worst.valid for result in results.values())
        extents = [
            Extent(**extent) for result in results.values() if (extent := result.details.get(UNDERSTOOD)) is not None
        ]
        sentence = worst.sentence
        if UNDERSTOOD in worst.details:
            sentence = sentence.removesuffix(f" ({Extent(**worst.details[UNDERSTOOD]).clause()})")
        sentence = f"{alike} of {len(results)} keys {worst.valid.value}; key {value_text(key)}: {sentence}"
        details = {**worst.details, "keys": {value_text(key): result.valid.value for key, result in results.items()}}
        result = Result(worst.valid, self.name, sentence, details, worst.counterexample, advice=worst.advice)
        return with_extent(result, Extent(*map(sum, zip(*extents, strict=True)))) if extents else result
