"""How many drawn programs have what a known bug needs: ``python -m tests.bench.odds [SYSTEM …]``, without a server.

A program counts if one object has the steps of the bug's own program in this order, with each argument whose value is
not the simplest one, and if the servers have the same settings, of any value. How often a request is repeated does not
count, nor which node a fault hits. So a bug may show in fewer programs, or in others. A bug that hardly any program can
show needs other weights, or requests that are declared ``together`` (adapters/api_spec.py).
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Mapping, Sequence
from random import Random

from raftmon.adapters.api_spec import Api
from raftmon.driver.tools.search.api.causes import KnownFault, known_faults, simplest
from raftmon.driver.tools.search.api.generator import ProgramGenerator
from raftmon.driver.tools.search.api.program import PAUSES, FaultStep, Program, Step
from raftmon.driver.tools.search.api.spec_loader import declared_api

SYSTEMS = ("etcd", "nats", "kafka", "redis", "rabbitmq")


def has_step(api: Api, step: Step, wanted: Step) -> bool:
    """Whether a drawn step does what a known bug needs."""
    if isinstance(wanted, FaultStep) or isinstance(step, FaultStep):
        return isinstance(step, FaultStep) and isinstance(wanted, FaultStep) and step.kind == wanted.kind
    if step.request != wanted.request:
        return False
    return all(
        value == simplest(api, name, wanted.request) or has_value(step.arguments.get(name), value)
        for name, value in wanted.arguments.items()
    )


def has_value(value: object, wanted: object) -> bool:
    """Whether a drawn value has the parts of a wanted one, such as the requests of a transaction, in this order."""
    if isinstance(wanted, Mapping):
        return isinstance(value, Mapping) and all(
            has_value(value.get(name), one) for name, one in wanted.items() if one
        )
    if isinstance(wanted, list) and isinstance(value, list) and all(isinstance(one, list) for one in wanted):
        left = iter(value)
        return all(any(has_value(one, part) for one in left) for part in wanted)
    if isinstance(wanted, list) and isinstance(value, list):
        return len(value) == len(wanted) and all(map(has_value, value, wanted))
    return value == wanted


def has_all(api: Api, steps: Sequence[Step], wanted: Sequence[Step]) -> bool:
    """Whether the steps have those of a known bug, in this order."""
    left = iter(steps)
    return all(
        any(has_step(api, step, one) for step in left)
        for one in wanted
        if not (isinstance(one, FaultStep) and one.kind in PAUSES)
    )


def parts(api: Api, program: Program) -> Iterator[Program]:
    """Yield the parts of a program that can show a bug: each object alone, or all if they share their data."""
    if not api.separate:
        yield program.joined()
        return
    for index in range(len(program.objects)):
        yield program.with_single_object(index, 1)


def can_show(api: Api, part: Program, fault: KnownFault) -> bool:
    """Whether one of the ``parts`` of a drawn program has what a known bug needs."""
    (shape,) = fault.program.objects
    needed = {name: value for name, value in shape.items() if value != simplest(api, name)}
    settings = fault.program.settings.keys() <= part.settings.keys() and needed.items() <= part.objects[0].items()
    return settings and has_all(api, part.steps, fault.program.steps)


def chances(system: str, programs: int, enough: int | None = None) -> list[tuple[KnownFault, float]]:
    """Return the known bugs of a system, each with the share of the drawn programs that have what it needs.

    No more programs are drawn when each bug has ``enough`` of them. Those for bugs that need an upgrade have upgrades.
    """
    api, known = declared_api(system), list(known_faults(system))
    found = []
    for other in dict.fromkeys(fault.program.other for fault in known):
        drawer = ProgramGenerator(api, Random(1), other=other)
        faults = [one for one in known if one.program.other == other]
        counts, drawn = [0] * len(faults), 0
        while drawn < programs and (enough is None or min(counts) < enough):
            of_one, drawn = list(parts(api, drawer.program(drawer.settings()))), drawn + 1
            for number, fault in enumerate(faults):
                counts[number] += any(can_show(api, part, fault) for part in of_one)
        found += [(fault, count / drawn) for fault, count in zip(faults, counts, strict=True)]
    return found


def main() -> int:
    """Print a line for each known bug."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("systems", nargs="*", default=SYSTEMS, metavar="SYSTEM")
    parser.add_argument("--programs", type=int, default=4000)
    given = parser.parse_args()
    for system in given.systems:
        for fault, share in chances(system, given.programs):
            print(f"{fault.name:<22}{f'one in {1 / share:,.0f}' if share else 'none':<14}{fault.kind}")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
