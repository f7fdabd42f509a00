"""Simulates systems to generate histories, for tests, for benchmarks, and to try a checker.

Each operation takes effect at one time between its call and its return, in that order, on one sequential object. The
history is therefore linearizable by construction.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome


@dataclass(slots=True)
class Deed:
    """The fields of an operation, and the object's state after it."""

    f: str
    value: Any
    after: Any
    key: Any = None
    outcome: Outcome = Outcome.OK
    seen: Any = None
    has_seen: bool = False


Behaviour = Callable[[Any, random.Random, int], Deed]
"""(state, random source, process) -> the operation. It must not modify the state in place."""


def simulate(
    behaviour: Behaviour,
    initial: Any,
    operations: int,
    processes: int,
    rng: random.Random,
    *,
    indefinite: float = 0.0,
    latency_ns: int = 1000,
) -> History:
    """Return ``operations`` operations of ``processes`` concurrent processes on one object.

    The share ``indefinite`` of them ends as *info*, half of these without an effect. Their process continues under a
    new number. Latencies are uniform up to twice ``latency_ns``.
    """
    state = initial
    next_process = processes
    history: list[Operation] = []
    pending: list[tuple[int, int, int, int]] = []  # (moment, tie breaker, process, call)
    for process in range(processes):
        call_ns = rng.randint(0, latency_ns)
        heapq.heappush(pending, (call_ns + rng.randint(0, latency_ns), process, process, call_ns))

    for number in range(operations):
        # Operations are applied in the order in which they take effect, so the history is linearizable.
        effect_ns, _, process, call_ns = heapq.heappop(pending)
        deed = behaviour(state, rng, process)
        response_lost = rng.random() < indefinite
        if not response_lost or rng.random() < 0.5:
            state = deed.after

        return_ns = effect_ns + rng.randint(0, latency_ns)
        operation = Operation(process, deed.f, deed.key, deed.value, call_ns, return_ns, deed.outcome)
        operation.seen = deed.seen
        operation.has_seen = deed.has_seen
        if deed.outcome is Outcome.FAIL and not deed.has_seen:
            operation.extra = {"mismatch": True}
        if response_lost and deed.outcome is Outcome.OK:
            operation.outcome = Outcome.INFO
            operation.return_ns = None
            if deed.f in ("read", "get", "dequeue"):
                operation.value = None  # its answer was lost with it
            process = next_process
            next_process = next_process + 1
        history.append(operation)

        # After a short pause, the process calls its next operation.
        call_ns = return_ns + rng.randint(1, max(1, latency_ns // 5))
        heapq.heappush(pending, (call_ns + rng.randint(0, latency_ns), processes + number, process, call_ns))

    history.sort(key=lambda operation: operation.call_ns)
    for index, operation in enumerate(history):
        operation.index = index
    return History(history)
