"""Finds ports and ids in the recorded requests for streams, for servers that use only etcd's transport (rafthttp)."""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.view import PacketView
from raftmon.setup.errors import InputError

_MAX_PACKETS = 50_000  # streams are opened when the nodes start
_REQUEST = b"GET /raft/stream/"
_HEADER = re.compile(r"\r\n([\w-]+): ([^\r]*)")


@dataclass(slots=True)
class Handshakes:
    """The ``ports`` and ``ids`` by node, and the cluster's id and version as its members state them."""

    ports: dict[str, int] = field(default_factory=dict)
    ids: dict[str, int] = field(default_factory=dict)
    cluster: str = ""
    version: str = ""


def read_handshakes(capture: Path, peers: Mapping[str, tuple[str, int]]) -> Handshakes:
    """Return what the beginning of a capture shows. ``peers`` has each node's address and presumed port."""
    handshakes = Handshakes()
    with contextlib.suppress(InputError):  # nothing is recorded yet
        for packet in itertools.islice(read_capture(capture), _MAX_PACKETS):
            if _REQUEST in packet.data:
                _add_request(handshakes, PacketView(packet.data), peers)
            if len(handshakes.ids) == len(peers):
                break
    return handshakes


def _add_request(handshakes: Handshakes, view: PacketView, peers: Mapping[str, tuple[str, int]]) -> None:
    nodes = [node for node, (address, _) in peers.items() if address == view.target_address]
    if len(nodes) > 1:  # nodes that share an address have known ports
        nodes = [node for node in nodes if peers[node][1] == view.target_port]
    if not nodes or not view.payload.startswith(_REQUEST):
        return

    headers = {name.lower(): value for name, value in _HEADER.findall(view.payload.decode("latin-1"))}
    with contextlib.suppress(KeyError, ValueError):
        handshakes.cluster = headers["x-etcd-cluster-id"]
        handshakes.version = headers["x-server-version"]
        handshakes.ids[nodes[0]] = int(headers["x-raft-to"], 16)
        handshakes.ports[nodes[0]] = view.target_port or 0
