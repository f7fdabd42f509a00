"""Fetches Debian's libfuse 3 into the cache, for a host that has FUSE and lacks only that library."""

from __future__ import annotations

import functools
from pathlib import Path

from raftmon.setup.binaries.sources import DebianPackages, fill_from_first
from raftmon.setup.disks.disk import has_fuse_device
from raftmon.setup.disks.libfuse import CACHE_ENTRY, LIBRARY, load_libfuse
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process import sandbox
from raftmon.setup.util.cache import cache_home, ensure_entry
from raftmon.setup.util.notices import announce

LIBFUSE = DebianPackages("bookworm", ("libfuse3-3",))


@functools.cache  # one attempt for all tests of a session
def provide_libfuse() -> None:
    """Fetch the library if it is all that disks lack. If that fails, say so: ``disk.why_not`` then has the remedy."""
    if sandbox.inside() or not has_fuse_device():  # a sandbox has no network
        return
    try:
        load_libfuse()
    except ImportError:
        return
    except OSError:
        entry = cache_home() / CACHE_ENTRY
        try:
            ensure_entry(entry.parent, entry.name, LIBRARY, _unpack)
        except (RaftmonError, OSError) as error:
            announce(f"libfuse 3 could not be fetched: {error}")


def _unpack(folder: Path) -> None:
    announce("fetching libfuse 3 into the cache, as this machine has none")
    state = cache_home() / "apt"
    fill_from_first("libfuse 3", folder, [functools.partial(fetch, folder, state) for fetch in LIBFUSE.list_sources()])
    for library in folder.glob(f"**/*-linux-gnu/{LIBRARY}.*"):
        library.replace(folder / LIBRARY)
