"""Runs a module of raftmon in its own process and sandbox. This file has both sides of the pipe.

``WorkerProcess`` sends the orders. The other side is a module that ends with ``raise SystemExit(worker(play))``. Each
order is a line of JSON on its standard input. The response is a line ``done`` with the result, or ``failed`` with a
message and an exit status. Before that, the module can report its progress with ``tell``.

If each order needs a new sandbox, ``worker_for_each`` forks a process that has already imported all modules, because
imports are a third of the cost of a short run. ``kept`` reuses such a process.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import threading
import traceback
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path
from typing import Any

import orjson

from raftmon.setup.errors import EXIT_INTERNAL, EXIT_USAGE, RaftmonError
from raftmon.setup.plugins.user_code import place_in_user_code, with_place
from raftmon.setup.process import sandbox
from raftmon.setup.process.python_child import end_with_parent, fork, how_it_ended, module_command

_TAIL = 2000


class TookTooLong(RaftmonError):
    """An order exceeded its time limit, and the process was killed."""


def _deaf_to_ctrl_c() -> None:
    end_with_parent()
    signal.signal(signal.SIGINT, signal.SIG_IGN)


class WorkerProcess(contextlib.AbstractContextManager["WorkerProcess"]):
    """The process of ``module``, which executes one order after another. ``log`` gets its standard error.

    At the end of the ``with`` block, the process and everything in its sandbox are killed. ``serves`` is whether it can
    take another order. An order that fails or takes too long ends the process. If ``hears_ctrl_c`` is false, the
    process ignores Ctrl-C from its start on.
    """

    def __init__(self, module: str, log: Path | None = None, *, hears_ctrl_c: bool = True) -> None:
        self.serves = True  # whether it can take another order
        self._log_hint = "" if log is None else f" (see {log})"
        self._cleanup = contextlib.ExitStack()
        errors = tempfile.TemporaryFile() if log is None else log.open("w+b")  # noqa: SIM115
        self._errors = self._cleanup.enter_context(errors)
        self._process = self._cleanup.enter_context(
            subprocess.Popen(
                module_command(module),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                preexec_fn=end_with_parent if hears_ctrl_c else _deaf_to_ctrl_c,
                env={**os.environ, "OPENBLAS_NUM_THREADS": "1"},  # a process with threads cannot fork into a sandbox
            )
        )

    def ask(
        self, order: Any, timeout_s: float | None = None, say: Callable[[str], None] = lambda _text: None
    ) -> dict[str, Any]:
        """Return the result of an order. Raises TookTooLong, or RaftmonError if the other side failed or ended."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self.serves = False  # until the order has succeeded
        timed_out = threading.Event()

        def end() -> None:
            timed_out.set()
            self.kill()

        timer = threading.Timer(timeout_s or 0.0, end)
        if timeout_s is not None:
            timer.start()

        try:
            with contextlib.suppress(BrokenPipeError):  # it has ended, and the reason is reported below
                self._process.stdin.write(orjson.dumps(order) + b"\n")
                self._process.stdin.flush()
            for line in self._process.stdout:
                try:
                    report = orjson.loads(line)
                    event = report["raftmon"]
                    value = report["value"]
                except (orjson.JSONDecodeError, TypeError, KeyError):
                    continue  # the output of adapters and libraries
                if event == "done":
                    self.serves = True
                    return dict(value)
                if event == "failed":
                    error = RaftmonError(f"{value['text']}{self._log_hint}")
                    error.exit_status = value["status"]
                    raise error
                say(value)
        finally:
            timer.cancel()

        # The output has ended without a result, so the process is gone.
        if timed_out.is_set():
            raise TookTooLong(f"it did not end within {timeout_s:g} s")
        silent = f"it {how_it_ended(self._process.wait())}, without any output"
        self._errors.seek(0)
        last = self._errors.read().decode(errors="replace").strip()[-_TAIL:]
        raise RaftmonError(f"{last or silent}{self._log_hint}")

    def forget(self) -> None:
        """Discard the standard error that the process has written so far."""
        self._errors.seek(0)  # this also moves the process's own offset in the file
        self._errors.truncate()

    def __exit__(self, *_: object) -> None:
        self.close()

    def kill(self) -> None:
        """Kill the process. Any thread may call this. A thread that waits for a response gets a RaftmonError."""
        self._process.kill()

    def close(self) -> None:
        """Kill the process if it still runs, and close its files."""
        self._process.kill()
        with contextlib.suppress(BrokenPipeError):  # an order that it did not read any more
            self._cleanup.close()


_idle: defaultdict[str, list[WorkerProcess]] = defaultdict(list)


@cache
def _get_starter() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(1)


# A forked process, such as the sandbox of a test, has neither its parent's thread nor its workers.
os.register_at_fork(after_in_child=_get_starter.cache_clear)
os.register_at_fork(after_in_child=_idle.clear)


def start_process(module: str, log: Path | None = None, *, hears_ctrl_c: bool = True) -> WorkerProcess:
    """Start a module from a thread that stays, because the process ends with the thread that started it."""
    return _get_starter().submit(WorkerProcess, module, log, hears_ctrl_c=hears_ctrl_c).result()


@contextlib.contextmanager
def kept(module: str) -> Iterator[WorkerProcess]:
    """Yield the process of a module that ends with ``worker_for_each``: an idle one, or a new one."""
    try:
        process = _idle[module].pop()  # without a check first: another thread may take the last one
    except IndexError:
        process = start_process(module)
    try:
        yield process
    finally:
        if process.serves:
            process.forget()
            _idle[module].append(process)
        else:
            process.close()


@atexit.register
def _end_idle() -> None:
    for processes in _idle.values():
        while processes:
            processes.pop().close()


def tell(value: Any, event: str = "say") -> None:
    """Send a report from the worker to the other side, by default a progress message."""
    sys.stdout.buffer.write(orjson.dumps({"raftmon": event, "value": value}, default=str) + b"\n")
    sys.stdout.buffer.flush()


def worker(play: Callable[[Iterator[Any]], Iterable[dict[str, Any]]]) -> int:
    """Enter a sandbox, and report each result that ``play`` yields for the orders. Return the exit status."""
    try:
        sandbox.enter()  # before anything is read, because it may restart this process
        for result in play(map(orjson.loads, sys.stdin.buffer)):
            tell(result, "done")
    except RaftmonError as error:
        status = error.exit_status
        text = str(error)
    except Exception as error:
        is_in_user_code = place_in_user_code(error) is not None
        status = EXIT_USAGE if is_in_user_code else EXIT_INTERNAL
        text = with_place(error)
    else:
        return 0
    tell({"text": text, "status": status}, "failed")
    return status


def worker_for_each(play: Callable[[Any], dict[str, Any]]) -> int:
    """Execute each order in its own sandbox, in a process forked from this one. Return the exit status."""

    def play_only(order: Any, _further_orders: Iterator[Any]) -> list[dict[str, Any]]:
        return [play(order)]

    for order in map(orjson.loads, sys.stdin.buffer):
        child = fork()
        if child == 0:
            end_with_parent(signal.SIGKILL)
            status = EXIT_INTERNAL
            try:
                status = worker(partial(play_only, order))
            except BaseException:
                traceback.print_exc()
            os._exit(status)  # no code of the parent may run in this process afterwards
        _, status = os.waitpid(child, 0)
        if status:
            return os.waitstatus_to_exitcode(status)
    return 0
