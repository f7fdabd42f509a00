"""Three ways to execute a command of raftmon that reads a run."""

from __future__ import annotations

import contextlib
import io
import multiprocessing
import os
import subprocess
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor

from raftmon.driver.cli import main
from raftmon.driver.cli.commands import command_module
from tests.tools.soak_verdicts.outputs import COMMANDS, Printed

PATIENCE_S = 600.0  # on a busy machine a cluster takes long to start
ENVIRONMENT = {"TZ": "UTC", "NO_COLOR": "1"}  # the servers' logs have local times
_LATE = ("raftmon.driver.run.finish",)  # it has the checkers and the diagnosis, which commands import on demand


def call_here(*arguments: str) -> Printed:
    """Execute a command in this process."""
    with contextlib.redirect_stdout(io.StringIO()) as text, contextlib.redirect_stderr(io.StringIO()) as errors:
        status = main(arguments)
    return Printed(status, text.getvalue(), errors.getvalue())


def call_in_fork(*arguments: str) -> Printed:
    """Execute a command in a new process that has its modules already. They take longer than the command itself."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__, *(command_module(command.split()[0]) for command in COMMANDS), *_LATE])
    with ProcessPoolExecutor(1, context, initializer=os.setsid) as pool:
        return pool.submit(call_here, *arguments).result()


def call_program(raftmon: Sequence[str], *arguments: str) -> Printed:
    """Execute a command with the executable of any checkout."""
    ended = subprocess.run(
        [*raftmon, *arguments],
        capture_output=True,
        text=True,
        env=os.environ | ENVIRONMENT,
        timeout=PATIENCE_S,
        check=False,
        start_new_session=True,  # Linux shares the CPU by session, and the busy loops are in this one
    )
    return Printed(ended.returncode, ended.stdout, ended.stderr)
