"""The systems whose messages ``raftmon search`` can deliver one by one."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from raftmon.adapters.declarations import SearchedSystem
from raftmon.adapters.hooks import CRASH, hooks
from raftmon.adapters.registry import SYSTEMS, system_kind, with_server
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import is_file, whole_path

_OWN = SearchedSystem()
"""A system with the user's own adapter."""
_OWN_IN_ORDER = SearchedSystem("raftmon.driver.search.messages.spliced_network:InOrderNetwork", in_order=True)
"""A system whose codec requires that no message of a connection is missing."""

SEARCHED: Mapping[str, SearchedSystem] = {name: kind.searched for name, kind in SYSTEMS.items() if kind.searched}


def searched_system(name: str, codecs: Iterable[str] = ()) -> SearchedSystem:
    """Return the row of a system or adapter file. Raises InputError if single messages cannot be delivered."""
    if is_file(name):
        adapter = system_kind(name).load()
        called = getattr(adapter, "name", None)  # an adapter may choose its name when it is made
        spoken = spoken_codec(adapter, codecs)
        if called is not None and (spoken is None or not spoken.takes_rules):
            why = "has no unit" if spoken else f"reads what {called} says: give one with --codec (a name or FILE.py)"
            raise InputError(
                f"the messages of {name} cannot be delivered one by one: {'its' if spoken else 'no'} codec {why} "
                "(docs/raft.md)"
            )
        row = _OWN if spoken is None or not spoken.in_order else _OWN_IN_ORDER
        survives = hooks(adapter).survives
        return replace(row, crashes=False) if isinstance(survives, tuple | list) and CRASH not in survives else row
    if name not in SEARCHED:
        raise InputError(
            f"the messages of {name} cannot be delivered one by one: {', '.join(SEARCHED)} can be searched, and an "
            "adapter of your own (FILE.py)"
        )
    return SEARCHED[name]


@dataclass(frozen=True, slots=True)
class Subject:
    """The system to search: its name or file, its server as the user gave it, the adapter's options, and its codecs."""

    system: str
    server: str | None = None
    options: Mapping[str, Any] = field(default_factory=dict)
    codecs: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """Return the server as the user gave it, or the system, for messages and file names."""
        return Path(self.server or self.system).name.removesuffix(".py").removesuffix(".toml")

    @property
    def affected(self) -> str:
        """Return the version for a scenario file. Empty for an adapter file without a server."""
        return self.server or ("" if is_file(self.system) else self.system)

    def order(self) -> dict[str, Any]:
        """Return the system's part of an order for ``arena``. Raises InputError if the server is not available."""
        row = searched_system(self.system, self.codecs)
        options = with_server(self.system, self.server, {**row.options, **self.options})
        return {"system": whole_path(self.system), "options": options, "codecs": [*map(whole_path, self.codecs)]}
