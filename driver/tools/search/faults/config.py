"""The configuration and the result of a search over faults."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from raftmon.adapters.registry import node_servers, system_meant, with_server
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.seeds import draw_seed
from raftmon.driver.tools.search.engine.budget import MAX_SHRINK_MINUTES, check_minutes
from raftmon.driver.tools.search.engine.report import (
    exit_status,
)
from raftmon.driver.tools.search.incidents import SearchIncident
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import servers_of
from raftmon.setup.plugins.registry import whole_path

CONFIRM = 5
"""Number of separate runs that repeat a violation."""
TRIAL_S = 3.0
_MAX_CONFIRM = 1000


def trial_config(
    system: str = "etcd",
    server: str | None = None,
    *,
    seed: str | None = None,
    codecs: Sequence[str] = (),
    **fields: Any,
) -> RunConfig:
    """Return the cluster and the clients of a search over faults. A missing server is installed. Raises InputError.

    ``server`` is a release such as ``etcd@3.5.16``, or a path. ``fields`` are further fields of a run's configuration,
    such as ``nodes``, ``workload``, ``rate``, ``duration_s`` (of a trial) and the adapter's ``options``.
    """
    common_server, server_of_node = servers_of(server)
    system = system_meant(system, common_server or next(iter(server_of_node.values()), None))
    fields.setdefault("duration_s", TRIAL_S)
    return RunConfig(
        system=whole_path(system),
        server=with_server(system, common_server, {}).get("server"),
        servers=node_servers(system, server_of_node),
        seed=seed or str(draw_seed()),
        codecs=tuple(map(whole_path, codecs)),
        faults="none",
        **fields,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultSearchConfig:
    """The options of ``raftmon explore``. ``run`` comes from ``trial_config``. Raises InputError for a wrong value.

    ``shrink_minutes`` is the time limit for shrinking a repeatable violation, which removes the faults that it does not
    need. With ``output``, such a violation is written as a scenario file.
    """

    run: RunConfig
    minutes: float = 10.0
    faults: tuple[str, ...] | None = None
    confirm: int = CONFIRM
    go_on: bool = False
    blind: bool = False
    fresh: bool = False
    dask: str | None = None
    store: Path = Path("store")
    shrink_minutes: float | None = None
    output: Path | None = None

    def __post_init__(self) -> None:
        check_minutes("--minutes", self.minutes)
        if not 0 <= self.confirm <= _MAX_CONFIRM:
            raise InputError(f"--confirm is {self.confirm}: give 0 to {_MAX_CONFIRM}")
        if self.shrink_minutes is not None:
            check_minutes("shrink_minutes", self.shrink_minutes, MAX_SHRINK_MINUTES)


@dataclass(slots=True)
class FoundViolation:
    """A violation. ``path`` is a run that shows it. ``of`` counts the reruns, and ``again`` the reruns that failed.

    ``cluster`` is the folder of the warm cluster on which it was first seen, or None if that was on a Dask worker.
    """

    path: str
    schedule: str
    checkers: list[str]
    sentence: str
    again: int
    of: int
    trial: int
    seconds: float
    cluster: str | None
    verdict: str


@dataclass(slots=True)
class FaultSearchResult:
    """The result of a search over faults.

    The folder ``corpus`` has ``schedules`` schedules and ``states`` states, of which ``new`` are from this search.
    ``curve`` has the time and the number of states after each trial.
    """

    corpus: str
    seed: str
    trials: int
    clusters: int
    seconds: float
    states: int
    new: int
    schedules: int
    findings: list[FoundViolation]
    incidents: list[SearchIncident]
    curve: list[tuple[float, int]]

    @property
    def exit_status(self) -> int:
        """Return the command's exit status. A history proves a violation even if it cannot be reproduced."""
        return exit_status(has_bug=bool(self.findings), is_inconclusive=bool(self.incidents))

    def to_json(self) -> dict[str, Any]:
        """Return what ``--json`` prints."""
        fields = asdict(self)
        fields["found"] = fields.pop("findings")
        return fields
