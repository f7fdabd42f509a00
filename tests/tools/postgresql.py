"""Finds PostgreSQL for the example with Patroni, or unpacks it into the cache. apt would start it as a service."""

from __future__ import annotations

import os
import platform
import shutil
from pathlib import Path

from raftmon.setup.binaries.servers import cache_folder
from raftmon.setup.util.cache import ensure_entry
from tests.tools.browsers import DPKG_STATUS, unpack_missing

_VERSIONS = "usr/lib/postgresql"


def find_environment() -> dict[str, str] | None:
    """Return the variables with which PostgreSQL's programs are found, or None if there is no PostgreSQL."""
    cached = cache_folder().parent / "postgresql"
    for initdb in cached.glob(f"{_VERSIONS}/*/bin/initdb"):
        libraries = cached / f"usr/lib/{platform.machine()}-linux-gnu"
        return {"PATH": f"{initdb.parent}:{os.environ['PATH']}", "LD_LIBRARY_PATH": str(libraries)}
    if shutil.which("initdb") or any(Path("/").glob(f"{_VERSIONS}/*/bin/initdb")):
        return {"PATH": os.environ["PATH"]}
    return None


def fetch(status: Path = DPKG_STATUS) -> None:
    """Unpack PostgreSQL with the dependencies that dpkg's file ``status`` lacks. Raises RaftmonError."""

    def fill(folder: Path) -> None:
        unpack_missing(folder, ("postgresql",), status)
        # If the machine has the client's package, the server needs its programs in its own folder nevertheless.
        for programs in folder.glob(f"{_VERSIONS}/*/bin"):
            for installed in Path("/", programs.relative_to(folder)).glob("*"):
                if not (programs / installed.name).exists():
                    (programs / installed.name).symlink_to(installed)
        (folder / "complete").touch()

    ensure_entry(cache_folder().parent, "postgresql", "complete", fill)
