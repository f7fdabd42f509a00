"""Pins the files of Debian that servers and toolchains are unpacked from (``make lock-servers``). Needs apt.

An entry stays as it is if its suite cannot be read, or has moved on to another release.
"""

import json
import re
import time
from pathlib import Path

from raftmon.setup.binaries.libfuse import LIBFUSE
from raftmon.setup.binaries.recipes import NEWEST, RECIPES
from raftmon.setup.binaries.sources import ARCHITECTURES, PINS, DebianPackages
from raftmon.setup.binaries.toolchains import TOOLCHAINS
from raftmon.setup.binaries.unpack import Suite
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.cache import cache_home


def list_pinned() -> dict[DebianPackages, str]:
    """Return the packages to pin, with the release that they must be (empty: any)."""
    pinned = [recipe for recipe in RECIPES if recipe.version != NEWEST]
    servers = {recipe.fetch: recipe.version for recipe in pinned if isinstance(recipe.fetch, DebianPackages)}
    return servers | dict.fromkeys((*TOOLCHAINS, LIBFUSE), "")


def is_release(files: dict[str, str], version: str) -> bool:
    """Whether the first file is a package of that release or line."""
    packaged = Path(next(iter(files))).name.split("_")[1]
    return not version or re.match(rf"{re.escape(version)}\D", packaged) is not None


def main() -> None:
    old_pins = json.loads(PINS.read_text())
    pins = {packages.key: old_pins.get(packages.key, {}) for packages in list_pinned()}
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())

    for architecture in ARCHITECTURES.values():
        state = cache_home() / "apt" / architecture
        suites = {packages.suite: Suite(packages.suite, state, architecture) for packages in list_pinned()}
        for packages, version in list_pinned().items():
            try:
                files = suites[packages.suite].list_files(packages.names, packages.libraries)
            except RaftmonError as error:
                print(f"{packages.key} for {architecture} is unchanged: {error}")
                continue
            if not is_release(files, version):
                print(f"{packages.key} for {architecture} is unchanged: the suite no longer has {version}")
            elif files != pins[packages.key].get(architecture, {}).get("files"):
                pins[packages.key][architecture] = {"time": now, "files": files}

    PINS.write_text(json.dumps(pins, indent=1) + "\n")


if __name__ == "__main__":
    main()
