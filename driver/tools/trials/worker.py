"""The interface of the workers in a ``WorkerPool``."""

from __future__ import annotations

import abc
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Generic, TypeVar

from raftmon.setup.errors import RaftmonError

Request = TypeVar("Request")
Response = TypeVar("Response")
Say = Callable[[str], None]


def say_nothing(_text: str) -> None:
    """Discard a progress message."""


class WorkerLost(RaftmonError):
    """The Dask worker that executed a request is gone."""


@dataclass(frozen=True, slots=True)
class WorkerSite:
    """Where a worker runs.

    ``number`` is its place in the pool, and ``generation`` counts the workers in that place. Both begin with 1. Local
    workers share ``folder``. A ``remote`` worker runs on Dask, and has its own folder, which is removed with it.
    """

    folder: Path
    number: int = 1
    generation: int = 1
    remote: bool = False


class Worker(abc.ABC, Generic[Request, Response]):
    """Executes one request at a time. Once ``reusable`` is false, the pool replaces the worker."""

    reusable = True

    @abc.abstractmethod
    def execute(self, request: Request, say: Say) -> Response:
        """Return the response to a request. ``say`` takes progress messages."""

    def kill(self) -> None:
        """Make a running ``execute`` end soon. Another thread or a signal handler calls this."""

    def close(self) -> None:
        """Release the worker's processes and files."""
