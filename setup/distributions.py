"""The commands that install raftmon's host packages on distributions without apt."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

_COMMANDS = {
    "dnf": "dnf install",
    "pacman": "pacman -S --needed",
    "zypper": "zypper install",
}
_PACKAGES = {
    "libc6-dev": {"dnf": "glibc-devel", "pacman": "glibc", "zypper": "glibc-devel"},
    "python3-dev": {"dnf": "python3-devel", "pacman": "python", "zypper": "python3-devel"},
    "python3-venv": {"dnf": "python3", "pacman": "python", "zypper": "python3"},
    "libnetfilter-queue-dev": {
        "dnf": "libnetfilter_queue-devel",
        "pacman": "libnetfilter_queue",
        "zypper": "libnetfilter_queue-devel",
    },
    "iptables": {"dnf": "iptables-nft"},
    "iproute2": {"dnf": "iproute", "pacman": "iproute2", "zypper": "iproute2"},
    "sqlite3": {"dnf": "sqlite", "pacman": "sqlite", "zypper": "sqlite3"},
    "tshark": {"dnf": "wireshark-cli", "pacman": "wireshark-cli", "zypper": "wireshark"},
}
"""Debian's name -> package manager -> its name, if that differs."""


def suggest_command(debian_packages: Iterable[str], has_command: Callable[[str], bool]) -> str | None:
    """Return the command that installs these packages on this host, or None if its package manager is unknown."""
    manager = next(filter(has_command, _COMMANDS), None)
    if manager is None:
        return None

    names = dict.fromkeys(_translate(package, manager) for package in debian_packages)
    return f"sudo {_COMMANDS[manager]} {' '.join(names)}"


def _translate(debian_package: str, manager: str) -> str:
    """Return a package's name for ``manager``. The packages of a Python beside the default one keep its version."""
    versioned = re.fullmatch(r"python3\.(\d+)(-\w+)", debian_package)
    if versioned is None:
        return _PACKAGES.get(debian_package, {}).get(manager, debian_package)
    minor, suffix = versioned.groups()
    name = _translate(f"python3{suffix}", manager)
    return name.replace("python3", f"python3{minor}" if manager == "zypper" else f"python3.{minor}")
