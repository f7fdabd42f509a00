"""The variants of a program that are shorter or simpler by one change, and their combination."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial, reduce
from typing import Any

from raftmon.adapters.api_spec import Api
from raftmon.driver.testing.server_features.api_findings import short
from raftmon.driver.tools.search.api.causes import parts_of
from raftmon.driver.tools.search.api.generator import FAULT_WEIGHTS
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep, Step, program_of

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
_MAX_LABEL = 50  # characters of the step that a control lacks


def change(program: Program, variant: Program) -> frozenset[str]:
    """Return the parts in which a variant differs. They are the same after a change of another part."""
    return frozenset(_list_parts(program) ^ _list_parts(variant))


def _list_parts(program: Program) -> set[str]:
    """Return a text for each step and setting. Equal steps are distinguished by the number of their occurrence."""
    steps = [repr(step) for step in program.steps]
    numbered = [f"{step} {steps[:index].count(step)}" for index, step in enumerate(steps)]
    return {*numbered, *map(repr, program.settings.items()), *map(repr, program.objects[0].items())}


def combined(program: Program, variants: Sequence[Program]) -> Program:
    """Return the program with the changes of all variants. If two changes conflict, the earlier one is kept."""
    return program_of(reduce(partial(_merge, program.to_json()), (variant.to_json() for variant in variants)))


def _merge(base: Any, ours: Any, theirs: Any) -> Any:
    """Return the three-way merge of JSON values. In a conflict, ``ours`` wins."""
    if ours == base:
        return theirs

    versions = (base, ours, theirs)
    are_lists_of_same_length = all(isinstance(version, list) and len(version) == len(base) for version in versions)
    if are_lists_of_same_length:
        return list(map(_merge, base, ours, theirs))

    if not all(isinstance(version, dict) for version in versions):
        return ours
    if any(version.get("request") != base.get("request") for version in versions):
        return ours  # the arguments of different requests must not be mixed

    merged = {}
    for key in ours | theirs:
        value = _merge(base.get(key, _ABSENT), ours.get(key, _ABSENT), theirs.get(key, _ABSENT))
        if value is not _ABSENT:
            merged[key] = value
    return merged


def with_plain_faults(api: Api, program: Program, *, once: bool = False) -> Program:
    """Return the program with each restart or crash replaced by a restart of all nodes, if the system survives that.

    With ``once``, a single restart follows all requests and operations. That is fast, and often enough.
    """
    survives_restart = "restart-all" in (api.faults or FAULT_WEIGHTS)
    replaceable = {*PLAINER, *PLAINER.values()} if survives_restart else set()

    if once:
        steps = list(without_faults(api, program).steps)
        if any(fault.kind in replaceable for fault in program.faults):
            steps.append(FaultStep("restart-all"))
    else:
        steps = [
            replace(step, kind="restart-all") if isinstance(step, FaultStep) and step.kind in replaceable else step
            for step in program.steps
        ]
    return replace(program, steps=tuple(steps))


def without_faults(api: Api, program: Program) -> Program:
    """Return the program with only its requests and the system's operations."""
    kept = (step for step in program.steps if isinstance(step, RequestStep) or step.kind in api.operations)
    return replace(program, steps=tuple(kept))


def shorter_or_simpler(api: Api, program: Program) -> Iterator[Program]:
    """Yield the program without each of its steps, and then with each simplification."""
    if len(program.steps) > 1:
        for index in range(len(program.steps)):
            yield _replace_step(program, index, [])
    yield from simpler(api, program)


def _replace_step(program: Program, index: int, new_steps: Sequence[Step]) -> Program:
    return replace(program, steps=(*program.steps[:index], *new_steps, *program.steps[index + 1 :]))


def simpler(api: Api, program: Program) -> Iterator[Program]:
    """Yield variants of a program with one simplification each: of a setting, an argument, a count or a fault.

    The first one has the simplest value of every argument.
    """
    plain_steps = tuple(_with_plain_arguments(api, step) for step in program.steps)
    if plain_steps != program.steps:
        yield replace(program, steps=plain_steps)

    if program.settings:
        yield replace(program, settings={})
    if len(program.settings) > 1:
        for omitted in program.settings:
            yield replace(program, settings={key: value for key, value in program.settings.items() if key != omitted})

    (shape,) = program.objects  # the settings of the only object
    for simpler_shape in _simpler_arguments(api, request="", arguments=shape):
        yield replace(program, objects=(simpler_shape,))

    for index, step in enumerate(program.steps):
        if isinstance(step, FaultStep) and step.during_s is not None:
            yield _move_behind_requests(program, index, step)
        simpler_steps = _simpler_faults(step) if isinstance(step, FaultStep) else _simpler_requests(api, step)
        for simpler_step in simpler_steps:
            yield _replace_step(program, index, [simpler_step])


def _move_behind_requests(program: Program, index: int, fault: FaultStep) -> Program:
    """Return the program in which the fault at ``index`` happens after the next requests, instead of during them."""
    later_steps = program.steps[index + 1 :]
    requests = list(itertools.takewhile(lambda step: isinstance(step, RequestStep), later_steps))
    rest = later_steps[len(requests) :]
    return replace(program, steps=(*program.steps[:index], *requests, replace(fault, during_s=None), *rest))


def _with_plain_arguments(api: Api, step: Step) -> Step:
    """Return a step with the simplest value of each argument. That is the first declared one."""
    if isinstance(step, FaultStep) or step.request not in api.requests:
        return step

    declared = api.requests[step.request].arguments
    arguments = dict(step.arguments)
    for name, values in declared.items():
        if name in arguments and not callable(values):  # a function draws its values, so none is the simplest
            arguments[name] = values[0]
    return replace(step, arguments=arguments)


def _simpler_faults(fault: FaultStep) -> Iterator[Step]:
    if fault.during_s is not None:
        yield replace(fault, during_s=None)
    if fault.kind in PLAINER:
        yield replace(fault, kind=PLAINER[fault.kind])


def _simpler_requests(api: Api, step: RequestStep) -> Iterator[Step]:
    """Yield the step with fewer repetitions, as a simpler request, and with simpler arguments."""
    declared_times = api.requests[step.request].times if step.request in api.requests else ()
    for times in dict.fromkeys((1, *declared_times)):
        if times < step.times:
            yield replace(step, times=times)

    # Replace a transaction by each single request in it.
    _whole, *inside_transaction = parts_of(step)
    for request, arguments in inside_transaction:
        yield replace(step, request=request, arguments=arguments)
    yield from _as_plain_write(api, step)

    for arguments in _simpler_arguments(api, step.request, step.arguments):
        yield replace(step, arguments=arguments)


def _as_plain_write(api: Api, step: RequestStep) -> Iterator[RequestStep]:
    """Yield a plain write in place of another change of the same key, such as a write with a condition."""
    is_write = step.request in api.requests and not api.requests[step.request].reads
    plain_write = _find_plain_write(api, step)
    if not is_write or plain_write is None or plain_write == step.request:
        return

    # Keep the step's arguments, and fill in missing ones. Give up if the plain write does not accept one.
    arguments = {}
    for name, allowed_values in api.requests[plain_write].arguments.items():
        if callable(allowed_values):  # it has no simplest value
            return
        arguments[name] = step.arguments.get(name, allowed_values[0])
        if arguments[name] not in allowed_values:
            return
    yield replace(step, request=plain_write, arguments=arguments)


def _find_plain_write(api: Api, step: RequestStep) -> str | None:
    """Return the most common write, or else the first declared one, that takes the same kind of key as ``step``."""
    for name in (api.usual, *api.requests):
        request = api.requests[name]
        key_argument = next(iter(request.arguments), None)  # the first argument names the key
        if not request.reads and key_argument in step.arguments:
            return name
    return None


def _simpler_arguments(api: Api, request: str, arguments: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the arguments with one simpler value each. Without a declared request, they are an object's settings."""
    declared = api.requests[request].arguments if request in api.requests else api.shape
    # An argument is declared by a list of values, the simplest first, or by a function that draws one.
    for name, values in declared.items():
        value = arguments.get(name)
        if name in arguments and not callable(values) and value != values[0]:
            yield {**arguments, name: values[0]}
        elif callable(values) and isinstance(value, list):
            for simpler_list in _simpler_lists(api, value):
                yield {**arguments, name: simpler_list}


def _simpler_lists(api: Api, items: list[Any]) -> Iterator[list[Any]]:
    """Yield a list without each item. If items are the requests of a transaction, also simplify each of them."""
    for index in range(len(items)):
        yield items[:index] + items[index + 1 :]

    for index, item in enumerate(items):
        if isinstance(item, list) and item[0] in api.requests:
            request, arguments = item
            for simpler_arguments in _simpler_arguments(api, request, arguments):
                yield [*items[:index], [request, simpler_arguments], *items[index + 1 :]]


def controls_of(api: Api, program: Program) -> Iterator[tuple[Program, str]]:
    """Yield candidates for a control: the program without one of its parts, and a label for that part.

    The parts that a bug most probably needs come first: rare requests, settings, faults, and then common requests.
    """

    def omit(omitted: Step) -> tuple[Program, str]:
        steps = tuple(step for step in program.steps if step is not omitted)
        return replace(program, steps=steps), short(omitted, _MAX_LABEL)

    weights = {name: kind.weight for name, kind in api.requests.items()}
    requests = [step for step in program.steps if isinstance(step, RequestStep)]
    unusual = [step for step in requests if step.request != api.usual]
    yield from map(omit, sorted(unusual, key=lambda step: weights.get(step.request, 0.0)))

    (shape,) = program.objects
    for name, value in shape.items():
        values = api.shape.get(name)
        # The first declared value is the simplest. A function that draws values has none.
        if values is not None and not callable(values) and value != values[0]:
            yield replace(program, objects=({**shape, name: values[0]},)), f"{name}={value}"

    yield from map(omit, reversed(program.faults))
    yield from map(omit, [step for step in requests if step.request == api.usual])
