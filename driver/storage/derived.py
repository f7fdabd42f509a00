"""A run's ``derived.json``: results that are slow to compute from its other files. It can be deleted at any time.

The results are used only with the fingerprint under which they were stored. That covers each file of the run and of
raftmon's source, and the installed packages. It includes inode numbers, so a copy of a run, such as one from someone
else, is examined anew. Only a run itself creates the file: reading an older run leaves its folder unchanged.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import sys
import sysconfig
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec
import orjson

from raftmon.monitor.raft.database.location import SHARED_MEMORY_FILE
from raftmon.setup import IMPORTED_NS
from raftmon.setup.util.records import read_whole_record

DERIVED = "derived.json"
_FORMAT = 1
_SOURCE_FOLDERS = [Path(__file__).resolve().parents[2] / name for name in ("adapters", "driver", "monitor", "setup")]
_IGNORED = frozenset({DERIVED, "report.html", SHARED_MEMORY_FILE, "__pycache__"})
_SOURCE_SUFFIXES = (".py", ".pyx", ".pxd", ".toml")


class _Envelope(msgspec.Struct):
    """The content of the file. ``digest`` covers the results and their fingerprint."""

    format: int
    digest: str
    results: dict[str, Any]


class DerivedResults:
    """The stored results of a run, by name. They are JSON values other than null."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / DERIVED
        self._fingerprint = _take_fingerprint(folder) if self._path.is_file() else None
        self._results: dict[str, Any] = {}
        if self._fingerprint is not None:
            stored = read_whole_record(self._path, _Envelope)
            if stored is not None and stored.format == _FORMAT and stored.digest == self._digest(stored.results):
                self._results = stored.results

    @classmethod
    def create(cls, folder: Path, results: Mapping[str, Any]) -> None:
        """Store the first results of a run whose other files are complete."""
        with contextlib.suppress(OSError):
            (folder / DERIVED).write_text("{}")
        cls(folder).update(results)

    def get(self, name: str) -> Any:
        """Return a result, or None if it is missing or outdated."""
        return self._results.get(name)

    def update(self, results: Mapping[str, Any]) -> None:
        """Add results, and store them unless the run is read-only or the disk is full."""
        self._results |= results
        if self._fingerprint is None:
            return

        # The file is rewritten in place to keep its owner under sudo. The digest reveals a torn write.
        with contextlib.suppress(OSError, orjson.JSONEncodeError):
            plain = orjson.loads(orjson.dumps(self._results, option=orjson.OPT_SERIALIZE_NUMPY))
            content = msgspec.json.encode(_Envelope(_FORMAT, self._digest(plain), plain))
            with open(os.open(self._path, os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW), "wb") as file:
                file.write(content)

    def _digest(self, results: object) -> str:
        return hashlib.sha256(repr((self._fingerprint, results)).encode()).hexdigest()


def _take_fingerprint(folder: Path) -> str | None:
    """Return a digest of a run's files and of the code. None if the code on disk may not be the code that runs."""
    try:
        shipped = [file for source_folder in _SOURCE_FOLDERS for file in _list_files(source_folder)]
        packages_ns = os.stat(sysconfig.get_path("purelib")).st_mtime_ns
    except OSError:
        return None
    source = [(path, status) for path, status in shipped if path.endswith(_SOURCE_SUFFIXES)]
    recorded = describe_files(folder)
    if recorded is None or any(status.st_ctime_ns > IMPORTED_NS for _, status in source):
        return None
    return hashlib.sha256(repr((sys.version, packages_ns, _describe(source), recorded)).encode()).hexdigest()


def describe_files(folder: Path) -> str | None:
    """Return a text that changes with any recorded file of a run. None if they cannot be listed."""
    try:
        # Readers of the database create its empty write-ahead log.
        return _describe((path, status) for path, status in _list_files(folder.resolve()) if status.st_size)
    except OSError:
        return None


def _describe(files: Iterable[tuple[str, os.stat_result]]) -> str:
    return repr(sorted((path, status.st_ino, status.st_size, status.st_mtime_ns) for path, status in files))


def _list_files(folder: Path | str) -> Iterator[tuple[str, os.stat_result]]:
    with os.scandir(folder) as entries:
        for entry in entries:
            if entry.name in _IGNORED:
                continue
            if entry.is_dir(follow_symlinks=False):
                yield from _list_files(entry.path)
            elif entry.is_file():
                yield entry.path, entry.stat()
