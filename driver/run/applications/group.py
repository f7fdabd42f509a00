"""All instances of applications on the client hosts of one cluster."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from raftmon.driver.run.applications.instance import Application, InstanceSpec
from raftmon.driver.run.applications.journal import ApplicationJournal
from raftmon.setup.process.node import Popen


class ApplicationGroup:
    """Starts, finds and stops the instances of a run, whose folder is ``folder``."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder.absolute()
        self._journal = ApplicationJournal(self._folder)
        self._instances: dict[str, Application] = {}

    def __iter__(self) -> Iterator[Application]:
        return iter(list(self._instances.values()))

    def on_host(self, host: str) -> list[Application]:
        """Return the instances on a host, including those that have ended."""
        return [instance for instance in self if instance.host == host]

    def spawn(self, spec: InstanceSpec, popen: Popen) -> Application:
        """Start an instance by ``popen``, which must start a process on its host."""
        number = len(self.on_host(spec.host)) + 1
        name = spec.host if number == 1 else f"{spec.host}.{number}"
        folder = self._folder / "clients" / name
        data = folder / "data"
        data.mkdir(parents=True, exist_ok=True)

        # A report that waits in a buffer would be dated too late.
        env = {"PYTHONUNBUFFERED": "1", "RAFTMON_HOST": spec.host, "RAFTMON_DATA": str(data), **spec.env}
        instance = Application(name, replace(spec, env=env), folder, popen, self._journal)
        instance.start()
        self._instances[name] = instance
        return instance

    def find_holder(self, lock: str | None = None) -> str | None:
        """Return the host of the instance that holds this lock, or any lock, by its own reports. None if none does."""
        name = self._journal.find_holder(lock)
        return self._instances[name].host if name in self._instances else None

    def stop(self, *, timed_out: bool = False) -> None:
        """Stop all instances at the same time."""
        if self._instances:
            with ThreadPoolExecutor(len(self._instances)) as pool:
                list(pool.map(lambda instance: instance.stop(timed_out=timed_out), self))
