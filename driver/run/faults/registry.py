"""Registry of faults: the built-in ones, the words of steps, entry points of ``raftmon.faults``, and ``.py`` files."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from raftmon.adapters.hooks import UNCLEAR
from raftmon.driver.run.faults.base import Fault, FaultKind, FaultOption
from raftmon.driver.run.faults.builtin import FAULTS, node_kinds
from raftmon.driver.run.faults.clients import KillClients
from raftmon.driver.run.faults.links import PARTITIONS
from raftmon.driver.run.faults.membership import MemberFault
from raftmon.driver.run.faults.schedule import PlannedFault, plan_faults
from raftmon.driver.run.faults.steps import CutStep, KillStep, PauseStep, StopStep, UpgradeStep, WipeStep
from raftmon.driver.storage.repetition import FAULTS_OF_TESTS
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import first_line, kinds_of

__all__ = ["STEP_FAULTS", "catalogue", "fault_kind", "fault_kinds", "make_fault", "plan_schedule", "random_faults"]

STEP_FAULTS: Mapping[str, Callable[..., Fault]] = {
    "kill": KillStep,
    "kill-client": KillClients,
    "stop": StopStep,
    "pause": PauseStep,
    "cut": CutStep,
    "upgrade": UpgradeStep,
    "wipe": WipeStep,
    "replace": partial(MemberFault, joins=True),
}
"""The words that steps of programs, schedules and tests have for faults. ``FaultInjector`` injects them."""


def _kind_of_class(name: str, fault_class: Any) -> FaultKind:
    """Return the row of a user's fault. The parameters of its class become options, except the name."""
    parameters = list(inspect.signature(fault_class).parameters.values())[1:]
    for parameter in parameters:
        if parameter.default is parameter.empty:
            raise InputError(f"the fault {name}: its parameter {parameter.name} has no default; options need one")
    options = {parameter.name: FaultOption(str(parameter.default), "") for parameter in parameters}
    return FaultKind(fault_class, first_line(fault_class), options, hard=UNCLEAR)


_SUGGESTIONS: Mapping[str, str] = {
    **dict.fromkeys(("partition", "netsplit", "split"), "halves, full-partition or partial-partition"),
    **dict.fromkeys(("partition-halves", "partition-random-halves"), "halves"),
    **dict.fromkeys(("partition-node", "partition-random-node"), "full-partition-one"),
    **dict.fromkeys(("ring", "partition-ring", "partition-majorities-ring"), "majority-ring"),
    "isolate": "full-partition",
    **dict.fromkeys(("kill", "crash", "kill-node", "crash-leader"), "kill-leader, kill-one or kill-n1"),
    **dict.fromkeys(("pause", "pause-node", "sigstop"), "pause-leader, pause-one or pause-n1"),
    **dict.fromkeys(("stop", "stop-node", "sigterm"), "stop-leader or stop-n1 (SIGTERM), or pause-leader (SIGSTOP)"),
    **dict.fromkeys(("restart", "restart-node"), "restart-leader, restart-one or restart-n1"),
    **dict.fromkeys(("clock", "clock-skew", "skew", "bump"), "clock-shift or clock-jump"),
    **dict.fromkeys(("delay", "latency", "slow"), "slow-links or slow-node"),
    **dict.fromkeys(("loss", "packet-loss", "flaky"), "lossy-links"),
    **dict.fromkeys(("bandwidth", "rate"), "rate-limit"),
    **dict.fromkeys(("disk-full", "enospc"), "full-disk"),
    **dict.fromkeys(("member", "membership"), "member-add, member-remove or member-replace"),
}
"""Names that other tools and users have for faults, and raftmon's names for them."""

_ON_CLIENT_HOST = re.compile(r"(kill|pause|restart|isolate)-(holder|c[0-9]+)")
"""Short names: ``kill-c2`` is ``kill-client(host=c2)``."""

_REQUIRED_METHODS = ("available", "start", "stop")
_KINDS = kinds_of(FaultKind, "raftmon.faults", "docs/faults.md", _REQUIRED_METHODS, _kind_of_class)


def catalogue(nodes: tuple[str, ...] = ()) -> dict[str, FaultKind]:
    """Return every built-in fault for a cluster with these nodes, by name."""
    return {**node_kinds(nodes), **FAULTS}


def fault_kinds(nodes: tuple[str, ...] = ()) -> dict[str, FaultKind]:
    """Return every fault by name, including those of installed packages."""
    return _KINDS.rows(catalogue(nodes))


def fault_kind(name: str, nodes: tuple[str, ...] = ()) -> FaultKind:
    """Return the row of a fault, by name or ``.py`` path. Raises InputError with the available names."""
    if (short := _ON_CLIENT_HOST.fullmatch(name)) and name not in _KINDS.names(catalogue(nodes)):
        # "kill-c2" is short for "kill-client(host=c2)".
        verb, host = short.groups()
        kind = FAULTS[f"{verb}-client"]
        options = {option: declaration for option, declaration in kind.options.items() if option != "host"}
        return replace(kind, make=partial(kind.make, host=host), options=options)

    if name in FAULTS_OF_TESTS and name not in _KINDS.names(catalogue(nodes)):
        kind = FAULTS[FAULTS_OF_TESTS[name]]
        return replace(kind, make=partial(kind.make, grudge=PARTITIONS[FAULTS_OF_TESTS[name]]))

    suggestion = _SUGGESTIONS.get(name.lower().replace("_", "-"))
    if suggestion is not None and name not in _KINDS.names(catalogue(nodes)):
        raise InputError(f"unknown fault {name!r}: here it is {suggestion} (`raftmon list faults` has all of them)")
    return _KINDS.find(name, catalogue(nodes), ", none, random, or FILE.py")


def random_faults() -> tuple[str, ...]:
    """Return the names from which ``--fault random`` draws."""
    return tuple(name for name, kind in catalogue().items() if kind.random)


def make_fault(name: str, options: Mapping[str, str], nodes: tuple[str, ...]) -> Fault:
    """Return a new fault with this name. Raises InputError if the name or an option is unknown."""
    return fault_kind(name, nodes).made(name, options, nodes)


def plan_schedule(text: str, nodes: tuple[str, ...], duration_s: float, seed: str) -> list[PlannedFault]:
    """Return the faults of a ``--fault`` text for these nodes. Raises InputError if the text is invalid."""
    return plan_faults(text, partial(fault_kind, nodes=nodes), duration_s, seed=seed, random_from=random_faults())
