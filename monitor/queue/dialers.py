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
from raftmon.monitor.packets.addresses import AddressBook, DialledConnection
from raftmon.setup.network.nfqueue import QueuedPacket

_MAX_WAITING = 4096  # packets; one more is treated as traffic of no node
Held = tuple[QueuedPacket, bytes]


class Dialers:
    """Holds packets of new connections until the node that opened each is known, then passes them to ``judge``.

    ``post`` runs a function on the loop's thread. All methods but ``foresee`` must be called on this thread.
    """

    def __init__(self, book: AddressBook, owners: PortOwners, post: Callable[[Callable[[], Any]], Any]) -> None:
        self._book = book
        self._owners = owners
        self._post = post
        self._waiting: dict[DialledConnection, list[Held]] = {}
        self._held_count = 0
        self._lookups: queue.SimpleQueue[DialledConnection] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None
        self.judge: Callable[[QueuedPacket, bytes], None] = lambda packet, _data: packet.accept()

    def holds(self, packet: QueuedPacket, data: bytes) -> bool:
        """Whether the packet must wait until the node that opened its connection is known."""
        connection = self._book.undecided(data)
        if connection is None or self._held_count >= _MAX_WAITING:
            return False

        if connection not in self._waiting:
            self._waiting[connection] = []
            self._lookups.put(connection)
            if self._thread is None or not self._thread.is_alive():
                self._thread = threading.Thread(target=self._look_up_owners, name="dialers", daemon=True)
                self._thread.start()
        self._waiting[connection].append((packet, data))
        self._held_count += 1
        return True

    def foresee(self) -> None:
        """Find the nodes of all current connections in advance, so that no packet has to wait. For another thread."""
        names = self._owners.present()
        self._post(partial(self._resume, [DialledConnection(*ports, None) for ports in names], names))

    def let_go(self) -> Iterator[QueuedPacket]:
        """Remove and return all waiting packets, because the monitor ends."""
        waiting = self._waiting
        self._waiting = {}
        self._held_count = 0
        return (packet for held in waiting.values() for packet, _ in held)

    def _look_up_owners(self) -> None:
        """Look up the owners of new connections, in a thread of its own, because reading /proc is slow."""
        cpu.unpin()  # the loop's thread, which started this one, may have kept to a processor
        while True:
            connections = [self._lookups.get()]
            while not self._lookups.empty():
                connections.append(self._lookups.get())

            names: Mapping[tuple[int, int], str | None] = {}
            try:
                names = self._owners.owners({(connection.port, connection.dialled) for connection in connections})
            finally:  # the packets must not wait forever after an error
                self._post(partial(self._resume, connections, names))

    def _resume(self, connections: Collection[DialledConnection], names: Mapping[tuple[int, int], str | None]) -> None:
        """Store the owners of connections, and evaluate the packets that waited for them."""
        for connection in connections:
            self._book.settle(connection, names.get((connection.port, connection.dialled)))
            for packet, data in self._waiting.pop(connection, ()):
                self._held_count -= 1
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
        self._ownerless: frozenset[str] = frozenset()  # inodes of nodes' sockets that no process shows

    def owners(self, connections: Collection[Connection]) -> dict[Connection, str | None]:
        """Return the node that has each connection, or None if no node has it."""
        # A connection from a node's listening port is that node's. The others are found by their sockets' inodes.
        owners = {(local, remote): self._nodes.get(local) for local, remote in connections}
        unknown, listening = self._inodes({connection for connection, node in owners.items() if node is None})

        # Scanning all processes is slow. It is needed only if a listening socket is not in its node's known process.
        node_by_inode = self._read_socket_owners()
        misplaced = {inode for inode, node in listening.items() if node_by_inode.get(inode) != node}
        if misplaced - self._ownerless:
            self._find_nodes(listening)
            node_by_inode = self._read_socket_owners()
            self._ownerless = frozenset(inode for inode, node in listening.items() if node_by_inode.get(inode) != node)

        return owners | {connection: node_by_inode.get(inode) for inode, connection in unknown.items()}

    def present(self) -> dict[Connection, str | None]:
        """Return the node that opened each current connection to a node, or None if no node did."""
        dialled = set()
        for row in self._rows():
            local_port = int(row["local"], 16)
            remote_port = int(row["remote"], 16)
            if remote_port in self._nodes and local_port not in self._nodes:
                dialled.add((local_port, remote_port))
        return self.owners(dialled)

    def _rows(self) -> Iterator[re.Match[str]]:
        for table in ("tcp", "tcp6"):
            with contextlib.suppress(OSError):
                yield from _ROW.finditer((self._proc / "net" / table).read_text())

    def _inodes(self, connections: Collection[Connection]) -> tuple[dict[str, Connection], dict[str, str]]:
        """Return the connections and the listening nodes, each by the inode of its socket."""
        connected = {}
        listening = {}
        for row in self._rows():
            local = int(row["local"], 16)
            remote = int(row["remote"], 16)
            if row["state"] == _LISTENING and local in self._nodes:
                listening[row["inode"]] = self._nodes[local]
            elif (local, remote) in connections:
                connected[row["inode"]] = (local, remote)
        return connected, listening

    def _read_socket_owners(self) -> dict[str, str]:
        return {inode: name for name, pid in self._pids.items() for inode in self._list_socket_inodes(pid)}

    def _find_nodes(self, listening: Mapping[str, str]) -> None:
        for entry in self._proc.iterdir():
            if entry.name.isdigit():
                for inode in self._list_socket_inodes(int(entry.name)) & listening.keys():
                    self._pids[listening[inode]] = int(entry.name)

    def _list_socket_inodes(self, pid: int) -> set[str]:
        folder = self._proc / str(pid) / "fd"
        names: Iterable[str] = ()
        with contextlib.suppress(OSError):  # it ended, or belongs to another user
            names = os.listdir(folder)

        inodes = set()
        for name in names:
            with contextlib.suppress(OSError):  # closed just now, and others follow
                target = os.readlink(folder / name)
                if target.startswith("socket:["):
                    inodes.add(target.removeprefix("socket:[").removesuffix("]"))
        return inodes
