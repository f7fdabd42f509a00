"""Finds which node opened a connection if all nodes share one address (loopback).

Packets of new connections are held until the owner of the ephemeral port is known.
"""

from __future__ import annotations

import contextlib
import os
import queue
import re
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.monitor import cpu
from raftmon.monitor.packets.addresses import AddressBook, Dialled
from raftmon.setup.network.nfqueue import QueuedPacket

_MOST_WAITING = 4096  # packets; one more is treated as traffic of no node
Held = tuple[QueuedPacket, bytes]


class Dialers:
    """Holds packets of new connections until the node that opened each is known, then passes them to ``judge``.

    ``post`` runs a function on the loop's thread. All methods but ``foresee`` must be called on this thread.
    """

    def __init__(self, book: AddressBook, owners: PortOwners, post: Callable[[Callable[[], Any]], Any]) -> None:
        self._book = book
        self._owners = owners
        self._post = post
        self._waiting: dict[Dialled, list[Held]] = {}
        self._held = 0
        self._asked: queue.SimpleQueue[Dialled] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None
        self.judge: Callable[[QueuedPacket, bytes], None] = lambda packet, _data: packet.accept()

    def holds(self, packet: QueuedPacket, data: bytes) -> bool:
        """Whether the packet must wait until the node that opened its connection is known."""
        asked = self._book.undecided(data)
        if asked is None or self._held >= _MOST_WAITING:
            return False
        if asked not in self._waiting:
            self._waiting[asked] = []
            self._asked.put(asked)
            if self._thread is None or not self._thread.is_alive():
                self._thread = threading.Thread(target=self._find, name="dialers", daemon=True)
                self._thread.start()
        self._waiting[asked].append((packet, data))
        self._held += 1
        return True

    def foresee(self) -> None:
        """Find the nodes of all current connections in advance, so that no packet has to wait. For another thread."""
        names = self._owners.present()
        self._post(partial(self._answered, [Dialled(*ports, None) for ports in names], names))

    def let_go(self) -> Iterator[QueuedPacket]:
        """Remove and return all waiting packets, because the monitor ends."""
        waiting, self._waiting, self._held = self._waiting, {}, 0
        return (packet for held in waiting.values() for packet, _ in held)

    def _find(self) -> None:
        cpu.unpin()  # the loop's thread, which started this one, may have kept to a processor
        while True:
            asked = [self._asked.get()]
            while not self._asked.empty():
                asked.append(self._asked.get())
            names: Mapping[tuple[int, int], str | None] = {}
            try:
                names = self._owners.owners({(one.port, one.dialled) for one in asked})
            finally:  # the packets must not wait forever after an error
                self._post(partial(self._answered, asked, names))

    def _answered(self, asked: Collection[Dialled], names: Mapping[tuple[int, int], str | None]) -> None:
        for one in asked:
            self._book.settle(one, names.get((one.port, one.dialled)))
            for packet, data in self._waiting.pop(one, ()):
                self._held -= 1
                self.judge(packet, data)


Connection = tuple[int, int]
"""A local and a remote port."""

_ROW = re.compile(
    r"^ *\d+: [0-9A-F]+:(?P<local>[0-9A-F]{4}) [0-9A-F]+:(?P<remote>[0-9A-F]{4}) (?P<state>[0-9A-F]{2})(?: +\S+){5} +"
    r"(?P<inode>\d+)",
    re.MULTILINE,
)  # see Documentation/networking/proc_net_tcp.rst
_LISTENING = "0A"


class PortOwners:
    """Finds the node that has a connection. ``nodes`` maps the nodes' listening ports to names. ``proc`` is /proc."""

    def __init__(self, nodes: Mapping[int, str], proc: Path = Path("/proc")) -> None:
        self._nodes = dict(nodes)
        self._proc = proc
        self._pids: dict[str, int] = {}
        self._nowhere: frozenset[str] = frozenset()  # inodes of nodes' sockets that no process shows

    def owner(self, local_port: int, remote_port: int) -> str | None:
        """Return the node that has the connection from ``local_port`` to ``remote_port``, or None if no node has it."""
        return self.owners([(local_port, remote_port)])[local_port, remote_port]

    def owners(self, connections: Collection[Connection]) -> dict[Connection, str | None]:
        """Return the node that has each connection, or None if no node has it."""
        found: dict[Connection, str | None] = {one: self._nodes.get(one[0]) for one in connections}
        asked, listening = self._inodes({one for one, name in found.items() if name is None})
        held = self._held()
        if any(held.get(inode) != name for inode, name in listening.items() if inode not in self._nowhere):
            self._find_nodes(listening)
            held = self._held()
            self._nowhere = frozenset(inode for inode, name in listening.items() if held.get(inode) != name)
        return found | {one: held.get(inode) for inode, one in asked.items()}

    def present(self) -> dict[Connection, str | None]:
        """Return the node that opened each current connection to a node, or None if no node did."""
        return self.owners(
            {
                (int(row["local"], 16), int(row["remote"], 16))
                for row in self._rows()
                if int(row["remote"], 16) in self._nodes and int(row["local"], 16) not in self._nodes
            }
        )

    def _rows(self) -> Iterator[re.Match[str]]:
        for table in ("tcp", "tcp6"):
            with contextlib.suppress(OSError):
                yield from _ROW.finditer((self._proc / "net" / table).read_text())

    def _inodes(self, connections: Collection[Connection]) -> tuple[dict[str, Connection], dict[str, str]]:
        """Return the connections and the listening nodes, each by the inode of its socket."""
        asked, listening = {}, {}
        for row in self._rows():
            local, remote = int(row["local"], 16), int(row["remote"], 16)
            if row["state"] == _LISTENING and local in self._nodes:
                listening[row["inode"]] = self._nodes[local]
            elif (local, remote) in connections:
                asked[row["inode"]] = (local, remote)
        return asked, listening

    def _held(self) -> dict[str, str]:
        return {inode: name for name, pid in self._pids.items() for inode in self._sockets(pid)}

    def _find_nodes(self, listening: Mapping[str, str]) -> None:
        for entry in self._proc.iterdir():
            if entry.name.isdigit():
                for inode in self._sockets(int(entry.name)) & listening.keys():
                    self._pids[listening[inode]] = int(entry.name)

    def _sockets(self, pid: int) -> set[str]:
        folder = self._proc / str(pid) / "fd"
        names: Iterable[str] = ()
        with contextlib.suppress(OSError):  # it ended, or belongs to another user
            names = os.listdir(folder)
        found = set()
        for name in names:
            with contextlib.suppress(OSError):  # closed just now, and others follow
                target = os.readlink(folder / name)
                if target.startswith("socket:["):
                    found.add(target[8:-1])
        return found
