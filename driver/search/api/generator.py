"""Draws random programs. Some repeat a few values often, to make rare coincidences likely."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from raftmon.adapters.api_spec import RECREATE, Api, Arguments, Values
from raftmon.driver.search.api.faults import AWAY
from raftmon.driver.search.api.program import FaultStep, Program, RequestStep, Step

FAULT_WEIGHTS: Mapping[str, float] = {
    "kill": 5,
    "stop": 2,
    "pause": 2,
    "cut": 3,
    "restart": 2,
    "restart-all": 3,
    "stop-all": 1,
    "flap": 2,
    "restart-others": 1,
    "roll": 1,
    "wait": 1,
}
_WITH_ONE_AWAY: Mapping[str, float] = {"heal": 2, "swap": 2, "restart-all": 1, "restart-rest": 1.5}
_KEPT = 0.8
"""Probability that a program has a certain kind of request."""
_TASTE = 0.4
"""Probability that an object uses only one or two values of an argument."""
_TOGETHER = 0.3
_BY_SNAPSHOT = 0.7
_SOON_S = 0.02
_RECREATE = 0.15
_OPERATION = 0.5


def drawn(random: Random, values: Values) -> Any:
    """Draw one of the values of an argument."""
    return values(random) if callable(values) else random.choice(values)


class ProgramDrawer:
    """Draws programs on ``nodes`` nodes. ``other`` is a release for the fault ``upgrade``.

    Objects that are separate are many, as they share the faults. Others are one or two, because any of them may be the
    cause, or undo what another one has prepared for a fault.
    """

    def __init__(self, api: Api, random: Random, nodes: int = 3, other: str | None = None) -> None:
        self._api, self._random, self._other = api, random, other
        self._nodes = nodes
        self._creates = type(api).create is not Api.create
        self._weights = {**(api.faults or FAULT_WEIGHTS), **api.more_faults}
        self._restarts_all = "restart-all" in self._weights  # else a majority must stay

    def settings(self) -> dict[str, Any]:
        """Draw settings of the servers. New settings need a new cluster, so several programs should share them."""
        random = self._random
        return {name: random.choice(values) for name, values in self._api.thresholds.items() if random.random() < 0.6}

    def program(self, settings: Mapping[str, Any]) -> Program:
        """Draw a program for servers with these settings."""
        random = self._random
        shapes = tuple(self._shape() for _ in range(8 if self._api.separate else random.choice([1, 2])))
        most = random.choice([4, 8, 16])
        requests = self._requests()
        tastes = [self._taste(requests) for _ in shapes]
        steps: list[Step] = []

        def ask() -> None:
            for index, taste in enumerate(tastes):
                steps.extend(self._asks(index, requests, taste, random.randrange(1, most)))

        for fault in self._faults():
            if random.random() < 0.7:  # otherwise this fault directly follows the last one
                ask()
            steps += self._with_requests(fault, requests, tastes)
        ask()
        return Program(tuple(steps), shapes, settings=settings, nodes=self._nodes, other=self._other)

    def _with_requests(
        self, fault: FaultStep, requests: Sequence[str], tastes: Sequence[Mapping[tuple[str, str], Values]]
    ) -> Iterator[Step]:
        """Yield a fault, and sometimes the requests that find more during it (``Api.meanwhile``).

        They are sent by the last object. Its client avoids nodes that are away if the objects are even in number. Such
        a node is then far behind, and often comes back to others that were restarted: it needs a snapshot.
        """
        random, wanted = self._random, self._api.meanwhile.get(fault.kind, ())
        if not {name for name, _, _ in wanted} <= set(requests) or random.random() >= _TOGETHER:
            wanted = ()
        during = fault.kind in self._api.operations
        yield replace(fault, during_s=_SOON_S) if wanted and during else fault
        if wanted and not during:
            yield FaultStep("settle")  # the others may have to elect a leader first
        yield from self._follow(len(tastes) - 1, wanted, tastes[-1])
        if wanted and fault.kind in AWAY and self._restarts_all and random.random() < _BY_SNAPSHOT:
            yield FaultStep("restart-rest")

    def _shape(self) -> dict[str, Any]:
        return {name: drawn(self._random, values) for name, values in self._api.shape.items()}

    def _requests(self) -> list[str]:
        """Draw the kinds of requests of a program. The most common kind is always included."""
        names = [name for name, one in self._api.requests.items() if one.weight]
        usual = self._api.usual
        return [name for name in names if name == usual or self._random.random() < _KEPT]

    def _taste(self, requests: Sequence[str]) -> dict[tuple[str, str], Values]:
        found: dict[tuple[str, str], Values] = {}
        for request in requests:
            for name, values in self._api.requests[request].arguments.items():
                if not callable(values) and self._random.random() < _TASTE:
                    found[request, name] = self._random.sample(list(values), min(len(values), 2))
        return found

    def _asks(
        self, index: int, requests: Sequence[str], taste: Mapping[tuple[str, str], Values], count: int
    ) -> Iterator[RequestStep]:
        random, api = self._random, self._api
        weights = [api.requests[name].weight for name in requests]
        for _ in range(count):
            (request,) = random.choices(requests, weights)
            yield self._ask(index, request, taste, {}, random.choice(api.requests[request].times))
        if api.together and random.random() < _TOGETHER:
            yield from self._follow(index, random.choice(api.together), taste)
        if self._creates and random.random() < _RECREATE:
            yield RequestStep(RECREATE, self._shape(), 1, index)

    def _follow(
        self, index: int, wanted: Sequence[tuple[str, Arguments, int]], taste: Mapping[tuple[str, str], Values]
    ) -> Iterator[RequestStep]:
        """Yield the requests that a system declares together."""
        for request, given, times in wanted:
            yield self._ask(index, request, taste, given, times)

    def _ask(
        self, index: int, request: str, taste: Mapping[tuple[str, str], Values], given: Mapping[str, Any], times: int
    ) -> RequestStep:
        values = self._api.requests[request].arguments
        drawn_ones = {name: drawn(self._random, taste.get((request, name), one)) for name, one in values.items()}
        return RequestStep(request, {**drawn_ones, **given}, times, index)

    def _faults(self) -> Iterator[FaultStep]:
        """Yield faults that leave a majority running, except those that briefly end all nodes."""
        random, weights = self._random, dict(self._weights)
        if self._other is not None:
            total = sum(weights.values())
            weights |= {"upgrade": total / 2, **({"upgrade-all": total / 2} if "stop-all" in weights else {})}
        chosen = {name: weight for name, weight in weights.items() if random.random() < 0.6} or weights
        with_one_away = _WITH_ONE_AWAY if self._restarts_all else {"heal": 1}
        away = 0
        for _ in range(random.choice([1, 2, 4, 6])):
            if self._api.operations and random.random() < _OPERATION:
                yield self._fault(self._api.operations)
            fault = self._fault(with_one_away if away else chosen)
            away = int(fault.kind in AWAY or fault.kind == "swap")
            yield fault
            if random.random() < 0.3:  # let the node join the others before the next fault
                yield FaultStep("settle")

    def _fault(self, weights: Mapping[str, float]) -> FaultStep:
        random = self._random
        (kind,) = random.choices(list(weights), list(weights.values()))
        node = random.choice(["leader", "leader", *(f"follower {rank}" for rank in range(1, self._nodes))])
        return FaultStep(kind, node, random.choice([None, None, 0.02, 0.1, 0.3]))
