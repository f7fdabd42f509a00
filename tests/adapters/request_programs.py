"""Plays a program on a real cluster, for the tests of the systems' declarations."""

from __future__ import annotations

from pathlib import Path

from raftmon.adapters.registry import with_server
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.program import program_of
from raftmon.driver.tools.search.api.spec_loader import declared_api
from raftmon.driver.tools.search.api.worker import ApiWorker


def played(folder: Path, system: str, server: str | None, *steps: dict, **more: object) -> ProgramResult:
    """Return the result of these steps on three nodes."""
    api = declared_api(system)
    program = program_of({"steps": steps, **more}, api.requests)
    bench = ApiWorker(system, with_server(system, server, {}), api, folder)
    try:
        return bench.play(program)
    finally:
        bench.close()


def every_request(system: str) -> list[dict]:
    """Return a step for each request with the first, and one with the last value of each argument."""
    return [
        {"request": name, "arguments": {word: values[index] for word, values in kind.arguments.items()}}
        for index in (0, -1)
        for name, kind in declared_api(system).requests.items()
    ]
