"""The configuration of a search over a system's API."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftmon.driver.run.seeds import draw_seed
from raftmon.driver.tools.search.engine.subject import Subject

DEFAULT_SHRINK_MINUTES = 3.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiSearchConfig:
    """What ``search_api`` searches, for how long, and where it writes its findings."""

    system: str = "etcd"
    store: Path = Path("store")
    """The folder for the nodes' logs, and for what later searches remember."""
    server: str | None = None
    options: Mapping[str, Any] = field(default_factory=dict)
    """The adapter's options."""
    upgrade_to: str | None = None
    """The release to which the fault ``upgrade`` changes a node."""

    minutes: float = 10.0
    shrink_minutes: float = DEFAULT_SHRINK_MINUTES
    seed: int = field(default_factory=draw_seed)
    jobs: int | None = None
    """The number of clusters. By default, it depends on the system and on the CPUs or Dask's workers."""
    dask: str | None = None
    """The address of a Dask scheduler, or ``local:N``."""

    fresh: bool = False
    """Whether to ignore the findings of earlier searches in the store."""
    hide: tuple[str, ...] = ()
    """Known bugs that the search must find without hints. It uses them only to name its findings."""
    blind: bool = False
    """Whether to be ``fresh``, and to hide all known bugs."""

    output: Path | None = None
    """The scenario file of the first finding. Later findings get numbered files."""
    report: Path | None = None
    """The Markdown report of the first finding, if one is wanted."""
    origin: str = ""
    """The docstring of the scenario files. By default, it names the seed and the program."""

    @property
    def subject(self) -> Subject:
        """Return the system under test."""
        return Subject(self.system, self.server, self.options)

    @property
    def scenario_file(self) -> Path:
        """Return ``output``, or its default in the current folder."""
        return self.output or Path(f"found-{self.subject.name}-{self.seed}.py")
