"""Runs the workers of a ``WorkerPool`` on Dask. This file has both sides: the proxy, and the tasks that it submits.

A host is one of Dask's worker processes. It can hold several of our workers, because clusters mostly wait.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Generic

from raftmon.driver.tools.trials.worker import Request, Response, Say, Worker, WorkerLost, WorkerSite, say_nothing
from raftmon.setup.redaction import list_secrets

_CHECK_HOST_S = 2.0  # interval between checks that a host still exists
_NO_HOST_S = 300.0  # time limit for a scheduler without hosts to get one
_CLOSE_S = 20.0  # time limit for a host to close a worker


class DaskPlacement(Generic[Request, Response]):
    """Spreads the workers of one pool evenly over the hosts of a Dask client."""

    def __init__(self, client: Any, start_on_host: Callable[[WorkerSite], Worker[Request, Response]]) -> None:
        self.client = client
        self.start_on_host = start_on_host
        self._host_of_slot: dict[int, str] = {}
        self._lock = threading.Lock()

    def start(self, site: WorkerSite) -> Worker[Request, Response]:
        """Return the proxy of a new worker. Its first request starts the worker on a host."""
        return _WorkerProxy(self, site)

    def list_hosts(self) -> list[str]:
        """Return the addresses of the hosts that are alive."""
        return sorted(self.client.nthreads())

    def assign_host(self, slot: int) -> str | None:
        """Assign the host with the fewest workers to a slot of the pool. Return None if there is no host."""
        hosts = self.list_hosts()
        if not hosts:
            return None

        with self._lock:
            self._host_of_slot.pop(slot, None)
            load = Counter(self._host_of_slot.values())
            self._host_of_slot[slot] = min(hosts, key=lambda host: load[host])
            return self._host_of_slot[slot]

    def move_to_unused_host(self, slot: int) -> bool:
        """Reassign a slot that shares its host while another host has no worker. Return whether it was moved."""
        hosts = self.list_hosts()
        with self._lock:
            load = Counter(self._host_of_slot.values())
            unused_hosts = [host for host in hosts if not load[host]]
            if not unused_hosts or load[self._host_of_slot[slot]] == 1:
                return False
            self._host_of_slot[slot] = unused_hosts[0]
            return True


@dataclass(frozen=True)
class _StartWithSecrets(Generic[Request, Response]):
    """Starts a worker on a host, which does not inherit the secrets. Dask logs a failed task's ``repr``."""

    start: Callable[[WorkerSite], Worker[Request, Response]]
    variables: dict[str, str] = field(repr=False)

    def __call__(self, site: WorkerSite) -> Worker[Request, Response]:
        os.environ.update(self.variables)
        return self.start(site)


class _WorkerProxy(Worker[Request, Response]):
    """Forwards requests to a worker on a host."""

    def __init__(self, placement: DaskPlacement[Request, Response], site: WorkerSite) -> None:
        self._placement = placement
        self._site = site
        self._name = secrets.token_hex(8)
        self._host: str | None = None
        self._killed = False
        self._wake_up = threading.Event()

    def execute(self, request: Request, say: Say) -> Response:
        """Execute a request as a Dask task on this worker's host, and return the response."""
        self._wait_for_host()
        start = _StartWithSecrets(self._placement.start_on_host, list_secrets())
        # Dask would rebuild the dataclasses and containers among a task's arguments. It leaves a partial as it is.
        task = partial(_execute_on_host, self._name, start, self._site, request)
        future = self._submit(task)
        future.add_done_callback(lambda _future: self._wake_up.set())
        self._wait_for_task(future, lambda: future.status in ("finished", "error"))

        response, self.reusable = self._fetch_result(future)
        if self._placement.move_to_unused_host(self._site.number):
            self.reusable = False  # the pool starts the next worker there
        return response

    def kill(self) -> None:
        self._killed = True
        self._wake_up.set()

    def close(self) -> None:
        # The host or the connection may be gone, in which case the worker has ended with it.
        with contextlib.suppress(Exception):
            if self._host in self._placement.list_hosts():
                self._submit(partial(_close_on_host, self._name)).result(_CLOSE_S)

    def _submit(self, task: Callable[[], object]) -> Any:
        return self._placement.client.submit(task, workers=[self._host], pure=False)

    def _wait_for_host(self) -> None:
        """Choose a host if there is none yet. Dask may just be starting or replacing its hosts."""
        deadline = time.monotonic() + _NO_HOST_S
        while self._host is None:
            if time.monotonic() > deadline:
                raise WorkerLost(f"Dask's scheduler has had no worker for {_NO_HOST_S:g} s")

            self._host = self._placement.assign_host(self._site.number)
            if self._host is None:
                self._pause()

    def _fetch_result(self, future: Any) -> tuple[Response, bool]:
        """Return the result of a task that has ended. It lies on the host, which may still die."""
        fetched: Future[tuple[Response, bool]] = Future()

        def fetch() -> None:
            try:
                fetched.set_result(future.result())
            except BaseException as error:  # the waiting thread raises it
                fetched.set_exception(error)
            self._wake_up.set()

        threading.Thread(target=fetch, daemon=True).start()
        self._wait_for_task(future, fetched.done)
        return fetched.result()

    def _wait_for_task(self, future: Any, is_done: Callable[[], bool]) -> None:
        """Wait for a step of a task. Raises WorkerLost if its host dies, for which Dask would wait forever."""
        while not is_done():
            if future.cancelled() or self._host not in self._placement.list_hosts():
                future.cancel()
                raise WorkerLost(f"{self._host} gave no result: this worker of Dask is gone")
            self._pause()

    def _pause(self) -> None:
        """Wait for a task's end or for the next check of the hosts. Raises CancelledError after ``kill``."""
        self._wake_up.wait(_CHECK_HOST_S)
        self._wake_up.clear()
        if self._killed:
            raise CancelledError


@dataclass
class _HostedWorker:
    """A worker on this host. ``in_use`` is held while the worker starts or executes a request."""

    worker: Worker[Any, Any] | None = None
    closed: bool = False
    in_use: threading.Lock = field(default_factory=threading.Lock)


_hosted: dict[str, _HostedWorker] = {}
"""On a host: the workers by name. A closed one keeps its entry, because its first request may still be on the way."""


def _folder_on_host(name: str) -> Path:
    import distributed

    return Path(distributed.get_worker().local_directory, f"raftmon-{name}")


def _execute_on_host(
    name: str, start: Callable[[WorkerSite], Worker[Request, Response]], site: WorkerSite, request: Request
) -> tuple[Response, bool]:
    """Return the response of the worker ``name``, and whether it is reusable. The first request starts the worker."""
    import distributed

    folder = _folder_on_host(name)
    distributed.secede()  # free Dask's thread for the other workers on this host

    hosted = _hosted.setdefault(name, _HostedWorker())
    with hosted.in_use:
        if hosted.worker is None and not hosted.closed:
            folder.mkdir()
            hosted.worker = start(replace(site, folder=folder, remote=True))

        if hosted.worker is None or hosted.closed:
            raise WorkerLost("the worker was closed")
        return hosted.worker.execute(request, say_nothing), hosted.worker.reusable


def _close_on_host(name: str) -> None:
    """Close the worker ``name``, and remove its folder, because the host outlives the pool."""
    import distributed

    folder = _folder_on_host(name)
    distributed.secede()  # free Dask's thread while this waits

    # The entry also stops a first request that has not arrived yet. A running request is ended by the kill.
    hosted = _hosted.setdefault(name, _HostedWorker())
    hosted.closed = True
    if hosted.worker is not None and hosted.in_use.locked():
        hosted.worker.kill()

    with hosted.in_use:
        if hosted.worker is not None:
            hosted.worker.close()
            hosted.worker = None
    shutil.rmtree(folder, ignore_errors=True)
