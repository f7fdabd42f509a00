"""Interface of adapters: start a node, and read, write and compare-and-set.

An adapter is a class with at most six methods. It never retries: an operation is sent once, and an error whose effect
is uncertain is *info*. A ``Client`` is used by one thread.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import by_name
from raftmon.setup.redaction import RedactedError
from raftmon.setup.topology import Host, Topology

_PROGRAM = re.compile(r"[\w-]+", re.ASCII)


class Definite(RedactedError):
    """The operation certainly did not happen. The message is the reason (``fail`` in the history).

    Set ``is_mismatch`` if a compare-and-set found another value, and the server did not say what it had ``seen``. The
    checkers then require that the value did differ. Set ``is_conflict`` for any other refusal because of the data, such
    as a changed version. Both are answers, and so no part of an outage.
    """

    def __init__(
        self,
        message: str,
        *,
        seen: Any = None,
        has_seen: bool = False,
        is_mismatch: bool = False,
        is_conflict: bool = False,
    ) -> None:
        super().__init__(message)
        self.seen = seen
        self.has_seen = has_seen
        self.is_mismatch = is_mismatch
        self.is_conflict = is_conflict or is_mismatch


class NoConnection(Definite):
    """The operation did not happen, because the client had no connection to the node. The node refused nothing."""


class Indefinite(RedactedError):
    """It is unknown whether the operation happened (``info`` in the history)."""


@dataclass(frozen=True, slots=True)
class NodeCommand:
    """How to start one node: its argument vector, its environment, and the location of its data.

    A node may have several programs. ``beside`` has the argument vectors of the additional programs by name. They are
    started after the main program, in the same environment, and killed, paused and restarted with it. Each has its own
    log, ``NAME.log``.
    """

    argv: Sequence[str]
    data: Path
    env: Mapping[str, str] = field(default_factory=dict)
    beside: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Convert paths and numbers to text. Raises InputError for an invalid ``argv``, or name of a program."""
        for label, words in (("argv", self.argv), *self.beside.items()):
            if isinstance(words, str | bytes) or not isinstance(words, Sequence) or not words:
                raise InputError(
                    f"NodeCommand: {label} is {words!r}: give the program and its arguments as a list, "
                    '["my-server", "--port", "7000"]'
                )

        # The class is frozen, so plain assignments would fail.
        object.__setattr__(self, "argv", tuple(map(str, self.argv)))
        object.__setattr__(self, "data", Path(self.data))
        object.__setattr__(self, "env", {name: str(value) for name, value in self.env.items()})
        object.__setattr__(self, "beside", {name: tuple(map(str, words)) for name, words in self.beside.items()})

        for name in self.beside:
            if not _PROGRAM.fullmatch(name) or name == "stdout":
                raise InputError(f"NodeCommand: beside has a program {name!r}: name it with letters, digits, - and _")


@runtime_checkable
class Client(Protocol):
    """A connection to one node, used by one thread.

    Each call ends in one of three ways: it returns (ok), raises Definite (fail) or raises Indefinite (info). Any other
    exception counts as Indefinite.
    """

    def read(self, key: str) -> Any:
        """Return the value of ``key``, or None. The read is linearizable unless the adapter's options say otherwise."""

    def write(self, key: str, value: Any) -> None:
        """Set ``key``. etcd's client stores ``value`` as JSON, so a recorded string has quotes."""

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """Set ``key`` to ``new`` if its value is ``expected``. Otherwise raise Definite, with ``seen`` if known."""

    def close(self) -> None:
        """Close the connection. Never raises."""


class Adapter(Protocol):
    """A system under test.

    ``AdapterHooks`` has the attributes and methods that it may also have, and capabilities are its optional operations.
    A client's attribute ``process`` is set to the process id, whenever it changes.
    """

    name: str

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """Return the command that starts ``node``. Its data must be in ``folder``."""

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether the node itself reports within ``timeout_s`` that it serves requests."""

    def connect(self, node: Host, timeout_s: float) -> Client:
        """Return a client of ``node`` for one thread. ``timeout_s`` limits every operation.

        The method may have an additional argument ``topology``, with the nodes among which a client searches for the
        leader.
        """


def open_client(adapter: Adapter, node: Host, timeout_s: float, topology: Topology | None) -> Client:
    """Return the adapter's client of a node. The adapter gets the topology if its ``connect`` has that parameter."""
    connect: Callable[..., Client] = adapter.connect
    if "topology" in inspect.signature(connect).parameters:
        return connect(node, timeout_s, topology=topology)
    return connect(node, timeout_s)


def clients_are(which: type | str) -> Callable[[Any], type]:
    """Return the method ``client_class`` of an adapter whose clients are of this class, or of ``module:Class``."""
    return lambda _adapter: by_name(which) if isinstance(which, str) else which
