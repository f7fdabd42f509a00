"""Reads IP packets from captures: pcap and pcapng (draft-ietf-opsawg-pcap, -pcapng), plain, gzip, zstd or lz4."""

from __future__ import annotations

import gzip
import io
import itertools
import os
import struct
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO, Any, NamedTuple

import lz4.frame
import zstandard

from raftmon.monitor.packets import capture_records
from raftmon.monitor.packets.link_layer import (
    LINK_TYPES,
    MAX_PACKET,
    PIECE,
    CapturedPacket,
    CaptureNotes,
    Strip,
    ip_packet,
)
from raftmon.setup.errors import InputError
from raftmon.setup.speedups.loader import fastest

_records, _plain_blocks = fastest(capture_records.pcap), fastest(capture_records.pcapng)
_SECTION, _SECRETS, _TLS_KEY_LOG = 0x0A0D0D0A, 10, 0x544C534B


class _Interface(NamedTuple):
    strip: Strip | None  # None: the link type is not supported
    ticks_per_s: int
    name: str
    link_type: int


def read_pcapng(file: IO[bytes], path: Path, notes: CaptureNotes) -> Iterator[Sequence[CapturedPacket]]:
    """Yield the packets of a file, in batches. Its first four bytes must have been read already."""
    order = "<"
    kind, pending = _SECTION, True
    interfaces: list[_Interface] = []
    number = 0
    plain_ones: list[tuple[int, int, str]] = []
    source = _Source(file)
    file = source  # type: ignore[assignment]
    while True:
        if plain_ones and not pending:
            while True:
                packets, source.place = _plain_blocks(source.buffer, source.place, order == "<", number, plain_ones)
                notes.packets += len(packets)
                number += len(packets)
                yield packets
                if not source.ends_in_a_block(order) or not source.more():
                    break  # another kind of block, or the end of the file
        if pending:
            head, pending = b"\x0a\x0d\x0d\x0a" + file.read(4), False
        else:
            head = file.read(8)
        if len(head) < 8:
            return
        kind = struct.unpack(order + "I", head[:4])[0]
        if kind == _SECTION:
            magic = file.read(4)
            order = "<" if magic == b"\x4d\x3c\x2b\x1a" else ">"
            interfaces, plain_ones = [], []
            size = struct.unpack(order + "I", head[4:])[0] - 12
        else:
            size = struct.unpack(order + "I", head[4:])[0] - 8
        if not 4 <= size <= MAX_PACKET:
            notes.broken = f"a block of {size + 8:,} bytes behind packet {number}"
            return
        block = file.read(size)
        if len(block) < size:
            return
        if kind == 1:
            interfaces.append(_interface(block[:-4], order))
            plain_ones.append(_as_plain(interfaces[-1]))
        elif kind in _PACKET_BLOCKS:
            number += 1
            if len(block) - 4 < (4 if kind == _SIMPLE else 20):
                notes.broken = f"packet {number} is a block too short to hold one"
                return
            packet = _packet_block(kind, block[:-4], order, interfaces, number, notes)
            if packet is None:
                raise InputError(f"{path}: packet {number} names an interface that the file does not describe")
            yield (packet,)
        else:
            notes.tls_keys += _key_log(kind, block, order)


def _key_log(kind: int, block: bytes, order: str) -> bytes:
    if kind != _SECRETS or len(block) < 12:
        return b""
    secrets, size = struct.unpack_from(order + "II", block)
    return block[8 : 8 + size] + b"\n" if secrets == _TLS_KEY_LOG else b""


class _Source:
    """A file that is read in large pieces, so that complete blocks can be parsed in the buffer."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.buffer, self.place = b"", 0

    def read(self, size: int) -> bytes:
        while len(self.buffer) - self.place < size and self.more():
            pass
        found = self.buffer[self.place : self.place + size]
        self.place += len(found)
        return found

    def ends_in_a_block(self, order: str) -> bool:
        """Whether the next block is not completely in the buffer yet."""
        left = len(self.buffer) - self.place
        return left < 8 or left < struct.unpack_from(order + "I", self.buffer, self.place + 4)[0] <= MAX_PACKET

    def more(self) -> bool:
        """Read another piece into the buffer. Return False at the end of the file."""
        piece = self._file.read(PIECE)
        if piece:
            self.buffer, self.place = self.buffer[self.place :] + piece, 0
        return bool(piece)


def _as_plain(interface: _Interface) -> tuple[int, int, str]:
    """Return an interface for ``capture_records.pcapng``, which reads none of it if times are not whole nanoseconds."""
    exact = 1_000_000_000 % interface.ticks_per_s == 0
    skipped = capture_records.LINK_BYTES.get(interface.link_type, -1) if exact else -1
    return skipped, 1_000_000_000 // interface.ticks_per_s, interface.name


def _options(raw: bytes, order: str) -> Iterator[tuple[int, bytes]]:
    place = 0
    while place + 4 <= len(raw):
        code, size = struct.unpack_from(order + "HH", raw, place)
        if code == 0:
            return
        yield code, raw[place + 4 : place + 4 + size]
        place += 4 + (size + 3 & ~3)


def _interface(block: bytes, order: str) -> _Interface:
    link_type = struct.unpack_from(order + "H", block)[0] if len(block) >= 8 else -1
    ticks, name = 1_000_000, ""
    for code, value in _options(block[8:], order):
        if code == 9 and value:
            ticks = 2 ** (value[0] & 0x7F) if value[0] & 0x80 else 10 ** value[0]
        elif code == 2:
            name = value.decode("utf-8", "replace")
    return _Interface(LINK_TYPES.get(link_type), ticks, name, link_type)


_SIMPLE, _OBSOLETE, _ENHANCED = 3, 2, 6
_PACKET_BLOCKS = (_SIMPLE, _OBSOLETE, _ENHANCED)


def _packet_block(
    kind: int, block: bytes, order: str, interfaces: list[_Interface], number: int, notes: CaptureNotes
) -> CapturedPacket | None:
    """Return a packet, or None if its interface is missing. Simple blocks have no time."""
    if kind == _SIMPLE:
        if not interfaces:
            return None
        whole = struct.unpack_from(order + "I", block)[0]
        size = min(whole, len(block) - 4)
        return _captured(number, 0, block[4 : 4 + size], whole > size, interfaces[0], "", notes)
    if kind == _OBSOLETE:
        index, _drops, high, low, size, whole = struct.unpack_from(order + "HHIIII", block)
    else:
        index, high, low, size, whole = struct.unpack_from(order + "IIIII", block)
    if index >= len(interfaces):
        return None
    interface = interfaces[index]
    comment = ""
    options = 20 + (size + 3 & ~3)
    if options < len(block):
        for code, value in _options(block[options:], order):
            if code == 1:
                comment = value.decode("utf-8", "replace")
    time_ns = (high << 32 | low) * 1_000_000_000 // interface.ticks_per_s
    return _captured(number, time_ns, block[20 : 20 + size], whole > size, interface, comment, notes)


def _captured(
    number: int, time_ns: int, frame: bytes, cut: bool, interface: _Interface, comment: str, notes: CaptureNotes
) -> CapturedPacket:
    if interface.strip is None:
        notes.packets += 1
        notes.other_interfaces[interface.link_type] += 1
        return CapturedPacket(number, time_ns, b"", interface.name, comment)
    return CapturedPacket(number, time_ns, ip_packet(interface.strip(frame), cut, notes), interface.name, comment)


_PCAP_MAGIC = {
    b"\xd4\xc3\xb2\xa1": ("<", 1000, 16),
    b"\xa1\xb2\xc3\xd4": (">", 1000, 16),
    b"\x4d\x3c\xb2\xa1": ("<", 1, 16),
    b"\xa1\xb2\x3c\x4d": (">", 1, 16),
    b"\x34\xcd\xb2\xa1": ("<", 1000, 24),  # the "modified" pcap of patched libpcaps
    b"\xa1\xb2\xcd\x34": (">", 1000, 24),
}
"""Order of bytes, nanoseconds in a tick, and bytes before each packet."""


def _unpacker() -> tuple[Any, type[Exception]]:
    """Return a module that unpacks gzip, and its exception. isal takes half the time, but is not on all platforms."""
    try:
        from isal import igzip, isal_zlib
    except ImportError:
        return gzip, zlib.error
    damaged: Any = isal_zlib.error
    return igzip, damaged


_GZIP, _GZIP_ERROR = _unpacker()
# Exceptions of the unpackers; lz4 raises a plain RuntimeError.
_DAMAGED = (zlib.error, _GZIP_ERROR, zstandard.ZstdError, RuntimeError)


def network_layer(link_type: int) -> Strip:
    """Return a function that extracts the IP packet from a frame. Raises InputError if the link type is unsupported."""
    if link_type not in LINK_TYPES:
        known = ", ".join(map(str, LINK_TYPES))
        raise InputError(f"link type {link_type} cannot be read; convert the capture to one of {known}")
    return LINK_TYPES[link_type]


def is_capture(path: Path) -> bool:
    """Whether the file begins like a pcap or pcapng file, packed or not."""
    try:
        with _unpacked(path.open("rb")) as file:
            magic = file.read(4)
    except (OSError, EOFError, *_DAMAGED):
        return False
    return magic in _PCAP_MAGIC or magic == b"\x0a\x0d\x0d\x0a"


def read_capture(path: Path, notes: CaptureNotes | None = None) -> Iterator[CapturedPacket]:
    """Yield the packets of a capture in file order. An incomplete last packet is left out.

    ``notes`` collects what could not be read. Packets in tunnels are extracted from them. Raises InputError if the file
    cannot be opened, is not a capture, or ends within its header.
    """
    # Batches are joined in C: a generator that yields each packet would cost as much as reading it.
    return itertools.chain.from_iterable(_pieces(path, notes if notes is not None else CaptureNotes()))


def _pieces(path: Path, notes: CaptureNotes) -> Iterator[Sequence[CapturedPacket]]:
    try:
        notes.file = path.open("rb")
        notes.size = os.fstat(notes.file.fileno()).st_size
        file = _unpacked(notes.file)
    except OSError as error:
        raise InputError(f"cannot read {path}: {error.strerror}; give a pcap or pcapng file") from error
    with file:
        try:
            magic = file.read(4)
        except (EOFError, gzip.BadGzipFile, *_DAMAGED) as error:
            what = f"{path} begins like a packed file and cannot be unpacked ({error})"
            raise InputError(f"{what}; give a pcap or pcapng file, packed or not") from error
        try:
            if magic in _PCAP_MAGIC:
                yield from _pcap(file, *_PCAP_MAGIC[magic], path, notes)
            elif magic == b"\x0a\x0d\x0d\x0a":
                yield from read_pcapng(file, path, notes)
            else:
                raise InputError(
                    f"{path} is not a capture: it begins with {magic.hex() or 'nothing'}; give a pcap or pcapng file"
                )
        except (EOFError, gzip.BadGzipFile, *_DAMAGED) as error:
            notes.broken = f"the packed file is damaged ({error})"  # the packets before the damage have been yielded


def _unpacked(file: IO[bytes]) -> IO[bytes]:
    magic = file.read(4)
    file.seek(0)
    if magic[:2] == b"\x1f\x8b":
        return _GZIP.open(file, "rb")  # type: ignore[no-any-return]
    if magic == b"\x28\xb5\x2f\xfd":
        unpacker = zstandard.ZstdDecompressor(max_window_size=1 << 27)
        return io.BufferedReader(unpacker.stream_reader(file, read_across_frames=True))
    if magic == b"\x04\x22\x4d\x18":
        return lz4.frame.open(file, "rb")  # type: ignore[no-any-return]
    return file


def _pcap(
    file: IO[bytes], order: str, tick_ns: int, before: int, path: Path, notes: CaptureNotes
) -> Iterator[Sequence[CapturedPacket]]:
    head = file.read(20)
    if len(head) < 20:
        raise InputError(f"{path} breaks off in its header; record it again")
    link_type = struct.unpack(order + "HHiIII", head)[5] & 0x0FFFFFFF
    strip = network_layer(link_type)
    skipped = capture_records.LINK_BYTES.get(link_type, -1)
    number, buffer, place = 0, b"", 0
    while True:
        packets, place, plain = _records(
            buffer,
            place,
            before,
            order == "<",
            tick_ns,
            number,
            skipped,
            lambda frame, cut: ip_packet(strip(frame), cut, notes),
        )
        notes.packets += plain
        number += len(packets)
        yield packets
        if len(buffer) - place >= before:
            size = struct.unpack_from(order + "I", buffer, place + 8)[0]
            if size + before > MAX_PACKET:
                notes.broken = f"packet {number + 1} claims to hold {size:,} bytes"
                return
        more = file.read(PIECE)
        if not more:
            return
        buffer, place = buffer[place:] + more, 0
