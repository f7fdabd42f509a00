"""Interfaces of workloads, and the choice of keys. Generators are pure: all randomness is ``Random(f"{seed}/{slot}")``.

A *slot* is the number of a client thread over all client hosts, from 0. It stays the same when its process id changes.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields
from itertools import accumulate
from random import Random
from typing import Any, NamedTuple, Protocol

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.histories.operation import Outcome
from raftmon.setup.errors import InputError

CHOICES = ("uniform", "zipf", "hot")
MAX_KEYS = 1_000_000


def key_chooser(names: Sequence[str], choice: str = "uniform", skew: float = 0.99) -> Callable[[float], str]:
    """Return a function from a draw in [0, 1) to a key. ``skew`` is Zipf's exponent, or the hot key's share.

    Zipf's law: the frequency of the n-th key is proportional to ``1 / n ** skew``. YCSB's default is 0.99 (2010).
    """
    count = len(names)
    if not 1 <= count <= MAX_KEYS:
        raise InputError(f"a workload has 1 to {MAX_KEYS} keys, not {count}: change --keys")
    if choice not in CHOICES:
        raise InputError(f"unknown choice of keys {choice!r} (available: {', '.join(CHOICES)})")
    if choice == "hot" and not 0 < skew < 1:
        raise InputError(f"the hot key's share is {skew:g}: give skew more than 0 and less than 1")
    if choice == "zipf" and not 0 < skew <= 10:
        raise InputError(f"Zipf's exponent is {skew:g}: give skew more than 0 and at most 10")

    if choice == "uniform" or count == 1:
        return lambda draw: names[int(draw * count)]

    if choice == "zipf":
        weights = [1 / rank**skew for rank in range(1, count + 1)]
    else:
        # The first key is the hot one. The others share the rest equally.
        weights = [skew] + [(1 - skew) / (count - 1)] * (count - 1)

    total = sum(weights)
    bounds = [running_total / total for running_total in accumulate(weights)]  # the end of each key's part of [0, 1)
    return lambda draw: names[min(bisect_right(bounds, draw), count - 1)]


class Call(NamedTuple):
    """An operation to execute, as in an ``invoke`` event. ``given`` is further input, which no event contains."""

    f: str
    key: Any
    value: Any
    given: Any = None


class OperationResult(NamedTuple):
    """The result of ``perform``, if there are further fields (``extra``), or the system chose the key."""

    value: Any
    extra: dict[str, Any] | None = None
    key: Any = None


class ThreadPlan(Protocol):
    """Generates the calls of one client."""

    def next(self) -> Call:
        """Return the next call. It depends only on the seed and on earlier arguments of ``observe``."""

    def observe(self, call: Call, outcome: Outcome, result: Any) -> None:
        """Learn how a call ended.

        ``result`` is the value that a read returned or a failed cas found. The system may have set the key.
        """


class Plan:
    """The plan of one slot: ``call`` returns its next call, and ``learn`` gets the results if the calls need them."""

    def __init__(
        self, call: Callable[[], Call], learn: Callable[[Call, Outcome, Any], None] = lambda *_ended: None
    ) -> None:
        self._call = call
        self._learn = learn

    def next(self) -> Call:
        """Return the next call."""
        return self._call()

    def observe(self, call: Call, outcome: Outcome, result: Any) -> None:
        """Learn how a call ended."""
        self._learn(call, outcome, result)


class Workload(Protocol):
    """A kind of client load. ``needs`` are the capabilities that it requires (adapters/capabilities.py)."""

    name: str
    needs: tuple[type, ...]

    def parameters(self) -> dict[str, Any]:
        """Return all parameters of this workload as JSON values. They are part of the run's plan."""

    def slot(self, slot: int, slots: int, random: Random) -> ThreadPlan:
        """Return the call generator for client number ``slot``, out of ``slots`` clients."""

    def perform(self, client: Any, call: Call) -> Any:
        """Execute the call on an adapter's client. Return the value of the ``ok`` event, or an OperationResult.

        It must not sleep, because the operation is being timed. ``WorkloadHooks`` has pauses and other options.
        """


class WithParameters:
    """Base class of raftmon's own workloads, which stores the parameters that they were created with.

    A workload whose calls do not depend on results defines ``_calls``. Others override ``slot``.
    """

    name = ""
    needs: tuple[type, ...] = ()

    def __init__(self, *, constructor_arguments: dict[str, Any]) -> None:
        """Store the arguments of the subclass's ``__init__``, which passes its ``locals()`` before it adds any."""
        self._parameters = dict(constructor_arguments)
        for implicit_name in ("self", "__class__"):
            self._parameters.pop(implicit_name, None)
        if self._parameters.get("prefix") == "":
            del self._parameters["prefix"]

    def _check_range(self, name: str, *, minimum: float, maximum: float = math.inf) -> None:
        """Raise InputError if the parameter with this name is out of range."""
        value = self._parameters[name]
        if not minimum <= value <= maximum:
            advice = f"{minimum:g} or more" if maximum == math.inf else f"{minimum:g} to {maximum:g}"
            raise InputError(f"{name} of the workload {self.name} is {value:g}: give {advice}")

    def parameters(self) -> dict[str, Any]:
        """Return all parameters."""
        return dict(self._parameters)

    def slot(self, slot: int, slots: int, random: Random) -> ThreadPlan:
        """Return the generator of one slot."""
        return Plan(self._calls(slot, slots, random).__next__)

    def _calls(self, slot: int, slots: int, random: Random) -> Iterator[Call]:
        raise NotImplementedError


def read_before_write(read: Callable[[Any], Any], what: Any, words: str) -> Any:
    """Return ``read(what)``. Raises Definite also if there is no response, because nothing has been written yet."""
    try:
        return read(what)
    except Indefinite as error:
        raise Definite(f"{words} could not be read: {error}") from error


def read_own_keys(used_keys: Sequence[str], own_keys: Sequence[str]) -> list[Call]:
    """Return a read of each of a workload's ``own_keys`` that was used."""
    used = set(used_keys)
    return [Call("read", key, None) for key in own_keys if key in used]


def slot_random(seed: str, slot: int) -> Random:
    """Return the only source of randomness of a slot."""
    return Random(f"{seed}/{slot}")


@dataclass(frozen=True, slots=True)
class WorkloadHooks:
    """The optional hooks of one workload, with their defaults."""

    prepare: Callable[[Any], None] = lambda client: None
    """``prepare(client)`` is called by slot 0 before the others start, and repeated until it succeeds."""
    last_calls: Callable[[], list[Call]] = list
    """Returns calls that are executed through every node after the faults have healed."""
    reads_of_used_keys: Callable[[Sequence[str]], list[Call]] = lambda keys: []
    """Returns further last calls, for a workload that takes new keys as it goes. It gets all keys of the history."""
    unpacked: Callable[[Any], Any] = lambda value: value
    """Returns the history's value for one that was written to the system."""
    pause_ms: Callable[[Call], float] = lambda call: 0.0
    """How long a slot waits before a call. The pause is between operations, so it is not part of any latency or
    interval. With ``--rate``, a long pause postpones the slot's schedule."""
    verbs: Mapping[str, str] = field(default_factory=dict)
    """Methods of the client that the workload calls -> the workload's option that must be 0 to avoid them."""
    optional: Mapping[type, str] = field(default_factory=dict)
    """Capabilities that it uses if the system's clients have them -> what it does otherwise."""
    leave_out: Callable[[type], None] = lambda capability: None
    """Called before the first operation for each of ``optional`` that the clients lack."""
    avoid_creating_cas: Callable[[], None] = lambda: None
    """Called before the first operation if the system's cas cannot expect a missing key."""
    needs: tuple[type, ...] = ()
    """Capabilities that the system's clients must have."""
    can_fail_over: bool = False
    """Whether any call may come from a new connection to another node. A lock or a consumer's position cannot move."""
    own_keys: str = r"([abkst]|set|leases?-|alive-)?\d[\d-]*|lock/lock\d+/.*"
    """A regular expression for the keys that must be missing at its start. They are deleted from a restored backup."""


def hooks(workload: object) -> WorkloadHooks:
    """Return the workload's hooks, with defaults for those that it does not have."""
    names = [hook.name for hook in fields(WorkloadHooks) if hasattr(workload, hook.name)]
    return WorkloadHooks(**{name: getattr(workload, name) for name in names})
