"""Restarts the installer with a Python that is new enough, or says how to get one.

An old ``python3`` imports this module and parses the installer, so both keep to the syntax of Python 3.6.
"""

import glob
import os
import shutil
import subprocess
import sys
from typing import NoReturn

from raftmon.setup.sudo import may_use_sudo

NAMES = ("python3", "python3.13", "python3.12", "python3.11", "python3.14", "python3.15")
"""The commands that may be Python 3.11 or newer, the preferred one first."""
_EXIT_USAGE = 64
_OTHER_FOLDERS = ("/usr/bin", "/usr/local/bin", "~/.local/bin", "~/.pyenv/versions/*/bin")
_COMMANDS = {"dnf": "dnf install python3.12", "zypper": "zypper install python311", "pacman": "pacman -Syu python"}


def _is_new_enough(python: str) -> bool:
    command = [python, "-I", "-c", "import sys; sys.exit(sys.version_info < (3, 11))"]
    return subprocess.call(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) == 0


def list_installed() -> "list[str]":
    """Return the paths of the interpreters that may be new enough, also in folders that are not on PATH."""
    folders = os.get_exec_path()
    for pattern in _OTHER_FOLDERS:
        folders += sorted(glob.glob(os.path.expanduser(pattern)))
    paths = [os.path.join(folder, name) for folder in folders for name in NAMES]
    return list(filter(None, map(shutil.which, [os.environ.get("RAFTMON_PYTHON", ""), *paths])))


def find_python() -> str:
    """Return the path of a Python 3.11 or newer, or an empty text."""
    return next(filter(_is_new_enough, list_installed()), "")


def suggest_installation(os_release: str = "/etc/os-release") -> str:
    """Return the command that installs a Python that is new enough on this host."""
    by_uv = "python3 -m pip install --user uv && python3 -m uv python install 3.12"
    sudo = "sudo " if os.geteuid() != 0 else ""
    if sudo and not may_use_sudo():
        return by_uv
    for manager, command in _COMMANDS.items():
        if shutil.which(manager):
            return sudo + command

    if not shutil.which("apt-get"):
        return by_uv
    with open(os_release) as release:
        if "UBUNTU_CODENAME=jammy" in release.read():  # 22.04, the only one with an old python3 and a newer package
            return f"{sudo}apt-get install python3.11 python3.11-venv"
    return f"{sudo}apt-get install python3-pip && {by_uv}"


def restart() -> NoReturn:
    """Replace this process by the same script on a newer Python. Without one, exit with status 64."""
    python = find_python()
    if python:
        os.execv(python, [python, *sys.argv])
    version = ".".join(map(str, sys.version_info[:2]))
    print(f"setup: raftmon needs Python 3.11 or newer, and python3 is {version}.", file=sys.stderr)
    print(f"Run this once, then repeat your command:\n\n  {suggest_installation()}\n", file=sys.stderr)
    sys.exit(_EXIT_USAGE)
