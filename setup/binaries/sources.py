"""The sources of a program in Debian's archive, and the choice of the first source that works.

``packages.json`` has the path and SHA-256 of every file, so a host needs neither apt nor package lists.
``make lock-servers`` writes it.
"""

from __future__ import annotations

import json
import os
import platform
import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftmon.setup.binaries.unpack import MIRROR_VARIABLE, Origin, Suite, archive, debian, from_pool
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.notices import announce

PINS = Path(__file__).with_name("packages.json")
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_SNAPSHOTS = "https://snapshot.debian.org/archive/debian"

Fetch = Callable[[Path, Path], Origin]
"""Fills the first folder, or raises RaftmonError. The second folder has apt's private lists."""


@dataclass(frozen=True, slots=True)
class DebianPackages:
    """Packages of one suite. ``libraries`` selects their dependencies, as in ``Suite.list_files``."""

    suite: str
    names: tuple[str, ...]
    libraries: str = ""

    @property
    def key(self) -> str:
        """The name of their entry in ``packages.json``."""
        return f"{self.suite}/{self.names[0]}"

    def list_sources(self) -> list[Fetch]:
        """Return the ways to fetch the packages, in the order in which they are tried."""
        if os.environ.get(MIRROR_VARIABLE):  # the user has chosen the only host to ask
            return [self.fetch_pinned, self.fetch_current]
        return [self.fetch_pinned, self.fetch_current, self.fetch_snapshot]

    def fetch_pinned(self, folder: Path, _state: Path) -> Origin:
        """Unpack the pinned files from a mirror, which has them until Debian updates one."""
        return Origin(f"Debian {self.suite}'s {self.names[0]}", from_pool(folder, self._read_pin()["files"], archive()))

    def fetch_current(self, folder: Path, state: Path) -> Origin:
        """Unpack the files that the suite's signed lists name today. This needs apt."""
        return debian(folder, *self.names, libraries=self.libraries, suite=Suite(self.suite, state))

    def fetch_snapshot(self, folder: Path, _state: Path) -> Origin:
        """Unpack the pinned files from Debian's snapshot archive, which is slower, but removes nothing.

        This has not been tried on the real archive.
        """
        pin = self._read_pin()
        checksums = from_pool(folder, pin["files"], f"{_SNAPSHOTS}/{pin['time']}")
        return Origin(f"Debian {self.suite}'s {self.names[0]} of {pin['time']}", checksums)

    def _read_pin(self) -> dict[str, Any]:
        """Return the pinned files and their snapshot time for this machine's architecture."""
        pins: dict[str, dict[str, Any]] = json.loads(PINS.read_text()).get(self.key, {})
        architecture = ARCHITECTURES.get(platform.machine(), platform.machine())
        if architecture not in pins:
            raise RaftmonError(f"raftmon has no checksums of {self.names[0]} for {architecture}")
        return pins[architecture]


def fill_from_first(name: str, folder: Path, attempts: Iterable[Callable[[], object]]) -> None:
    """Call the attempts to fill ``folder`` until one succeeds. Raises RaftmonError with the reason of each."""
    reasons: list[str] = []
    for attempt in attempts:
        if reasons:
            announce(f"trying the next source of {name}: {reasons[-1]}")
            shutil.rmtree(folder)
            folder.mkdir()
        try:
            attempt()
        except InputError:
            raise
        except RaftmonError as error:
            reasons.append(str(error))
        else:
            return
    raise RaftmonError(f"cannot install {name}: {'; '.join(dict.fromkeys(reasons))}")
