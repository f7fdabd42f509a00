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

    unversioned = [re.sub(r"^python3\.\d+", "python3", package) for package in debian_packages]
    names = dict.fromkeys(_PACKAGES.get(package, {}).get(manager, package) for package in unversioned)
    return f"sudo {_COMMANDS[manager]} {' '.join(names)}"
