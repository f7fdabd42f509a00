"""Searches for a linearization of a stack with repeated values, by many quick guesses.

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
from random import Random

from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.problem import SearchProblem
from raftmon.driver.checkers.linearizability.walk import LOST, REASON, Walker, WalkResult
from raftmon.driver.histories.history import NEVER
from raftmon.setup.speedups.loader import fastest

_CONFIGURATIONS_PER_ATTEMPT = 500
_SHORT_ATTEMPTS = 12  # before the number of configurations doubles with each one
_LUCK = 0.1  # the probability that a push is tried before better ones
_POP, _AWAITED_PUSH, _PUSH = range(3)


def stack_walk(problem: SearchProblem, limits: Limits) -> WalkResult:
    """Search for a linearization of a stack by short attempts, which become random and then longer until one ends."""
    heuristic = _StackHeuristic(problem)
    walker = fastest(Walker)(problem, heuristic)
    attempt = 0
    while True:
        doublings = max(0, attempt - _SHORT_ATTEMPTS + 1)
        result = walker.run(limits, _CONFIGURATIONS_PER_ATTEMPT * 2**doublings)
        if result[REASON] != LOST:  # LOST: the attempt has used up its configurations
            return result
        walker.restart()
        heuristic.luck = _LUCK
        attempt += 1


class _StackHeuristic:
    """Lets a walk try the most promising steps of a stack first, with some randomness."""

    def __init__(self, problem: SearchProblem) -> None:
        self.luck = 0.0
        self._actions = [problem.steps.operations[kind] for kind in problem.steps.kinds]
        self._kinds = problem.steps.kinds
        self._returns = problem.returns
        self._states = problem.steps.states
        self._random = Random(1)

    def sort_best_last(self, branches: list[int], candidates: list[int]) -> list[int]:
        """Pops are best, then pushes for which a pop is waiting, then other pushes; in each, the earliest deadline."""
        pop_deadlines = dict[object, int]()
        for number in candidates:
            action, value = self._actions[number]
            if action == "taken" and self._returns[number] < pop_deadlines.get(value, NEVER):
                pop_deadlines[value] = self._returns[number]

        ranked = []
        kinds = [self._kinds[number] for number in candidates]
        for number in sorted(branches, key=lambda branch: kinds.index(self._kinds[branch])):  # as the kinds are called
            action, value = self._actions[number]
            group = _POP
            deadline = self._returns[number]
            if action == "put":
                group = _AWAITED_PUSH if value in pop_deadlines else _PUSH
                deadline = pop_deadlines.get(value, deadline)
                if self._random.random() < self.luck:
                    deadline = -1  # by chance, it becomes the best of its group
            ranked.append((group, deadline, number))
        return [number for _, _, number in sorted(ranked, reverse=True)]

    def is_dead_end(self, state: int, candidates: list[int], optional: list[int]) -> bool:
        """Whether the pop that must return first can no longer get its result from this stack."""
        actions = self._actions
        action, value = actions[min(candidates, key=self._returns.__getitem__)]
        if action == "put":
            return False

        # An unused operation of unknown outcome may pop what is in the way, or push the value.
        if any(actions[number] in (("take", None), ("put", value)) for number in optional):
            return False
        if action == "taken" and any(actions[number] == ("put", value) for number in candidates):
            return False

        # Otherwise the open pops must remove everything above the value, or everything for an empty result.
        pops = Counter(actions[number][1] for number in candidates if actions[number][0] == "taken")
        for stacked in reversed(self._states[state]):
            if action == "taken" and stacked == value:
                return False
            if not pops[stacked]:
                return True
            pops[stacked] -= 1
        return bool(action != "empty")
