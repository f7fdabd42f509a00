"""Notices a server that keeps its data elsewhere than in its node's data folder.

All nodes and all runs see one file system. Such a server therefore reads the data of others, and would be blamed.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import time
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

import psutil

from raftmon.adapters.file_check import KEY_PREFIX
from raftmon.driver.quantities import enumerate_nodes
from raftmon.setup.process.node import NodeProcess
from raftmon.setup.util.marked_values import find_marked

_ADVICE = "Give the server {data} or a relative path as its folder. If it need not survive a crash, set survives = []"
_CONTAINER_FOLDERS = (Path("/data"), Path("/app"))
_MTIME_GRAIN_S = 0.05
_MAX_FILES = 20_000
_READ_BYTES = 1 << 20


class DataFolders:
    """The data folders of the nodes of a TOML file in the folder ``project``. Make it before they start."""

    def __init__(self, processes: Mapping[str, NodeProcess], project: Path) -> None:
        self._processes = processes
        self._project = project
        self._began_s = time.time() - _MTIME_GRAIN_S

    def describe_unused(self) -> str:
        """Return a warning if no node has written to its data folder, or else an empty text."""
        if any(_has_own_data(process.log.parent) for process in self._processes.values()):
            return ""
        return f"the nodes wrote nothing to their data folders. Do they share a folder elsewhere? {_ADVICE}"

    def describe_shared(self) -> str:
        """Name the file that has raftmon's first writes instead of the data folders, or return an empty text."""
        if not self.describe_unused():
            return ""
        # A server that closes its file after each write shows it only by the file's time.
        candidates = itertools.chain(self._find_writers(), self._list_changed_files())
        path = next(filter(_has_probe, candidates), None)
        if path is None:
            return ""
        return f"all nodes and runs share the folder {path.parent}: the server stores writes in {path.name}. {_ADVICE}"

    def describe_open_file(self) -> str:
        """Name a file whose lock or content may keep a node from starting, or return an empty text."""
        writers = self._find_writers()
        if not writers or not self.describe_unused():
            return ""
        path = max(writers, key=lambda path: len(writers[path]))
        nodes = enumerate_nodes(writers[path])
        return f"All nodes and runs share the folder {path.parent}, in which {nodes} opened {path.name}. {_ADVICE}"

    def _find_writers(self) -> dict[Path, set[str]]:
        """Return the files outside the nodes' folders that are open for writing, and the nodes that have them open."""
        writers: dict[Path, set[str]] = {}
        for node, process in self._processes.items():
            for path in _list_open_files(process.pids):
                if not path.is_relative_to(process.log.parent.resolve()):
                    writers.setdefault(path, set()).add(node)
        return writers

    def _list_changed_files(self) -> Iterator[Path]:
        for path in itertools.islice(_walk([self._project, *_CONTAINER_FOLDERS]), _MAX_FILES):
            with contextlib.suppress(OSError):
                if path.stat().st_mtime >= self._began_s:
                    yield path


def _has_own_data(node_folder: Path) -> bool:
    """Whether a node's data folder has a file that is no copy of one of the TOML file's ``files``."""
    data = node_folder / "data"
    for path in data.rglob("*"):
        given = node_folder / "files" / path.relative_to(data)
        try:
            if not path.is_dir() and given.read_bytes() != path.read_bytes():
                return True
        except OSError:  # no such file was given, or the server is just replacing it
            return True
    return False


def _list_open_files(pids: Iterable[int]) -> Iterator[Path]:
    for pid in pids:
        with contextlib.suppress(psutil.Error, OSError):
            yield from (Path(file.path) for file in psutil.Process(pid).open_files() if file.mode != "r")


def _walk(roots: Sequence[Path]) -> Iterator[Path]:
    """Yield the regular files below these folders, the nearest first. Recorded runs are left out."""
    folders = deque(roots)
    while folders:
        folder = folders.popleft()
        with contextlib.suppress(OSError), os.scandir(folder) as entries:
            if (folder / "events.jsonl").exists():
                continue
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    folders.append(Path(entry.path))
                elif entry.is_file(follow_symlinks=False):
                    yield Path(entry.path)


def _has_probe(path: Path) -> bool:
    """Whether the beginning or the end of a file has a value that the check of the TOML file wrote."""
    try:
        with path.open("rb") as file:
            content = file.read(_READ_BYTES)
            file.seek(max(file.tell(), path.stat().st_size - _READ_BYTES))
            content += file.read(_READ_BYTES)
    except OSError:
        return False
    return any(key.startswith(KEY_PREFIX.encode()) for key, _ in find_marked(content))
