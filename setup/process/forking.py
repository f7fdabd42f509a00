"""Starts a program of raftmon as a fork of this process, which spares it an interpreter's start and its imports.

A program is a module, or a package's ``__main__``, with ``main(arguments) -> status``. It is forked only after
``preload``, and only while this process has a single thread, because a lock of another thread would stay locked in the
fork. Otherwise it runs in a new interpreter. Both ways give the same parent, namespaces, descriptors and signal
handlers.

A fork shares the state of all imported modules, and ends without Python's finalization. So do not preload a program
that will run a user's code, or in a process that runs it.
"""

from __future__ import annotations

import contextlib
import faulthandler
import gc
import logging
import os
import signal
import subprocess
import sys
import threading
import warnings
from collections.abc import Callable, Collection, Sequence
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

from raftmon.setup.process.python_child import module_command
from raftmon.setup.redaction import format_traceback

_ARGUMENT_ADDRESSES = slice(45, 47)  # arg_start and arg_end, among the fields after the name (proc_pid_stat(5))
_LOADED_LIBRARIES = os.environ.get("LD_PRELOAD")
_main_by_program: dict[str, Callable[[list[str]], int]] = {}


def preload(program: str) -> None:
    """Import a program, and let this process and its forks start it by forking."""
    module = import_module(program)
    if hasattr(module, "__path__"):
        module = import_module(f"{program}.__main__")
    _main_by_program[program] = module.main


def can_fork(program: str) -> bool:
    """Whether ``start_program`` would fork a program now."""
    has_libraries = os.environ.get("LD_PRELOAD") == _LOADED_LIBRARIES  # a fork loads no others
    return program in _main_by_program and has_libraries and _has_single_thread()


def start_program(
    program: str,
    arguments: Sequence[str],
    *,
    pass_fds: Collection[int] = (),
    popen: Callable[..., subprocess.Popen[bytes]] | None = None,
    **options: Any,
) -> subprocess.Popen[bytes]:
    """Start ``python -m program``. ``options`` are Popen's streams, ``preexec_fn`` and ``start_new_session``.

    ``popen`` takes the place of Popen, to start the program on a host of the cluster.
    """
    if can_fork(program):
        sys.stdout.flush()  # or the fork would write the buffered text again
        # Popen forks and connects the streams. The function never returns, so the command is not executed.
        options["preexec_fn"] = partial(_run_in_fork, program, arguments, pass_fds, options.get("preexec_fn"))
    return (popen or subprocess.Popen)(module_command(program, *arguments), pass_fds=pass_fds, **options)


def _has_single_thread() -> bool:
    try:
        return len(os.listdir("/proc/self/task")) == 1  # unlike the module threading, this knows C's threads too
    except OSError:
        return False


def _run_in_fork(
    program: str, arguments: Sequence[str], pass_fds: Collection[int], prepare: Callable[[], object] | None
) -> NoReturn:
    status = 1
    try:
        gc.freeze()  # the parent's garbage would close descriptors whose numbers are in use again
        gc.enable()
        _reset_output()
        _reset_signals()
        if prepare is not None:
            prepare()
        _set_command_line(module_command(program, *arguments))
        _close_descriptors(keep={0, 1, 2, *pass_fds})  # Popen returns in the parent when its pipe is closed here
        status = _main_by_program[program](list(arguments))
    except BaseException:
        print(format_traceback(), end="", file=sys.stderr)
    finally:
        try:
            sys.stderr.flush()
            sys.stdout.flush()
        finally:
            os._exit(status)


def _reset_output() -> None:
    """Send output, logs, warnings and uncaught errors to the standard streams. pytest diverts all of them."""
    sys.stdin = os.fdopen(0, closefd=False)
    sys.stdout = os.fdopen(1, "w", closefd=False)
    sys.stderr = os.fdopen(2, "w", buffering=1, errors="backslashreplace", closefd=False)
    sys.unraisablehook = sys.__unraisablehook__
    threading.excepthook = threading.__excepthook__
    logging.root.handlers.clear()
    warnings.showwarning = _print_warning  # type: ignore[assignment]


def _print_warning(message: Warning | str, category: type[Warning], file: str, line: int, *_: object) -> None:
    sys.stderr.write(warnings.formatwarning(message, category, file, line))


def _reset_signals() -> None:
    """Install the handlers of a new interpreter. Ignored signals stay ignored, as with execve(2)."""
    faulthandler.disable()
    signal.set_wakeup_fd(-1)
    for number in set(signal.Signals) - {signal.SIGKILL, signal.SIGSTOP}:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_IGN)


def _set_command_line(command: Sequence[str]) -> None:
    """Let ``ps`` show ``command``, cut to the length of the parent's command line."""
    with contextlib.suppress(OSError, ValueError), open("/proc/self/mem", "r+b", buffering=0) as memory:
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[_ARGUMENT_ADDRESSES])
        if (size := end - start) > 0:
            memory.seek(start)
            memory.write(os.fsencode("\0".join(command))[: size - 1].ljust(size, b"\0"))


def _close_descriptors(keep: set[int]) -> None:
    for descriptor in set(map(int, os.listdir("/proc/self/fd"))) - keep:
        with contextlib.suppress(OSError):  # the listing's own descriptor
            os.close(descriptor)
