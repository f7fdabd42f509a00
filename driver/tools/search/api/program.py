"""A program: the requests of some objects' clients, and the faults between them. It can be stored as JSON."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from raftmon.adapters.api_spec import RECREATE
from raftmon.driver.testing.server_features.api_findings import short
from raftmon.setup.errors import InputError
from raftmon.setup.shipped_files import locate


@dataclass(frozen=True, slots=True)
class RequestStep:
    """A request of an object's client, which is sent ``times`` times. ``object`` is the index of the object."""

    request: str
    arguments: Mapping[str, Any] = field(default_factory=dict)
    times: int = 1
    object: int = 0

    def to_json(self) -> dict[str, Any]:
        """Return the step as JSON, without default values."""
        record: dict[str, Any] = {"request": self.request}
        if self.arguments:
            record["arguments"] = dict(self.arguments)
        if self.times != 1:
            record["times"] = self.times
        if self.object:
            record["object"] = self.object
        return record

    def __str__(self) -> str:
        repetitions = f"{self.times} x " if self.times > 1 else ""
        arguments = [f"{name}={short(value, 80)}" for name, value in self.arguments.items() if value not in (None, "")]
        return repetitions + " ".join([self.request, *arguments])


@dataclass(frozen=True, slots=True)
class FaultStep:
    """A fault, or an operation of the cluster's operator. It affects all objects.

    ``node`` is ``leader``, ``follower``, ``follower 2`` or a node's name. With ``during_s``, the fault happens this
    long after the next requests have begun. If it is None, the fault happens before them.
    """

    kind: str
    node: str = "leader"
    during_s: float | None = None

    @property
    def rank(self) -> int:
        """Return 0 for the leader, and for a follower its number."""
        role, _, number = self.node.partition(" ")
        return 0 if role == "leader" else int(number or 1)

    def to_json(self) -> dict[str, Any]:
        """Return the step as JSON, without default values."""
        late = {} if self.during_s is None else {"during_s": self.during_s}
        return {"fault": self.kind, "node": self.node, **late}

    def __str__(self) -> str:
        late = "" if self.during_s is None else f", {self.during_s:g} s after the next requests began"
        return f"{self.kind.replace('-', ' ')} {'' if self.kind in ALL_NODES else self.node}".rstrip() + late


Step = RequestStep | FaultStep

ALL_NODES = frozenset({"restart-all", "restart-rest", "stop-all", "upgrade-all", "heal", "settle", "wait"})
"""The faults that ignore ``node``."""
PAUSES = frozenset({"settle", "wait"})


@dataclass(frozen=True, slots=True)
class Program:
    """A program. ``objects`` has the settings of each object. Each has ``copies`` equal objects with the same steps.

    ``settings`` are those of the servers. If ``calm``, requests after a fault wait until the nodes serve all objects.
    ``other`` is the release to which the fault ``upgrade`` changes a node.
    """

    steps: tuple[Step, ...]
    objects: tuple[Mapping[str, Any], ...] = ({},)
    copies: int = 1
    settings: Mapping[str, Any] = field(default_factory=dict)
    nodes: int = 3
    calm: bool = False
    other: str | None = None

    @property
    def faults(self) -> tuple[FaultStep, ...]:
        """Return the fault steps."""
        return tuple(step for step in self.steps if isinstance(step, FaultStep))

    def only(self, indexes: Sequence[int]) -> Program:
        """Return the program with only these objects and all faults."""
        steps: list[Step] = []
        for step in self.steps:
            if isinstance(step, FaultStep):
                steps.append(step)
            elif step.object in indexes:
                # The remaining objects are renumbered from 0.
                steps.append(replace(step, object=indexes.index(step.object)))
        return replace(self, steps=tuple(steps), objects=tuple(self.objects[index] for index in indexes))

    def with_single_object(self, index: int, copies: int) -> Program:
        """Return the program with only the object ``index`` and all faults. ``copies`` equal objects execute it."""
        return replace(self.only([index]), copies=copies)

    def joined(self) -> Program:
        """Return the program in which one object executes the steps of all."""
        steps = tuple(step if isinstance(step, FaultStep) else replace(step, object=0) for step in self.steps)
        return replace(self, steps=steps, objects=self.objects[:1], copies=1)

    def to_json(self) -> dict[str, Any]:
        """Return the program as JSON, which ``program_of`` can parse."""
        return {
            "objects": [dict(settings) for settings in self.objects],
            "copies": self.copies,
            "settings": dict(self.settings),
            "nodes": self.nodes,
            **({"calm": True} if self.calm else {}),
            **({"other": self.other} if self.other else {}),
            "steps": [step.to_json() for step in self.steps],
        }


def program_of(value: Any, known: Mapping[str, Any] | None = None) -> Program:
    """Parse a program from JSON. Raises InputError if it is invalid, or if a request is not in ``known``."""
    if not isinstance(value, Mapping) or not isinstance(value.get("steps"), Sequence):
        raise InputError(f'a program is an object with "steps", not {short(value, 80)}: see {locate("docs/search.md")}')

    objects: tuple[Mapping[str, Any], ...] = tuple(value.get("objects") or ({},))
    steps = tuple(_parse_step(step, number, len(objects), known) for number, step in enumerate(value["steps"], 1))
    return Program(
        steps,
        objects,
        copies=int(value.get("copies", 1)),
        settings=dict(value.get("settings") or {}),
        nodes=int(value.get("nodes", 3)),
        calm=bool(value.get("calm")),
        other=value.get("other"),
    )


def _parse_step(value: Any, number: int, objects: int, known: Mapping[str, Any] | None) -> Step:
    """Parse a step of a program with so many ``objects``. ``known`` are the allowed requests, or None for all."""
    where = f"step {number} of the program"
    if isinstance(value, Mapping) and "fault" in value:
        return FaultStep(str(value["fault"]), str(value.get("node", "leader")), value.get("during_s"))
    if not isinstance(value, Mapping) or "request" not in value:
        raise InputError(f'{where} is {short(value, 80)}: give it a "request" or a "fault"')

    step = RequestStep(
        value["request"], value.get("arguments") or {}, int(value.get("times", 1)), int(value.get("object", 0))
    )
    if known is not None and step.request not in (*known, RECREATE):
        raise InputError(f"{where}: there is no request {step.request!r}, only {', '.join(known)}")
    if not 0 <= step.object < objects:
        raise InputError(f"{where}: there is no object {step.object}, as the program has {objects}")
    return step
