"""Tells the operations of a cluster for which fault they act, and tells a fault when it first acted.

A fault first acts after it has chosen its nodes, which may be long before its start returns. The operations of a
cluster call ``note_act`` and ``get_fault_id``, so a user's fault gets its date and its id without knowing of them.
"""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Iterator
from contextvars import ContextVar

_acts_ns: ContextVar[list[int]] = ContextVar("acts_ns")
_fault_id: ContextVar[str] = ContextVar("fault_id", default="")
_numbers = itertools.count(1)


def make_fault_id() -> str:
    """Return an id that no other fault of this process has."""
    return f"f{next(_numbers)}"


@contextlib.contextmanager
def acting_for(fault_id: str) -> Iterator[None]:
    """Let the acts of this thread carry the id of a fault during the block."""
    token = _fault_id.set(fault_id)
    try:
        yield
    finally:
        _fault_id.reset(token)


def is_acting_for_fault() -> bool:
    """Whether this thread acts for a fault or a step."""
    return bool(_fault_id.get())


def get_fault_id() -> str:
    """Return the id of the fault for which this thread acts. Outside of any fault, an act gets an id of its own."""
    return _fault_id.get() or make_fault_id()


@contextlib.contextmanager
def collect_acts() -> Iterator[list[int]]:
    """Yield a list that gets the time of each act of this thread during the block."""
    acts_ns: list[int] = []
    token = _acts_ns.set(acts_ns)
    try:
        yield acts_ns
    finally:
        _acts_ns.reset(token)


def note_act(at_ns: int | None = None) -> int:
    """Note that this thread acts on the cluster now, or did at ``at_ns`` (CLOCK_MONOTONIC). Return that time."""
    at_ns = at_ns or time.monotonic_ns()
    _acts_ns.get([]).append(at_ns)
    return at_ns
