"""The version of raftmon. Its only source is setup.cfg, from which an installation takes it."""

from __future__ import annotations


def read_version(package: str = "raftmon") -> str | None:
    """Return the installed version of a package, or None if only its folder is on Python's path."""
    import importlib.metadata  # slow, and few processes need it

    try:
        return importlib.metadata.version(package)
    except importlib.metadata.PackageNotFoundError:
        return None
