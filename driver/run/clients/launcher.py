"""Starts the processes of client hosts, if possible before their load is known."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from raftmon.driver.run.clients.host_config import HostConfig
from raftmon.setup.process.forking import can_fork, start_program

PROGRAM = "raftmon.driver.run.clients"
Launch = Callable[..., "subprocess.Popen[bytes]"]  # launch(host_name, argv, **popen_kwargs)


class HostLauncher:
    """Starts client hosts by ``launch``. Their files are in the run's ``folder``."""

    def __init__(self, folder: Path, launch: Launch) -> None:
        self._folder = folder / "clients"
        self._launch = launch
        self._idle: dict[str, subprocess.Popen[bytes]] = {}

    def fork_idle(self, hosts: Iterable[str]) -> None:
        """Fork processes that wait for ``start``, if that is possible. A running cluster has too many threads for it.

        A new interpreter spends about as much CPU time on imports as on the operations of a short test.
        """
        if can_fork(PROGRAM):
            self._idle |= {host: self._start_process(host) for host in hosts}

    def start(self, config: HostConfig) -> subprocess.Popen[bytes]:
        """Return the process of a host, which has been given its configuration."""
        process = self._idle.pop(config.host, None) or self._start_process(config.host)
        config.save(self._locate_config(config.host))
        assert process.stdin is not None
        with contextlib.suppress(OSError):  # the fleet reports a host that has ended
            process.stdin.write(b"\n")
            process.stdin.flush()
        return process

    def locate_log(self, host: str) -> Path:
        """Return the file with a host's error output."""
        return self._folder / f"{host}.log"

    def close(self) -> None:
        """End the processes that were not needed."""
        while self._idle:
            with self._idle.popitem()[1] as process:
                process.kill()

    def _locate_config(self, host: str) -> Path:
        return self._folder / f"{host}.json"

    def _start_process(self, host: str) -> subprocess.Popen[bytes]:
        self._folder.mkdir(parents=True, exist_ok=True)
        with self.locate_log(host).open("ab") as errors:
            return start_program(
                PROGRAM,
                [str(self._locate_config(host))],
                popen=partial(self._launch, host),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                env=dict(os.environ),  # so that a new interpreter gets the host's name as HOSTNAME
            )
