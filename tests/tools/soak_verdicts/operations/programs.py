"""Operations that are programs of a system's API (``adapters/*/requests.py``). Each returns its proof."""

from __future__ import annotations

import itertools
import re
from collections.abc import Sequence
from dataclasses import replace
from random import Random
from typing import Any

from raftmon.adapters.api_spec import RECREATE, draw_value
from raftmon.driver.tools.search.api.executor import ProgramRun
from raftmon.driver.tools.search.api.faults import Nodes
from raftmon.driver.tools.search.api.generator import ProgramGenerator
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep, Step
from raftmon.driver.tools.search.api.spec_loader import declared_api
from tests.tools.soak_verdicts.operations.admin import Admin, require

_STEPS_S = 10.0
_PATIENCE_S = 3.0
_ANSWER = re.compile(r"^ *[\d.]+ \w+o\d+ (\w+)\b.* -> (.*)")


def draw_options(system: str, random: Random) -> dict[str, Any]:
    """Return options of the adapter, with the low thresholds that the search of the API would draw."""
    api = declared_api(system)
    return api.options(ProgramGenerator(api, random).settings())


def list_answers(trace: Sequence[str]) -> list[tuple[str, str]]:
    """Return the request and the response of each step in a program's trace that a server answered."""
    steps = [(match[1], match[2]) for line in trace if (match := _ANSWER.match(line))]
    return [(request, response) for request, response in steps if not response.startswith(("unknown", "not done"))]


def play_generated_program(admin: Admin) -> str:
    """Play the first seconds of a program as ``raftmon search`` draws it, with its faults."""
    program = ProgramGenerator(declared_api(admin.system), admin.random).program({})
    # A fault before the first requests could leave no time for an answer.
    steps = itertools.dropwhile(lambda step: isinstance(step, FaultStep), program.steps)
    answers = _play(admin, replace(program, steps=tuple(steps)), "generated", _STEPS_S)
    require(answers, "no request of the program was answered")
    return f"{len(answers)} steps were answered: {', '.join(sorted({request for request, _ in answers}))}"


def recreate_object(admin: Admin) -> str:
    """Fill a topic, stream, table or znode, delete it, and fill a new one of the same name."""
    steps = [_draw_usual(admin), RequestStep(RECREATE), _draw_usual(admin)]
    return _play_directed(admin, "recreated", steps, RECREATE, "done")


def restore_stream(admin: Admin) -> str:
    """Back up a stream of NATS, publish more, and put the backup in its place."""
    restore = RequestStep("restore", {"earlier": True})
    steps = [_draw_usual(admin), RequestStep("backup"), _draw_usual(admin), restore, _draw_usual(admin)]
    return _play_directed(admin, "restored", steps, "restore", "done")


def miss_refused_transaction(admin: Admin) -> str:
    """Let a follower of ZooKeeper miss a transaction that is refused, and is logged all the same."""
    creation = RequestStep("create", {"node": "a", "ephemeral": False})
    refused = RequestStep("both", {"node": "a", "other": "b", "version": "right"})  # only its second part fails
    steps = [creation, FaultStep("kill", "follower"), refused, FaultStep("heal"), FaultStep("settle")]
    return _play_directed(admin, "refused", steps, "both", "NoNode")


def _draw_usual(admin: Admin) -> RequestStep:
    api = declared_api(admin.system)
    arguments = {name: draw_value(admin.random, values) for name, values in api.requests[api.usual].arguments.items()}
    return RequestStep(api.usual, arguments, times=admin.random.randint(1, 5))


def _play_directed(admin: Admin, name: str, steps: Sequence[Step], request: str, response: str) -> str:
    """Play steps on an object with the simplest settings, and require a response to one of the requests."""
    shape = {setting: values[0] for setting, values in declared_api(admin.system).shape.items()}
    answers = _play(admin, Program(tuple(steps), (shape,)), name)
    require(any(sent == request and response in got for sent, got in answers), f"no {request} got {response}")
    require(len(answers) == sum(isinstance(step, RequestStep) for step in steps), "a step was not answered")
    return f"{request} got {response}, and the other {len(answers) - 1} steps were answered"


def _play(admin: Admin, program: Program, name: str, steps_s: float = float("inf")) -> list[tuple[str, str]]:
    """Play a program, and save its trace in the run's folder. What its model finds is left to ``raftmon search``."""
    inner = admin.cluster.inner
    run = ProgramRun(program, Nodes(inner, declared_api(admin.system)), name, _PATIENCE_S)
    trace = run.play(steps_s).trace
    run.disconnect()
    (inner.folder.path / f"{name}.txt").write_text("\n".join(trace))
    return list_answers(trace)
