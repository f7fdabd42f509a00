"""Divides a search over messages into requests for the workers of a pool, and adds up their results.

A *lane* uses one cluster after another, each with its own seed. All lanes end once one has a repeatable finding.
"""

from __future__ import annotations

import abc
import contextlib
import itertools
import time
from collections.abc import Callable
from concurrent.futures import FIRST_EXCEPTION, CancelledError, Future, ThreadPoolExecutor, wait
from dataclasses import replace

from raftmon.driver.tools.search.messages.records import ClusterRequest, ClusterResult
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.worker import Say
from raftmon.setup.errors import RaftmonError, is_full
from raftmon.setup.redaction import redact

_POLL_S = 1.0
_MAX_LANES = 4096
_DASK_TURN_S = 60.0
"""How long a Dask worker searches before it returns its findings."""
_TOLERATED_DASK_ERRORS = 3

MessagePool = WorkerPool[ClusterRequest, ClusterResult]


class Lanes(abc.ABC):
    """Runs a lane for each worker of ``pool``. ``request`` has the first seed, and the time of the whole search."""

    def __init__(self, pool: MessagePool, request: ClusterRequest, say: Say) -> None:
        self.interrupted = False
        self._pool = pool
        self._request = request
        self._say = say
        self._errors: list[Exception] = []

    def run(self) -> ClusterResult:
        """Run the parallel searches ("lanes"), and return the sum of their results, also after Ctrl-C.

        If none of them has a result, the first error is raised.
        """
        lanes: list[Future[ClusterResult | None]] = []
        with ThreadPoolExecutor(_MAX_LANES) as threads:
            try:
                self._start_and_await(lanes, threads)
            except KeyboardInterrupt:
                self.interrupted = True
                self._say("ending with what there is")
            finally:
                self._end_lanes()

        results = [result for lane in lanes if (result := lane.result()) is not None]
        if results:
            return self._add_up(results)
        if self._errors:
            raise self._errors[0]
        if self.interrupted:
            raise KeyboardInterrupt
        raise RaftmonError("the time was over before a worker began to search")

    def _start_and_await(self, lanes: list[Future[ClusterResult | None]], threads: ThreadPoolExecutor) -> None:
        """Add a lane for each worker, also for one that joins later. Return when all have ended, or one has raised."""
        while True:
            for number in range(len(lanes), self._count_workers()):
                lanes.append(threads.submit(self._run_lane, number))

            ended, running = wait(lanes, _POLL_S, FIRST_EXCEPTION)
            if not running or any(lane.exception() for lane in ended):
                return

    def _add_up(self, results: list[ClusterResult]) -> ClusterResult:
        """Return the sum of parallel lanes, with the first reason for an early end."""
        total = ClusterResult(seconds=max(result.seconds for result in results))
        for result in results:
            total.add(result)
            total.stopped = total.stopped or result.stopped

        if self.interrupted:
            total.stopped = "it was interrupted"
        elif total.stopped is None and self._errors:
            total.stopped = str(self._errors[0])
        return total

    def _count_workers(self) -> int:
        return self._pool.size

    @abc.abstractmethod
    def _run_lane(self, number: int) -> ClusterResult | None:
        """Return the sum of a lane's clusters, or None if none of them gave a result."""

    @abc.abstractmethod
    def _end_lanes(self) -> None:
        """Make all lanes end soon."""


class LocalLanes(Lanes):
    """Lanes on this machine. A cluster searches for the whole time, and is replaced only if it breaks."""

    def _end_lanes(self) -> None:
        self._request.stop.abort()

    def _run_lane(self, number: int) -> ClusterResult | None:
        """Run one of the parallel searches, with its own seed. Return its result, or None if its cluster failed."""
        request = replace(self._request, seed=self._request.seed + number)
        has_other_lanes = self._pool.size > 1
        prefix = f"seed {request.seed}: " if has_other_lanes else ""

        def say(text: str) -> None:
            self._say(prefix + text)

        total = None
        try:
            total = self._pool.execute(request, say)
            self._replace_broken_clusters(request, total, say)
        except (RaftmonError, OSError) as error:
            is_expected = isinstance(error, RaftmonError) or is_full(error)  # a full disk
            if not is_expected:
                raise
            if total is not None:  # what the earlier clusters showed must not be lost
                total.stopped = str(error)
            else:
                self._errors.append(error)
                if has_other_lanes:
                    say(str(error))
        return total

    def _replace_broken_clusters(self, first: ClusterRequest, total: ClusterResult, say: Say) -> None:
        """While the lane's last cluster has ended early, search on a new one, and add its result to ``total``."""
        seed = first.seed
        while total.stopped is not None:
            left_s = first.seconds - total.seconds
            if left_s <= 0 or total.repeatable or first.stop.is_set():
                return

            seed += self._pool.size  # the seeds in between belong to the other lanes
            say(f"{total.stopped}: going on with another cluster, seed {seed}")
            request = replace(first, seed=seed, seconds=left_s, earlier_schedules=total.schedules)
            result = self._pool.execute(request, say)

            total.add(result)
            total.seconds += result.seconds
            total.stopped = result.stopped
            if not result.schedules:  # a further cluster would fail in the same way
                return


class DaskLanes(Lanes):
    """Lanes on Dask's workers, which share neither a corpus nor a stop signal. They therefore search in short turns."""

    def __init__(self, pool: MessagePool, request: ClusterRequest, say: Say, count_hosts: Callable[[], int]) -> None:
        super().__init__(pool, replace(request, corpus=None), say)
        self._count_hosts = count_hosts
        self._seeds = itertools.count(request.seed)
        self._began_s = time.monotonic()

    def _count_workers(self) -> int:
        self._pool.size = max(self._pool.size, self._count_hosts())
        return self._pool.size

    def _end_lanes(self) -> None:
        self._pool.cancel()

    def _elapsed_s(self) -> float:
        return time.monotonic() - self._began_s

    def _run_lane(self, number: int) -> ClusterResult | None:
        """Search in short turns until the time is over. Return their sum, or None if no turn gave a result."""
        turns: list[ClusterResult] = []
        with contextlib.suppress(CancelledError):
            while self._elapsed_s() < self._request.seconds and len(self._errors) <= _TOLERATED_DASK_ERRORS:
                if (result := self._run_turn()) is not None:
                    turns.append(result)
        if not turns:
            return None

        total = ClusterResult(seconds=round(self._elapsed_s(), 1), stopped=turns[-1].stopped)
        for result in turns:
            total.add(result)
        return total

    def _run_turn(self) -> ClusterResult | None:
        """Search on a new cluster. Return None if it fails. Raises CancelledError once the search has ended."""
        seed = next(self._seeds)
        seconds = min(_DASK_TURN_S, self._request.seconds - self._elapsed_s())
        try:
            result = self._pool.execute(replace(self._request, seed=seed, seconds=seconds))
        except CancelledError:
            raise
        except Exception as error:  # another machine may fail in any way
            message = f"seed {seed}: {type(error).__name__}: {redact(str(error))}"
            self._errors.append(RaftmonError(message))
            self._say(message)
            return None

        self._say(f"seed {seed}: {result.schedules} schedules")
        if result.repeatable:
            self._end_lanes()
        return result
