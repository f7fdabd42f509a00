"""Finds or fetches Chromium for the tests of the web pages.

Only packages that this machine lacks are fetched. apt simulates the installation to list them, and they are unpacked
into the cache without root.
"""

from __future__ import annotations

import platform
import re
import shlex
import shutil
from pathlib import Path

from raftmon.setup.binaries.servers import cache_folder
from raftmon.setup.binaries.unpack import Suite, debian
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.commands import step, try_command
from raftmon.setup.util.cache import ensure_entry

_NAMES = ("chromium", "chromium-browser", "google-chrome")
DPKG_STATUS = Path("/var/lib/dpkg/status")
_WANTED = ("chromium", "fonts-dejavu-core", "fontconfig-config")
_INST = re.compile(r"^Inst (\S+) ", re.MULTILINE)


def browser() -> str | None:
    """Return the path of a Chromium that can be started, or None. The system's is preferred."""
    for name in _NAMES:
        if (found := shutil.which(name)) is not None:
            return found
    cached = _folder() / "chromium"
    return str(cached) if cached.is_file() else None


def fetch_browser(status: Path = DPKG_STATUS) -> str:
    """Fetch Chromium and its dependencies into the cache, and return the path of its start script.

    ``status`` is dpkg's file of installed packages. Raises RaftmonError if apt fails or Chromium does not start.
    """
    folder = _folder()

    def fill(new: Path) -> None:
        unpack_missing(new, _WANTED, status)
        launcher(new, folder)

    try:
        program = ensure_entry(folder.parent, folder.name, "chromium", fill)
    except OSError as error:
        raise RaftmonError(f"cannot write Chromium into {folder}: {error}") from error
    try:
        step([program, "--version"], "start Chromium", longest_s=30)
    except RaftmonError as error:
        shutil.rmtree(folder, ignore_errors=True)
        raise RaftmonError("Chromium from Debian's packages does not start here: install chromium by apt") from error
    return str(program)


def unpack_missing(folder: Path, wanted: tuple[str, ...], status: Path) -> None:
    """Unpack packages into ``folder``, with the dependencies that dpkg's file ``status`` lacks."""
    suite = Suite(_release(wanted[0]), cache_folder().parent / "apt")
    suite.update()
    debian(folder, *would_install(suite, status, wanted), suite=suite)


def would_install(suite: Suite, status: Path, wanted: tuple[str, ...] = _WANTED) -> list[str]:
    """Return the packages that apt would install if dpkg's file ``status`` lists the installed ones."""
    options = [*suite.options, f"-oDir::State::status={status}"]
    command = ["apt-get", "-q", *options, "-s", "--no-install-recommends", "install", *wanted]
    done = try_command(command, f"ask apt what {wanted[0]} needs")
    found = _INST.findall(done.stdout)
    if done.returncode != 0 or not found:
        why = " ".join(done.stderr.split())[-300:] or "apt names no package"
        raise RaftmonError(f"apt cannot say what {wanted[0]} needs: {why}")
    return found


def launcher(made: Path, folder: Path) -> None:
    """Write the script that starts the browser unpacked in ``made``. ``folder`` is where ``made`` will be moved to."""
    libraries = [f"usr/lib/{platform.machine()}-linux-gnu", f"lib/{platform.machine()}-linux-gnu", "usr/lib", "lib"]
    path = ":".join(str(folder / part) for part in libraries)
    (made / "fonts.conf").write_text(
        f'<?xml version="1.0"?><!DOCTYPE fontconfig SYSTEM "fonts.dtd"><fontconfig><dir>{folder}/usr/share/fonts</dir>'
        f"<dir>/usr/share/fonts</dir><cachedir>{folder}/fonts-cache</cachedir></fontconfig>\n"
    )
    script = made / "chromium"
    script.write_text(
        "#!/bin/sh\n"
        f"export LD_LIBRARY_PATH={shlex.quote(path)}\n"
        f"export FONTCONFIG_FILE={shlex.quote(str(folder / 'fonts.conf'))}\n"
        f'exec {shlex.quote(str(folder / "usr/lib/chromium/chromium"))} "$@"\n'
    )
    script.chmod(0o755)


def _folder() -> Path:
    return cache_folder().parent / "chromium"


def _release(package: str) -> str:
    found = platform.freedesktop_os_release()
    name = found.get("VERSION_CODENAME", "")
    if found.get("ID") != "debian" or not name:
        raise RaftmonError(f"{package} is fetched on Debian alone: install it as your system does")
    return name
