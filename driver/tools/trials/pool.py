"""A pool of persistent workers, on this machine or on Dask's workers.

A worker keeps what is expensive to start, such as a cluster, from one request to the next. Requests and responses are
any values that can be pickled.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, Self

from raftmon.driver.tools.trials.dask_worker import DaskPlacement
from raftmon.driver.tools.trials.worker import Request, Response, Say, Worker, WorkerLost, WorkerSite, say_nothing


@dataclass(eq=False)
class _Slot(Generic[Request, Response]):
    """The place of one worker in a pool. ``worker`` is None until a request needs it."""

    number: int
    generation: int = 0
    worker: Worker[Request, Response] | None = None
    affinity: object = None
    busy: bool = False

    def close_worker(self) -> None:
        worker = self.worker
        self.worker = None
        if worker is not None:
            worker.close()


class WorkerPool(Generic[Request, Response]):
    """Executes requests on up to ``size`` workers, which ``start`` creates when they are needed.

    Local workers keep their files in ``folder``. If ``dask`` is a client of Dask, ``start`` is pickled and called on
    its workers. A request whose Dask worker dies is repeated on another one, up to ``retries`` times.

    A request prefers the worker whose last request had an equal ``affinity``, such as the same server settings.
    """

    def __init__(
        self,
        start: Callable[[WorkerSite], Worker[Request, Response]],
        size: int,
        folder: Path,
        *,
        dask: Any = None,
        affinity: Callable[[Request], object] | None = None,
        retries: int = 0,
    ) -> None:
        self.size = size
        self._start = start if dask is None else DaskPlacement(dask, start).start
        self._folder = folder
        self._affinity = affinity
        self._retries = retries

        self._slots: list[_Slot[Request, Response]] = []  # the least recently released one is first
        self._released = threading.Condition()
        self._closed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def starts(self) -> int:
        """Return the number of workers that were started so far."""
        with self._released:
            return sum(slot.generation for slot in self._slots)

    def execute(self, request: Request, say: Say = say_nothing) -> Response:
        """Wait for an idle worker, and return its response. Any thread may call this.

        ``say`` gets the progress messages of a local worker. If the worker raises an exception, the worker is closed,
        and the exception is raised here. Raises CancelledError if the pool was cancelled or closed.
        """
        slot = self._acquire(request)
        try:
            for _ in range(self._retries):
                with contextlib.suppress(WorkerLost):
                    return self._execute_in(slot, request, say)
            return self._execute_in(slot, request, say)
        finally:
            self._release(slot)

    def cancel(self) -> None:
        """Kill all workers. This takes no lock, so a signal handler may call it."""
        self._closed = True
        for slot in tuple(self._slots):
            worker = slot.worker
            if worker is not None:
                worker.kill()

    def close(self, wait_s: float = 0.0) -> None:
        """Close the idle workers. The others are closed after their current request, awaited for ``wait_s``."""
        with self._released:
            self._closed = True
            for slot in self._slots:
                if not slot.busy:
                    slot.close_worker()
            self._released.wait_for(lambda: not any(slot.busy for slot in self._slots), wait_s)

    def wait_until_idle(self) -> None:
        """Wait until no request is executed any more."""
        with self._released:
            self._released.wait_for(lambda: not any(slot.busy for slot in self._slots))

    def _execute_in(self, slot: _Slot[Request, Response], request: Request, say: Say) -> Response:
        """Execute a request on a slot's worker. The worker is closed if it raises, or is not reusable afterwards."""
        try:
            worker = self._ensure_worker(slot)
            response = worker.execute(request, say)
        except BaseException as error:
            slot.close_worker()
            if self._closed and isinstance(error, Exception):  # the error comes from killing the worker
                raise CancelledError from error
            raise

        if not worker.reusable:
            slot.close_worker()
        return response

    def _ensure_worker(self, slot: _Slot[Request, Response]) -> Worker[Request, Response]:
        """Return the slot's worker, which is started if there is none."""
        if slot.worker is None and not self._closed:
            slot.generation += 1
            slot.worker = self._start(WorkerSite(self._folder, slot.number, slot.generation))

        # ``cancel`` misses a worker that is being started, so check again.
        if slot.worker is None or self._closed:
            raise CancelledError
        return slot.worker

    def _acquire(self, request: Request) -> _Slot[Request, Response]:
        """Wait until a worker's slot is free, and reserve the one that suits the request best."""
        affinity = None if self._affinity is None else self._affinity(request)
        with self._released:
            self._released.wait_for(lambda: sum(slot.busy for slot in self._slots) < self.size)
            slot = self._choose_idle_slot(affinity)
            slot.busy = True
            slot.affinity = affinity
            return slot

    def _choose_idle_slot(self, affinity: object) -> _Slot[Request, Response]:
        """Return a slot with this affinity, else a new one, else the one that has been idle longest."""
        idle = [slot for slot in self._slots if not slot.busy]
        for slot in idle:
            if slot.affinity == affinity:
                return slot

        if len(self._slots) < self.size:
            self._slots.append(_Slot(number=len(self._slots) + 1))
            return self._slots[-1]
        return idle[0]

    def _release(self, slot: _Slot[Request, Response]) -> None:
        """Mark a slot as idle, move it to the end of the list, and wake up the waiting requests."""
        with self._released:
            slot.busy = False
            self._slots = [*(other for other in self._slots if other is not slot), slot]
            self._released.notify_all()
            if self._closed:
                slot.close_worker()
