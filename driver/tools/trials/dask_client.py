"""Connects to a scheduler of Dask, or starts one on this machine."""

from __future__ import annotations

import contextlib
import logging
import signal
import tempfile
import threading
from collections.abc import Iterator
from typing import Any

from raftmon.setup.errors import InputError
from raftmon.setup.shipped_files import locate

DASK_RETRIES = 3
"""How often a request is repeated if its Dask worker dies."""
_MAX_LOCAL_WORKERS = 1000
_NO_HTTP_ROUTES: dict[str, list[str]] = {"distributed.scheduler.http.routes": [], "distributed.worker.http.routes": []}
"""Dask's TLS does not cover its HTTP servers."""


def count_hosts(client: Any) -> int:
    """Return the current number of Dask's workers, which join and leave. It is at least 1."""
    return max(1, len(client.nthreads()))


@contextlib.contextmanager
def connect_dask(where: str | None) -> Iterator[Any]:
    """Yield a client for a scheduler's address, or for N new processes with ``local:N``. Raises InputError.

    For ``tls://HOST:PORT``, Dask takes the certificates from its own settings. Without an address, the client is None.
    """
    if where is None:
        yield None
        return

    try:
        import distributed
    except ImportError as error:
        raise InputError("--dask needs Dask: run pip install '.[dask]' in raftmon's checkout") from error

    with contextlib.ExitStack() as stack:
        address, security = where, None
        if where.startswith("local:"):
            count = where.removeprefix("local:")
            if not count.isdecimal() or not 1 <= int(count) <= _MAX_LOCAL_WORKERS:
                raise InputError(f"--dask {where}: write local:4 for 4 worker processes")
            cluster = stack.enter_context(_start_local_cluster(int(count)))
            address, security = cluster.scheduler_address, cluster.security

        try:
            client = distributed.Client(address, timeout="10s", set_as_default=False, security=security)
        except (OSError, RuntimeError, TypeError, ValueError) as error:  # Dask raises each for wrong settings of TLS
            raise InputError(
                f"--dask {address}: no connection to a scheduler ({error}): check the address and Dask's settings of "
                f"TLS ({locate('docs/search.md')})"
            ) from error
        stack.enter_context(client)
        yield client


@contextlib.contextmanager
def _start_local_cluster(workers: int) -> Iterator[Any]:
    """Yield a ``LocalCluster`` on loopback. Other users of this host lack its temporary key, which TLS requires."""
    import dask
    import distributed

    with (
        tempfile.TemporaryDirectory(prefix="raftmon-dask-") as folder,
        dask.config.set(_NO_HTTP_ROUTES, temporary_directory=folder),
    ):
        with _ignore_ctrl_c():
            cluster = distributed.LocalCluster(
                n_workers=workers,
                threads_per_worker=1,
                processes=True,
                dashboard_address=None,
                scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},  # its HTTP server would take port 8787
                local_directory=folder,
                silence_logs=logging.ERROR,
                host="127.0.0.1",
                security=True,
            )
        with contextlib.closing(cluster):
            yield cluster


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
