"""Asks once whether the installer may install packages and allow user namespaces, and does what the user accepts."""

from __future__ import annotations

import os
import sys
import textwrap
from collections.abc import Sequence

from raftmon.setup import sudo
from raftmon.setup.distributions import find_manager, list_install_commands
from raftmon.setup.host import ANSWERS, Machine, SetupError, read_answer, say
from raftmon.setup.host_packages import MissingPackages, install_missing, installs_unasked
from raftmon.setup.process import refusals, sandbox

_COMMAND_WIDTH = 69  # leaves room for the indentation and a backslash
_WARNING = """This lifts a protection for the whole host: every program of every user can then
use user namespaces, and so reach more of the kernel's code. To undo it:"""


def change_host(machine: Machine, packages: MissingPackages, goal: str = "") -> None:
    """Install the missing packages. With ``goal``, a target of make, also offer to allow a sandbox that is refused.

    Raises SetupError if a required package remains missing, or if the goal is ``run`` and the sandbox remains refused.
    """
    is_refused = bool(goal) and machine.run(sandbox.sandboxed(["true"]))[0] != 0
    settings = refusals.list_settings(refusals.Facts.read()) if is_refused else []
    is_futile = goal == "run" and is_refused and not settings
    answer = "no" if is_futile else _obtain_answer(machine, packages, settings)

    if answer != "no":
        install_missing(machine, packages, has_consent=True)
    if answer == "yes" and settings:
        machine.run(["sudo", "sh", "-ec", "; ".join(refusals.list_sysctl_commands(settings))], quiet=False)

    # A refusal comes before the packages that need no consent, because a run could not use them.
    if is_refused and goal != "install" and (status := try_sandbox(machine, goal)):
        if goal == "run":
            raise SetupError("", status)
        say(f"make {goal} continues without the tests of clusters")
    if answer == "no":
        install_missing(machine, packages)


def try_sandbox(machine: Machine, target: str) -> int:
    """Create an empty sandbox, and return its exit status. A refusal is printed with its cause and remedies."""
    environment = {refusals.MAKE_GOAL_VARIABLE: target}
    return machine.run(sandbox.sandboxed(["true"]), quiet=False, environment=environment)[0]


def _obtain_answer(machine: Machine, packages: MissingPackages, settings: Sequence[str]) -> str:
    """Return yes, packages or no, from the variable or the terminal. It is no if the user cannot act as root."""
    commands = []
    if (manager := find_manager(machine.has_command)) and packages.wanted and not installs_unasked(machine):
        commands = list_install_commands(manager, packages.wanted)
    answer = read_answer()
    if answer == "packages":
        settings = []
    if answer == "no" or not (commands or settings):
        return answer or "no"
    # Optional packages alone are not worth an interruption.
    if not answer and not ((settings or packages.required) and _has_terminal()):
        return "no"
    if not (machine.is_root() or sudo.may_use_sudo()):
        return "no"

    _show_changes(commands, settings)
    if not answer:
        choices = "y = all, p = only the packages, N = none" if commands and settings else "y/N"
        print(f"Run them{'' if machine.is_root() else ' with sudo'}? [{choices}] ", end="", file=sys.stderr, flush=True)
        answer = ANSWERS.get(sys.stdin.buffer.readline().decode(errors="replace").strip().lower(), "no")
        print(file=sys.stderr)
    # sudo asks for the password here, where no line of progress gets in between.
    if answer != "no" and not machine.is_root() and machine.run(["sudo", "true"], quiet=False)[0] != 0:
        return "no"
    return answer


def _has_terminal() -> bool:
    """Whether a user would see a question, and could answer it. Reading would stop a job in the background."""
    try:
        return os.isatty(2) and os.tcgetpgrp(0) == os.getpgrp() and not os.environ.get("CI")
    except OSError:
        return False


def _show_changes(install_commands: Sequence[str], settings: Sequence[str]) -> None:
    say("raftmon needs commands that only root can run.\n")
    if install_commands:
        _show_commands("To install the missing packages:", install_commands)
    if settings:
        heading = "To let a cluster run without root, now and after each reboot:"
        _show_commands(heading, refusals.list_sysctl_commands(settings))
        # Each restriction is a 0 or a 1.
        undo = [f"sudo sysctl {setting.partition('=')[0]}={int(setting.endswith('=0'))}" for setting in settings]
        _show_commands(_WARNING, [*undo, f"sudo rm {refusals.SYSCTL_FILE}"])


def _show_commands(heading: str, commands: Sequence[str]) -> None:
    parts = [textwrap.wrap(command, _COMMAND_WIDTH, break_on_hyphens=False) for command in commands]
    print(heading, *map(" \\\n        ".join, parts), sep="\n    ", end="\n\n", file=sys.stderr)
