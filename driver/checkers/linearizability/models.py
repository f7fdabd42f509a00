"""The built-in models except registers, and all models by name. ``model.py`` explains models.

A key to which clients append texts is checked as a register, by the results of gets. ``"x1 x2 "`` was ``"x1 "`` before
``"x2 "`` was appended, so that append is a compare-and-set from one to the other. Texts that are not a prefix of any
result are equivalent until the next put: they count as one value, *gone*. So ``single_value.py`` applies.
"""

from __future__ import annotations

import collections
from bisect import bisect_right, insort
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import Any

from raftmon.driver.checkers.linearizability.model import (
    ILLEGAL,
    NOT,
    SAME,
    Effect,
    Model,
    ModelOfValue,
    compare,
    look,
    other,
    put,
)
from raftmon.driver.checkers.linearizability.register_models import CasRegister, MultiRegister, Register
from raftmon.driver.checkers.zones.observations import is_mismatch
from raftmon.driver.histories.functions import AND_GET, COUNTING
from raftmon.driver.histories.history import freeze, is_pair
from raftmon.driver.histories.operation import Operation, was_there
from raftmon.setup.errors import InputError

APPEND_TO = "append to"
"""An append that reports the previous text. Its value is (text found, text appended)."""

_MAX_RESULT_CHARACTERS = 50_000_000  # the maximum total length of the results, in characters
_NEVER_READ = ("what is no beginning of any answer",)
_LIST_TAG = "[]"  # how ``freeze`` begins a list


def text_effects(operations: Sequence[tuple[str, Any]], initial: Any = "") -> list[Effect] | None:
    """Translate gets, puts and appends, given as (function, value), to effects on a register.

    The results of gets show to which text each part was appended, so an append becomes a compare-and-set. Return None
    if the values are neither all texts nor all lists, or far too long.
    """
    answers = set()  # texts that were certainly there
    puts = {"", initial}
    appended: collections.Counter[Any] = collections.Counter()
    for f, value in operations:
        if f == "get":
            answers.add(value)
        elif f == APPEND_TO:  # an append that reports the previous text
            previous, part = value
            answers |= {previous, previous + part}
            appended[part] += 1
        elif f == "append":
            appended[value] += 1
        else:
            puts.add(value)

    are_texts = all(isinstance(value, str) for value in (*answers, *puts, *appended))
    are_lists = all(value == "" or (isinstance(value, tuple) and value[:1] == (_LIST_TAG,)) for value in answers | puts)
    if not (are_texts or are_lists) or sum(map(len, answers)) > _MAX_RESULT_CHARACTERS:
        return None
    parser = _AppendParser(answers, puts, appended, texts=are_texts)

    def effect(f: str, value: Any) -> Effect:
        """Return what one operation requires of the register, and what it leaves there."""
        if f == "get":
            return look(value)
        if f == APPEND_TO:
            previous, part = value
            return compare(previous, previous + part)
        if f != "append":
            return put(value)
        return Effect({}, SAME) if value == "" and are_texts else parser.effect(value)

    return [effect(f, value) for f, value in operations]


class _AppendParser:
    """Splits results into the parts that were appended.

    ``after[part][text]`` is the text after ``part`` was appended to ``text``, for all texts that lead to a result.
    ``sure[part]`` are those texts to which ``part`` certainly was appended.
    """

    def __init__(self, answers: set[Any], puts: set[Any], appended: collections.Counter[Any], *, texts: bool) -> None:
        """Split each result in ``answers`` into a value of ``puts`` followed by ``appended`` parts.

        The values are all ``texts``, or else frozen lists, to which single elements are appended.
        """
        self._puts = puts
        self._appended = appended
        self._are_texts = texts
        self._empty = [""] if texts else [text for text in ("", (_LIST_TAG,)) if text in puts]
        self._lengths = sorted({len(part) for part in appended if part != ""}) if texts else [1]
        self._put_lengths = sorted({len(value) for value in puts})
        self.after: dict[Any, dict[Hashable, Hashable]] = defaultdict(dict)
        self.sure: dict[Any, set[Hashable]] = defaultdict(set)

        taken_apart: list[tuple[Any, set[int]]] = []  # results that can have been built in only one way
        for answer in sorted(answers, key=len, reverse=True):
            if any(len(answer) in ends and longer[: len(answer)] == answer for longer, ends in taken_apart):
                continue  # it is a prefix of a longer result, and was split with that
            ends = self._split_result(answer)
            if ends:
                taken_apart.append((answer, ends))

    def effect(self, part: Any) -> Effect:
        """Return the effect of appending ``part``. If results need all such appends, none can go unseen."""
        unseen = self._appended[part] > len(self.sure[part])
        return Effect(self.after[part], _NEVER_READ if unseen else NOT)

    def _split_result(self, answer: Any) -> set[int]:
        """Record every way to build ``answer``. If there is only one, return the offsets at which its parts end.

        For example, "ab" with the appended parts "a" and "b" records that "a" turns "" into "a", and "b" turns that
        into "ab".
        """
        # Walk forward, and count the ways to reach each offset.
        ways: dict[int, int] = dict.fromkeys(self._begins(answer), 1)
        steps: dict[int, list[int]] = defaultdict(list)  # end of a part -> its possible starts
        waiting = sorted(ways)
        for offset in waiting:  # grows; offsets only increase, and each is added when it is first reached
            for end in self._ends(answer, offset):
                if end not in ways:
                    ways[end] = 0
                    insort(waiting, end)
                ways[end] += ways[offset]
                steps[end].append(offset)

        length = len(answer)
        if length not in ways:
            return set()
        is_unambiguous = ways[length] == 1

        # Walk back from the end, so that only steps are recorded that lead to the complete result.
        pending = [length]
        seen = {length}
        while pending:
            end = pending.pop()
            for offset in steps[end]:
                part = answer[offset:end] if self._are_texts else answer[offset]
                texts = [answer[:offset]] if self._are_texts or offset > 1 else self._empty
                self.after[part].update(dict.fromkeys(texts, answer[:end]))
                if is_unambiguous and len(texts) == 1:
                    self.sure[part].add(texts[0])
                if offset not in seen:
                    seen.add(offset)
                    pending.append(offset)
        return seen if is_unambiguous else set()

    def _begins(self, answer: Any) -> Iterator[int]:
        """Yield the offsets at which the text of the last put, or the empty text, can have ended."""
        if not self._are_texts and answer != "":
            yield 1  # behind the tag with which a frozen list begins
        for length in self._put_lengths:
            is_empty_list = not self._are_texts and length <= 1 and answer != ""  # yielded above
            if answer[:length] in self._puts and not is_empty_list:
                yield length

    def _ends(self, answer: Any, offset: int) -> Iterator[int]:
        """Yield the offsets in ``answer`` at which an appended part that begins at ``offset`` can end."""
        if not self._are_texts:
            # Lists grow by one element. Offset 0 is the tag of the frozen list.
            if offset and offset < len(answer) and answer[offset] in self._appended:
                yield offset + 1
            return
        for length in self._lengths:
            if offset + length <= len(answer) and answer[offset : offset + length] in self._appended:
                yield offset + length


class _Container(Model):
    """Base class of containers, with the functions ``_put`` and ``_take``. None was taken from an empty one."""

    _put: str
    _take: str
    _take_index = -1
    """The index of the value that is removed next."""

    def initial(self) -> Hashable:
        return ()

    def prepare(self, operation: Operation) -> tuple[str, Any] | None:
        """Return (what happened, value), or None if the operation proves nothing.

        A removal is "taken" if it returned a value, "empty" if it returned none, and "take" if its outcome is unknown.
        """
        f = operation.f
        value = freeze(operation.value)
        if operation.failed or f not in (self._put, self._take):
            return None
        if f == self._put:
            return ("put", value)
        if operation.indefinite:
            return ("take", None)
        return ("empty" if value is None else "taken", value)

    def observes(self, operation: tuple[str, Any]) -> bool:
        return operation[0] == "empty"

    def signature(self, operation: Operation) -> Hashable:
        """Return the function and, if it adds one, the value. All indefinite removals are equal."""
        return (operation.f, freeze(operation.value) if operation.f == self._put else None)

    def with_value(self, state: tuple[Any, ...], value: Any) -> tuple[Any, ...]:
        """Return the state with one more value."""
        return (*state, value)

    def step(self, state: tuple[Any, ...], operation: tuple[str, Any]) -> Any:
        """Return the content after an operation, or ILLEGAL if its result does not fit the content."""
        action, value = operation
        if action == "put":
            return self.with_value(state, value)
        if action == "empty":
            return ILLEGAL if state else state
        # A removal. Only "taken" has a known result.
        if not state or (action == "taken" and state[self._take_index] != value):
            return ILLEGAL
        return state[1:] if self._take_index == 0 else state[:-1]


class FifoQueue(_Container):
    """``enqueue`` and ``dequeue``: the oldest value is removed first."""

    name = "fifo-queue"
    functions = frozenset(("enqueue", "dequeue"))
    _put = "enqueue"
    _take = "dequeue"

    _take_index = 0


class Stack(_Container):
    """``push`` and ``pop``: the newest value is removed first."""

    name = "stack"
    functions = frozenset(("push", "pop"))
    _put = "push"
    _take = "pop"


class PriorityQueue(Stack):
    """``insert`` and ``extract-max``: the largest value is removed first. All values must be comparable."""

    name = "priority-queue"
    functions = frozenset(("insert", "extract-max"))
    _put = "insert"
    _take = "extract-max"

    def with_value(self, state: tuple[Any, ...], value: Any) -> tuple[Any, ...]:
        """Return the state with one more value, sorted. Raises InputError if two values cannot be compared."""
        try:
            position = bisect_right(state, value)
        except TypeError as error:
            raise InputError(f"a priority queue of values that cannot be compared: {error}") from error
        return (*state[:position], value, *state[position:])


class KeyValue(ModelOfValue):
    """``get``, ``put``, ``append`` and ``delete`` (MIT's 6.824, Porcupine). A missing key reads as ``""``."""

    name = "key-value"
    functions = frozenset(("get", "read", "put", "write", "set", "append", "delete", "del"))

    def __init__(self, initial_value: Any = None) -> None:
        self.initial_value = "" if initial_value is None else freeze(initial_value)

    def prepare(self, operation: Operation) -> tuple[str, Any] | None:
        """Return (function, value), or None if the operation proves nothing."""
        f = {"read": "get", "write": "put", "set": "put", "del": "delete"}.get(operation.f, operation.f)
        if operation.failed or (f == "get" and operation.indefinite) or f not in ("get", "put", "append", "delete"):
            return None
        reports_previous = operation.has_seen and operation.ok and isinstance(operation.seen, str)
        if f == "append" and reports_previous and isinstance(operation.value, str):
            return (APPEND_TO, (operation.seen, operation.value))
        return (f, "" if operation.value is None or f == "delete" else freeze(operation.value))

    def observes(self, operation: tuple[str, Any]) -> bool:
        """Whether the operation is a get."""
        return operation[0] == "get"

    def unnoticed(self, operation: tuple[str, Any], others: Sequence[tuple[str, Any]]) -> bool:
        """Whether the operation's text is in no result: it came after all observations, or was replaced before any."""
        return operation[0] != APPEND_TO and _unseen_text(operation[1], _answers(others))

    def prune(self, definite: Sequence[tuple[str, Any]], optional: Sequence[tuple[str, Any]]) -> list[bool]:
        """Return whether to keep each operation of unknown outcome: true if some result contains its text."""
        seen = _answers(definite)
        return [not _unseen_text(value, seen) for _, value in optional]

    def barren(
        self, definite: Sequence[tuple[str, Any]], optional: Sequence[tuple[str, Any]]
    ) -> Callable[[Any], bool] | None:
        """Return a test for dead ends: if a text only grows, no get can succeed once it is not a prefix of any result.

        Return None unless all operations are gets and appends of strings.
        """
        if any(f not in ("get", "append") or not isinstance(value, str) for f, value in (*definite, *optional)):
            return None
        seen = sorted({value for f, value in definite if f == "get"}, key=len, reverse=True)
        longest = seen[0] if seen else ""
        if all(map(longest.startswith, seen)):
            return lambda state: not longest.startswith(state)
        return lambda state: not any(value.startswith(state) for value in seen)

    def effects(self, definite: Sequence[tuple[str, Any]], optional: Sequence[tuple[str, Any]]) -> list[Effect] | None:
        """Return the effects if all values are strings, or all are lists, else None."""
        return text_effects((*definite, *optional), self.initial_value)

    def step(self, state: Any, operation: tuple[str, Any]) -> Any:
        """Return the key's value after an operation, or ILLEGAL if the operation reported another value."""
        f, value = operation
        if f == "get":
            return state if value == state else ILLEGAL
        if f == APPEND_TO:  # an append that reports the previous text
            previous, value = value
            if previous != state:
                return ILLEGAL
        elif f != "append":  # a put or a delete
            return value
        if isinstance(value, str) and isinstance(state, str):
            return state + value
        return (*(state or ("[]",)), value)  # appended to a list, frozen as ``freeze`` does


def _answers(operations: Iterable[tuple[str, Any]]) -> set[Any]:
    """Return the values found by reads, and by appends that report the previous value."""
    return {value if f == "get" else value[0] for f, value in operations if f in ("get", APPEND_TO)}


def _unseen_text(text: Any, seen: set[Any]) -> bool:
    return isinstance(text, str) and text != "" and all(isinstance(s, str) and text not in s for s in seen)


_SET_READS = ("contains", "read")
_SetStep = tuple[str, Any, bool | None]


class SetModel(Model):
    """``add``, ``remove`` and ``contains`` of an element, and ``read`` of all.

    A result may say whether the element was present.
    """

    name = "set"
    functions = frozenset(("add", "remove", "contains", "read"))

    def initial(self) -> Hashable:
        """Return the empty set."""
        return frozenset()

    def prepare(self, operation: Operation) -> _SetStep | None:
        """Return (function, element or frozenset, whether it was there or None), or None if it proves nothing."""
        f = operation.f
        answered = operation.ok
        if operation.failed or f not in self.functions or (f in _SET_READS and not answered):
            return None
        if f != "read":
            was_present = was_there(operation.extra) if answered else None
            if f == "contains" and was_present is None:
                return None
            return (f, freeze(operation.value), was_present)

        elements = operation.value or ()
        plain = set(map(type, elements)) <= {int, str}  # ``freeze`` returns these unchanged
        return ("read", frozenset(elements if plain else map(freeze, elements)), None)

    def observes(self, operation: _SetStep) -> bool:
        """Whether the operation only reads."""
        return operation[0] in _SET_READS

    def unnoticed(self, operation: _SetStep, others: Sequence[_SetStep]) -> bool:
        """Whether it adds an element that no read has and no other operation uses: it came after every read."""
        f, value, _ = operation
        if f != "add":
            return False
        for other_f, other_value, _ in others:
            involves_element = value in other_value if other_f == "read" else other_value == value
            if involves_element:
                return False
        return True

    def barren(self, definite: Sequence[_SetStep], optional: Sequence[_SetStep]) -> Callable[[Any], bool] | None:
        """Return a test for dead ends: if a set only grows, no read can succeed once it is not a subset of any result.

        Return None unless all operations are reads and plain adds.
        """
        if any(f not in ("add", "read") or was_present is not None for f, _, was_present in (*definite, *optional)):
            return None
        reads = sorted({value for f, value, _ in definite if f == "read"}, key=len, reverse=True)
        return lambda state: not any(state <= read for read in reads)

    def step(self, state: frozenset[Any], operation: _SetStep) -> Any:
        """Return the set after an operation, or ILLEGAL if its result, or the reported presence, does not fit."""
        f, value, reported = operation
        if f == "read":
            return state if value == state else ILLEGAL
        is_present = value in state
        if reported is not None and reported is not is_present:
            return ILLEGAL
        if f == "add" and not is_present:
            return state | {value}
        return state - {value} if f == "remove" and is_present else state


_SIGN_BY_FUNCTION = {"add": 1, **COUNTING}
_PUT = "put"


class Counter(ModelOfValue):
    """``add`` of a number (``inc`` and ``dec`` use 1 by default), ``write`` of a new value, and ``read``.

    ``add-and-get`` etc. return ``[number, value after it]`` (JGroups). The initial value must be a number (InputError).
    """

    name = "counter"
    functions = frozenset(
        ("add", "inc", "dec", "read", "write", "delete", *(f"{name}{AND_GET}" for name in _SIGN_BY_FUNCTION))
    )

    def __init__(self, initial_value: Any = 0) -> None:
        if isinstance(initial_value, bool) or not isinstance(initial_value, int | float):
            raise InputError(f"a counter begins with a number, not {initial_value!r}")
        self.initial_value = initial_value

    def prepare(self, operation: Operation) -> tuple[Any, Any] | None:
        """Return (number added, value after it), each None if unknown. A write is (``_PUT``, number)."""
        f = operation.f
        value = operation.value
        if operation.failed:
            return None
        if f in ("write", "delete"):
            return (_PUT, value if f == "write" else 0)
        if f == "read":
            return (None, value) if operation.ok else None

        sign = _SIGN_BY_FUNCTION.get(f.removesuffix(AND_GET))
        answer = None
        if f.endswith(AND_GET) and is_pair(value):
            value, result = value
            answer = result if operation.ok else None
        number = 1 if value is None else value
        if sign is None or isinstance(number, bool) or not isinstance(number, int | float):
            return None
        return (sign * number, answer)

    def observes(self, operation: tuple[Any, Any]) -> bool:
        """Whether the operation is a read."""
        return operation[0] is None

    def step(self, state: Any, operation: tuple[Any, Any]) -> Any:
        """Return the counter after an operation, or ILLEGAL if the operation reported another value.

        The operation is (amount added or None, value reported or None), or ``(_PUT, new value)`` for a write.
        """
        number, answer = operation
        if number == _PUT:
            return answer
        after = state if number is None else state + number
        return after if answer is None or answer == after else ILLEGAL


class Lock(Model):
    """A lock with ``acquire`` and ``release``. The owner is the operation's value, or its process if it has no value.

    A failed ``acquire`` proves that the lock was held only if it has the field ``mismatch``.
    """

    name = "lock"
    functions = frozenset(("acquire", "release", "lock", "unlock"))

    def initial(self) -> Hashable:
        """Return None: the lock is free."""
        return None

    def prepare(self, operation: Operation) -> tuple[str, Any] | None:
        """Return (function, owner), or None if the operation proves nothing."""
        f = {"lock": "acquire", "unlock": "release"}.get(operation.f, operation.f)
        if operation.failed:
            # An acquire that was refused proves that the lock was held.
            return ("held", None) if f == "acquire" and is_mismatch(operation) else None
        return (f, self._owner(operation)) if f in ("acquire", "release") else None

    def _owner(self, operation: Operation) -> Hashable:
        return ("process", operation.process) if operation.value is None else ("owner", freeze(operation.value))

    def observes(self, operation: tuple[str, Any]) -> bool:
        """Whether the operation found the lock held."""
        return operation[0] == "held"

    def signature(self, operation: Operation) -> Hashable:
        """Return the function and the owner."""
        return (operation.f, self._owner(operation))

    def effects(self, definite: Sequence[tuple[str, Any]], optional: Sequence[tuple[str, Any]]) -> list[Effect]:
        """Return the operations as effects on the lock's owner."""
        effects = []
        for f, owner in (*definite, *optional):
            if f == "held":
                effects.append(other(None))  # it saw any owner except None
            elif f == "acquire":
                effects.append(compare(None, owner))
            else:
                effects.append(compare(owner, None))
        return effects

    def step(self, state: Any, operation: tuple[str, Any]) -> Any:
        """Return the lock's owner (None: free) after an operation, or ILLEGAL. "held" is a refused acquire."""
        f, owner = operation
        if f == "held":
            return ILLEGAL if state is None else state
        before, after = (None, owner) if f == "acquire" else (owner, None)
        return after if state == before else ILLEGAL


MODELS: dict[str, type[Model]] = {
    model.name: model
    for model in (
        CasRegister,
        Register,
        KeyValue,
        SetModel,
        FifoQueue,
        Stack,
        PriorityQueue,
        Counter,
        Lock,
        MultiRegister,
    )
}
"""The built-in models by name."""
