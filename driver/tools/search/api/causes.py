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
from raftmon.driver.analysis.anomalies.known_bugs import KnownBug, Signature
from raftmon.driver.scenarios.loader import scenarios
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.tools.search.api.faults import RENEWING
from raftmon.driver.tools.search.api.program import PAUSES, Program, RequestStep, Step, program_of
from raftmon.setup.errors import InputError

_UNUSUAL = RENEWING | {"restart-rest"}
"""Faults after which a node copies the data of others. A cause also counts them as operations, which it avoids."""
_TOLERATED = 0.02
"""The share of programs in which an earlier cause may show again. Each of them is run once more without it."""
_REMEMBERED = 500
"""The number of recent programs from which the rate of a cause is estimated."""
_PRIOR_PROGRAMS = 5
"""Initially, a cause is assumed to show in one of so many programs."""


@dataclass(frozen=True, slots=True)
class FailureCause:
    """What a finding needs: requests and operations, settings of objects (``shape``) and of servers, and faults.

    The most common request is left out. ``unusual_arguments`` has the arguments whose values are not the simplest ones.
    """

    kind: FindingKind
    requests: frozenset[str]
    shape: frozenset[str]
    faults: frozenset[str]
    unusual_arguments: frozenset[tuple[str, str]] = frozenset()
    settings: frozenset[str] = frozenset()

    def covers(self, other: FailureCause) -> bool:
        """Whether this cause may explain another failure, because that failure's program has all that it needs."""
        # A system raises an alarm if it notices that its nodes differ.
        explains_alarm = self.kind is FindingKind.DIFFER and other.kind is FindingKind.ALARM
        if not (explains_alarm or self.kind.may_share_cause(other.kind)):
            return False

        has_requests_and_settings = self.requests <= other.requests and self.required_settings <= other.shape
        if not has_requests_and_settings:
            return False
        if self.faults and not other.faults:
            return False
        if other.avoidable and not self.avoidable:  # otherwise a cause that needs nothing would cover everything
            return False

        # A cause with only the most common request is identified by that request's arguments.
        return bool(self.requests) or self.unusual_arguments <= other.unusual_arguments

    def identifies(self, other: FailureCause) -> bool:
        """Whether a finding may be named after this cause. Damage to some data does not explain a missing object."""
        return self.covers(other) and (self.kind is other.kind or other.kind is not FindingKind.GONE)

    @property
    def required_settings(self) -> frozenset[str]:
        """Return the settings that matter. Any setting shows that a new object has something of its predecessor."""
        return frozenset() if RECREATE in self.requests else self.shape

    @property
    def avoidable(self) -> bool:
        """Whether the cause has a request or setting that a program can avoid."""
        return bool(self.requests or self.shape)

    @property
    def plain(self) -> FailureCause:
        """Return the cause without arguments and servers' settings, which may not matter, if more can be avoided."""
        return replace(self, unusual_arguments=frozenset(), settings=frozenset()) if self.avoidable else self

    def shows_in(self, other: FailureCause) -> bool:
        """Whether a program of which ``other`` is the cause has everything that this cause needs."""
        needs_more = self.unusual_arguments - other.unusual_arguments or self.settings - other.settings
        return self.avoidable and self.kind.may_show_as(other.kind) and self.covers(other) and not needs_more

    def avoided(self, api: Api, program: Program, random: Random) -> Program:
        """Return the program changed so that it cannot trigger this cause.

        Each object that could trigger it loses one random ingredient: a request, a setting or an argument's value.
        """
        groups = self._avoidance_groups(api)
        for index in range(len(program.objects)):
            object_ingredients = cause_of(api, program.with_single_object(index, copies=1), self.kind)
            if not self.shows_in(object_ingredients):
                continue

            group = random.choice(groups)
            ingredient = random.choice(group)
            if isinstance(ingredient, str):  # the name of a request or setting; otherwise (request, argument)
                program = _without(api, program, index, ingredient)
            else:
                program = _with_simplest(api, program, index, ingredient)
        return program

    def _avoidance_groups(self, api: Api) -> list[Sequence[str | tuple[str, str]]]:
        """Return this cause's ingredients, in groups from which one is drawn to be removed from a program.

        An ingredient is the name of a request or setting, or a pair (request, argument).
        """
        # A trait names a special form of a request. Removing only that form keeps the request in the program.
        traits = sorted(self.requests & api.traits.keys())
        if traits and self.kind.harmless:
            return [traits]

        # Removing reads or arguments leaves most of what other bugs need, so these have their own groups. Few arguments
        # matter, so the other two groups are listed twice, which doubles their chance.
        reads = [name for name in sorted(self.requests) if name in api.requests and api.requests[name].reads]
        names = [*sorted(self.requests), *sorted(self.required_settings)]
        return [group for group in (reads, reads, names, names, sorted(self.unusual_arguments)) if group]


def avoiding(api: Api, program: Program, causes: Iterable[FailureCause], random: Random, plain: float) -> Program:
    """Return a program without these causes. The share ``plain`` of them is avoided whatever the arguments are."""
    for cause in causes:
        program = (cause.plain if random.random() < plain else cause).avoided(api, program, random)
    return program


class Recurrence:
    """Knows how often causes show in the programs that have their requests. Threads may share it."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._recent_programs: deque[tuple[FailureCause, set[FindingKind]]] = deque(maxlen=_REMEMBERED)

    def add(self, program: Program, kinds: Iterable[FindingKind]) -> None:
        """Record a program, and the kinds of its findings."""
        self._recent_programs.append((cause_of(self._api, program, FindingKind.FAILED), set(kinds)))

    def tolerated(self, cause: FailureCause) -> float:
        """Return the share of new programs that may keep the ingredients of a cause that was already found.

        The more often recent programs with these ingredients caused such damage, the smaller is the share.
        """
        plain = cause.plain
        opportunities = 0
        recurrences = 0
        for ingredients, failure_kinds in self._recent_programs.copy():
            has_ingredients = plain.covers(replace(ingredients, kind=cause.kind))
            if not has_ingredients:
                continue
            opportunities += 1
            damages = [replace(ingredients, kind=kind) for kind in failure_kinds if not kind.harmless]
            if any(plain.covers(damage) for damage in damages):
                recurrences += 1

        # The prior keeps the estimate above 0 while there are few programs.
        recurrence_rate = (recurrences + 1) / (opportunities + _PRIOR_PROGRAMS)
        return min(1.0, _TOLERATED / recurrence_rate)


def _with_simplest(api: Api, program: Program, object_index: int, argument: tuple[str, str]) -> Program:
    """Return the program, in which an argument of one object's requests has its simplest value."""
    request, name = argument
    program = deepcopy(program)
    for step in program.steps:
        if isinstance(step, RequestStep) and step.object == object_index:
            for kind, arguments in parts_of(step):
                if kind == request and name in arguments:
                    arguments[name] = simplest(api, name, request)
    return program


def _without(api: Api, program: Program, object_index: int, name: str) -> Program:
    """Return the program in which one object does not use ``name``, which is a request, a setting or an operation.

    A setting gets its simplest value. An operation affects the whole cluster, so it is removed for all objects.
    """
    objects = list(program.objects)
    if name in objects[object_index]:
        objects[object_index] = {**objects[object_index], name: simplest(api, name)}

    def is_kept(step: Step) -> bool:
        """Whether a step stays, because it belongs to another object or does not use ``name``."""
        if not isinstance(step, RequestStep):
            return step.kind != name
        if step.object != object_index:
            return True
        sends_request = name in _request_names(api, parts_of(step))
        return not sends_request and not _changes_setting(api, step, name)

    return replace(program, objects=tuple(objects), steps=tuple(filter(is_kept, program.steps)))


def _changes_setting(api: Api, step: Step, name: str) -> bool:
    """Whether a step changes its object's setting ``name``, by re-creating the object or by an update."""
    if not isinstance(step, RequestStep) or name not in api.shape:
        return False

    default = simplest(api, name)
    if step.request == RECREATE and step.arguments.get(name, default) != default:
        return True
    # An update names its setting in an argument, as in ``limit=max_msgs``.
    return name in step.arguments.values()


def parts_of(step: RequestStep) -> Iterator[tuple[str, Any]]:
    """Yield (request, arguments) for a step, and for each request that is nested in it, as in a transaction.

    The arguments are walked as a JSON tree. Each list of the form ``[name, {...}]`` is a request.
    """
    waiting: list[Any] = [[step.request, step.arguments]]
    while waiting:
        value = waiting.pop()
        if isinstance(value, list):
            if len(value) == 2 and isinstance(value[0], str) and isinstance(value[1], Mapping):
                yield value[0], value[1]
            waiting += value
        elif isinstance(value, Mapping):
            waiting += value.values()


def _request_names(api: Api, parts: Iterable[tuple[str, Any]]) -> set[str]:
    """Return the names of these requests, and of the special forms (``Api.traits``) that their arguments give them."""
    names = set()
    for request, arguments in parts:
        names.add(request)
        names.update(trait for trait, applies in api.traits.items() if applies(request, arguments))
    return names


def cause_of(api: Api, program: Program, kind: FindingKind) -> FailureCause:
    """Return everything in a program that may have caused its failure: requests, settings and faults.

    The shorter the program is, the fewer of them are irrelevant.
    """
    # An object's setting counts if it ever has another value than the simplest one.
    set_initially = {name for shape in program.objects for name, value in shape.items() if value != simplest(api, name)}
    set_later = {name for name in api.shape for step in program.steps if _changes_setting(api, step, name)}

    calls = [call for step in program.steps if isinstance(step, RequestStep) for call in parts_of(step)]
    requests = _request_names(api, calls) - {api.usual}  # nearly every program has the most common request
    faults = {fault.kind for fault in program.faults} - PAUSES
    # Operations, such as a compaction, are fault steps. They count as requests, because programs can avoid them.
    operations = faults & {*api.operations, *_UNUSUAL}

    return FailureCause(
        kind,
        requests=frozenset(requests | operations),
        shape=frozenset(set_initially | set_later),
        faults=frozenset(faults - set(api.operations)),
        unusual_arguments=frozenset(_unusual_arguments(api, calls)),
        settings=frozenset(program.settings),
    )


def _unusual_arguments(api: Api, calls: Iterable[tuple[str, Any]]) -> Iterator[tuple[str, str]]:
    """Yield (request, argument) for each value that is not the simplest one, which is declared first."""
    for request, arguments in calls:
        for name, value in arguments.items():
            declared = _declared_values(api, name, request)
            if declared and value != declared[0]:
                yield request, name


def is_private(api: Api, kind: FindingKind, program: Program) -> bool:
    """Whether a finding may be a security problem: nodes fail or raise an alarm, or a request is ``private``."""
    if kind in (FindingKind.ENDED, FindingKind.SILENT, FindingKind.ALARM):
        return True
    sent = {step.request for step in program.steps if isinstance(step, RequestStep)}
    return any(request.private for name, request in api.requests.items() if name in sent)


def simplest(api: Api, name: str, request: str = "") -> object:
    """Return the simplest value of an object's setting, or of a request's argument. None if it is drawn otherwise."""
    values = _declared_values(api, name, request)
    return values[0] if values else None


def _declared_values(api: Api, name: str, request: str) -> Sequence[Any]:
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
        if loaded.scenario.system != system or "PROGRAM" not in module:
            continue

        main_variant = (module["PROGRAM"], module.get("CONTROL"))
        for program_json, control_json in [main_variant, *module.get("VARIANTS", ())]:
            program = program_of(program_json)
            control = None if control_json is None else program_of(control_json)

            # The control is the program without something that the bug needs. Name the first step that it lacks.
            omitted = [step for step in program.steps if control is not None and step not in control.steps]
            without = str(omitted[0]) if omitted else loaded.scenario.control_without
            yield KnownFault(name, FindingKind(program_json["finding"]), program, control, without or "")


def earlier_faults(path: Path, requests: Mapping[str, Any]) -> Iterator[KnownFault]:
    """Yield the findings of earlier searches, as written by ``remember``. Invalid lines are skipped."""
    if not path.exists():
        return

    for line in path.read_bytes().splitlines():
        with contextlib.suppress(orjson.JSONDecodeError, InputError):  # a search may have been killed while writing
            record = orjson.loads(line)
            control = program_of(record["control"], requests) if record["control"] else None
            program = program_of(record["program"], requests)
            yield KnownFault(record["name"], FindingKind(record["kind"]), program, control, record["without"])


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


def rank_suspects(cause: FailureCause, known: Iterable[tuple[str, FailureCause]]) -> list[KnownBug]:
    """Return (name, cause) of known bugs as suspects. The most specific one with the kind of ``cause`` is first."""

    def rank(bug: tuple[str, FailureCause]) -> tuple[bool, int, str]:
        """Return a sort key that is higher the more closely a known bug matches ``cause``."""
        name, needs = bug
        matching_arguments = len(needs.unusual_arguments & cause.unusual_arguments)
        missing_arguments = len(needs.unusual_arguments - cause.unusual_arguments)
        specificity = len(needs.requests | needs.shape) + matching_arguments - missing_arguments
        return needs.kind is cause.kind, specificity, name

    ranked = sorted(known, key=rank, reverse=True)
    return [KnownBug("", name=name, signature=Signature(needs=needs.identifies)) for name, needs in ranked]
