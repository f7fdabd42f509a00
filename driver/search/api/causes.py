"""Identifies the causes of findings, and keeps further programs from showing the same cause again.

A search would repeatedly find the fault that is easiest to trigger. So each object of its further programs lacks one
thing that this fault needs. Everything else is still drawn. That also hides other faults that need the same requests,
so a cause that seldom shows is seldom avoided.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import Any

import orjson

from raftmon.adapters.api_spec import RECREATE, Api
from raftmon.driver.scenarios.loader import scenarios
from raftmon.driver.search.api.faults import RENEWING
from raftmon.driver.search.api.findings import FindingKind
from raftmon.driver.search.api.program import PAUSES, Program, RequestStep, Step, program_of
from raftmon.setup.errors import InputError

_UNUSUAL = RENEWING | {"restart-rest"}
"""Faults after which a node copies the data of others. A cause also counts them as operations, which it avoids."""
_TOLERATED = 0.02
"""The share of programs in which an earlier cause may show again. Each of them is run once more without it."""
_REMEMBERED, _AT_FIRST = 500, 5
"""Numbers of programs: by the last so many a cause is judged, and at first it is assumed to show in one of so many."""


@dataclass(frozen=True, slots=True)
class Cause:
    """What a finding needs: requests and operations, settings of objects (``shape``) and of servers, and faults.

    The most common request is left out. ``odd`` has the arguments whose values are not the simplest ones.
    """

    kind: FindingKind
    requests: frozenset[str]
    shape: frozenset[str]
    faults: frozenset[str]
    odd: frozenset[tuple[str, str]] = frozenset()
    settings: frozenset[str] = frozenset()

    def covers(self, other: Cause) -> bool:
        """Whether a program that shows ``other`` may show it because of this cause. An alarm says that nodes differ."""
        alarm = self.kind is FindingKind.DIFFER and other.kind is FindingKind.ALARM
        return (
            (alarm or self.kind.same(other.kind))
            and self.requests <= other.requests
            and self.own_shape <= other.shape
            and (bool(other.faults) or not self.faults)
            and (self.avoidable or not other.avoidable)
            and (bool(self.requests) or self.odd <= other.odd)  # the most common request matters by its arguments
        )

    @property
    def own_shape(self) -> frozenset[str]:
        """Return the settings that matter. Any setting shows that a new object has something of its predecessor."""
        return frozenset() if RECREATE in self.requests else self.shape

    @property
    def avoidable(self) -> bool:
        """Whether the cause has a request or setting that a program can avoid."""
        return bool(self.requests or self.shape)

    @property
    def plain(self) -> Cause:
        """Return the cause without arguments and servers' settings, which may not matter, if more can be avoided."""
        return replace(self, odd=frozenset(), settings=frozenset()) if self.avoidable else self

    def shows_in(self, other: Cause) -> bool:
        """Whether a program of which ``other`` is the cause has everything that this cause needs."""
        needs_more = self.odd - other.odd or self.settings - other.settings
        return self.avoidable and self.kind.may_show_as(other.kind) and self.covers(other) and not needs_more

    def avoided(self, api: Api, program: Program, random: Random) -> Program:
        """Return the program, in which each object lacks one random thing that this cause needs.

        No such reads, or other arguments, leave most of what other findings need. But few of the arguments matter.
        """
        reads = [name for name in sorted(self.requests) if name in api.requests and api.requests[name].reads]
        needed = [*sorted(self.requests), *sorted(self.own_shape)]
        traits = sorted(self.requests & api.traits.keys()) if self.kind.harmless else []
        groups = [traits] if traits else [one for one in (reads, reads, needed, needed, sorted(self.odd)) if one]
        for index in range(len(program.objects)):
            if self.shows_in(cause_of(api, program.alone(index, 1), self.kind)):
                one: Any = random.choice(random.choice(groups))
                change = _without if isinstance(one, str) else _with_simplest
                program = change(api, program, index, one)
        return program


def avoiding(api: Api, program: Program, causes: Iterable[Cause], random: Random, plain: float) -> Program:
    """Return a program without these causes. The share ``plain`` of them is avoided whatever the arguments are."""
    for cause in causes:
        program = (cause.plain if random.random() < plain else cause).avoided(api, program, random)
    return program


class Recurrence:
    """Knows how often causes show in the programs that have their requests. Threads may share it."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._played: deque[tuple[Cause, set[FindingKind]]] = deque(maxlen=_REMEMBERED)

    def add(self, program: Program, found: Iterable[FindingKind]) -> None:
        """Record a program, and the kinds of its findings."""
        self._played.append((cause_of(self._api, program, FindingKind.FAILED), set(found)))

    def tolerated(self, cause: Cause) -> float:
        """Return the share of programs that need not avoid a cause of damage."""
        plain = cause.plain
        able = [(one, kinds) for one, kinds in self._played.copy() if plain.covers(replace(one, kind=cause.kind))]
        shown = sum(
            any(not kind.harmless and plain.covers(replace(one, kind=kind)) for kind in kinds) for one, kinds in able
        )
        return min(1.0, _TOLERATED * (len(able) + _AT_FIRST) / (shown + 1))


def _with_simplest(api: Api, program: Program, index: int, argument: tuple[str, str]) -> Program:
    """Return the program, in which an argument of one object's requests has its simplest value."""
    (request, name), program = argument, deepcopy(program)
    for step in program.steps:
        if isinstance(step, RequestStep) and step.object == index:
            for kind, arguments in parts_of(step):
                if kind == request and name in arguments:
                    arguments[name] = simplest(api, name, request)
    return program


def _without(api: Api, program: Program, index: int, name: str) -> Program:
    """Return the program without an operation, without a request of one object, or with a setting's simplest value."""
    objects = list(program.objects)
    if name in objects[index]:
        objects[index] = {**objects[index], name: simplest(api, name)}

    def kept(step: Step) -> bool:
        if not isinstance(step, RequestStep):
            return step.kind != name
        if step.object != index:
            return True
        return name not in _names(api, parts_of(step)) and not _sets(api, step, name)

    return replace(program, objects=tuple(objects), steps=tuple(filter(kept, program.steps)))


def _sets(api: Api, step: Step, name: str) -> bool:
    """Whether a step sets ``name`` to another than the simplest value."""
    if not isinstance(step, RequestStep) or name not in api.shape:
        return False
    created = step.request == RECREATE and step.arguments.get(name, simplest(api, name)) != simplest(api, name)
    return created or name in [value for value in step.arguments.values() if isinstance(value, str)]


def parts_of(step: RequestStep) -> Iterator[tuple[str, Any]]:
    """Yield a request and those in it, with their arguments. A transaction has a list of such pairs."""
    waiting: list[Any] = [[step.request, step.arguments]]
    while waiting:
        value = waiting.pop()
        if isinstance(value, list):
            if len(value) == 2 and isinstance(value[0], str) and isinstance(value[1], Mapping):
                yield value[0], value[1]
            waiting += value
        elif isinstance(value, Mapping):
            waiting += value.values()


def _names(api: Api, parts: Iterable[tuple[str, Any]]) -> set[str]:
    """Return the names of requests, and of their traits."""
    return {name for part in parts for name in (part[0], *(name for name, has in api.traits.items() if has(*part)))}


def cause_of(api: Api, program: Program, kind: FindingKind) -> Cause:
    """Return the requests, settings and faults of a program as a ``Cause``. It is exact only for a short program."""
    shape = {name for one in program.objects for name, value in one.items() if value != simplest(api, name)}
    shape |= {name for name in api.shape for step in program.steps if _sets(api, step, name)}
    asked = [part for step in program.steps if isinstance(step, RequestStep) for part in parts_of(step)]
    odd = frozenset(
        (request, name)
        for request, arguments in asked
        for name, value in arguments.items()
        if (values := _values(api, name, request)) and value != values[0]
    )
    requests = _names(api, asked) - {api.usual}
    faults = {one.kind for one in program.faults} - PAUSES
    operations = faults & {*api.operations, *_UNUSUAL}
    own, of_nodes = frozenset(program.settings), frozenset(faults - {*api.operations})
    return Cause(kind, frozenset(requests | operations), frozenset(shape), of_nodes, odd, own)


def is_private(api: Api, kind: FindingKind, program: Program) -> bool:
    """Whether a finding may be a security problem: nodes fail or raise an alarm, or a request is ``private``."""
    asked = {step.request for step in program.steps if isinstance(step, RequestStep)}
    ends = kind in (FindingKind.ENDED, FindingKind.SILENT, FindingKind.ALARM)
    return ends or any(one.private for name, one in api.requests.items() if name in asked)


def simplest(api: Api, name: str, request: str = "") -> object:
    """Return the simplest value of an object's setting, or of a request's argument. None if it is drawn otherwise."""
    values = _values(api, name, request)
    return values[0] if values else None


def _values(api: Api, name: str, request: str) -> Sequence[Any]:
    values = (api.requests[request].arguments if request in api.requests else api.shape).get(name)
    return () if values is None or callable(values) else values


@dataclass(frozen=True, slots=True)
class KnownFault:
    """A known finding: its program, and a ``control`` that lacks one thing and does not show it.

    If it is ``hidden``, it only names what a search found by itself.
    """

    name: str
    kind: FindingKind
    program: Program
    control: Program | None
    without: str
    hidden: bool = False


def known_faults(system: str) -> Iterator[KnownFault]:
    """Yield the known bugs of a system whose scenarios have a program, with their ``VARIANTS``."""
    for name, loaded in scenarios().items():
        module = loaded.data
        if loaded.scenario.system == system and "PROGRAM" in module:
            for program, control in [(module["PROGRAM"], module.get("CONTROL")), *module.get("VARIANTS", ())]:
                against = None if control is None else program_of(control)
                whole = program_of(program)
                lacking = [str(step) for step in whole.steps if against is not None and step not in against.steps]
                without = next(iter(lacking), loaded.scenario.control_without or "")
                yield KnownFault(name, FindingKind(program["finding"]), whole, against, without)


def earlier_faults(path: Path, requests: Mapping[str, Any]) -> Iterator[KnownFault]:
    """Yield the findings of earlier searches, as written by ``remember``. Invalid lines are skipped."""
    for line in path.read_bytes().splitlines() if path.exists() else ():
        with contextlib.suppress(orjson.JSONDecodeError, InputError):  # a search may have been killed while writing
            one = orjson.loads(line)
            control = program_of(one["control"], requests) if one["control"] else None
            program = program_of(one["program"], requests)
            yield KnownFault(one["name"], FindingKind(one["kind"]), program, control, one["without"])


def remember(path: Path, fault: KnownFault) -> None:
    """Append a finding to the file of earlier findings."""
    control = None if fault.control is None else fault.control.to_json()
    value = {
        "name": fault.name,
        "kind": fault.kind,
        "without": fault.without,
        "program": fault.program.to_json(),
        "control": control,
    }
    with path.open("ab") as file:
        file.write(orjson.dumps(value) + b"\n")


def known_as(cause: Cause, known: Iterable[tuple[str, Cause]]) -> str | None:
    """Return the name of the known cause that covers ``cause``: of the same kind, if possible, and most specific.

    A fault that damages some data does not explain an object that is gone.
    """

    def special(one: Cause) -> int:
        return len(one.requests | one.shape) + len(one.odd & cause.odd) - len(one.odd - cause.odd)

    fitting = [
        (one.kind is cause.kind, special(one), name)
        for name, one in known
        if one.covers(cause) and (one.kind is cause.kind or cause.kind is not FindingKind.GONE)
    ]
    return max(fitting, default=(False, 0, None))[2]
