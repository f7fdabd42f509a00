"""Runs a search's programs on Dask's workers, each of which keeps its clusters from one program to the next."""

from __future__ import annotations

import secrets
import shutil
from collections.abc import Callable, Mapping
from itertools import cycle
from pathlib import Path
from typing import Any

from raftmon.adapters.registry import with_server
from raftmon.driver.search.api.executor import PlayedProgram
from raftmon.driver.search.api.pool import BENCH, LONGEST_S, Players
from raftmon.driver.search.api.program import Program
from raftmon.driver.trials.worker_process import Apart, start_process
from raftmon.setup.errors import RaftmonError

_AWAY_S = 30.0
"""How much longer than on this machine a result may take, before its worker counts as gone."""
_here: dict[str, Apart | None] = {}
"""On a worker: the processes of its clusters by name, or None if the process was ended."""


def _folder(name: str) -> Path:
    import distributed

    return Path(distributed.get_worker().local_directory, f"raftmon-{name}")


def _asked(name: str, order: Mapping[str, Any], timeout_s: float) -> dict[str, Any]:
    """On a worker, return the result of an order. The first one starts the process."""
    import distributed

    folder = _folder(name)
    distributed.secede()  # clusters mostly wait, so a worker runs several
    if name not in _here:
        options = with_server(order["system"], order["server"], order["options"])
        order = {"system": order["system"], "options": options, "folder": str(folder)}
        new = start_process(BENCH)
        if _here.setdefault(name, new) is None:  # meanwhile
            new.close()
    if (process := _here[name]) is None:
        raise RaftmonError("the search was ended")
    return process.ask(order, timeout_s)


def _ended(name: str) -> None:
    process, _here[name] = _here.get(name), None
    if process is not None:
        process.close()
    shutil.rmtree(_folder(name), ignore_errors=True)  # a worker outlives the search


class _FarApart:
    """A process on a Dask worker, with the interface of ``Apart``."""

    def __init__(self, client: Any, worker: str) -> None:
        self._client, self._worker, self._name = client, worker, secrets.token_hex(8)
        self._asked: Any = None

    def _submit(self, do: Callable[..., Any], *arguments: Any) -> Any:
        return self._client.submit(do, self._name, *arguments, workers=[self._worker], pure=False)

    def ask(self, order: Mapping[str, Any], timeout_s: float) -> dict[str, Any]:
        """Return the result of an order. Raises RaftmonError if the process failed, or the worker is gone."""
        try:
            self._asked = self._submit(_asked, order, timeout_s)
            return dict(self._asked.result(timeout_s + _AWAY_S))
        except RaftmonError:
            raise
        except Exception as error:
            raise RaftmonError(f"{self._worker} gave no result: {type(error).__name__}: {error}") from error

    def close(self) -> None:
        """End the process. A thread that waits for a result gets a RaftmonError."""
        import distributed

        distributed.fire_and_forget(self._submit(_ended))
        if self._asked is not None:
            self._asked.cancel()

    kill = close


class FarPlayers(Players):
    """Runs programs on Dask's workers. The nodes' logs stay there, and end with their cluster.

    ``first`` has ``system``, ``server`` as the user gave it, which each worker finds or installs, and ``options``.
    """

    def __init__(self, first: Mapping[str, Any], folder: Path, clusters: int, client: Any) -> None:
        super().__init__(first["system"], first["options"], folder, clusters)
        self._first = first
        self._client = client
        self._workers = cycle(sorted(client.scheduler_info(n_workers=-1)["workers"]))

    def play(self, program: Program, patience_s: float | None = None, keep: Path | None = None) -> PlayedProgram:
        """See ``Players``. Nothing is kept."""
        return super().play(program, patience_s)

    def _start(self, cluster: Any) -> None:
        if self._closed:
            raise RaftmonError("the search was ended")
        cluster.process = _FarApart(self._client, next(self._workers))
        cluster.process.ask(self._first, LONGEST_S)
