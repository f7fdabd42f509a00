"""The variants of a program that are shorter or simpler by one change, and their combination."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial, reduce
from typing import Any

from raftmon.adapters.api_spec import Api
from raftmon.driver.search.api.causes import parts_of
from raftmon.driver.search.api.generator import FAULT_WEIGHTS
from raftmon.driver.search.api.program import FaultStep, Program, RequestStep, Step, program_of

PLAINER = {
    "flap": "restart",
    "roll": "stop-all",
    "kill": "restart",
    "swap": "restart",
    "restart-others": "restart-all",
    "stop": "stop-all",
    "restart": "restart-all",
    "restart-rest": "restart-all",
}
"""For a fault, the simpler one that often has the same effect."""
_ABSENT = object()


def change(program: Program, variant: Program) -> frozenset[str]:
    """Return the parts in which a variant differs. They are the same after a change of another part."""

    def parts(one: Program) -> set[str]:
        steps = [repr(step) for step in one.steps]
        numbered = (f"{step} {steps[:number].count(step)}" for number, step in enumerate(steps))
        return {*numbered, *map(repr, one.settings.items()), *map(repr, one.objects[0].items())}

    return frozenset(parts(program) ^ parts(variant))


def combined(program: Program, variants: Sequence[Program]) -> Program:
    """Return the program with the changes of all variants. If two changes conflict, the earlier one is kept."""
    return program_of(reduce(partial(_both, program.to_json()), (one.to_json() for one in variants)))


def _both(base: Any, one: Any, other: Any) -> Any:
    """Return a JSON value with the changes that ``one`` and ``other`` made to ``base``."""
    three = (base, one, other)
    if one == base:
        return other
    if all(isinstance(each, list) and len(each) == len(base) for each in three):
        return list(map(_both, *three))
    if all(isinstance(each, dict) and each.get("request") == base.get("request") for each in three):
        parts = {key: _both(*(each.get(key, _ABSENT) for each in three)) for key in one | other}
        return {key: part for key, part in parts.items() if part is not _ABSENT}
    return one


def with_plain_faults(api: Api, program: Program, *, once: bool = False) -> Program:
    """Return the program with each restart or crash replaced by a restart of all nodes, if the system survives that.

    With ``once``, a single restart follows all requests and operations. That is fast, and often enough.
    """
    ends = {*PLAINER, *PLAINER.values()} if "restart-all" in (api.faults or FAULT_WEIGHTS) else set()
    if once:
        restart = [FaultStep("restart-all")] if any(one.kind in ends for one in program.faults) else []
        return replace(program, steps=(*without_faults(api, program).steps, *restart))
    steps = [
        replace(step, kind="restart-all") if isinstance(step, FaultStep) and step.kind in ends else step
        for step in program.steps
    ]
    return replace(program, steps=tuple(steps))


def without_faults(api: Api, program: Program) -> Program:
    """Return the program with only its requests and the system's operations."""
    kept = (step for step in program.steps if isinstance(step, RequestStep) or step.kind in api.operations)
    return replace(program, steps=tuple(kept))


def shorter(program: Program) -> Iterator[Program]:
    """Yield the program without each of its steps."""
    for number in range(len(program.steps)) if len(program.steps) > 1 else ():
        yield replace(program, steps=(*program.steps[:number], *program.steps[number + 1 :]))


def simpler(api: Api, program: Program) -> Iterator[Program]:
    """Yield variants of a program with one simplification each: of a setting, an argument, a count or a fault.

    The first one has the simplest value of every argument.
    """
    first = tuple(_with_plain_arguments(api, step) for step in program.steps)
    if first != program.steps:
        yield replace(program, steps=first)
    if program.settings:
        yield replace(program, settings={})
    for name in program.settings if len(program.settings) > 1 else ():
        yield replace(program, settings={key: value for key, value in program.settings.items() if key != name})
    (shape,) = program.objects
    for settings in _simpler_arguments(api, "", shape):
        yield replace(program, objects=(settings,))
    for number, step in enumerate(program.steps):
        if isinstance(step, FaultStep) and step.during_s is not None:  # the fault after the next requests
            end = next(
                (n for n in range(number + 1, len(program.steps)) if isinstance(program.steps[n], FaultStep)), None
            )
            after, late = program.steps[number + 1 : end], replace(step, during_s=None)
            rest = () if end is None else program.steps[end:]
            yield replace(program, steps=(*program.steps[:number], *after, late, *rest))
        for plain in _simpler_step(api, step):
            yield replace(program, steps=(*program.steps[:number], plain, *program.steps[number + 1 :]))


def _with_plain_arguments(api: Api, step: Step) -> Step:
    if isinstance(step, FaultStep) or step.request not in api.requests:
        return step
    values = api.requests[step.request].arguments
    first = {name: one[0] for name, one in values.items() if not callable(one) and name in step.arguments}
    return replace(step, arguments={**step.arguments, **first})


def _simpler_step(api: Api, step: Step) -> Iterator[Step]:
    if isinstance(step, FaultStep):
        if step.during_s is not None:
            yield replace(step, during_s=None)
        if step.kind in PLAINER:
            yield replace(step, kind=PLAINER[step.kind])
        return
    known = api.requests.get(step.request)
    times = [one for one in (1, *(known.times if known else ())) if one < step.times]
    for fewer in dict.fromkeys(times):
        yield replace(step, times=fewer)
    for request, arguments in itertools.islice(parts_of(step), 1, None):  # one request of a transaction
        yield replace(step, request=request, arguments=arguments)
    yield from _as_plain_write(api, step)
    for arguments in _simpler_arguments(api, step.request, step.arguments):
        yield replace(step, arguments=arguments)


def _as_plain_write(api: Api, step: RequestStep) -> Iterator[RequestStep]:
    """Yield a plain write in place of another change of the same key, such as a write with a condition.

    The plain one is the most common request, or else the first declared one that changes this kind of key.
    """
    changes = [name for name in (api.usual, *api.requests) if not api.requests[name].reads]
    plain = next((name for name in changes if next(iter(api.requests[name].arguments), None) in step.arguments), None)
    if plain is None or plain == step.request or step.request not in changes:
        return
    wanted = api.requests[plain].arguments
    listed = {name: values for name, values in wanted.items() if not callable(values)}
    arguments = {name: step.arguments.get(name, values[0]) for name, values in listed.items()}
    if len(listed) == len(wanted) and all(arguments[name] in values for name, values in listed.items()):
        yield replace(step, request=plain, arguments=arguments)


def _simpler_arguments(api: Api, request: str, given: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the arguments with one simpler value each. A drawn list lacks an item, or has a simpler one."""
    known = api.requests.get(request)
    for name, values in (known.arguments if known else api.shape).items():
        value = given.get(name)
        if name in given and not callable(values) and value != values[0]:
            yield {**given, name: values[0]}
        elif callable(values) and isinstance(value, list):
            for index in range(len(value)):
                yield {**given, name: value[:index] + value[index + 1 :]}
            for index, part in enumerate(value):
                if isinstance(part, list) and part[0] in api.requests:  # a request of a transaction
                    for plain in _simpler_arguments(api, *part):
                        yield {**given, name: [*value[:index], [part[0], plain], *value[index + 1 :]]}
