"""Connects to the Dask scheduler that ``--dask`` names, or starts one on this machine."""

from __future__ import annotations

import contextlib
import logging
import signal
import tempfile
import threading
from collections.abc import Iterator
from typing import Any

from raftmon.setup.errors import InputError

_MAX_LOCAL_WORKERS = 1000


@contextlib.contextmanager
def connect_dask(where: str) -> Iterator[Any]:
    """Yield a client for ``tcp://HOST:PORT``, or for N new processes with ``local:N``. Raises InputError."""
    try:
        import distributed
    except ImportError as error:
        raise InputError("--dask needs Dask: run pip install '.[dask]' in raftmon's checkout") from error

    with contextlib.ExitStack() as stack:
        address = where
        if where.startswith("local:"):
            count = where.removeprefix("local:")
            if not count.isdecimal() or not 1 <= int(count) <= _MAX_LOCAL_WORKERS:
                raise InputError(f"--dask {where}: write local:4 for 4 worker processes")
            address = stack.enter_context(_start_local_cluster(int(count)))

        try:
            client = stack.enter_context(distributed.Client(address, timeout="10s", set_as_default=False))
        except (OSError, TimeoutError, ValueError) as error:
            raise InputError(f"--dask {address}: no scheduler answers there ({error})") from error
        yield client


@contextlib.contextmanager
def _start_local_cluster(workers: int) -> Iterator[str]:
    """Start a scheduler and its worker processes on loopback, and yield the scheduler's address."""
    import dask
    import distributed

    with tempfile.TemporaryDirectory(prefix="raftmon-dask-") as folder, dask.config.set(temporary_directory=folder):
        with _ignore_ctrl_c():
            cluster = distributed.LocalCluster(
                n_workers=workers,
                threads_per_worker=1,
                processes=True,
                dashboard_address=None,
                scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},  # its HTTP routes would take port 8787
                local_directory=folder,
                silence_logs=logging.ERROR,
                host="127.0.0.1",
            )
        with contextlib.closing(cluster):
            yield cluster.scheduler_address


@contextlib.contextmanager
def _ignore_ctrl_c() -> Iterator[None]:
    """Let processes that are started inside ignore SIGINT. This process handles Ctrl-C; they would print tracebacks."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    previous_handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous_handler)
