"""Searches for a linearization with Wing and Gong's algorithm and Lowe's memoisation.

Wing and Gong, "Testing and Verifying Concurrent Objects", J. Parallel and Distributed Computing 17, 1993; Lowe,
"Testing for linearizability", Concurrency and Computation 29(4), 2017. The search is depth-first. The operations that
may come next are those called no later than the earliest return among the missing ones. The search places one of them,
steps the model, and continues. It enters no configuration twice. Six rules keep it small, and do not change the
verdict:

- A configuration is the state, and the operations that may come next. Its size depends on the concurrency, not on the
  length of the history.
- States and operations are small integers, and the model is called once for each pair of them.
- A legal observation is placed immediately, without alternatives, because moving it forward affects no other operation.
  (A write of the current value is not an observation: it may be needed later.)
- A state from which no remaining observation can become legal (``Model.barren``) is not entered while there is one.
- Indefinite operations are optional. Those with equal effects are used in order of their calls, so that only their
  number matters.
- A configuration that failed with some indefinite operations used also fails with any superset of them.

The search itself is in ``walk.py``. This module chooses between it and the searches for special models.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.linearizability.fifo_walk import fifo_walk
from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.model import Model
from raftmon.driver.checkers.linearizability.models import FifoQueue, Stack
from raftmon.driver.checkers.linearizability.problem import SearchProblem, lay_out
from raftmon.driver.checkers.linearizability.single_value import guided_walk
from raftmon.driver.checkers.linearizability.stack_walk import stack_walk
from raftmon.driver.checkers.linearizability.walk import LOST, REASON, Walker, WalkResult
from raftmon.driver.histories.operation import Operation
from raftmon.setup.speedups.loader import fastest

__all__ = ["Limits", "Search", "search", "suited_walk"]

SuitedWalk = Callable[[SearchProblem, Limits], WalkResult | None]

_PATIENCE = 200  # configurations beyond two per operation, before another walk replaces the plain one


@dataclass(slots=True)
class Search:
    """The result of a search. ``order`` is a linearization, or the longest prefix of one that was found.

    ``stuck`` are the operations of which one had to follow ``order``, but none could. ``reason`` is why a verdict is
    unknown. ``configurations`` is the number of configurations that were entered.
    """

    valid: Valid
    order: list[Operation]
    stuck: list[Operation] = field(default_factory=list)
    reason: str = ""
    configurations: int = 0


def suited_walk(model: Model) -> SuitedWalk | None:
    """Return the special search for a model, or None. It returns None for histories that it does not support."""
    if isinstance(model, FifoQueue) and _inherits_unchanged(model, FifoQueue):
        return fifo_walk
    if isinstance(model, Stack) and _inherits_unchanged(model, Stack, "with_value"):
        return stack_walk

    # A model's effects are valid only if no subclass has changed what the operations mean.
    base = next(owner for owner in type(model).__mro__ if "effects" in vars(owner))
    if base is Model or not _inherits_unchanged(model, base):
        return None

    def guided(problem: SearchProblem, limits: Limits) -> WalkResult | None:
        prepared = [problem.steps.operations[kind] for kind in problem.steps.kinds]
        effects = model.effects(prepared[: problem.definite], prepared[problem.definite :])
        return None if effects is None else guided_walk(problem, effects, model.initial(), limits)

    return guided


def _inherits_unchanged(model: Model, base: type, *more: str) -> bool:
    """Whether ``model`` inherits the methods of ``base`` that define what operations mean."""
    return all(getattr(type(model), name) is getattr(base, name) for name in ("step", "prepare", *more))


def _run_best_walk(problem: SearchProblem, model: Model, limits: Limits) -> WalkResult:
    """Try the general search briefly, as it is the cheapest. If it gives up, use the model's special search."""
    walker = fastest(Walker)(problem)
    suited = suited_walk(model)
    if suited is None:
        return walker.run(limits)
    plain = walker.run(limits, _PATIENCE)
    if plain[REASON] != LOST:
        return plain
    walker.restart()
    # The special search returns None if it does not support this history.
    return suited(problem, limits) or walker.run(limits)


def search(operations: Sequence[Operation], model: Model, limits: Limits | None = None) -> Search:
    """Return the result of a search for a linearization of one partition. Raises what the model's ``step`` raises."""
    problem = lay_out(operations, model)
    is_linearizable, order, stuck, reason, configurations = _run_best_walk(problem, model, limits or Limits())
    if reason:
        valid = Valid.UNKNOWN
    else:
        valid = Valid.YES if is_linearizable else Valid.NO

    numbered = problem.operations
    return Search(valid, [numbered[n] for n in order], [numbered[n] for n in stuck], reason, configurations)
