"""The interface by which the driver has a system's TOML file checked against the running nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Protocol, runtime_checkable

from raftmon.setup.topology import Host, Topology

KEY_PREFIX = "raftmon-check-"
"""The beginning of the keys that the check writes. No history contains them."""
OTHER_STATUS_FILE = "other-status.txt"
"""The file in a run's folder from which the clients of all processes read ``FileReport.other_status``."""
OUTRANKED_FILE = "outranked-patterns.txt"
"""The same for ``FileReport.outranked``."""
UNSEEN_STATUS_FILE = "unseen-status.txt"
"""The same for ``FileReport.unseen_status``."""
DOUBT_FILE = "doubted-response.txt"
"""The file in a run's folder in which a client quotes the first response that it has doubted."""


class LogView(NamedTuple):
    """What the recorded messages show: the check's ``keys`` that entries write, and the ``members`` that replicate.

    ``is_leaderless``: messages were read, and none is of a leader.
    """

    keys: Collection[str] = ()
    members: Collection[str] = ()
    is_leaderless: bool = False


class ResponseRow(NamedTuple):
    """A node's response to a request, and the ``meaning`` that the file gives it."""

    node: str
    request: str
    meaning: str
    text: str


@dataclass(frozen=True, slots=True)
class FileReport:
    """The result of the rounds so far. Unless ``is_settled``, another round may show more.

    With a ``mistake``, no verdict could be trusted. With a ``warning``, some reads fail. Both name the line to add.
    ``other_status`` is a pattern for the responses to writes that are no acknowledgement although the file does not
    say so, or empty. ``outranked`` names the patterns that do not count in a response which also matches ``failed``.
    ``unseen_status`` is a pattern for a status that no served request had, not even one of a missing key, or empty.
    """

    rows: Sequence[ResponseRow] = ()
    mistake: str = ""
    warning: str = ""
    is_settled: bool = True
    other_status: str = ""
    outranked: tuple[str, ...] = ()
    unseen_status: str = ""


class FileChecker(Protocol):
    """Sends requests to each node, and compares the responses."""

    def run_round(self, nodes: Sequence[Host], *, are_ready: bool) -> FileReport:
        """Write and read through each of these nodes, and judge all rounds so far."""


@runtime_checkable
class DescribedByFile(Protocol):
    """An adapter whose requests and patterns come from a user's file, which lies in the folder ``here``."""

    here: Path

    def list_own_ports(self, topology: Topology) -> dict[Host, set[int]]:
        """Return the ports in the file that depend on a node's number, such as ``900{i}``."""

    def make_file_checker(self, topology: Topology, read_log: Callable[[], LogView]) -> FileChecker:
        """Return the checker for one start of a cluster."""


def format_rows(rows: Sequence[ResponseRow]) -> list[str]:
    """Return the responses one below the other, by their request. Nodes with the same response share their lines."""
    requests = list(dict.fromkeys(row.request for row in rows))
    nodes: dict[tuple[str, str, str], list[str]] = {}
    for row in sorted(rows, key=lambda row: requests.index(row.request)):
        nodes.setdefault((row.request, row.meaning, row.text), []).append(row.node)

    lines = []
    for (request, meaning, text), names in nodes.items():
        lines += [f"  {request} at {', '.join(names)}: {meaning}", f"    {text}"]
    return lines
