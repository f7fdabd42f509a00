"""A worker in its own process and sandbox, which exchanges pickled records. This file has both sides of the pipe."""

from __future__ import annotations

import base64
import pickle
import signal
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from raftmon.driver.trials.worker import Request, Response, Say, Worker, say_nothing
from raftmon.driver.trials.worker_process import start_process, worker


class SandboxWorker(Worker[Request, Response]):
    """Runs ``serve`` in a sandbox. It is a generator function that can be pickled, and yields one response per request.

    ``log`` gets the standard error of the process. ``timeout_s`` is the time limit of a request. The process ignores
    Ctrl-C. It can send progress messages with ``worker_process.tell``.
    """

    def __init__(
        self,
        serve: Callable[[Iterator[Request]], Iterable[Response]],
        log: Path | None = None,
        timeout_s: float | None = None,
    ) -> None:
        self._unsent_setup: dict[str, Any] | None = {"module_path": sys.path, "serve": _encode(serve)}
        self._timeout_s = timeout_s
        self._process = start_process(__name__, log, hears_ctrl_c=False)

    def execute(self, request: Request, say: Say = say_nothing) -> Response:
        """Return the response. Raises TookTooLong, or RaftmonError if the process failed or ended."""
        if self._unsent_setup is not None:
            self._process.ask(self._unsent_setup, self._timeout_s)
            self._unsent_setup = None

        reply = self._process.ask(_encode(request), self._timeout_s, say)
        response: Response = _decode(reply["response"])
        return response

    def kill(self) -> None:
        """Kill the process and everything in its sandbox."""
        self._process.kill()

    def close(self) -> None:
        """Kill the process, and close its files."""
        self._process.close()


def _encode(record: object) -> str:
    """Return a record as text. The pipe carries lines, because adapters and libraries also print to it."""
    return base64.b64encode(pickle.dumps(record)).decode()


def _decode(text: str) -> Any:
    return pickle.loads(base64.b64decode(text))


def _serve_messages(messages: Iterator[Any]) -> Iterator[dict[str, Any]]:
    """In the sandbox, load ``serve`` from the first message, and pass the other messages to it."""
    setup = next(messages)
    # ``serve`` may be in a module that only the parent finds. Its folders come last, so that they hide no module.
    sys.path += [folder for folder in setup["module_path"] if folder not in sys.path]
    serve = _decode(setup["serve"])
    yield {}  # acknowledges the first message

    for response in serve(map(_decode, messages)):
        yield {"response": _encode(response)}


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent process handles Ctrl-C
    raise SystemExit(worker(_serve_messages))
