"""Writes a run under a schedule of faults as a scenario file."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from raftmon.driver.escaping import in_short
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.run.faults.schedule import PlannedFault, fault_text, schedule_text
from raftmon.driver.scenarios.scenario import as_name, scenario_source
from raftmon.setup.binaries.servers import spec_of
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import is_file, seen_from


def server_spec(config: RunConfig) -> str:
    """Return ``nats@2.9.10`` for a server in the cache, otherwise its path or the system's name."""
    if config.server is None:
        return str(config.options.get("server", config.system_name))
    return spec_of(config.server)


def steps_of(config: RunConfig, faults: Sequence[PlannedFault]) -> list[str]:
    """Return a description of the run, one line each: the clients' work, each rule, and each fault."""
    keys = ""
    if config.workload == "register":
        keys = f" on {config.keys} key{'s' if config.keys > 1 else ''}"
    work = f"{config.clients} clients do {config.workload}{keys} for {config.duration_s:g} s"
    if config.programs:
        work = f"clients run {' and '.join(config.to_json()['programs'])}"  # without arguments that are private
    return [work, *config.rules, *map(fault_text, faults)]


def scenario_text(
    config: RunConfig,
    faults: Sequence[PlannedFault],
    checkers: Sequence[str],
    seen: str,
    origin: str,
    folder: Path | None = None,
) -> str:
    """Return the text of a scenario file in ``folder``. Paths of the user's files are relative to it.

    The run must fail with *invalid* from one of ``checkers``. ``seen`` is their message, and ``origin`` its source.
    Raises InputError if a scenario file cannot express the run.
    """
    if need := _find_inexpressible(config):
        raise InputError(f"what is left needs {need}, which a scenario file has no word for")

    relative_path = functools.partial(seen_from, folder or Path.cwd())
    schedule = schedule_text([replace(fault, name=relative_path(fault.name)) for fault in faults])
    play = (
        *(f"stage.monitor.add({rule!r})" for rule in config.rules),
        f"stage.work_under({schedule!r}, {', '.join(_work_arguments(config))})",
        f"return stage.broken({', '.join(map(repr, checkers))})",
    )
    return scenario_source(f"Shrunk from {origin}.", _scenario_fields(config, faults, seen, relative_path), play)


def _find_inexpressible(config: RunConfig) -> str:
    if config.topology != "simple" or config.link_latency_ms or config.link_jitter_ms or config.link_loss_percent:
        return "a topology"
    if config.programs:
        return "your program"
    if config.max_outage_s is not None:
        return "a limit of outages"
    return "a server per node" if config.servers else ""


def _scenario_fields(
    config: RunConfig, faults: Sequence[PlannedFault], seen: str, relative_path: Callable[[str], str]
) -> Iterator[tuple[str, Any]]:
    """Yield the arguments of ``Scenario`` as (name, value). Those with their default are left out."""
    seen = seen.removeprefix("invalid: ")
    nodes = tuple(f"n{number}" for number in range(1, config.nodes + 1))
    kinds = [fault_kind(fault.name, nodes) for fault in faults]
    spec = server_spec(config)

    yield "name", as_name(f"{spec.rsplit('/', 1)[-1]}-{config.workload}")
    yield "system", relative_path(config.system)
    yield "title", in_short(seen, 100)
    yield "seen", in_short(seen)
    yield "needs", ", ".join(relative_path(fault.name) for fault in faults) or "no fault"
    if not is_file(config.system) or spec != config.system_name:  # a system of one's own has no versions
        yield "affected", (spec,)
    yield "workload", relative_path(config.workload)
    yield "peers", config.peers

    if config.codecs:
        yield "codecs", tuple(map(relative_path, config.codecs))
    if config.scripts:
        yield "rules", tuple(map(relative_path, config.scripts))
    if config.rule_options:
        yield "rule_options", config.rule_options
    for name in ("client_hosts", "start_timeout_s", "nodes", "leader"):
        if (value := getattr(config, name)) != getattr(RunConfig(), name):
            yield name, value

    for name in ("disks", "client_traffic"):
        if any(getattr(kind, name) for kind in kinds):
            yield name, True
    if spares := sum(kind.spares for kind in kinds):
        yield "spares", spares

    options = {name: value for name, value in config.options.items() if name != "server"}
    if config.server_flags:
        options["server_flags"] = list(config.server_flags)
    if options:
        yield "options", options


def _work_arguments(config: RunConfig) -> Iterator[str]:
    """Yield the source text of the arguments of ``stage.work_under`` that follow the schedule."""
    defaults = RunConfig()
    yield f"{config.duration_s:g}"
    yield f"clients={config.clients}"
    for name in ("rate", "pin", "fail_over", "op_timeout_s"):
        if (value := getattr(config, name)) != getattr(defaults, name):
            yield f"{name}={value!r}"
    yield from (f"{name}={value!r}" for name, value in config.workload_parameters().items())
