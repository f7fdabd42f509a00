"""Checks whether every partition of a history is linearizable under a model."""

from __future__ import annotations

import copy
from collections.abc import Hashable
from dataclasses import dataclass, replace
from typing import Any, Self

from raftmon.driver.checkers.advice import Advice
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.formatting import STEP_LIMIT_NS, Scale
from raftmon.driver.checkers.linearizability.explain import EXPLAIN_S, SearchingChecker, explain
from raftmon.driver.checkers.linearizability.model import Model
from raftmon.driver.checkers.linearizability.search import Limits, Search, search
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation
from raftmon.driver.quantities import counted
from raftmon.setup.util.grouping import group_pairs

_SINCE_START_NS = range(1_000_000, 3600 * 1_000_000_000)  # smaller times may be steps, and larger ones a clock's


def scale_of(history: History) -> Scale:
    """Return the scale for times in messages. They count from the history's first call.

    A file that is not a run's keeps its own times if they count from its test's start, so that its lines can be found.
    """
    columns = history.columns
    origin = int(columns.call_ns[0]) if len(columns) else 0
    if history.meta.source is not None and history.meta.folder is None and origin in _SINCE_START_NS:
        origin = 0
    durations_ns = columns.return_ns - columns.call_ns
    counts_steps = bool(((durations_ns > 0) & (durations_ns < STEP_LIMIT_NS)).any())
    return Scale(origin, history.meta.ordered_only, counts_steps)


def describe_unsupported(model: Model, history: History) -> str:
    """Return the message for a history with none of the model's functions."""
    present, known = (", ".join(sorted(names)) for names in (history.functions(), model.functions))
    return f"unknown: a {model.name} knows none of this history's functions ({present}), only {known}"


_FIRST_ROUND_S, _GROWTH = 0.05, 5  # initial time limit per partition, and its growth each time that it was not enough
_AFTER_FAILURE_S = 1.0  # maximum for the other partitions after one was found to be invalid
_ANOTHER_KEY_FAILED = "another key was found to be wrong, so the search ended"


def search_partitions(
    groups: dict[Hashable, list[Operation]], model: Model, limits: Limits, explain_s: float = EXPLAIN_S
) -> dict[Hashable, Search]:
    """Return the result of each partition. Small ones are searched first, with time limits that grow per round.

    An invalid partition is therefore found quickly, however hard others are. From then on, the others get as much time
    again as that took, at most a second. They get none if only the verdict is needed (``explain_s`` is 0). Partitions
    that are undecided when the limits are reached are unknown.
    """
    results: dict[Hashable, Search] = {}
    waiting = sorted(groups, key=lambda name: len(groups[name]))
    began = limits.clock()
    seconds = _FIRST_ROUND_S
    has_failure = False
    while waiting:
        undecided = []
        for position, name in enumerate(waiting):
            reason = limits.out_of_time() or limits.out_of_memory()
            if reason is not None:
                before = results.get(name) or Search(Valid.UNKNOWN, order=[], stuck=groups[name][:1])
                results[name] = replace(before, reason=_ANOTHER_KEY_FAILED if has_failure else reason)
                continue

            fair_share_s = limits.left_s() / (len(waiting) - position)
            own_limits = limits if len(waiting) == 1 else limits.part(min(fair_share_s, seconds))
            result = search(groups[name], model, own_limits)
            results[name] = result
            if result.valid is Valid.UNKNOWN and limits.out_of_memory() is None:
                undecided.append(name)
            if result.valid is Valid.NO and not has_failure:
                has_failure = True
                spent_s = max(_FIRST_ROUND_S, limits.clock() - began)
                limits = limits.part(min(_AFTER_FAILURE_S, explain_s, spent_s))
        waiting = undecided
        seconds = seconds * _GROWTH
    return results


def first_failure(results: dict[Hashable, Search]) -> Hashable:
    """Return the invalid partition that failed first, by the return of the operations that could not be placed."""

    def moment(name: Hashable) -> float:
        returns = [o.return_ns for o in results[name].stuck if o.return_ns is not None]
        return min(returns, default=float("inf"))

    return min((name for name, result in results.items() if result.valid is Valid.NO), key=moment)


@dataclass(frozen=True, slots=True)
class Linearizable(SearchingChecker):
    """Checks linearizability under any model. If the search gives up, ``details`` has the longest prefix."""

    model: Model
    name: str = "linearizable"
    timeout_s: float | None = None
    memory_mb: float | None = None
    explain_s: float = EXPLAIN_S

    @property
    def stops_by_itself(self) -> bool:
        """Whether the model is built in. Its steps then always terminate, so the limits hold (see ``runner.py``)."""
        return type(self.model).__module__.startswith("raftmon.")

    def check(self, history: History) -> Result:
        """Check every partition separately (P-compositionality: Herlihy and Wing, 1990, theorem 1)."""
        model = self.model
        limits = Limits(self.timeout_s, self.memory_mb)
        if history.meta.initial is not None:
            model = model.starting_at(history.meta.initial)
        if len(history) and model.functions and not history.functions() & model.functions:
            sentence = describe_unsupported(model, history)
            return Result(
                Valid.UNKNOWN, self.name, sentence, {"operations": len(history)}, advice=[Advice.CHOOSE_CHECKER]
            )

        groups = group_pairs((model.partition(operation), operation) for operation in history.operations)
        results = search_partitions(groups, model, limits, self.explain_s)

        undecided = [result for result in results.values() if result.valid is Valid.UNKNOWN]
        unsupported = sorted(history.functions() - model.functions) if model.functions else []
        details: dict[str, Any] = {
            "model": model.name,
            "operations": len(history),
            "keys": len(groups),
            "configurations": sum(result.configurations for result in results.values()),
            **({"left_out": unsupported} if unsupported else {}),
        }

        failed = sum(result.valid is Valid.NO for result in results.values())
        if failed:
            worst = groups[first_failure(results)]
            counterexample = explain(worst, model, scale_of(history), worst[0].key, self.explanation_s(limits))
            details |= {"failed_keys": failed, "undecided_keys": len(undecided)}
            return Result(Valid.NO, self.name, f"invalid: {counterexample.sentence}", details, counterexample)
        if undecided:
            longest = undecided[0]
            details["longest_prefix"] = [operation.index for operation in longest.order]
            sentence = (
                f"unknown: {longest.reason}; {len(undecided):,} of {len(results):,} keys are undecided, "
                "and of the first of "
                f"them {len(longest.order):,} operations could be put in order"
            )
            return Result(Valid.UNKNOWN, self.name, sentence, details, advice=[Advice.RAISE_LIMITS])
        sentence = (
            f"valid: {len(history):,} operations on {counted(len(results), 'key')} are linearizable as {model.name}"
        )
        return Result(Valid.YES, self.name, sentence, details)


class SearchWrapper:
    """Base class of checkers that decide some histories themselves, and leave the rest to ``search``."""

    def __init__(self, search: Linearizable) -> None:
        self.search = search
        self.name = search.name

    @property
    def stops_by_itself(self) -> bool:
        """See ``Linearizable``. The checker's own time is bounded by the history."""
        return self.search.stops_by_itself

    def _with_search(self, search: Linearizable) -> Self:
        checker = copy.copy(self)
        checker.search = search
        return checker

    def limited(self, timeout_s: float | None, memory_mb: float | None) -> Self:
        """Return a copy with these limits."""
        return self._with_search(self.search.limited(timeout_s, memory_mb))

    def explaining(self, explain_s: float) -> Self:
        """Return a copy that spends at most ``explain_s`` on shrinking a counterexample."""
        return self._with_search(self.search.explaining(explain_s))
