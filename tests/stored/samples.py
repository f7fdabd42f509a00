"""The stores that releases recorded: ``released/COMMIT/store.tar.xz``."""

from __future__ import annotations

import functools
import shutil
import tarfile
from pathlib import Path

RELEASED = Path(__file__).with_name("released")
RELEASES = sorted(folder.name for folder in RELEASED.iterdir())


def unpacked(release: str, folder: Path) -> Path:
    """The store of that release, in ``folder``."""
    shutil.unpack_archive(RELEASED / release / "store.tar.xz", folder)
    return folder


@functools.cache
def list_stored(release: str) -> set[str]:
    """The relative paths of the files in the store of that release."""
    with tarfile.open(RELEASED / release / "store.tar.xz") as archive:
        return {name.removeprefix("./") for name in archive.getnames()}
