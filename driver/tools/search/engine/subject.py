"""The system that a search tests."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftmon.adapters.registry import hide_options
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers
from raftmon.setup.util.secret_variables import hide_value


@dataclass(frozen=True, slots=True)
class Subject:
    """The system to search: its name or file, its server as the user gave it, the adapter's options, and its codecs.

    ``peers`` is what the other nodes see of a kill.
    """

    system: str
    server: str | None = None
    options: Mapping[str, Any] = field(default_factory=dict)
    codecs: tuple[str, ...] = ()
    peers: Peers = DEFAULT_PEERS

    def __post_init__(self) -> None:
        object.__setattr__(self, "options", hide_options(self.system, self.options))  # the class is frozen
        object.__setattr__(self, "server", hide_value(self.server))

    @property
    def name(self) -> str:
        """Return the server as the user gave it, or the system, for messages and file names."""
        return Path(self.server or self.system).name.removesuffix(".py").removesuffix(".toml")

    @property
    def affected(self) -> str:
        """Return the version for a scenario file. Empty for an adapter file without a server."""
        return self.server or ("" if is_file(self.system) else self.system)
