"""Draws random programs. Some repeat a few values often, to make rare coincidences likely."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from raftmon.adapters.api_spec import RECREATE, Api, Arguments, Values, draw_value
from raftmon.driver.tools.search.api.faults import AWAY
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep, Step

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
# Probabilities
_P_KEEP_REQUEST_KIND = 0.8
_P_KEEP_FAULT_KIND = 0.6
_P_CHANGE_SETTING = 0.6
_P_FAVOURITE_VALUES = 0.4
_P_REQUESTS_BEFORE_FAULT = 0.7
_P_DECLARED_SEQUENCE = 0.3
_P_CATCH_UP_BY_SNAPSHOT = 0.7
_P_RECREATE = 0.15
_P_OPERATION = 0.5
_P_SETTLE = 0.3

_SEPARATE_OBJECTS = 8
_STEP_LIMITS = (4, 8, 16)  # per object between two faults
_FAULT_COUNTS = (1, 2, 4, 6)
_SOON_S = 0.02
_FAULT_DELAYS_S = (None, None, _SOON_S, 0.1, 0.3)  # None is before the next requests

Favourites = Mapping[tuple[str, str], Values]
"""For (request, argument), the one or two values to which an object restricts itself."""


class ProgramGenerator:
    """Draws programs on ``nodes`` nodes. ``other`` is a release for the fault ``upgrade``.

    Objects that are separate are many, as they share the faults. Others are one or two, because any of them may be the
    cause, or undo what another one has prepared for a fault.
    """

    def __init__(self, api: Api, random: Random, nodes: int = 3, other: str | None = None) -> None:
        self._api = api
        self._random = random
        self._upgrade_release = other
        self._node_count = nodes
        self._can_create_objects = type(api).create is not Api.create  # the system overrides the method
        self._fault_weights = {**(api.faults or FAULT_WEIGHTS), **api.more_faults}
        self._may_restart_all_nodes = "restart-all" in self._fault_weights  # else a majority must stay

    def settings(self) -> dict[str, Any]:
        """Draw settings of the servers. New settings need a new cluster, so several programs should share them."""
        random = self._random
        thresholds = self._api.thresholds
        return {name: random.choice(values) for name, values in thresholds.items() if self._chance(_P_CHANGE_SETTING)}

    def program(self, settings: Mapping[str, Any]) -> Program:
        """Draw a program for servers with these settings: some objects, and their requests between random faults."""
        random = self._random
        object_count = _SEPARATE_OBJECTS if self._api.separate else random.choice([1, 2])
        shapes = tuple(self._draw_shape() for _ in range(object_count))
        step_limit = random.choice(_STEP_LIMITS)
        requests = self._draw_request_kinds()
        favourites = [self._draw_favourites(requests) for _ in shapes]

        def draw_steps_of_all_objects() -> Iterator[RequestStep]:
            for index in range(object_count):
                yield from self._draw_steps(index, requests, favourites[index], random.randrange(1, step_limit))

        steps: list[Step] = []
        for fault in self._draw_faults():
            if self._chance(_P_REQUESTS_BEFORE_FAULT):
                steps += draw_steps_of_all_objects()
            steps += self._accompany_fault(fault, requests, favourites)
        steps += draw_steps_of_all_objects()
        return Program(tuple(steps), shapes, settings=settings, nodes=self._node_count, other=self._upgrade_release)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _accompany_fault(
        self, fault: FaultStep, requests: Sequence[str], favourites: Sequence[Favourites]
    ) -> Iterator[Step]:
        """Yield a fault, sometimes followed by a sequence of requests that the system declares for this fault.

        ``requests`` are the kinds that the program may use. ``favourites`` has each object's preferred arguments.
        """
        sequence = self._api.meanwhile.get(fault.kind, ())
        is_allowed = all(request in requests for request, _arguments, _times in sequence)
        if not (is_allowed and self._chance(_P_DECLARED_SEQUENCE) and sequence):
            yield fault
            return

        if fault.kind in self._api.operations:
            yield replace(fault, during_s=_SOON_S)  # the operation overlaps with the requests
        else:
            yield fault
            yield FaultStep("settle")  # the others may have to elect a leader first

        # With an even number of objects, the last one's client avoids a node that is away, so its requests succeed.
        last_object = len(favourites) - 1
        yield from self._draw_sequence(last_object, sequence, favourites[last_object])

        # That node is then far behind. If the others restart before it returns, it needs a snapshot.
        if fault.kind in AWAY and self._may_restart_all_nodes and self._chance(_P_CATCH_UP_BY_SNAPSHOT):
            yield FaultStep("restart-rest")

    def _draw_shape(self) -> dict[str, Any]:
        return {name: draw_value(self._random, values) for name, values in self._api.shape.items()}

    def _draw_request_kinds(self) -> list[str]:
        """Draw the kinds of requests of a program. The most common kind is always included."""
        names = [name for name, kind in self._api.requests.items() if kind.weight]
        usual = self._api.usual
        return [name for name in names if name == usual or self._chance(_P_KEEP_REQUEST_KIND)]

    def _draw_favourites(self, requests: Sequence[str]) -> Favourites:
        """Restrict some arguments to two of their values, so that an object's requests often collide."""
        favourites: dict[tuple[str, str], Values] = {}
        for request in requests:
            for argument, values in self._api.requests[request].arguments.items():
                if not callable(values) and self._chance(_P_FAVOURITE_VALUES):
                    favourites[request, argument] = self._random.sample(list(values), min(len(values), 2))
        return favourites

    def _draw_steps(
        self, object_index: int, requests: Sequence[str], favourites: Favourites, count: int
    ) -> Iterator[RequestStep]:
        """Yield ``count`` random requests of an object. Sometimes a declared sequence or a re-creation follows."""
        api = self._api
        weights = [api.requests[name].weight for name in requests]
        for _ in range(count):
            (request,) = self._random.choices(requests, weights)
            times = self._random.choice(api.requests[request].times)
            yield RequestStep(request, self._draw_arguments(request, favourites), times, object_index)

        if api.together and self._chance(_P_DECLARED_SEQUENCE):
            yield from self._draw_sequence(object_index, self._random.choice(api.together), favourites)
        if self._can_create_objects and self._chance(_P_RECREATE):
            yield RequestStep(RECREATE, self._draw_shape(), object=object_index)

    def _draw_sequence(
        self, object_index: int, sequence: Sequence[tuple[str, Arguments, int]], favourites: Favourites
    ) -> Iterator[RequestStep]:
        """Yield the requests that a system declares together. Arguments that it leaves open are drawn."""
        for request, fixed_arguments, times in sequence:
            arguments = {**self._draw_arguments(request, favourites), **fixed_arguments}
            yield RequestStep(request, arguments, times, object_index)

    def _draw_arguments(self, request: str, favourites: Favourites) -> dict[str, Any]:
        declared = self._api.requests[request].arguments
        return {
            name: draw_value(self._random, favourites.get((request, name), values)) for name, values in declared.items()
        }

    def _draw_faults(self) -> Iterator[FaultStep]:
        """Yield faults that leave a majority running, except those that briefly end all nodes."""
        with_all_nodes = self._draw_fault_weights()
        with_one_away = _WITH_ONE_AWAY if self._may_restart_all_nodes else {"heal": 1}

        node_is_away = False
        for _ in range(self._random.choice(_FAULT_COUNTS)):
            if self._api.operations and self._chance(_P_OPERATION):
                yield self._draw_fault(self._api.operations)

            fault = self._draw_fault(with_one_away if node_is_away else with_all_nodes)
            node_is_away = fault.kind in AWAY or fault.kind == "swap"
            yield fault

            if self._chance(_P_SETTLE):  # let the node join the others before the next fault
                yield FaultStep("settle")

    def _draw_fault_weights(self) -> dict[str, float]:
        """Draw the kinds of faults of a program, with their weights. Upgrades need another release."""
        weights = dict(self._fault_weights)
        if self._upgrade_release is not None:
            weights["upgrade"] = sum(self._fault_weights.values()) / 2
            if "stop-all" in weights:
                weights["upgrade-all"] = weights["upgrade"]

        kept = {kind: weight for kind, weight in weights.items() if self._chance(_P_KEEP_FAULT_KIND)}
        return kept or weights

    def _draw_fault(self, weights: Mapping[str, float]) -> FaultStep:
        (kind,) = self._random.choices(list(weights), list(weights.values()))
        followers = [f"follower {rank}" for rank in range(1, self._node_count)]
        node = self._random.choice(["leader", "leader", *followers])
        return FaultStep(kind, node, during_s=self._random.choice(_FAULT_DELAYS_S))
