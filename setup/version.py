"""The version of raftmon. Its only source is setup.cfg, from which an installation takes it."""

from __future__ import annotations


def read_version() -> str | None:
    """Return the installed version, or None if only raftmon's folder is on Python's path."""
    import importlib.metadata  # slow, and few processes need it

    try:
        return importlib.metadata.version("raftmon")
    except importlib.metadata.PackageNotFoundError:
        return None
