"""Provides the content of a history's file, decompressed and in UTF-8, block by block."""

from __future__ import annotations

import bz2
import gzip
import itertools
import lzma
import re
import zipfile
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, cast

import lz4.frame
import zstandard

from raftmon.driver.histories.readers.memory_limit import check_memory
from raftmon.setup.errors import InputError
from raftmon.setup.util.user_text import CutCharacter, decode_blocks

HISTORY_NAMES = ("history.jsonl", "history.edn", "history.json", "history.txt")
PACKED_SUFFIXES = ("", ".gz", ".xz", ".zst", ".zstd", ".bz2", ".lz4", ".zip")
IN_A_FOLDER = tuple(name + suffix for name in HISTORY_NAMES for suffix in PACKED_SUFFIXES)
"""Names of the history in a folder, the most complete first."""
RAFTMON_LINE = re.compile(r'\{"index":\d+,"(?:time_ns":-?\d+,"process"|process":-?\d+,"f":"[^"]*","key")')
"""A line written by raftmon, whose fields have their documented meaning."""

MAX_UNPACKED_BYTES = 4 << 30
"""Maximal size after decompression, to protect the disk and the memory."""
_BLOCK = 1 << 20
_COMPRESSION_MAGIC = {
    "gzip": b"\x1f\x8b",
    "zstd": b"\x28\xb5\x2f\xfd",
    "lz4": b"\x04\x22\x4d\x18",
    "bzip2": b"BZh",
    "xz": b"\xfd7zXZ\x00",
    "zip": b"PK\x03\x04",
}
_FOREIGN = {
    b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1": "an old Excel workbook (.xls): save the sheet as CSV",
    b"JEPSEN": "a binary file from a Jepsen test: check history.edn, which is in the same folder",
    b"PAR1": "a Parquet file: write it as CSV or as lines of JSON",
    b"%PDF": "a PDF file: give the file that it was made from",
    b"SQLite format 3\x00": "a SQLite database: give the history's own file",
}
_DECOMPRESSION_ERRORS = (
    EOFError,
    OSError,
    zlib.error,
    lzma.LZMAError,
    zstandard.ZstdError,
    zipfile.BadZipFile,
    RuntimeError,
)


@dataclass(slots=True)
class Reading:
    """The progress of reading a file."""

    size: int = 0
    done: int = 0

    def share(self) -> float | None:
        """Return the progress between 0 and 1, or None if it is unknown or complete."""
        return self.done / self.size if self.size and self.done < self.size else None


class HistorySource:
    """The content of a history's file as UTF-8, to be read once. It is a context manager.

    ``damage`` describes damaged compression, after everything was read. Opening raises OSError, and InputError for
    kinds of files that contain no history. Reading raises InputError if the content is not UTF-8, or exceeds
    MAX_UNPACKED_BYTES or the free memory.
    """

    def __init__(self, path: Path, reading: Reading | None = None) -> None:
        """Open the file, detect its compression, and read the first block into ``head``."""
        self.damage: str | None = None
        self.head = ""
        self._path = path
        self._progress = reading or Reading()
        self._file = path.open("rb")
        self._progress.size = path.stat().st_size
        try:
            magic = self._file.peek(16)[:16]
            self._refuse_foreign_format(magic)
            kind = next((name for name, start in _COMPRESSION_MAGIC.items() if magic.startswith(start)), None)
            self._blocks = self._decode(self._read_plain() if kind is None else self._read_compressed(kind))
            self.head = next(self._blocks, "")
        except BaseException:
            self._file.close()
            raise
        self._blocks = itertools.chain([self.head], self._blocks)

    def __enter__(self) -> HistorySource:
        """Return the source."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the file."""
        self._file.close()

    @property
    def least_size(self) -> int:
        """A lower bound of the complete text's size, from its beginning. It is far too low for compressed files."""
        return int(self._progress.size * min(1.0, len(self.head) / min(self._progress.size or 1, _BLOCK)))

    def read(self, size: int = -1) -> bytes:
        """Return the next block for any positive ``size``, everything for -1, and b"" at the end."""
        if size > 0:
            return self._next_block()
        parts = list(iter(self._next_block, b""))
        check_memory(sum(map(len, parts)))
        return b"".join(parts)

    def _next_block(self) -> bytes:
        return next(self._blocks, "").encode()  # the compiled scanner reads bytes

    def _decode(self, blocks: Iterator[bytes]) -> Iterator[str]:
        try:
            yield from decode_blocks(blocks, self._path)
        except CutCharacter:
            # A killed run or damaged compression may end so. In another file, it may be a letter of a code page.
            if self.damage is None and not RAFTMON_LINE.match(self.head):
                raise

    def _refuse_foreign_format(self, magic: bytes) -> None:
        magic = b"JEPSEN" if self._path.suffix == ".fressian" else magic
        for start, what in _FOREIGN.items():
            if magic.startswith(start):
                raise InputError(f"{self._path} is {what}")

    def _read_plain(self) -> Iterator[bytes]:
        while block := self._file.read(min(_BLOCK, self._progress.size + 1)):  # a buffer of this size is allocated
            self._progress.done += len(block)
            check_memory()
            yield block

    def _read_compressed(self, kind: str) -> Iterator[bytes]:
        """Yield the decompressed blocks. If the file is damaged, stop there and describe that in ``damage``."""
        total = 0
        try:
            with self._open_compressed(kind) as packed:
                read = getattr(packed, "read1", packed.read)  # read() of a damaged file loses what came before
                while block := read(_BLOCK):
                    total += len(block)
                    if total > MAX_UNPACKED_BYTES:
                        gigabytes = MAX_UNPACKED_BYTES >> 30
                        raise InputError(
                            f"{self._path} unpacks to more than {gigabytes} GiB: unpack and split it by hand"
                        )
                    self._progress.done = self._file.tell()
                    check_memory()
                    yield block
        except _DECOMPRESSION_ERRORS as error:
            self.damage = f"the {kind} file is damaged ({error}); what came before is read"

    def _open_compressed(self, kind: str) -> BinaryIO:
        file = self._file
        if kind == "zstd":
            unpacker = zstandard.ZstdDecompressor(max_window_size=1 << 27)
            return cast(BinaryIO, unpacker.stream_reader(file, read_across_frames=True))
        if kind == "lz4":
            return cast(BinaryIO, lz4.frame.open(file, "rb"))
        if kind == "zip":
            return self._only_member()
        if kind == "gzip":
            return cast(BinaryIO, gzip.open(file, "rb"))
        return cast(BinaryIO, bz2.open(file, "rb") if kind == "bzip2" else lzma.open(file, "rb"))

    def _only_member(self) -> BinaryIO:
        """Return the only file in a zip archive (macOS adds others), or the history among a test's files."""
        archive = zipfile.ZipFile(self._file)
        names = [member.filename for member in archive.infolist() if not member.is_dir()]
        if "[Content_Types].xml" in names or "content.xml" in names:
            raise InputError(f"{self._path} is a workbook or a document: save the sheet as CSV")

        names = [name for name in names if not name.startswith("__MACOSX/") and not name.endswith(".DS_Store")]
        histories = [name for wanted in IN_A_FOLDER for name in names if name.rpartition("/")[2] == wanted]
        folders = {name.rpartition("/")[0] for name in histories}
        if len(folders) == 1:  # the files of one test; the first is its most complete history
            names = histories[:1]
        if len(names) != 1:
            raise InputError(f"{self._path} holds {len(names)} files: unpack it, and name the history or its folder")
        return cast(BinaryIO, archive.open(names[0]))
