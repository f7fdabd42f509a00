"""The commands that install raftmon's host packages on each distribution."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable

APT = "apt-get"
FUSE = "^libfuse3-[0-9]+$"
"""A pattern for apt, as the package's name has the library's version, which differs between distributions."""
_COMMANDS = {
    APT: ("apt install", "apt-get install -y --no-install-recommends"),
    "dnf": ("dnf install", "dnf install -y"),
    "pacman": ("pacman -S --needed", "pacman -S --needed --noconfirm"),
    "zypper": ("zypper install", "zypper install -y"),
}
"""Package manager -> its command for a user to type, and the one that asks no questions."""
_PACKAGES = {
    "libc6-dev": {"dnf": "glibc-devel", "pacman": "glibc", "zypper": "glibc-devel"},
    "python3-dev": {"dnf": "python3-devel", "pacman": "python", "zypper": "python3-devel"},
    "python3-venv": {"dnf": "python3", "pacman": "python", "zypper": "python3"},
    "libnetfilter-queue-dev": {
        "dnf": "libnetfilter_queue-devel",
        "pacman": "libnetfilter_queue",
        "zypper": "libnetfilter_queue-devel",
    },
    FUSE: {"dnf": "fuse3-libs", "pacman": "fuse3", "zypper": "fuse3"},
    "iptables": {"dnf": "iptables-nft"},
    "iproute2": {"dnf": "iproute", "pacman": "iproute2", "zypper": "iproute2"},
    "sqlite3": {"dnf": "sqlite", "pacman": "sqlite", "zypper": "sqlite3"},
    "tshark": {"dnf": "wireshark-cli", "pacman": "wireshark-cli", "zypper": "wireshark"},
}
"""Debian's name -> package manager -> its name, if that differs."""


def find_manager(has_command: Callable[[str], bool]) -> str | None:
    """Return the host's package manager, or None if it is unknown."""
    return next(filter(has_command, _COMMANDS), None)


def suggest_command(debian_packages: Iterable[str], has_command: Callable[[str], bool]) -> str:
    """Return the command with which root installs these packages. It is Debian's if the package manager is unknown."""
    manager = find_manager(has_command) or APT
    return f"{_COMMANDS[manager][0]} {_format_names(debian_packages, manager)}"


def list_install_commands(manager: str, debian_packages: Iterable[str]) -> list[str]:
    """Return the shell commands that install these packages without a question."""
    install = f"{_COMMANDS[manager][1]} {_format_names(debian_packages, manager)}"
    return ["apt-get update", install] if manager == APT else [install]


def _format_names(debian_packages: Iterable[str], manager: str) -> str:
    return shlex.join(dict.fromkeys(_translate(package, manager) for package in debian_packages))


def _translate(debian_package: str, manager: str) -> str:
    """Return a package's name for ``manager``. The packages of a Python beside the default one keep its version."""
    versioned = re.fullmatch(r"python3\.(\d+)(-\w+)", debian_package)
    if versioned is None or manager == APT:
        return _PACKAGES.get(debian_package, {}).get(manager, debian_package)
    minor, suffix = versioned.groups()
    name = _translate(f"python3{suffix}", manager)
    return name.replace("python3", f"python3{minor}" if manager == "zypper" else f"python3.{minor}")
