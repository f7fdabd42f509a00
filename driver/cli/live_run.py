"""Executes a run in the command's own process, with its progress on the terminal."""

from __future__ import annotations

import contextlib
import io
import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raftmon.adapters.hooks import nodes_needed
from raftmon.adapters.registry import system
from raftmon.driver.cli.console import NeutralConsole
from raftmon.driver.cli.output import NonBlockingOutput
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.interruption import end_as_by_ctrl_c
from raftmon.driver.run.plan import make_plan, provide
from raftmon.driver.storage.run_folder import RunFolder, check_store, enter_sandbox
from raftmon.driver.wrapping import terminal_columns
from raftmon.setup.process.limits import check_processes, process_limit
from raftmon.setup.process.python_child import module_command
from raftmon.setup.process.sandbox import inside

if TYPE_CHECKING:
    from raftmon.driver.run.plan import RunPlan
    from raftmon.driver.run.run import Run
    from raftmon.driver.run.runner import Drive
    from raftmon.driver.storage.results import Results
LOG_WIDTH = 120
"""Columns of the output where it goes to a file or a pipe."""
_DRIVER_THREADS = 4
_SANDBOX_THREADS = 8  # two of the sandbox itself, six of the monitor and the recorder


def carry_out(
    config: RunConfig,
    store: Path,
    drive: Drive | None = None,
    *,
    quiet: bool = False,
    serve: bool = False,
    in_memory: bool = False,
) -> tuple[RunFolder, Results, NeutralConsole]:
    """Check the configuration, enter the sandbox, execute the run, and show its progress.

    Returns the run's folder, its results, and the console, which is standard error if ``quiet``. ``drive`` and
    ``in_memory`` are passed to ``execute``. With ``serve``, a browser can show the run while it lasts.
    """
    check_store(store)
    adapter = system(config.system, config.adapter_options())
    plan = make_plan(config, adapter)  # refuses an invalid configuration before anything starts
    provide(plan)

    # Entering the sandbox may start the command again. This part runs only once, outside.
    if not inside():
        threads = _DRIVER_THREADS + config.client_hosts + config.clients
        if nodes_needed(adapter):
            threads += _SANDBOX_THREADS + config.nodes
        check_processes(threads, process_limit())

        if serve:
            _serve_live(store)
    if nodes_needed(adapter):
        enter_sandbox()

    # What only the command inside needs is imported there: the outer process waits, and a refused run needs none of it.
    from raftmon.driver.cli.run_heading import describe_plan
    from raftmon.driver.run.runner import execute
    from raftmon.driver.run.screen import RunScreen

    end_as_by_ctrl_c()
    # The output of `raftmon run | tail` ends up on the terminal that standard error is connected to.
    width = None if sys.stdout.isatty() else terminal_columns(sys.stderr) or terminal_columns(sys.stdin) or LOG_WIDTH
    console = NeutralConsole(stderr=quiet, highlight=False, width=width)
    screen = RunScreen(console)
    screen.announce(describe_plan(plan, is_interactive=drive is not None and not config.programs))
    with contextlib.ExitStack() as stack:
        # Faults print their steps, and must not wait for a reader. Output that is captured in memory has none.
        with contextlib.suppress(io.UnsupportedOperation):
            output: Any = stack.enter_context(contextlib.closing(NonBlockingOutput(console.file)))
            screen = RunScreen(NeutralConsole(file=output, highlight=False, width=width))
        stack.callback(screen.close)
        folder, results = execute(config, store, screen, drive, in_memory=in_memory)
    return folder, results, console


def drive_by_shell(run: Run, _plan: RunPlan) -> None:
    """Open a Python prompt with the live cluster. This is a ``drive`` for ``carry_out``."""
    from raftmon.driver.run.runner import prompting
    from raftmon.driver.testing.shell import open_shell

    with prompting(run):
        open_shell(run)


def _serve_live(store: Path) -> None:
    """Start ``raftmon serve`` outside of the sandbox; it ends soon after this process, whose pid the run keeps."""
    store.mkdir(parents=True, exist_ok=True)
    command = module_command("raftmon.driver.cli", "serve", "--store", str(store), "--while-pid", str(os.getpid()))
    reader, writer = os.pipe()
    subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=writer, start_new_session=True)
    os.close(writer)

    # If the server printed the address itself, it would land in the middle of the line of progress.
    with open(reader) as output:
        if address := output.readline().strip():
            print(f"Open the live page in a browser:\n{address}", file=sys.stderr, flush=True)
