"""Says when the disk of a run may be why a server or the recorder failed."""

from __future__ import annotations

from raftmon.driver.storage.run_folder import RunFolder

_LOW_DISK_MB = 256.0


def describe_shortage(folder: RunFolder) -> str:
    """Return a sentence with advice if little room is left, else an empty text. Ask before nodes' data is removed."""
    free_mb = folder.free_bytes / 1e6
    if free_mb > _LOW_DISK_MB:
        return ""
    return (
        f"only {free_mb:.1f} MB are free on the disk that holds {folder.path} (etcd takes 64 MB per node for its "
        "log at once): make room, or give --store a folder on another disk (docs/troubleshooting.md)"
    )
