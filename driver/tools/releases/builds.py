"""Builds servers from source code, in a Git worktree or in a checkout, and caches them."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from raftmon.driver.tools.releases.git import Repository, git
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.python_child import end_with_parent
from raftmon.setup.util.cache import cache_home, make_room, mark_used, most_bytes

_BUILD_TIMEOUT_S = 3600.0
_LOG_TAIL_BYTES = 2000


@dataclass(frozen=True, slots=True)
class Build:
    """``command`` is run by the shell at the top of the source; the first of ``products`` is the server.

    The others are put beside it (etcdctl). For a library a product is the folder that holds its package.
    """

    command: str
    products: tuple[str, ...]

    def __post_init__(self) -> None:
        for product in self.products:
            if Path(product).is_absolute() or ".." in Path(product).parts:
                raise InputError(f"--binary {product}: give its path from the top of the source, such as bin/etcd")

    @property
    def key(self) -> str:
        """Identifies the way in which a commit is built."""
        return "\0".join((self.command, *self.products))

    def make(self, source: Path, target: Path) -> Path:
        """Build in ``source``, copy the products into the new folder ``target``, and return the server."""
        with tempfile.TemporaryDirectory(prefix=".new-", dir=_make_cache_folder(target.parent)) as scratch:
            staging = Path(scratch) / "made"
            staging.mkdir()
            self._run(source, Path(scratch) / "log")
            for product in self.products:
                path = source / product
                if path.is_dir():
                    shutil.copytree(
                        path, staging / _product_name(product), ignore=shutil.ignore_patterns(".git"), symlinks=True
                    )
                elif path.is_file() and os.access(path, os.X_OK):
                    shutil.copy2(path, staging / _product_name(product))
                else:
                    why = "which cannot be executed" if path.exists() else "which is not there"
                    raise RaftmonError(f"--binary names {product}, {why} after the build")

            if not target.exists():
                staging.rename(target)
        return self.server(target)

    def server(self, target: Path) -> Path:
        """Return the path of the server in a folder that ``make`` has filled."""
        return target / _product_name(self.products[0])

    def _run(self, source: Path, log: Path) -> None:
        """Run the build command, with its output in ``log``. Raises RaftmonError with the last lines if it fails."""
        with log.open("wb") as output:
            try:
                process = subprocess.run(
                    ["sh", "-c", self.command],
                    cwd=source,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    stdin=subprocess.DEVNULL,
                    timeout=_BUILD_TIMEOUT_S,
                    check=False,
                    preexec_fn=end_with_parent,
                )
            except subprocess.TimeoutExpired as error:
                raise RaftmonError(f"the build did not end within {_BUILD_TIMEOUT_S / 60:g} minutes") from error

        if process.returncode != 0:
            lines = log.read_bytes()[-_LOG_TAIL_BYTES:].decode(errors="replace").split("\n")
            log_tail = " ".join(line.strip() for line in lines[-4:] if line.strip())
            raise RaftmonError(f"the build ended with {process.returncode}: {log_tail or 'it printed nothing'}")


def _product_name(product: str) -> str:
    return Path(product).name or "source"


def _make_cache_folder(path: Path) -> Path:
    try:
        path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise RaftmonError(f"the cache {path} cannot be written ({error.strerror}): set RAFTMON_CACHE") from error
    return path


@contextlib.contextmanager
def open_builder(repository: Repository, build: Build, say: Callable[[str], None]) -> Iterator[Callable[[str], str]]:
    """Yield a function that returns the server of a commit: from the cache, else built, which ``say`` reports.

    It raises RaftmonError. The worktree is removed after the block. There is one at a time for each repository.
    Nothing else in the repository changes.
    """
    name = hashlib.sha256(str(repository.folder).encode()).hexdigest()[:12]
    worktree = _make_cache_folder(cache_home() / "builds") / f"worktree-{name}"

    def server(commit: str) -> str:
        target = worktree.parent / hashlib.sha256(f"{commit}\0{build.key}".encode()).hexdigest()[:24]
        if not target.is_dir():
            began_s = time.monotonic()
            git(worktree, "checkout", "--quiet", "--force", "--detach", commit)
            git(worktree, "clean", "-fdq")  # ignored files stay, so that builds are incremental
            if (worktree / ".gitmodules").is_file():
                git(worktree, "submodule", "update", "--init", "--recursive", "--quiet")
            build.make(worktree, target)
            say(f"{commit[:12]}: built in {time.monotonic() - began_s:.0f} s")
            _evict_old_builds(target.parent)
        mark_used(target)
        return str(build.server(target))

    with worktree.with_suffix(".lock").open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            raise RaftmonError(f"another raftmon bisects {repository.folder}: wait until it has ended") from error

        _remove_worktree(repository, worktree)  # a killed bisection leaves its worktree behind
        git(repository.folder, "worktree", "add", "--force", "--detach", "--no-checkout", str(worktree))
        try:
            yield server
        finally:
            _remove_worktree(repository, worktree)


def _remove_worktree(repository: Repository, worktree: Path) -> None:
    shutil.rmtree(worktree, ignore_errors=True)
    git(repository.folder, "worktree", "prune")


def _evict_old_builds(folder: Path) -> None:
    """Remove the least recently used builds if the cache is too large."""
    builds = [path for path in folder.iterdir() if path.is_dir() and not path.name.startswith((".", "worktree-"))]
    make_room([(path, path) for path in builds], most_bytes())


def build_checkout(build: Build, source: Path) -> Path:
    """Build in a checkout as it is, and return the server. It is cached by its content. Raises RaftmonError."""
    folder = _make_cache_folder(cache_home() / "builds")
    with tempfile.TemporaryDirectory(prefix=".here-", dir=folder) as scratch:
        staging = Path(scratch) / "made"
        build.make(source, staging)

        digest = hashlib.sha256()
        for path in sorted(entry for entry in staging.rglob("*") if entry.is_file()):
            digest.update(str(path.relative_to(staging)).encode() + b"\0" + path.read_bytes())
        target = folder / digest.hexdigest()[:24]
        if not target.is_dir():
            staging.rename(target)

    _evict_old_builds(folder)
    mark_used(target)
    return build.server(target)
