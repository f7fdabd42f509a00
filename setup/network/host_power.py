"""The network of a host whose node is dead: it is silent, and knows no old connection when the node returns.

A node's kernel outlives the node's process. It would close the connections at once, and deliver their remaining data
seconds after the restart. All of this works without root, and without the kernel's option INET_DIAG_DESTROY.
"""

from __future__ import annotations

import contextlib
import enum
import errno
import ipaddress
import os
import socket
import struct
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from raftmon.setup.errors import RaftmonError
from raftmon.setup.network.netlink import (
    ACK,
    DONE,
    ERROR,
    HEADER,
    REQUEST,
    attribute,
    check_result,
    select_messages,
)
from raftmon.setup.process.named_namespaces import NETWORK
from raftmon.setup.topology import CLIENT_NET, NODE_NET, PRESENTED_NET
from raftmon.setup.util.notices import notify_once
from raftmon.setup.util.waiting import until

_NODE_NETWORKS = (f"{PRESENTED_NET}.0.0/16", f"{NODE_NET}.0.0/16", "fd78::/48", "fd77::/48")
"""A host's route to the router is more specific, so the driver is not in these."""
_ALL_NETWORKS = ("0.0.0.0/0", "::/0")
_DISCARD_S = 2.0

# linux/netlink.h
_DUMP = 0x300
_CREATE = 0x600

# linux/rtnetlink.h. A rule has the layout of a route, and the same numbers for what is used here.
_ADD_ROUTE, _DELETE_ROUTE, _ADD_RULE, _DELETE_RULE = 24, 25, 32, 33
_LOCAL, _BLACKHOLE = 2, 6
_TABLES = {_LOCAL: 255, _BLACKHOLE: 254}
_DESTINATION, _INTERFACE = 1, 4
_LOOPBACK_INDEX = 1
_ROUTE = struct.Struct("=BBxxBxBB4x")  # rtmsg: family, length of the prefix, table, scope, type
_HOST_SCOPE = 254
_NOTHING_TO_DO = (errno.EEXIST, errno.ESRCH, errno.ENOENT)

# linux/sock_diag.h and linux/inet_diag.h. Reading /proc/net/tcp takes fifteen times as long.
_NETLINK_SOCK_DIAG = 4
_LIST_SOCKETS = 20
_SOCKET_REQUEST = struct.Struct("=BBxxI48x")  # inet_diag_req_v2: family, protocol, states
_SOCKET = struct.Struct("!4xHH16s16s20x4s4x4s")  # inet_diag_msg: ports, addresses, send queue, inode
_ESTABLISHED = 1 << 1
_CLOSING = 1 << 4 | 1 << 9 | 1 << 11  # FIN_WAIT1, LAST_ACK, CLOSING: the FIN has not been acknowledged
_TCP_REPAIR = 19


class Silence(enum.Enum):
    """To whom a host sends nothing. Only the kernel keeps this state, as both the driver and the monitor change it."""

    NONE = enum.auto()
    TOWARD_NODES = enum.auto()
    POWER_OFF = enum.auto()


class _Connection(NamedTuple):
    """A TCP socket's two ends, each an address and a port."""

    local: tuple[str, int]
    remote: tuple[str, int]
    inode: int
    unacknowledged_bytes: int


def silence_toward_nodes(host: str) -> None:
    """Let a host send nothing to other nodes, at once. Freeze its node first, whose sends would fail."""
    with NETWORK.enter(host):
        for network in _NODE_NETWORKS:
            _change_routing(_ADD_ROUTE, _BLACKHOLE, network)


def power_off(host: str) -> None:
    """Let a host send nothing at all. Freeze the node first."""
    with NETWORK.enter(host):
        for network in _ALL_NETWORKS:
            _change_routing(_ADD_RULE, _BLACKHOLE, network)


def power_on(host: str) -> Silence:
    """End a host's silence, and return which it was. The connections that it kept from closing are discarded."""
    with NETWORK.enter(host):
        if not _is_silenced(f"{PRESENTED_NET}.0.2"):
            return Silence.NONE
        silence = Silence.POWER_OFF if _is_silenced(f"{CLIENT_NET}.0.2") else Silence.TOWARD_NODES
        _discard_silenced_connections()
        for network in _NODE_NETWORKS:
            _change_routing(_DELETE_ROUTE, _BLACKHOLE, network)
        for network in _ALL_NETWORKS:
            _change_routing(_DELETE_RULE, _BLACKHOLE, network)
    return silence


def probe_connections(host: str | None, node_addresses: Iterable[str], *, only_own: bool = False) -> None:
    """Let a host's connections to a node send a segment, so that they get their reset if the node has lost them.

    The ``host`` None is this thread's. If ``only_own``, the connections of other processes stay as they are.
    """
    addresses = set(map(_normalize, node_addresses))
    own_files = set(_list_open_files()) if only_own else None
    with contextlib.nullcontext() if host is None else NETWORK.enter(host):
        for connection in _list_connections(_ESTABLISHED):
            if connection.remote[0] in addresses and (own_files is None or f"socket:[{connection.inode}]" in own_files):
                _provoke_acknowledgement(connection)


def read_send_queues(host: str | None) -> dict[int, int]:
    """Return the unacknowledged bytes of a host's connections, by inode. The ``host`` None is this thread's."""
    with contextlib.nullcontext() if host is None else NETWORK.enter(host):
        return {connection.inode: connection.unacknowledged_bytes for connection in _list_connections(_ESTABLISHED)}


def _discard_silenced_connections() -> None:
    """Let each socket of the dead process send a segment to the host itself, which answers with a reset."""
    addresses = {each.remote[0] for each in _list_connections(_CLOSING) if _is_silenced(each.remote[0])}

    def are_gone() -> bool:
        remaining = [each for each in _list_connections(_CLOSING) if each.remote[0] in addresses]
        for connection in remaining:
            _provoke_acknowledgement(connection)
        return not remaining

    for address in addresses:
        _change_routing(_ADD_ROUTE, _LOCAL, address)
    try:
        if not until(are_gone, _DISCARD_S, 0.001):
            notify_once("this kernel keeps the connections of a dead node, so their data may arrive after its restart")
    finally:
        for address in addresses:
            _change_routing(_DELETE_ROUTE, _LOCAL, address)


def _provoke_acknowledgement(connection: _Connection) -> None:
    """Send a socket a SYN over the loopback, in the name of its other end. It answers with an ACK (RFC 5961, 4.2)."""
    with socket.socket(_find_family(connection.remote[0])) as other_end:
        other_end.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)  # may use another host's address
        other_end.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, 1)  # may use a port on which this host listens
        other_end.bind(connection.remote)
        other_end.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, 0)
        other_end.setblocking(False)
        other_end.connect_ex(connection.local)


def _is_silenced(address: str) -> bool:
    with socket.socket(_find_family(address), socket.SOCK_DGRAM) as probe:
        return probe.connect_ex((address, 1)) != 0  # only looks for a route


def _find_family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _change_routing(operation: int, kind: int, destination: str) -> None:
    """Add or delete a route or a rule, unless that is done. pyroute2 would take too long for the monitor."""
    network = ipaddress.ip_network(destination)
    scope = _HOST_SCOPE if kind == _LOCAL else 0
    body = _ROUTE.pack(_find_family(destination), network.prefixlen, _TABLES[kind], scope, kind)
    body += attribute(_DESTINATION, network.network_address.packed)
    if kind == _LOCAL:
        body += attribute(_INTERFACE, struct.pack("=I", _LOOPBACK_INDEX))

    flags = ACK | (_CREATE if operation in (_ADD_ROUTE, _ADD_RULE) else 0)
    try:
        _ask_kernel(socket.NETLINK_ROUTE, operation, flags, body)
    except OSError as error:
        if error.errno not in _NOTHING_TO_DO and network.version == 4:  # the kernel may lack IPv6
            raise RaftmonError(f"the kernel refused to change a host's route to {network}: {error.strerror}") from error


def _list_connections(states: int) -> Iterator[_Connection]:
    """Yield the TCP sockets of this thread's namespace whose state is in a bit mask."""
    for family, address_bytes in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        request = _SOCKET_REQUEST.pack(family, socket.IPPROTO_TCP, states)
        try:
            rows = _ask_kernel(_NETLINK_SOCK_DIAG, _LIST_SOCKETS, _DUMP, request)
        except OSError:
            notify_once("this kernel lacks the module tcp_diag, so a dead node's data may arrive after its restart")
            return
        for local_port, remote_port, local, remote, queue, inode in map(_SOCKET.unpack_from, rows):
            yield _Connection(
                (_normalize(local[:address_bytes]), local_port),
                (_normalize(remote[:address_bytes]), remote_port),
                int.from_bytes(inode, sys.byteorder),
                int.from_bytes(queue, sys.byteorder),
            )


def _ask_kernel(protocol: int, operation: int, flags: int, body: bytes) -> list[bytes]:
    """Send a request of netlink(7), and return the bodies of the responses of its own type. Raises OSError."""
    bodies: list[bytes] = []
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol) as netlink:
        netlink.send(HEADER.pack(HEADER.size + len(body), operation, REQUEST | flags, 0, 0) + body)
        while True:
            received = memoryview(netlink.recv(1 << 16))
            bodies += [bytes(row[HEADER.size :]) for row in select_messages(received, operation)]
            for last in select_messages(received, ERROR, DONE):
                check_result(last)
                return bodies


def _normalize(address: str | bytes) -> str:
    """Return the usual spelling of an address. An IPv6 socket may have an IPv4 address."""
    parsed = ipaddress.ip_address(address)
    return str(getattr(parsed, "ipv4_mapped", None) or parsed)


def _list_open_files() -> Iterator[str]:
    for link in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):  # it has been closed
            yield os.readlink(link)
