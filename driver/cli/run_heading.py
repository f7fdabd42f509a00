"""The line with which a run begins: what it will do."""

from __future__ import annotations

import contextlib
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

import msgspec

from raftmon.adapters.registry import SYSTEMS
from raftmon.driver.quantities import counted
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import RunPlan
from raftmon.driver.storage.config import Config
from raftmon.driver.storage.system_title import format_system_title
from raftmon.setup.binaries.servers import resolve, spec_of
from raftmon.setup.errors import RaftmonError

_MAX_FAULTS = 4


def describe_plan(plan: RunPlan, *, is_interactive: bool = False) -> str:
    """Return a line such as ``etcd 3.5.30, 3 nodes, 20 s; faults: kill-leader``. A prompt has no such plan."""
    config = plan.config
    parts = [format_system_title(msgspec.convert(plan.to_json(), Config), _find_release(config))]
    if plan.topology.nodes:
        parts.append(counted(len(plan.topology.nodes), "node"))
    if is_interactive:
        return ", ".join(parts)

    parts.append("your program" if config.programs else f"{config.duration_s:g} s")
    if config.workload != RunConfig().workload:
        parts.append(f"workload {Path(config.workload).name}")
    if config.fail_over and not config.programs:
        parts.append("clients fail over")
    if config.rules:
        parts.append(counted(len(config.rules), "rule"))
    if config.scripts:
        parts.append(counted(len(config.scripts), "rules file"))

    names = list(dict.fromkeys(Path(fault.name).name for fault in plan.faults))
    faults = f"faults: {', '.join(names[:_MAX_FAULTS])}" if names else "no faults"
    if len(names) > _MAX_FAULTS:
        faults += f" and {len(names) - _MAX_FAULTS} more"
    return f"{', '.join(parts)}; {faults}"


def _find_release(config: RunConfig) -> str:
    """Return the version of a built-in system's server, or nothing. The user's own program is not asked for it."""
    if config.server and spec_of(config.server) != config.server:
        return ""  # the title takes it from the path in the cache, so the server need not be started
    kind = SYSTEMS.get(config.system)
    release = "unknown"
    if kind is not None and kind.server is not None:
        with contextlib.suppress(RaftmonError, PackageNotFoundError):
            release = resolve(config.server).version if config.server else version(kind.server)
    return "" if release == "unknown" else release
