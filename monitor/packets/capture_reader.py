"""Reads IP packets from captures: pcap and pcapng (draft-ietf-opsawg-pcap, -pcapng), plain, gzip, zstd or lz4."""

from __future__ import annotations

import contextlib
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

_read_pcap_records = fastest(capture_records.pcap)
_read_plain_blocks = fastest(capture_records.pcapng)
_SECTION = 0x0A0D0D0A
_SECRETS = 10
_TLS_KEY_LOG = 0x544C534B
_SECTION_MAGIC = b"\x0a\x0d\x0d\x0a"
_LITTLE_ENDIAN_MAGIC = b"\x4d\x3c\x2b\x1a"
_INTERFACE_BLOCK = 1
_OPT_END = 0
_OPT_COMMENT = 1
_OPT_IF_NAME = 2
_OPT_IF_TSRESOL = 9


class _Interface(NamedTuple):
    strip: Strip | None  # None: the link type is not supported
    ticks_per_s: int
    name: str
    link_type: int


def read_pcapng(file: IO[bytes], path: Path, notes: CaptureNotes) -> Iterator[Sequence[CapturedPacket]]:
    """Yield the packets of a file, in batches. Its first four bytes must have been read already."""
    order = "<"  # the byte order, as in ``struct``
    interfaces: list[_Interface] = []
    number = 0
    fast_interfaces: list[tuple[int, int, str]] = []
    source = _BufferedFile(file, _SECTION_MAGIC)
    while True:
        # The fast reader takes all ordinary packet blocks. The rest of the loop reads one block of any kind.
        if fast_interfaces:
            while True:
                packets, source.place = _read_plain_blocks(
                    source.buffer, source.place, order == "<", number, fast_interfaces
                )
                notes.packets += len(packets)
                number += len(packets)
                yield packets
                if not source.ends_in_a_block(order) or not source.more():
                    break  # another kind of block, or the end of the file

        # Each block begins with its type and its total length, and ends with that length again.
        header = source.read(8)
        if len(header) < 8:
            return

        kind = struct.unpack(order + "I", header[:4])[0]
        if kind == _SECTION:  # a new section has its own byte order and interfaces
            magic = source.read(4)
            order = "<" if magic == _LITTLE_ENDIAN_MAGIC else ">"
            interfaces = []
            fast_interfaces = []
            size = struct.unpack(order + "I", header[4:])[0] - 12
        else:
            size = struct.unpack(order + "I", header[4:])[0] - 8
        if not 4 <= size <= MAX_PACKET:
            notes.broken = f"a block of {size + 8:,} bytes after packet {number}"
            return

        block = source.read(size)
        if len(block) < size:
            return
        if kind == _INTERFACE_BLOCK:
            interfaces.append(_parse_interface(block[:-4], order))
            fast_interfaces.append(_as_plain(interfaces[-1]))
        elif kind in _PACKET_BLOCKS:
            number += 1
            min_size = 4 if kind == _SIMPLE else _PACKET_HEADER_BYTES
            if len(block) - 4 < min_size:
                notes.broken = f"packet {number} is a block too short to hold one"
                return
            packet = _parse_packet_block(kind, block[:-4], order, interfaces, number, notes)
            if packet is None:
                raise InputError(f"{path}: packet {number} names an interface that the file does not describe")
            yield (packet,)
        else:
            notes.tls_keys += _parse_key_log(kind, block, order)


def _parse_key_log(kind: int, block: bytes, order: str) -> bytes:
    """Return the TLS key log in a block of decryption secrets. Empty for any other block."""
    if kind != _SECRETS or len(block) < 12:
        return b""
    secrets, size = struct.unpack_from(order + "II", block)
    return block[8 : 8 + size] + b"\n" if secrets == _TLS_KEY_LOG else b""


class _BufferedFile:
    """A file that is read in large pieces, so that complete blocks can be parsed in the buffer."""

    def __init__(self, file: IO[bytes], already_read: bytes) -> None:
        self._file = file
        self.buffer = already_read
        self.place = 0

    def read(self, size: int) -> bytes:
        while len(self.buffer) - self.place < size and self.more():
            pass
        data = self.buffer[self.place : self.place + size]
        self.place += len(data)
        return data

    def ends_in_a_block(self, order: str) -> bool:
        """Whether the next block is not completely in the buffer yet."""
        left = len(self.buffer) - self.place
        return left < 8 or left < struct.unpack_from(order + "I", self.buffer, self.place + 4)[0] <= MAX_PACKET

    def more(self) -> bool:
        """Read another piece into the buffer. Return False at the end of the file."""
        piece = self._file.read(PIECE)
        if piece:
            self.buffer = self.buffer[self.place :] + piece
            self.place = 0
        return bool(piece)


def _as_plain(interface: _Interface) -> tuple[int, int, str]:
    """Return an interface for ``capture_records.pcapng``, which reads none of it if times are not whole nanoseconds."""
    exact = 1_000_000_000 % interface.ticks_per_s == 0
    skipped = capture_records.LINK_BYTES.get(interface.link_type, -1) if exact else -1
    return skipped, 1_000_000_000 // interface.ticks_per_s, interface.name


def _parse_options(raw: bytes, order: str) -> Iterator[tuple[int, bytes]]:
    """Yield the code and value of each pcapng option. ``order`` is the byte order, as in ``struct``."""
    offset = 0
    while offset + 4 <= len(raw):
        code, size = struct.unpack_from(order + "HH", raw, offset)
        if code == _OPT_END:
            return
        yield code, raw[offset + 4 : offset + 4 + size]
        offset += 4 + (size + 3 & ~3)  # values are padded to 4 bytes


def _parse_interface(block: bytes, order: str) -> _Interface:
    """Parse an interface description block: 8 bytes that begin with the link type, then options."""
    link_type = struct.unpack_from(order + "H", block)[0] if len(block) >= 8 else -1
    ticks_per_s = 1_000_000
    name = ""
    for code, value in _parse_options(block[8:], order):
        if code == _OPT_IF_TSRESOL and value:  # the top bit selects the base of the exponent
            ticks_per_s = 2 ** (value[0] & 0x7F) if value[0] & 0x80 else 10 ** value[0]
        elif code == _OPT_IF_NAME:
            name = value.decode("utf-8", "replace")
    return _Interface(LINK_TYPES.get(link_type), ticks_per_s, name, link_type)


_SIMPLE = 3
_OBSOLETE = 2
_ENHANCED = 6
_PACKET_HEADER_BYTES = 20  # of an enhanced or obsolete block, after its type and length
_PACKET_BLOCKS = (_SIMPLE, _OBSOLETE, _ENHANCED)


def _parse_packet_block(
    kind: int, block: bytes, order: str, interfaces: list[_Interface], number: int, notes: CaptureNotes
) -> CapturedPacket | None:
    """Return a packet, or None if its interface is missing. Simple blocks have no time."""
    if kind == _SIMPLE:
        if not interfaces:
            return None
        original_size = struct.unpack_from(order + "I", block)[0]
        size = min(original_size, len(block) - 4)
        return _make_packet(number, 0, block[4 : 4 + size], original_size > size, interfaces[0], "", notes)

    if kind == _OBSOLETE:
        interface_id, _drops, ticks_high, ticks_low, size, original_size = struct.unpack_from(order + "HHIIII", block)
    else:
        interface_id, ticks_high, ticks_low, size, original_size = struct.unpack_from(order + "IIIII", block)
    if interface_id >= len(interfaces):
        return None

    interface = interfaces[interface_id]
    comment = ""
    padded_size = (size + 3) & ~3
    options_offset = _PACKET_HEADER_BYTES + padded_size
    if options_offset < len(block):
        options = _parse_options(block[options_offset:], order)
        comment = b"\n".join(value for code, value in options if code == _OPT_COMMENT).decode("utf-8", "replace")
    time_ns = (ticks_high << 32 | ticks_low) * 1_000_000_000 // interface.ticks_per_s
    frame = block[_PACKET_HEADER_BYTES : _PACKET_HEADER_BYTES + size]
    is_cut = original_size > size
    return _make_packet(number, time_ns, frame, is_cut, interface, comment, notes)


def _make_packet(
    number: int, time_ns: int, frame: bytes, cut: bool, interface: _Interface, comment: str, notes: CaptureNotes
) -> CapturedPacket:
    """Return the IP packet in a frame. Its data is empty if the interface's link type is not supported."""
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
_DECOMPRESSION_ERRORS = (zlib.error, _GZIP_ERROR, zstandard.ZstdError, RuntimeError)


def is_capture(path: Path) -> bool:
    """Whether the file begins like a pcap or pcapng file, packed or not."""
    try:
        with path.open("rb") as packed, _decompress(packed) as file:
            magic = file.read(4)
    except (OSError, EOFError, *_DECOMPRESSION_ERRORS):
        return False
    return magic in _PCAP_MAGIC or magic == _SECTION_MAGIC


def read_capture(path: Path, notes: CaptureNotes | None = None) -> Iterator[CapturedPacket]:
    """Yield the packets of a capture in file order. An incomplete last packet is left out.

    ``notes`` collects what could not be read. Packets in tunnels are extracted from them. Raises InputError if the file
    cannot be opened, is not a capture, or ends within its header.
    """
    # Batches are joined in C: a generator that yields each packet would cost as much as reading it.
    return itertools.chain.from_iterable(_read_batches(path, notes if notes is not None else CaptureNotes()))


def _read_batches(path: Path, notes: CaptureNotes) -> Iterator[Sequence[CapturedPacket]]:
    """Open a capture, choose the reader by its magic number, and yield its packets in batches."""
    try:
        notes.file = path.open("rb")
        notes.size = os.fstat(notes.file.fileno()).st_size
        file = _decompress(notes.file)
    except OSError as error:
        raise InputError(f"cannot read {path}: {error.strerror}; give a pcap or pcapng file") from error

    with notes.file, file:  # the unpackers of gzip and lz4 leave their file open
        magic = file.read(4)
        if len(magic) < 4 and (damage := _find_damage(file)):
            problem = f"{path} looks like a compressed file and cannot be unpacked ({damage})"
            raise InputError(f"{problem}; give a pcap or pcapng file, optionally compressed") from damage
        try:
            if magic in _PCAP_MAGIC:
                yield from _read_pcap(file, *_PCAP_MAGIC[magic], path, notes)
            elif magic == _SECTION_MAGIC:
                yield from read_pcapng(file, path, notes)
            else:
                raise InputError(
                    f"{path} is not a capture: it begins with {magic.hex() or 'nothing'}; give a pcap or pcapng file"
                )
        finally:
            if damage := _find_damage(file):
                notes.broken = f"the compressed file is damaged ({damage})"


class _UpToDamage(io.RawIOBase):
    """The bytes of an unpacker up to its first error, which is kept in ``damage``.

    A long read from the unpacker itself would discard what it had unpacked before the error. The fast unpacker of gzip
    does so in any read, so Python's own reads the end of a damaged ``gzip_file`` again.
    """

    def __init__(self, unpacker: Any, gzip_file: IO[bytes] | None = None) -> None:
        self._unpacker = unpacker
        self._gzip_file = gzip_file
        self._position = 0
        self.damage: Exception | None = None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        try:
            piece = b"" if self.damage else self._unpacker.read1(len(buffer))
        except (EOFError, gzip.BadGzipFile, *_DECOMPRESSION_ERRORS) as error:
            if self._gzip_file is not None and self._reopen_gzip(self._gzip_file):
                return self.readinto(buffer)
            self.damage = error
            return 0
        buffer[: len(piece)] = piece
        self._position += len(piece)
        return len(piece)

    def _reopen_gzip(self, file: IO[bytes]) -> bool:
        self._gzip_file = None
        file.seek(0)
        self._unpacker = gzip.GzipFile(fileobj=file)
        with contextlib.suppress(EOFError, gzip.BadGzipFile, zlib.error):
            return bool(self._unpacker.seek(self._position) == self._position)
        return False

    def close(self) -> None:
        self._unpacker.close()
        super().close()


def _find_damage(file: IO[bytes]) -> Exception | None:
    raw = getattr(file, "raw", None)
    return raw.damage if isinstance(raw, _UpToDamage) else None


def _decompress(file: IO[bytes]) -> IO[bytes]:
    """Return a reader that unpacks the file if its magic number is that of gzip, zstd or lz4, else the file."""
    magic = file.read(4)
    file.seek(0)
    if magic[:2] == b"\x1f\x8b":
        return io.BufferedReader(_UpToDamage(_GZIP.open(file, "rb"), gzip_file=file))
    if magic == b"\x28\xb5\x2f\xfd":
        unpacker = zstandard.ZstdDecompressor(max_window_size=1 << 27)
        return io.BufferedReader(_UpToDamage(unpacker.stream_reader(file, read_across_frames=True)))
    if magic == b"\x04\x22\x4d\x18":
        return io.BufferedReader(_UpToDamage(lz4.frame.open(file, "rb")))
    return file


def _read_pcap(
    file: IO[bytes], order: str, tick_ns: int, record_header_size: int, path: Path, notes: CaptureNotes
) -> Iterator[Sequence[CapturedPacket]]:
    """Yield the packets of a pcap file in batches. Its magic number must have been read already."""
    header = file.read(20)
    if len(header) < 20:
        raise InputError(f"{path} breaks off in its header; record it again")

    *_, link_field = struct.unpack(order + "HHiIII", header)
    link_type = link_field & 0x0FFFFFFF  # the top bits describe the frames' checksums
    if link_type not in LINK_TYPES:
        known = ", ".join(map(str, LINK_TYPES))
        raise InputError(f"link type {link_type} cannot be read; convert the capture to one of {known}")
    strip = LINK_TYPES[link_type]
    link_header_size = capture_records.LINK_BYTES.get(link_type, -1)

    number = 0
    buffer = b""
    offset = 0
    while True:
        # Parse all complete records in the buffer. The lambda handles, and counts, those that are not plain TCP.
        packets, offset, uncounted = _read_pcap_records(
            buffer,
            offset,
            record_header_size,
            order == "<",
            tick_ns,
            number,
            link_header_size,
            lambda frame, cut: ip_packet(strip(frame), cut, notes),
        )
        notes.packets += uncounted
        number += len(packets)
        yield packets

        # The next record is either incomplete, or states an impossible size.
        if len(buffer) - offset >= record_header_size:
            size = struct.unpack_from(order + "I", buffer, offset + 8)[0]
            if size + record_header_size > MAX_PACKET:
                notes.broken = f"packet {number + 1} claims to hold {size:,} bytes"
                return

        chunk = file.read(PIECE)
        if not chunk:
            return
        buffer = buffer[offset:] + chunk
        offset = 0
