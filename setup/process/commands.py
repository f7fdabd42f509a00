"""Runs external commands of builds and downloads. They print nothing unless they fail."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import IO

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.python_child import end_with_parent

_LONGEST_S = 1800.0
FULL_BYTES = 1 << 20
"""A disk with less than this free is full."""
SAY_S = 15.0
"""Seconds between two progress messages of a long step."""


def locate_system_command(name: str) -> str | None:
    """Return the path of a command such as iptables. The PATH of an unprivileged user may lack its folder."""
    return shutil.which(name, path=os.pathsep.join([os.environ.get("PATH", ""), "/usr/sbin", "/sbin"]))


def step(
    command: Sequence[str | Path],
    what: str,
    folder: Path | None = None,
    environment: Mapping[str, str] | None = None,
    longest_s: float = _LONGEST_S,
) -> str:
    """Run a command, and return its standard output. Raises RaftmonError ("cannot WHAT: …") if it fails."""
    process = try_command(command, what, folder, environment, longest_s)
    if process.returncode != 0:
        raise RaftmonError(f"cannot {what}: {last_words(process)}")
    return process.stdout


def try_command(
    command: Sequence[str | Path],
    what: str,
    folder: Path | None = None,
    environment: Mapping[str, str] | None = None,
    longest_s: float = _LONGEST_S,
) -> subprocess.CompletedProcess[str]:
    """Run a command and return it, even if it failed. Raises RaftmonError if it cannot start or takes too long."""
    try:
        return subprocess.run(
            command,
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=longest_s,
            stdin=subprocess.DEVNULL,
            check=False,
            preexec_fn=end_with_parent,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RaftmonError(f"cannot {what}: {error}") from error


def run_with_progress(
    command: Sequence[str | Path],
    what: str,
    folder: Path,
    environment: Mapping[str, str],
    say: Callable[[int, float], None],
) -> None:
    """Run a command that prints one line on stderr per completed part.

    ``say(lines, seconds)`` is called every ``SAY_S`` seconds. Raises RaftmonError as ``step``, and as soon as the disk
    of ``folder`` is full, because a compiler would continue for minutes.
    """
    try:
        with (
            tempfile.TemporaryFile("a+", errors="replace") as stderr_file,
            subprocess.Popen(
                command,
                cwd=folder,
                env=dict(environment),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=stderr_file,
                preexec_fn=end_with_parent,
            ) as process,
        ):
            try:
                _watch_progress(process, stderr_file, what, folder, say)
            except BaseException:  # a signal, too: else its compilers would write on into folders that are removed
                _kill_all(process.pid)
                raise
            stderr_file.seek(0)
            result = subprocess.CompletedProcess(command, process.returncode, "", stderr_file.read())
    except OSError as error:
        raise RaftmonError(f"cannot {what}: {error}") from error
    if result.returncode != 0:
        raise RaftmonError(f"cannot {what}: {last_words(result)}")


def _watch_progress(
    process: subprocess.Popen[bytes], output: IO[str], what: str, folder: Path, say: Callable[[int, float], None]
) -> None:
    """Wait for a process, and periodically report its number of output lines and the elapsed seconds.

    Raises RaftmonError if it takes too long, or if the disk of ``folder`` is full.
    """
    began_s = time.monotonic()
    while process.poll() is None:
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(SAY_S)
            return

        took_s = time.monotonic() - began_s
        if took_s > _LONGEST_S:
            raise RaftmonError(f"cannot {what}: it took longer than {_LONGEST_S:g} s")
        if shutil.disk_usage(folder).free < FULL_BYTES:
            raise RaftmonError(
                f"cannot {what}: the disk of the cache is full: make room, or set RAFTMON_CACHE to a "
                "folder on another disk"
            )
        output.seek(0)
        say(sum(1 for _ in output), took_s)


def _kill_all(pid: int) -> None:
    """Kill a process, and what it started: ``go build`` leaves its compilers running."""
    import psutil  # the installer fetches the default server while the Python packages are still missing

    with contextlib.suppress(psutil.NoSuchProcess):
        process = psutil.Process(pid)
        for member in (*process.children(recursive=True), process):
            with contextlib.suppress(psutil.NoSuchProcess):
                member.kill()


def last_words(done: subprocess.CompletedProcess[str]) -> str:
    """Return the last three lines of a command's output without pip's warnings, or else its exit status."""
    lines = [line.strip() for line in (done.stdout + done.stderr).splitlines()]
    text = " ".join([line for line in lines if line and not line.startswith("WARNING")][-3:])
    return text[-600:] or f"{Path(done.args[0]).name} ended with {done.returncode}"
