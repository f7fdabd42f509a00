"""Runs the programs of an installed raftmon as a user would, and measures what they cost."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple


class Cost(NamedTuple):
    """What a command took, with its children. ``memory_mb`` is the peak of its largest process."""

    seconds: float
    cpu_s: float
    memory_mb: float

    def __str__(self) -> str:
        return f"{self.seconds:.2f} s, {self.cpu_s:.2f} CPU s, {self.memory_mb:.0f} MB"


@dataclass(frozen=True)
class Installation:
    """``programs`` is the ``bin`` of a virtual environment. They run in ``folder``, with further ``variables``."""

    programs: Path
    folder: Path
    variables: Mapping[str, str] = field(default_factory=dict)

    def start(self, program: str, *arguments: object, output: object) -> subprocess.Popen[bytes]:
        """Start a program whose output and errors go to ``output``."""
        environment = {**os.environ, **self.variables}
        for name in ("PYTHONDONTWRITEBYTECODE", "PYTHONUNBUFFERED"):  # users do not set them
            environment.pop(name, None)
        command = [str(self.programs / program), *map(str, arguments)]
        return subprocess.Popen(command, cwd=self.folder, env=environment, stdout=output, stderr=output)

    def call(self, program: str, *arguments: object) -> Cost:
        """Run a program. End the benchmark if it fails."""
        log = self.folder / "output.log"
        with log.open("wb") as output:
            began_s = time.monotonic()
            process = self.start(program, *arguments, output=output)
            _, status, usage = os.wait4(process.pid, 0)
            seconds = time.monotonic() - began_s
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            raise SystemExit(f"{process.args} ended with {process.returncode}:\n{log.read_text()[-3000:]}")
        return Cost(seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)

    def evaluate(self, code: str) -> str:
        """Return what Python code prints."""
        self.call("python", "-P", "-c", code)
        return (self.folder / "output.log").read_text().strip()
