"""Runs one command of raftmon on a seeded server, and decides whether the command caught the bug."""

from __future__ import annotations

import enum
import os
import re
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from raftmon.setup.errors import EXIT_INVALID, EXIT_VALID
from raftmon.setup.util.temporary_folder import temporary_folder
from tests.mutants.bugs import SeededBug

DIRECTED = "raft"
COMMANDS = {
    DIRECTED: ("test", "raft", "--verbose"),
    "run": ("run", "--rate", "50", "--duration", "10", "--seed", "1"),
    **{script: ("test", script, "--exitfirst") for script in ("sanity", "multi-client", "restart", "partition")},
}

_PASSIVE_RULE = re.compile(r"Raft (?:property|invariant) (\w+) (?:\(|violated)")
_EVIDENCE = re.compile(r"^#\d+ \w+->\w+ Msg", re.MULTILINE)
"""A message that a directed test quotes. A failure has one only if the test itself saw its rule broken."""


class Detection(enum.StrEnum):
    """What a command made of a server."""

    NAMED = "named"
    CAUGHT = "caught"
    PASSED = "passed"
    NOT_REACHED = "not reached"
    UNDECIDED = "no verdict"


@dataclass(frozen=True)
class Trial:
    """The result of a command. ``bug`` is empty for the control. ``reached`` includes the bugs that were off."""

    command: str
    bug: str
    detection: Detection
    reached: Sequence[str] = ()
    seconds: float = 0.0
    output: str = ""


def classify(bug: SeededBug | None, status: int, reached: Sequence[str], output: str, failures: str) -> Detection:
    """Return what a command detected, from its exit status, its output and the failures in its JUnit file."""
    if status not in (EXIT_VALID, EXIT_INVALID):
        return Detection.UNDECIDED
    if bug is not None and bug.name not in reached:
        # A failure to which the bug did not contribute is no detection.
        return Detection.NOT_REACHED if status == EXIT_VALID else Detection.UNDECIDED
    if status == EXIT_VALID:
        return Detection.PASSED
    if bug is not None and (_EVIDENCE.search(failures) or set(_PASSIVE_RULE.findall(output)) & set(bug.rules)):
        return Detection.NAMED
    return Detection.CAUGHT


def run_trial(command: str, bug: SeededBug | None, options: Sequence[str], timeout_s: float | None = None) -> Trial:
    """Run a command with a bug switched on, or with none. Of ``test raft``, a bug gets only the test of its statement.

    ``options`` select the seeded server. Raises subprocess.TimeoutExpired.
    """
    name = bug.name if bug else ""
    with temporary_folder("raftmon-mutant-") as folder:
        marks = folder / "reached"
        marks.mkdir()
        junit = folder / "junit.xml"
        argv = [sys.executable, "-m", "raftmon", *COMMANDS[command], *options, "--store", str(folder / "store")]
        if command == DIRECTED and bug is not None:
            argv += ["-k", f"test_{bug.test}", "--junit", str(junit)]

        began_s = time.monotonic()
        process = subprocess.run(
            argv,
            env={**os.environ, "SEEDED_BUGS": name, "SEEDED_REACHED": str(marks)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout_s,
            check=False,
            # Linux shares the CPU among process sessions, and each node has one. Drivers that share one would starve.
            start_new_session=True,
        )
        reached = sorted(path.name for path in marks.iterdir())
        detection = classify(bug, process.returncode, reached, process.stdout, _read_failures(junit))
        return Trial(command, name, detection, reached, round(time.monotonic() - began_s, 1), process.stdout)


def _read_failures(junit: Path) -> str:
    if not junit.exists():
        return ""
    return "\n".join(failure.text or "" for failure in ElementTree.parse(junit).iter("failure"))
