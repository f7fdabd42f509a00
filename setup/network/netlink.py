"""Builds and reads the messages of netlink(7). pyroute2 is too slow for the monitor, to import and per message."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

HEADER = struct.Struct("=IHHII")  # nlmsghdr: size, type, flags, serial number, port
ATTRIBUTE = struct.Struct("=HH")  # nlattr: size, type
BODY_OFFSET = HEADER.size + 4  # where netfilter's attributes begin, behind nfgenmsg
ERROR, DONE = 2, 3  # NLMSG_*
REQUEST, ACK = 0x001, 0x004  # NLM_F_*
_NETFILTER = 12  # NETLINK_NETFILTER
_SO_RCVBUFFORCE = 33


def netfilter() -> socket.socket:
    """Return a netlink socket to netfilter."""
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETFILTER)


def make_room(netlink: socket.socket, size: int) -> None:
    """Set the size of the socket's receive buffer, in bytes. Without privileges the system's maximum applies."""
    try:
        netlink.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, size)
    except PermissionError:  # in a user namespace: what the system allows
        netlink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size)


def attribute(kind: int, value: bytes) -> bytes:
    """Return a netlink attribute."""
    return ATTRIBUTE.pack(len(value) + 4, kind) + value + b"\0" * (-len(value) % 4)


def message(kind: int, flags: int, number: int, attributes: bytes, family: int = 0, serial: int = 0) -> bytes:
    """Return a message to netfilter about the queue, the group of the packet log, or the subsystem of that number."""
    header = HEADER.pack(BODY_OFFSET + len(attributes), kind, flags, serial, 0)
    return header + struct.pack(">BBH", family, 0, number) + attributes


def select_messages(received: memoryview, *kinds: int) -> Iterator[memoryview]:
    """Yield the complete messages of these types in a datagram, each with its header."""
    offset = 0
    end = len(received)
    while offset + HEADER.size <= end:
        size, kind, _, _, _ = HEADER.unpack_from(received, offset)
        if size < HEADER.size or offset + size > end:
            return
        if kind in kinds:
            yield received[offset : offset + size]
        offset += (size + 3) & ~3  # aligned to 4 bytes


def check_result(response: bytes | memoryview, prefix: str = "") -> None:
    """Raise the OSError in a message of the type ERROR or DONE, if any. An acknowledgement is an ERROR with code 0."""
    (code,) = struct.unpack_from("=i", response, HEADER.size)
    if code:
        raise OSError(-code, prefix + os.strerror(-code))
