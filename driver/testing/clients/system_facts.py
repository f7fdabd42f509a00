"""What the system under test offers and promises, so that one test can serve every system."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import pytest

from raftmon.adapters.capabilities import Members
from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST, POWER_CUT, hooks, why_not_survived
from raftmon.adapters.raft_traits import lacks_snapshots, traits_of, with_early_snapshots
from raftmon.adapters.registry import default_workload
from raftmon.driver.testing.clients.load import has_operation
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.setup.errors import InputError


@dataclass(frozen=True, slots=True)
class SystemFacts:
    """What an adapter declares.

    - ``operations``: those of ``read``, ``write`` and ``cas`` that its clients have
    - ``cas_creates``: whether a cas from None creates a key
    - ``needs_majority``: whether a write needs a majority; None if that is not declared
    - ``serves_at_first_try``: whether a healthy cluster serves every legal request
    - ``workload``: the name of its default workload
    - ``file_warning``: why its TOML file does not seem to fit the server, or an empty text
    """

    operations: frozenset[str]
    cas_creates: bool
    needs_majority: bool | None
    serves_at_first_try: bool
    workload: str
    file_warning: str


def describe_system(cluster: TestCluster) -> SystemFacts:
    """Return what the system of a cluster offers and promises."""
    inner = cluster.inner
    declared = hooks(inner.adapter)
    return SystemFacts(
        operations=frozenset(name for name in ("read", "write", "cas") if has_operation(cluster, name)),
        cas_creates=declared.cas_creates,
        needs_majority=declared.needs_majority,
        serves_at_first_try=traits_of(inner.adapter).serves_at_first_try,
        workload=default_workload(inner.spec.system),
        file_warning=inner.file_watch.report.warning or "",
    )


def _lacks_members(adapter: object) -> str | None:
    return None if isinstance(adapter, Members) else "the adapter cannot change members (capability Members)"


def _lacks_majorities(adapter: object) -> str | None:
    return "the system does not wait for a majority" if hooks(adapter).needs_majority is False else None


def _lacks_repair(adapter: object) -> str | None:
    if traits_of(adapter).repairs_torn_writes:
        return None
    return "the system does not promise to survive a torn write (trait repairs_torn_writes)"


_OBSTACLES: Mapping[str, Callable[[object], str | None]] = {
    CRASH: lambda adapter: why_not_survived(adapter, CRASH),
    CRASH_OF_MOST: lambda adapter: why_not_survived(adapter, CRASH_OF_MOST),
    POWER_CUT: lambda adapter: why_not_survived(adapter, POWER_CUT),
    "torn-writes": _lacks_repair,
    "snapshots": lacks_snapshots,
    "members": _lacks_members,
    "majorities": _lacks_majorities,
}


def needs(*abilities: str) -> pytest.MarkDecorator:
    """Return the marker of a test that applies only to systems with these abilities. Raises InputError.

    - ``crash``, ``crash-of-most``, ``power-cut``: it promises to survive that; the last also gives the nodes ``disks``
    - ``torn-writes``: it promises to start after a power cut that has left a part of a write
    - ``snapshots``: it can send a snapshot after few writes, and is configured to
    - ``members``: its members can be changed
    - ``majorities``: it does not declare that it serves without a majority
    """
    for ability in abilities:
        if ability not in _OBSTACLES:
            raise InputError(f"needs: there is no ability {ability!r} (available: {', '.join(_OBSTACLES)})")

    def find_obstacle(adapter: object) -> str | None:
        obstacles = (_OBSTACLES[ability](adapter) for ability in abilities)
        return next(filter(None, obstacles), None)

    options: dict[str, Any] = {"unless": find_obstacle}
    if POWER_CUT in abilities:
        options["disks"] = True
    if "snapshots" in abilities:
        options["configure"] = with_early_snapshots
    return pytest.mark.cluster.with_args(**options)
