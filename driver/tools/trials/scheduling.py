"""Runs tasks in parallel, and repeats alone those that their neighbours may have disturbed."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from itertools import islice
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")

MAX_THREADS = 4096  # the number of jobs may grow, and threads only start when they are needed


def side_by_side(
    tasks: Iterable[T],
    jobs: Callable[[], int],
    do: Callable[[T], R],
    *,
    alone: Callable[[T], bool] = lambda _task: False,
    spoiled: Callable[[T, R], bool] = lambda _task, _result: False,
    worth: Callable[[T], bool] = lambda _task: True,
) -> Iterator[tuple[T, R]]:
    """Yield every task with the result of ``do``, in the order in which they end, up to ``jobs()`` at a time.

    A task is taken when there is room for it. Tasks for which ``alone`` is true run last, one at a time. If others ran
    at the same time as a task, ``spoiled`` is called, and returns whether they may have disturbed its result. Such
    tasks are repeated at the end, if that is still ``worth`` it.

    An exception of ``do`` is raised here. Running tasks then continue, and no others start.
    """
    solo_tasks: list[T] = []
    disturbed: list[tuple[T, R]] = []

    def parallel_tasks() -> Iterator[T]:
        for task in tasks:
            if alone(task):
                solo_tasks.append(task)
            else:
                yield task

    for task, result, had_neighbours in _run_in_threads(parallel_tasks(), jobs, do):
        if had_neighbours and spoiled(task, result):
            disturbed.append((task, result))
        else:
            yield task, result

    for task in solo_tasks:
        yield task, do(task)
    for task, first_result in disturbed:
        yield task, do(task) if worth(task) else first_result


def _run_in_threads(tasks: Iterator[T], jobs: Callable[[], int], do: Callable[[T], R]) -> Iterator[tuple[T, R, bool]]:
    """Yield each task when it ends, with its result and whether others ran at the same time."""
    running: dict[Future[R], T] = {}
    with_neighbours: set[Future[R]] = set()
    threads = ThreadPoolExecutor(MAX_THREADS)
    try:
        while True:
            for task in islice(tasks, max(0, jobs() - len(running))):
                running[threads.submit(do, task)] = task
            if not running:
                return
            if len(running) > 1:
                with_neighbours |= running.keys()

            for future in wait(running, return_when=FIRST_COMPLETED).done:
                yield running.pop(future), future.result(), future in with_neighbours
                with_neighbours.discard(future)
    finally:
        threads.shutdown(wait=False, cancel_futures=True)
