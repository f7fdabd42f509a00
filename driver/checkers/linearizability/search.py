"""Searches for a linearization with Wing and Gong's algorithm and Lowe's memoisation.

Wing and Gong, "Testing and Verifying Concurrent Objects", J. Parallel and Distributed Computing 17, 1993; Lowe,
"Testing for linearizability", Concurrency and Computation 29(4), 2017. The search is depth-first. The operations that
may come next are those called no later than the earliest return among the missing ones. The search places one of them,
steps the model, and continues. It enters no configuration twice. Six rules keep it small, and do not change the
verdict:

- A configuration is (first missing operation, bits of the later ones that are placed, state). Its size depends on the
  concurrency, not on the length of the history.
- States and operations are small integers, and the model is called once for each pair of them (``problem.py``).
- A legal observation is placed immediately, without alternatives, because moving it forward affects no other operation.
  (A write of the current value is not an observation: it may be needed later.)
- A state from which no remaining observation can become legal (``Model.barren``) is not entered while there is one.
- Indefinite operations are optional. Those with equal effects are used in order of their calls, so that only their
  number matters.
- A configuration that failed with some indefinite operations used also fails with any superset of them.

The search itself is compiled (``_walk.pyx``) if that was built. ``walk.py`` is the same in Python.

Searches for a linearization of a stack with repeated values, by many quick guesses.

With repeated values, it is unknown which push a pop belongs to. A value that was pushed too early causes a problem only
much later, when it is in the way. So the walk of ``walk.py`` is started again and again, with some randomness in what
it tries first. Each attempt ends after a number of configurations. This number grows, so one attempt finally covers all
of them.

- Possible pops come first, then pushes of values that an open pop needs, then operations by their return.
- The operation that has to return next must still be possible: the values above its own can be popped by then, or its
  value can be pushed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from random import Random

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.linearizability.fifo_walk import fifo_walk
from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.model import Model
from raftmon.driver.checkers.linearizability.models import FifoQueue, Stack
from raftmon.driver.checkers.linearizability.problem import SearchProblem, lay_out
from raftmon.driver.checkers.linearizability.single_value import guided_walk
from raftmon.driver.checkers.linearizability.walk import LOST, Walker, WalkResult, walk
from raftmon.driver.histories.history import NEVER
from raftmon.driver.histories.operation import Operation
from raftmon.setup.speedups.loader import fastest

_CONFIGURATIONS_PER_ATTEMPT = 500  # configurations per guess
_SHORT_ATTEMPTS = 12  # guesses before the number of configurations doubles with each one
_LUCK = 0.1  # the probability that a push is tried before better ones
_POP, _AWAITED_PUSH, _PUSH = range(3)
_REASON = 3  # the position, in a walk's result, of the reason why it was given up


def stack_walk(problem: SearchProblem, limits: Limits) -> WalkResult:
    """Search for a linearization of a stack by short attempts, which become random and then longer until one ends."""
    random = Random(1)
    attempt = 0
    while True:
        doublings = max(0, attempt - _SHORT_ATTEMPTS + 1)
        luck = _LUCK if attempt else 0.0
        result = _StackWalker(
            problem, limits, patience=_CONFIGURATIONS_PER_ATTEMPT * 2**doublings, random=random, luck=luck
        ).run()
        if result[_REASON] != LOST:  # LOST: the attempt has used up its configurations
            return result
        attempt += 1


class _StackWalker(Walker):
    """A walk that tries the most promising steps of a stack first, with some randomness."""

    def __init__(self, problem: SearchProblem, limits: Limits, patience: int, random: Random, luck: float) -> None:
        super().__init__(problem, limits, patience)
        self.actions = [problem.steps.operations[kind] for kind in problem.steps.kinds]
        self.random = random
        self.luck = luck

    def _best_last(self, branches: list[tuple[int, int]]) -> list[tuple[int, int]]:
        """Sort the possible steps, given as (operation, next state), so that the most promising one is last.

        Pops are best, then pushes for which a pop is waiting, then other pushes. Within a group, the earliest deadline
        wins.
        """
        returns = self.problem.returns
        pop_deadlines = dict[object, int]()
        for number in self.candidates:
            action, value = self.actions[number]
            if action == "taken" and returns[number] < pop_deadlines.get(value, NEVER):
                pop_deadlines[value] = returns[number]

        ranked = []
        for number, after in branches:
            action, value = self.actions[number]
            group = _POP
            deadline = returns[number]
            if action == "put":
                group = _AWAITED_PUSH if value in pop_deadlines else _PUSH
                deadline = pop_deadlines.get(value, deadline)
                if self.random.random() < self.luck:
                    deadline = -1  # by chance, it becomes the best of its group
            ranked.append((group, deadline, number, after))
        return [(number, after) for _, _, number, after in sorted(ranked, reverse=True)]

    def _is_dead_end(self, used: int, state: int, unseen: int) -> bool:
        """Whether the pop that must return first can no longer get its result from this stack."""
        problem = self.problem
        steps = self.actions
        action, value = steps[min(self.candidates, key=problem.returns.__getitem__)]
        if action == "put":
            return False

        # An unused operation of unknown outcome may pop what is in the way, or push the value.
        helpful_steps = (("take", None), ("put", value))
        for group in problem.classes:
            unused = next((member for member in group if not used >> (member - problem.definite) & 1), None)
            if unused is not None and problem.calls[unused] <= self.end and steps[unused] in helpful_steps:
                return False
        if action == "taken" and any(steps[number] == ("put", value) for number in self.candidates):
            return False

        # Otherwise the open pops must remove everything above the value, or everything for an empty result.
        pops = Counter(steps[number][1] for number in self.candidates if steps[number][0] == "taken")
        for stacked in reversed(problem.steps.states[state]):
            if action == "taken" and stacked == value:
                return False
            if not pops[stacked]:
                return True
            pops[stacked] -= 1
        return bool(action != "empty")


__all__ = ["Limits", "Search", "search", "suited_walk"]

SuitedWalk = Callable[[SearchProblem, Limits], WalkResult | None]

_walk = fastest(walk)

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
    suited = suited_walk(model)
    if suited is None:
        return _walk(problem, limits)
    plain = _walk(problem, limits, _PATIENCE)
    if plain[_REASON] != LOST:
        return plain
    # The special search returns None if it does not support this history.
    return suited(problem, limits) or _walk(problem, limits)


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
