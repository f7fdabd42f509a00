"""Finds out which system packages the host lacks, and installs them with apt where that needs no password."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

from raftmon.setup import newer_python
from raftmon.setup.distributions import suggest_command
from raftmon.setup.errors import EXIT_USAGE
from raftmon.setup.host import Machine, SetupError, say, tail
from raftmon.setup.util.shell_commands import format_command

BROWSERS = ("chromium", "chromium-browser", "google-chrome")
PROXIES = ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY", "no_proxy", "ALL_PROXY")
_LONGEST_LOCK_S = 900
_LOCK_PAUSE_S = 3
_RUN_ONCE = "some packages are missing; run this once, then repeat your command:"
_CANDIDATES = ("/usr/bin/python3", *newer_python.NAMES)
_PROBE = (
    "import sys, os, sysconfig, importlib.util as u; v = sys.version_info >= (3, 11); "
    "print(int(v), int(os.path.exists(os.path.join(sysconfig.get_paths()['include'], 'Python.h'))), "
    "int(u.find_spec('ensurepip') is not None))"
)

NETFILTER_HEADERS = "libnetfilter-queue-dev"
FUSE = "^libfuse3-[0-9]+$"
"""A pattern for apt, as the package's name has the library's version, which differs between distributions."""
_OPTIONAL = (FUSE, "chromium", "mininet", "bridge-utils")
"""Packages that never stop the setup. Only disk faults need FUSE, a browser is fetched, and Mininet's tests skip."""
_TEST_PROGRAMS = {
    "tshark": ("tshark",),
    "tcpdump": ("tcpdump",),
    "sqlite3": ("sqlite3",),
    "iproute2": ("ip",),
    "mininet": ("mn",),
    "bridge-utils": ("brctl",),
    "chromium": BROWSERS,
    "zsh": ("zsh",),
    "fish": ("fish",),
}
"""The packages that ``make test-rest`` needs, each with the commands that show that it is installed."""


def prepare_host(machine: Machine, *, dev: bool = False) -> str:
    """Install the missing packages of a run, or with ``dev`` of all tests. Return the Python to use.

    Raises SetupError unless only optional packages remain missing. For a run, the build tools are optional.
    """
    python, has_headers, has_venv = choose_python(machine)
    wanted = missing_packages(machine, python, has_headers, has_venv, dev, compiler=True)
    if not wanted:
        return python

    used = missing_packages(machine, python, has_headers, has_venv, dev)
    required = [name for name in used if name not in _OPTIONAL]
    try:
        install_packages(machine, wanted)
    except SetupError:
        if required == wanted:
            raise
        if required:
            install_packages(machine, required)
        if FUSE in wanted:
            say("libfuse 3 is missing, so disk faults are not available; the package fuse3 provides it")
    return choose_python(machine)[0]


def choose_python(machine: Machine) -> tuple[str, bool, bool]:
    """Return a Python of 3.11 or newer, whether it has its headers, and whether it can make venvs. Raises SetupError.

    The system's Python is preferred. Others, such as pyenv's, are often in a home folder that other users cannot read.
    ``RAFTMON_PYTHON`` names the only one to consider.
    """
    chosen = os.environ.get("RAFTMON_PYTHON")
    for name in [chosen] if chosen else [*_CANDIDATES, sys.executable]:
        status, output = machine.run([name, "-I", "-c", _PROBE])
        # The probe prints three flags: the version suffices, the headers exist, ensurepip exists.
        flags = output.split()
        if status == 0 and len(flags) == 3 and flags[0] == "1":
            return name, flags[1] == "1", flags[2] == "1"

    if chosen:
        raise SetupError(f"RAFTMON_PYTHON is {chosen!r}: give the path of Python 3.11 or newer", EXIT_USAGE)
    raise SetupError(f"raftmon needs Python 3.11 or newer: {newer_python.suggest_installation()}", EXIT_USAGE)


def missing_packages(
    machine: Machine, python: str, has_headers: bool, has_venv: bool, dev: bool = False, compiler: bool = False
) -> list[str]:
    """Return the missing Debian packages that a run needs. A package counts as missing if its files are.

    ``compiler`` adds what compiling needs. ``dev`` adds that and the programs that tests need.
    """
    missing = []
    if dev or compiler:
        missing += list_missing_build_tools(machine, python, has_headers)
    if not has_venv and not machine.has_command("uv"):
        missing.append(f"{Path(python).name}-venv")
    if not machine.has_command("iptables-restore"):
        missing.append("iptables")
    if not machine.has_library("fuse3"):
        missing.append(FUSE)
    if dev:
        missing += [name for name, commands in _TEST_PROGRAMS.items() if not any(map(machine.has_command, commands))]
    return missing


def list_missing_build_tools(machine: Machine, python: str, has_headers: bool) -> list[str]:
    """Return the Debian packages that are missing to build C extensions for ``python``."""
    missing = []
    if not machine.has_command("gcc"):
        missing += ["gcc", "libc6-dev"]
    if not has_headers:
        missing.append(f"{Path(python).name}-dev")
    if not machine.has_file("/usr/include/libnetfilter_queue/libnetfilter_queue.h"):
        missing.append(NETFILTER_HEADERS)
    return missing


def may_install(machine: Machine) -> bool:
    """Whether apt can be called, as root or through a sudo without password."""
    return machine.is_root() or machine.run(["sudo", "-n", "true"])[0] == 0


def install_packages(machine: Machine, packages: list[str]) -> None:
    """Install packages by apt. Raises SetupError, with the command to run if sudo needs a password."""
    line = f"apt-get update && apt-get install -y --no-install-recommends {shlex.join(packages)}"
    if not machine.has_command("apt-get"):
        command = suggest_command(packages, machine.has_command)
        if command:
            raise SetupError(f"{_RUN_ONCE}\n\n  {command}\n", EXIT_USAGE)
        raise SetupError(
            "needed and not found: what Debian calls " + " ".join(packages) + "; install them as your system does",
            EXIT_USAGE,
        )

    prefix = [] if machine.is_root() else ["sudo", "-n"]
    if not may_install(machine):
        raise SetupError(f"{_RUN_ONCE}\n\n  {format_command('sudo', 'sh', '-c', line)}\n", EXIT_USAGE)

    say(f"installing {' '.join(packages)} (apt)")
    proxies = [f"{name}={shlex.quote(os.environ[name])} " for name in PROXIES if name in os.environ]  # sudo drops them
    script = f"export {''.join(proxies)}DEBIAN_FRONTEND=noninteractive LC_ALL=C; {line}"
    status, output = apt(machine, [*prefix, "sh", "-c", script])
    if status != 0:
        raise SetupError(f"apt could not install {' '.join(packages)}:\n{tail(output)}")


def apt(machine: Machine, command: Sequence[str]) -> tuple[int, str]:
    """Run apt, and return its exit status and output. Wait up to 15 min if another program holds its lock."""
    for attempt in range(_LONGEST_LOCK_S // _LOCK_PAUSE_S):
        status, output = machine.run(command)
        lock_message = next((line for line in output.splitlines() if "Could not get lock" in line), None)
        if status == 0 or lock_message is None:
            return status, output
        if attempt == 0:
            reason = lock_message.removeprefix("E: ")
            say(f"waiting until apt is free, for {_LONGEST_LOCK_S // 60} minutes at most ({reason})")
        machine.wait(_LOCK_PAUSE_S)
    return status, output
