"""Sequential models: how an object behaves if one client at a time uses it.

A model of your own is one small class::

    class Toggle(Model):
        name = "toggle"

        def initial(self):
            return False

        def step(self, state, operation):
            if operation.f == "flip":
                return not state
            if operation.value != state:
                return ILLEGAL
            return state

``step`` returns the state after the operation, or ILLEGAL if the operation cannot have had its result in that state.
States must be hashable and compare by value. ``step`` also gets operations with the outcome INFO. Their result is
unknown, so return the state after their *effect*, or ILLEGAL if they can have none.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Self, cast

from raftmon.driver.histories.history import freeze
from raftmon.driver.histories.operation import Operation
from raftmon.setup.errors import InputError


class _Word:
    def __init__(self, word: str) -> None:
        self._word = word

    def __repr__(self) -> str:
        return self._word


NOT: Final[Any] = _Word("NOT")
"""Replaces a value in an effect: the operation is impossible in this case."""
SAME: Final[Any] = _Word("SAME")
"""Replaces a value in an effect: the operation keeps the current value."""


@dataclass(frozen=True, slots=True, eq=False)
class Effect:
    """The effect of an operation on an object that holds one value. ``single_value.py`` uses effects.

    ``changes`` maps the value before the operation to that after it. ``otherwise`` applies to all other values. Values
    are anything hashable. ``read 1`` is ``Effect({1: 1}, NOT)``, ``write 1`` is ``Effect({}, 1)``, ``cas 1 -> 2`` is
    ``Effect({1: 2}, NOT)``, and a cas that failed because the value was not 1 is ``Effect({1: NOT}, SAME)``.
    """

    changes: Mapping[Hashable, Any]
    otherwise: Any


def look(value: Hashable) -> Effect:
    """Return the effect of observing ``value``."""
    return Effect({value: value}, NOT)


def other(value: Hashable) -> Effect:
    """Return the effect of observing any value except ``value``."""
    return Effect({value: NOT}, SAME)


def put(value: Hashable) -> Effect:
    """Return the effect of writing ``value`` unconditionally."""
    return Effect({}, value)


def compare(expected: Hashable, new: Hashable) -> Effect:
    """Return the effect of replacing ``expected`` with ``new``."""
    return Effect({expected: new}, NOT)


class _Illegal(_Word):
    pass


ILLEGAL: Final[Any] = _Illegal("ILLEGAL")
"""Returned by ``step`` if the operation cannot be next."""


class Model:
    """The sequential behaviour of one object. Subclasses need only ``initial`` and ``step``."""

    name = "model"
    functions: frozenset[str] = frozenset()
    """The functions that the model supports, used to report unsupported functions. Empty if unspecified."""

    def initial(self) -> Hashable:
        """Return the state before the first operation."""
        raise NotImplementedError

    def starting_at(self, value: Any) -> Model:
        """Return the model with another initial value (``--initial``).

        Raises InputError if its initial value is fixed.
        """
        raise InputError(f"a {self.name} has no initial value to choose: leave --initial out")

    def step(self, state: Any, operation: Any) -> Any:
        """Return the state after ``operation`` (a result of ``prepare``), or ILLEGAL."""
        raise NotImplementedError

    def prepare(self, operation: Operation) -> Any:
        """Return the operation in the form that ``step`` needs, or None to leave it out because it proves nothing.

        This is called once per operation. By default it returns the operation itself, or None if it failed, because it
        then certainly did not happen.
        """
        return None if operation.failed else operation

    def partition(self, operation: Operation) -> Hashable:
        """Return the partition, by default the key. Partitions cannot influence each other (P-compositionality)."""
        return cast(Hashable, freeze(operation.key))

    def signature(self, operation: Operation) -> Hashable:
        """Return a value that is equal for indefinite operations with equal effects. Default: function and value."""
        return (operation.f, freeze(operation.value))

    def observes(self, operation: Any) -> bool:
        """Whether ``operation`` (prepared) leaves every state unchanged. The search is faster if this is reported."""
        return False

    def unnoticed(self, operation: Any, others: Sequence[Any]) -> bool:
        """Whether ``operation`` can be removed: if the others are valid with it, they are valid without it.

        This is called to shrink a counterexample. Read-only operations are removed without this call. False is always
        safe.
        """
        return False

    def prune(self, definite: Sequence[Any], optional: Sequence[Any]) -> list[bool]:
        """Return whether to keep each ``optional`` operation, that is, each operation of unknown outcome.

        Keep an operation if it may explain the result of another operation. By default, all are kept.
        """
        return [True] * len(optional)

    def barren(self, definite: Sequence[Any], optional: Sequence[Any]) -> Callable[[Any], bool] | None:
        """Return a test for dead ends: states from which no observation of ``definite`` can become legal.

        This includes all states that ``definite`` and ``optional`` can reach from there. The default is None: no dead
        ends are known. The test keeps the search short if histories are invalid or very concurrent.
        """
        return None

    def effects(self, definite: Sequence[Any], optional: Sequence[Any]) -> list[Effect] | None:
        """Return each operation's effect on the model's single value (``definite`` first), or None."""
        return None


class ModelOfValue(Model):
    """Base class of models that hold one value, which may begin with another one."""

    def __init__(self, initial_value: Any = None) -> None:
        self.initial_value = freeze(initial_value)

    def starting_at(self, value: Any) -> Self:
        """Return this model with a different initial value."""
        return type(self)(value)

    def initial(self) -> Hashable:
        """Return the initial value."""
        return cast(Hashable, self.initial_value)


class NondeterministicModel(Model):
    """A model with several possible results: a cache that may forget, a queue that may deliver twice.

    Subclasses need only ``initials`` and ``steps``. The search uses sets of states (the powerset construction, as
    Porcupine's ``NondeterministicModel.ToModel``), so a history is valid if any of the results explain it.
    """

    def initials(self) -> Iterable[Hashable]:
        """Return the possible states before the first operation."""
        raise NotImplementedError

    def steps(self, state: Any, operation: Any) -> Iterable[Hashable]:
        """Return every state that ``operation`` may lead to. There is none if it is impossible in ``state``."""
        raise NotImplementedError

    def initial(self) -> Hashable:
        """See Model."""
        return frozenset(self.initials())

    def step(self, state: frozenset[Any], operation: Any) -> Any:
        """See Model."""
        after = frozenset(successor for before in state for successor in self.steps(before, operation))
        return after or ILLEGAL
