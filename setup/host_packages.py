"""Finds out which system packages the host lacks, and installs them or says how."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from raftmon.setup import newer_python, sudo
from raftmon.setup.distributions import APT, FUSE, find_manager, list_install_commands, suggest_command
from raftmon.setup.errors import EXIT_USAGE
from raftmon.setup.host import Machine, SetupError, read_answer, say, tail
from raftmon.setup.python_packages import NEWEST_PYTHON, WITHOUT_WHEELS
from raftmon.setup.util.shell_commands import format_command

PROXIES = ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY", "no_proxy", "ALL_PROXY")
_LONGEST_LOCK_S = 900
_LOCK_PAUSE_S = 3
_CANDIDATES = ("/usr/bin/python3", *newer_python.NAMES)
_PROBE = (
    "import sys, os, sysconfig, importlib.util as u; v = sys.version_info >= (3, 11); "
    "print(int(v), int(os.path.exists(os.path.join(sysconfig.get_paths()['include'], 'Python.h'))), "
    "int(u.find_spec('ensurepip') is not None))"
)

NETFILTER_HEADERS = "libnetfilter-queue-dev"
_OPTIONAL = (FUSE, "chromium", "mininet", "bridge-utils")
"""Packages that never stop the setup. Only disk faults need FUSE, a browser is fetched, and Mininet's tests skip."""
_TEST_PROGRAMS = {
    "tshark": ("tshark",),
    "tcpdump": ("tcpdump",),
    "sqlite3": ("sqlite3",),
    "iproute2": ("ip",),
    "mininet": ("mn",),
    "bridge-utils": ("brctl",),
    "chromium": ("chromium", "chromium-browser", "google-chrome"),
    "zsh": ("zsh",),
    "fish": ("fish",),
}
"""The packages that ``make test-rest`` needs, each with the commands that show that it is installed."""


class MissingPackages(NamedTuple):
    """The Debian packages that the host lacks. The setup fails without the ``required`` ones of them."""

    wanted: Sequence[str] = ()
    required: Sequence[str] = ()


def find_missing(machine: Machine, *, dev: bool = False, demo: bool = False) -> MissingPackages:
    """Return the missing packages of a run, with ``dev`` of all tests, or with ``demo`` of reading a recording.

    The build tools are optional for a run, unless its Python lacks wheels, which is then said. Raises SetupError.
    """
    python, has_headers, has_venv = choose_python(machine)
    wanted = missing_packages(machine, python, has_headers, has_venv, dev, compiler=True)
    used = missing_packages(machine, python, has_headers, has_venv, dev)
    if not has_wheels(machine, python):
        newest = ".".join(map(str, NEWEST_PYTHON))
        say(
            f"{python} is newer than {newest}, so it has no wheels of {' and '.join(WITHOUT_WHEELS)}.\n"
            f"They are compiled, which takes minutes, and needs {' and '.join(WITHOUT_WHEELS.values())}.\n"
            f"To avoid that, install Python {newest} too, for example by `uv python install {newest}`."
        )
        used += [name for name in list_missing_build_tools(machine, python, has_headers) if name != NETFILTER_HEADERS]

    required = [name for name in wanted if name in used and name not in _OPTIONAL]
    if demo:
        wanted = required = [name for name in required if name != "iptables"]
    return MissingPackages(wanted, required)


def install_missing(machine: Machine, packages: MissingPackages, *, has_consent: bool = False) -> None:
    """Install as ``install_packages`` does. Raises SetupError unless only optional packages remain missing."""
    if not packages.wanted:
        return
    try:
        install_packages(machine, list(packages.wanted), has_consent=has_consent)
    except SetupError:
        if packages.required == packages.wanted:
            raise
        if packages.required:
            install_packages(machine, list(packages.required), has_consent=has_consent)
        if FUSE in packages.wanted:
            say("libfuse 3 is missing, so raftmon fetches it for the first disk fault; the package fuse3 provides it")


def choose_python(machine: Machine) -> tuple[str, bool, bool]:
    """Return a Python of 3.11 or newer, whether it has its headers, and whether it can make venvs. Raises SetupError.

    A Python with wheels is preferred, and then the system's. Others, such as pyenv's, are often in a home folder that
    other users cannot read. ``RAFTMON_PYTHON`` names the only one to consider.
    """
    chosen = os.environ.get("RAFTMON_PYTHON")
    too_new = []
    for name in [chosen] if chosen else [*_CANDIDATES, sys.executable, *newer_python.list_installed()]:
        status, output = machine.run([name, "-I", "-c", _PROBE])
        # The probe prints three flags: the version suffices, the headers exist, ensurepip exists.
        flags = output.split()
        if status == 0 and len(flags) == 3 and flags[0] == "1":
            candidate = name, flags[1] == "1", flags[2] == "1"
            if has_wheels(machine, name):
                return candidate
            too_new.append(candidate)

    if too_new:
        return too_new[0]
    if chosen:
        raise SetupError(f"RAFTMON_PYTHON is {chosen!r}: give the path of Python 3.11 or newer", EXIT_USAGE)
    raise SetupError(f"raftmon needs Python 3.11 or newer: {newer_python.suggest_installation()}", EXIT_USAGE)


def has_wheels(machine: Machine, python: str) -> bool:
    """Whether the locked packages have wheels for the version of an interpreter."""
    return machine.run([python, "-I", "-c", f"import sys; sys.exit(sys.version_info[:2] > {NEWEST_PYTHON})"])[0] == 0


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
    # -k ignores a cached password, which the user typed for something else, and leaves it in place.
    return machine.is_root() or machine.run(["sudo", "-n", "-k", "true"])[0] == 0


def installs_unasked(machine: Machine) -> bool:
    """Whether the installer calls apt without a question."""
    return machine.has_command(APT) and read_answer() != "no" and may_install(machine)


def install_packages(machine: Machine, packages: list[str], *, has_consent: bool = False) -> None:
    """Install packages: by apt if that needs no password, and with the user's consent by any package manager.

    Raises SetupError if that fails, or else with the command to run.
    """
    manager = find_manager(machine.has_command)
    if manager is None:
        raise SetupError(
            "needed and not found: what Debian calls " + " ".join(packages) + "; install them as your system does",
            EXIT_USAGE,
        )
    line = "; ".join(list_install_commands(manager, packages))  # one dead repository makes apt's update fail
    if not (has_consent or installs_unasked(machine)):
        command = format_command("sh", "-c", line) if manager == APT else suggest_command(packages, machine.has_command)
        verb, command = advise_as_root(machine, command)
        advice = f"{verb} this once, then repeat your command:\n\n  {command}\n"
        raise SetupError(f"some packages are missing; {advice}", EXIT_USAGE)

    prefix = []
    if not machine.is_root():
        prefix = ["sudo"] if has_consent else ["sudo", "-n", "-k"]
    say(f"installing the missing packages with {manager}" if has_consent else f"installing {' '.join(packages)} (apt)")
    proxies = [f"{name}={shlex.quote(os.environ[name])} " for name in PROXIES if name in os.environ]  # sudo drops them
    script = f"export {''.join(proxies)}DEBIAN_FRONTEND=noninteractive LC_ALL=C; {line}"
    status, output = apt(machine, [*prefix, "sh", "-c", script])
    if status != 0:
        raise SetupError(f"{manager} could not install {' '.join(packages)}:\n{tail(output)}")


def advise_as_root(machine: Machine, command: str) -> tuple[str, str]:
    """Return "run" or "have root run", and the command as it must be typed. Only a user who has sudo is told of it."""
    if machine.is_root():
        return "run", command
    return ("run", f"sudo {command}") if sudo.may_use_sudo() else ("have root run", command)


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
