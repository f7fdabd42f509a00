"""Namespaces with a name under the sandbox's private /run, as ``ip netns`` keeps them. Threads enter them singly."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.sandbox_init import CLONE_NEWNET, CLONE_NEWUTS
from raftmon.setup.util import syscalls


@dataclass(frozen=True, slots=True)
class NamespaceKind:
    """One kind of namespace. ``folder`` has a mount point per name, and ``current`` is the calling thread's."""

    title: str
    clone_flag: int
    folder: Path
    current: Path

    def exists(self, name: str) -> bool:
        """Whether a namespace has this name."""
        return (self.folder / name).exists()

    def create(self, name: str) -> None:
        """Create a namespace without forking, which is slow for a large process. Raises OSError."""
        self.folder.mkdir(exist_ok=True)
        (self.folder / name).touch(mode=0, exist_ok=False)
        try:
            with self.current.open("rb", buffering=0) as original:
                syscalls.unshare(self.clone_flag)
                try:
                    self.name_current(name)
                finally:
                    self._switch(original.fileno(), "of the router")
        except OSError:
            (self.folder / name).unlink()
            raise

    def name_current(self, name: str) -> None:
        """Give the calling thread's namespace a name. Raises OSError."""
        if not self.exists(name):
            (self.folder / name).touch(mode=0)
        syscalls.bind_mount(self.current, self.folder / name)

    def remove(self, name: str) -> None:
        """Remove a name, if it exists. The namespace exists as long as it has processes."""
        with contextlib.suppress(OSError):
            syscalls.unmount(self.folder / name)
            (self.folder / name).unlink()

    @contextlib.contextmanager
    def enter(self, name: str) -> Iterator[None]:
        """Move the calling thread into a namespace during the block. Raises RaftmonError if there is none."""
        with self.current.open("rb", buffering=0) as original:
            try:
                with (self.folder / name).open("rb", buffering=0) as target:
                    self._switch(target.fileno(), name)
            except OSError as error:
                raise RaftmonError(f"there is no {self.title} {name!r} in this sandbox: {error.strerror}") from error
            try:
                yield
            finally:
                self._switch(original.fileno(), "of the router")

    def _switch(self, descriptor: int, name: str) -> None:
        try:
            syscalls.setns(descriptor, self.clone_flag)
        except OSError as error:
            raise RaftmonError(f"cannot enter {self.title} {name!r}: {error.strerror}") from error


NETWORK = NamespaceKind("network namespace", CLONE_NEWNET, Path("/run/netns"), Path("/proc/thread-self/ns/net"))
UTS = NamespaceKind("UTS namespace", CLONE_NEWUTS, Path("/run/utsns"), Path("/proc/thread-self/ns/uts"))
"""Holds a host name."""
ROUTER = "router"
"""The name of the router's network namespace, once a test's thread has left it."""
