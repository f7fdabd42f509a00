"""Runs functions of raftmon in another process, inside a sandbox. This file has both sides of the connection.

A cluster needs its own namespaces, and only a process with a single thread can create them. A command that runs
several clusters has threads, so it cannot simply fork. Instead it starts a new interpreter, and exchanges pickled
records with it over a socket, which is that process's standard input. Its standard output would not do, because
adapters and libraries print to it.

Normally the process enters one sandbox, and keeps its cluster from one request to the next. If each request needs a
new sandbox, the process stays outside and forks (``call_in_new_sandboxes``), because imports are a third of the cost
of a short run.
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.tools.trials.worker import Request, Response, Say, Worker, say_nothing
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_USAGE, RaftmonError
from raftmon.setup.plugins.user_code import place_in_user_code, with_place
from raftmon.setup.process import sandbox
from raftmon.setup.process.forked_call import ForkedCall, NoResult
from raftmon.setup.process.python_child import end_with_parent, how_it_ended, module_command

_MODULE = "raftmon.driver.tools.trials.sandbox_worker"
_STAY_OUTSIDE = "--stay-outside"
_MAX_OUTPUT_CHARS = 2000


class TookTooLong(RaftmonError):
    """A request exceeded its time limit, and the process was killed."""


class _Progress(NamedTuple):
    text: str


class _Failure(NamedTuple):
    text: str
    exit_status: int


class SandboxWorker(Worker[Request, Response]):
    """Runs ``serve`` in a sandbox. It is a generator function that can be pickled, and yields one response per request.

    ``log`` gets the output of the process. ``timeout_s`` is the time limit of a request. A request that fails or takes
    too long ends the process. ``serve`` can send progress messages with ``tell``. If the process ``stays_outside``,
    ``serve`` must create the sandboxes.
    """

    def __init__(
        self,
        serve: Callable[[Iterator[Request]], Iterable[Response]],
        log: Path | None = None,
        timeout_s: float | None = None,
        *,
        stays_outside: bool = False,
    ) -> None:
        self.timeout_s = timeout_s
        self._log_hint = "" if log is None else f" (see {log})"
        self._output = tempfile.TemporaryFile() if log is None else log.open("w+b")  # noqa: SIM115
        self._unsent_setup = [sys.path, serve]

        own_end, other_end = socket.socketpair()
        self._connection = Connection(own_end.detach())
        with other_end:
            # The process ends with the thread that starts it, so that must be a thread that stays.
            starting = _get_starter().submit(
                subprocess.Popen,
                module_command(_MODULE, *([_STAY_OUTSIDE] if stays_outside else [])),
                stdin=other_end.fileno(),
                stdout=self._output,
                stderr=self._output,
                start_new_session=True,  # the terminal's Ctrl-C is for the command, which then kills its workers
                preexec_fn=partial(end_with_parent, signal.SIGKILL),
                env={**os.environ, "OPENBLAS_NUM_THREADS": "1"},  # a process with threads cannot fork into a sandbox
            )
            self._process = starting.result()

    def execute(self, request: Request, say: Say = say_nothing) -> Response:
        """Return the response. Raises TookTooLong, or RaftmonError if the process failed or ended."""
        began_s = time.monotonic()
        with contextlib.suppress(ConnectionError):  # the process has ended, and ``_receive`` reports why
            while self._unsent_setup:
                self._connection.send(self._unsent_setup.pop(0))
            self._connection.send(request)

        reply = self._receive(began_s)
        while isinstance(reply, _Progress):
            say(reply.text)
            reply = self._receive(began_s)
        if isinstance(reply, _Failure):
            error = RaftmonError(f"{reply.text}{self._log_hint}")
            error.exit_status = reply.exit_status
            raise error

        response: Response = reply
        return response

    def kill(self) -> None:
        """Kill the process and everything in its sandbox."""
        self._process.kill()

    def close(self) -> None:
        """Kill the process, and close its files."""
        self._process.kill()
        self._process.wait()
        self._connection.close()
        self._output.close()

    def _receive(self, began_s: float) -> Any:
        left_s = None if self.timeout_s is None else began_s + self.timeout_s - time.monotonic()
        if not self._connection.poll(left_s):
            self.kill()
            raise TookTooLong(f"it did not end within {self.timeout_s:g} s")
        with contextlib.suppress(EOFError, OSError):  # the process has ended, perhaps in the middle of a record
            return self._connection.recv()

        without_output = f"it {how_it_ended(self._process.wait())}, without any output"
        self._output.seek(0)
        last_output = self._output.read().decode(errors="replace").strip()[-_MAX_OUTPUT_CHARS:]
        raise RaftmonError(f"{last_output or without_output}{self._log_hint}")


@cache
def _get_starter() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(1)


os.register_at_fork(after_in_child=_get_starter.cache_clear)  # a fork lacks its parent's threads


# The rest of this file runs in the worker's process.
_sending = threading.Lock()


@cache
def _connect_to_command() -> Connection:
    """Return the connection on standard input, and keep the programs that this process starts from reading it."""
    connection = Connection(os.dup(0))
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    return connection


def _send(record: object) -> None:
    with _sending:
        _connect_to_command().send(record)


def tell(text: str) -> None:
    """Send a progress message from ``serve`` to the ``say`` of the current request."""
    _send(_Progress(text))


def _receive_requests() -> Iterator[Any]:
    with contextlib.suppress(EOFError):
        while True:
            yield _connect_to_command().recv()


def _describe_failure(error: Exception) -> _Failure:
    if isinstance(error, RaftmonError):
        return _Failure(str(error), error.exit_status)
    return _Failure(with_place(error), EXIT_INTERNAL if place_in_user_code(error) is None else EXIT_USAGE)


class SandboxCall(NamedTuple):
    """A ``function`` for a new sandbox. ``preload`` is called before the fork, so later forks share its imports."""

    function: Callable[[], Any]
    preload: Callable[[], object] | None = None


def call_in_new_sandboxes(calls: Iterator[SandboxCall]) -> Iterator[Any]:
    """Yield the result of each function, which is called in a fork with its own sandbox."""
    for function, preload in calls:
        if preload is not None:
            preload()
        with ForkedCall(partial(_call_in_sandbox, function)) as call:
            try:
                result = call.wait()
            except NoResult as ended:
                raise SystemExit(ended.shell_status) from None  # the command then reports the last output
        yield result


def _call_in_sandbox(function: Callable[[], Any]) -> Any:
    try:
        sandbox.enter()
        return function()
    except Exception as error:
        return _describe_failure(error)


def serve_command() -> int:
    """Load ``serve``, and send its response to each request. Return the exit status of the process."""
    try:
        if _STAY_OUTSIDE not in sys.argv:
            sandbox.enter()  # before anything is read, because it may restart this process
        requests = _receive_requests()
        # ``serve`` may be in a module that only the command finds. Its folders come last, so that they hide no module.
        sys.path += [folder for folder in next(requests) if folder not in sys.path]
        serve = next(requests)
        for response in serve(requests):
            _send(response)
    except Exception as error:
        failure = _describe_failure(error)
        _send(failure)
        return failure.exit_status
    return 0


if __name__ == "__main__":
    # Pickles name their classes by the module, which must not be ``__main__``.
    from raftmon.driver.tools.trials import sandbox_worker

    raise SystemExit(sandbox_worker.serve_command())
