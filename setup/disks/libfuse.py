"""Finds libfuse 3: the host's, or else the one that ``setup/binaries/libfuse.py`` has fetched into the cache."""

from __future__ import annotations

import os
from importlib import import_module

from raftmon.setup.util.cache import readable_homes

CACHE_ENTRY = "toolchains/libfuse"
"""The folder of the fetched library, in a cache."""
LIBRARY = "libfuse3.so.3"


def load_libfuse() -> None:
    """Import mfusepy, which loads the library. Raises OSError if there is none, and ImportError without mfusepy."""
    os.environ["FUSE_LIBRARY_NAME"] = "fuse3"  # mfusepy would prefer libfuse 2
    try:
        import_module("mfusepy")
    except OSError:
        fetched = [path for home in readable_homes() if (path := home / CACHE_ENTRY / LIBRARY).exists()]
        if not fetched:
            raise
        os.environ["FUSE_LIBRARY_PATH"] = str(fetched[0])  # the disks' processes inherit it
        import_module("mfusepy")
