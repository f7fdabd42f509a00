"""What a system's folder declares about itself: the rows of raftmon's tables.

They are only data, so every process can read them. References of the form ``module:name`` are imported when they are
used.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmon.setup.plugins.names import by_name


@dataclass(frozen=True, slots=True)
class Documented:
    """What a system's documentation promises.

    ``promise`` is a summary, and ``source`` is the address of the page. ``settings`` are those of the adapter, as
    NAME=VALUE. Releases older than ``since`` do not support them. ``stale_reads``: a read, and the comparison of a
    cas that fails, may miss writes. ``known_bugs`` names those of the system's catalog that the page allows.
    """

    promise: str
    source: str
    settings: tuple[str, ...] = ()
    since: str = ""
    stale_reads: bool = False
    known_bugs: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class SearchedSystem:
    """How ``raftmon search`` delivers the messages of a system one by one.

    ``network`` is the class that controls them (``ControlledNetwork``), and ``program`` the function that draws the
    clients' operations (``driver/tools/search/messages/generator.py``). Both may be given as ``module:name``.
    ``options`` are the adapter's.
    ``never`` are the kinds of messages that must not be copied. ``timers`` and ``crashes`` are those of
    a ``Draw``. With ``in_order``, connections rely on every message, so none may be copied or lost. ``again`` is how
    often a schedule with a finding is repeated.
    """

    network: Callable[..., Any] | str = "raftmon.driver.testing.stepping.spliced_network:SplicedNetwork"
    program: Callable[..., Any] | str = "raftmon.driver.tools.search.messages.generator:drawn_operations"
    options: Mapping[str, Any] = field(default_factory=dict)
    never: Collection[str] = ()
    timers: bool = True
    crashes: bool = True
    in_order: bool = False
    again: int = 5

    def take(self, cluster: Any) -> Any:
        """Return the ``ControlledNetwork`` of this cluster."""
        return _resolve(self.network)(cluster)

    def drawn(self, *arguments: Any) -> Any:
        """Return a program, drawn by ``program`` with these arguments."""
        return _resolve(self.program)(*arguments)


def _resolve(reference: Callable[..., Any] | str) -> Callable[..., Any]:
    function: Callable[..., Any] = by_name(reference) if isinstance(reference, str) else reference
    return function


@dataclass(frozen=True, slots=True)
class SystemKind:
    """One system.

    ``adapter``
        its class, or ``module:Class``, which is imported when needed
    ``summary``
        one line
    ``server``
        the name of its server binary (``raftmon servers``), or None if it has none
    ``fixed``
        further arguments for creating the adapter, besides the user's options
    ``raft_is_read``
        whether raftmon decodes its Raft messages, so that a run without any is reported
    ``server_is_library``
        whether the server is a Python library: it is installed only if a version is requested, and the adapter gets the
        folder that contains it
    ``takes_election_ms``
        whether the adapter has the options ``election_ms`` and ``heartbeat_ms``
    ``searched``
        how ``raftmon search`` delivers its messages one by one, or None if it cannot
    ``promised``, ``recommended``
        what its documentation promises: by default, and with the settings that it recommends
    ``server_is_command``
        whether the server is the user's own command, which may have arguments
    ``protocol``
        the name of its replication protocol, which labels the verdict's line about its messages
    ``workload``
        the default workload of a built-in system; any but ``register`` means that it has no registers
    """

    adapter: Callable[..., Any] | str
    summary: str
    server: str | None = None
    fixed: Mapping[str, Any] = field(default_factory=dict)
    raft_is_read: bool = False
    server_is_library: bool = False
    takes_election_ms: bool = False
    searched: SearchedSystem | None = None
    promised: Documented | None = None
    recommended: Documented | None = None
    server_is_command: bool = False
    protocol: str = "Raft"
    workload: str = "register"

    def load(self) -> Callable[..., Any]:
        """Return the adapter's class."""
        return _resolve(self.adapter)
