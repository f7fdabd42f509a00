"""Writes pcapng (draft-ietf-opsawg-pcapng): raw IP packets, named interfaces, nanosecond times, comments.

``PcapngWriter`` only returns bytes. Its caller writes them, and so decides when complete blocks reach the disk.

This file is also compiled where that can be done, with the types in ``_pcapng_writer.pxd``.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable

LINKTYPE_RAW = 101  # packets begin with an IPv4 or IPv6 header
# libpcap 1.10.3 reads no file with several interfaces of that type, so those with one version of IP say which.
_LINKTYPES = {4: 228, 6: 229}
_SECTION = 0x0A0D0D0A
_INTERFACE = 1
_PACKET = 6
_BYTE_ORDER_MAGIC = 0x1A2B3C4D
_OPT_END = 0
_OPT_COMMENT = 1
_OPT_IF_NAME = 2
_OPT_USERAPPL = 4
_OPT_IF_TSRESOL = 9
_PADDING = (b"", b"\0\0\0", b"\0\0", b"\0")
_MAX_OPTION_BYTES = 65_535
_PACKET_BLOCK_OVERHEAD = 32  # a header of seven words, and the length again at the end
_pack_packet_header = struct.Struct("<IIIIIII").pack
_pack_u32 = struct.Struct("<I").pack


def _option(code: int, value: bytes) -> bytes:
    return struct.pack("<HH", code, len(value)) + value + _PADDING[len(value) & 3]


def _block(kind: int, body: bytes) -> bytes:
    length = _pack_u32(len(body) + 12)
    return _pack_u32(kind) + length + body + length


class PcapngWriter:
    """Creates the blocks of one pcapng section. Times plus ``wall_offset_ns`` are nanoseconds since 1970.

    ``ip_version`` is that of all packets of an interface, or 0 if they may have either.
    """

    def __init__(self, interfaces: Iterable[str], wall_offset_ns: int, application: str, ip_version: int = 0) -> None:
        self.wall_offset_ns = wall_offset_ns
        section = struct.pack("<IHHq", _BYTE_ORDER_MAGIC, 1, 0, -1)  # version 1.0, unknown length
        section += _option(_OPT_USERAPPL, application.encode()) + _option(_OPT_END, b"")
        self.header = _block(_SECTION, section) + b"".join(self.interface(name, ip_version) for name in interfaces)

    def interface(self, name: str, ip_version: int = 0) -> bytes:
        """Return the block that describes another interface. Interfaces are numbered from 0 in order of creation."""
        link_type = _LINKTYPES.get(ip_version, LINKTYPE_RAW)
        body = struct.pack("<HHI", link_type, 0, 0)  # a snap length of 0: packets are complete
        # The time resolution 9 means nanoseconds.
        body += _option(_OPT_IF_NAME, name.encode()) + _option(_OPT_IF_TSRESOL, b"\x09") + _option(_OPT_END, b"")
        return _block(_INTERFACE, body)

    def packet(self, interface: int, time_ns: int, data: bytes, comment: str = "") -> bytes:
        """Return an enhanced packet block. ``time_ns`` does not include ``wall_offset_ns``.

        ``comment`` is any text. Its first line is the monitor's. The rest, a user's, becomes a comment of its own.
        """
        stamp = time_ns + self.wall_offset_ns
        size = len(data)
        padding = _PADDING[size & 3]
        options = b""
        if comment:
            for part in comment.encode().split(b"\n", 1):
                options += _option(_OPT_COMMENT, part[:_MAX_OPTION_BYTES])
            options += _option(_OPT_END, b"")

        total = _PACKET_BLOCK_OVERHEAD + size + len(padding) + len(options)
        # The time takes two words. The captured size equals the original one.
        head = _pack_packet_header(_PACKET, total, interface, stamp >> 32, stamp & 0xFFFFFFFF, size, size)
        return b"".join((head, data, padding, options, _pack_u32(total)))
