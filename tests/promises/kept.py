"""What released mains left to be kept: ``released/COMMIT/``, and why some of it is no more (``gone.toml``)."""

from __future__ import annotations

import functools
import json
import shutil
import tarfile
import tomllib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

_RELEASED = Path(__file__).with_name("released")
RELEASES = sorted(folder.name for folder in _RELEASED.iterdir())
CORRECTED: list[dict[str, Any]] = tomllib.loads(Path(__file__).with_name("gone.toml").read_text())["corrected"]
SUPERSEDED: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_name("superseded.toml").read_text())


def _list_exceptions(release: str) -> list[str]:
    """Return the places in which this checkout may differ from that release."""
    corrected = [entry["place"] for entry in CORRECTED if release in entry["releases"]]
    return [*corrected, *SUPERSEDED.get(release, {})]


def surface_of(release: str) -> dict[str, Any]:
    """What that release offered."""
    found: dict[str, Any] = json.loads((_RELEASED / release / "surface.json").read_text())
    return found


def unpacked(release: str, folder: Path) -> Path:
    """The store of that release, in ``folder``."""
    shutil.unpack_archive(_RELEASED / release / "store.tar.xz", folder)
    return folder


@functools.cache
def list_stored(release: str) -> set[str]:
    """The relative paths of the files in the store of that release."""
    with tarfile.open(_RELEASED / release / "store.tar.xz") as archive:
        return {name.removeprefix("./") for name in archive.getnames()}


def stale_reasons(release: str, lines: Iterable[str], sections: Iterable[str]) -> list[str]:
    """The places of these sections for which a reason is given though nothing is gone."""
    places = {line.partition(": ")[0] for line in lines}
    return [one for one in _list_exceptions(release) if one not in places and one.partition(" > ")[0] in set(sections)]


def reasons_missing(release: str, lines: Iterable[str]) -> list[str]:
    """The lines (``PLACE: what is wrong``) for whose place the list gives no reason."""
    return [line for line in lines if line.partition(": ")[0] not in _list_exceptions(release)]
