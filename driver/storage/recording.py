"""What was recorded about a cluster, as typed records. Every function of the analysis takes a ``Recording``.

A run leaves a folder with a dozen files, and each question about the run needs several of them. The obvious way is that
each function opens the files that it needs. But then each function must also know how earlier releases wrote those
files, and what to do if one is missing or damaged. These copies of the same knowledge drift apart, and two commands
say different things about one run.

So the files have one door. A ``Recording`` reads a file when it is first asked for it, upgrades it in memory to today's
format, and keeps the record. It is a snapshot: to see what a live run has written since, open a new one.
"""

from __future__ import annotations

from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from raftmon.driver.storage.config import Config, StoredSettings
from raftmon.driver.storage.older_runs.config import upgrade_config
from raftmon.driver.storage.older_runs.results import upgrade_content
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from raftmon.setup.errors import InputError
from raftmon.setup.util.format_versions import RUN_FORMAT
from raftmon.setup.util.records import convert_intact_parts
from raftmon.setup.util.run_log import RunLog

if TYPE_CHECKING:
    from raftmon.driver.histories.history import History


class Recording:
    """The records of one run. Each is read once."""

    def __init__(self, folder: RunFolder) -> None:
        self.folder = folder

    @classmethod
    def open(cls, path: Path) -> Recording:
        """Return the recording in a run's folder."""
        return cls(RunFolder(path))

    @cached_property
    def config(self) -> Config:
        """The content of ``config.json``. Raises InputError if a newer raftmon wrote it."""
        return convert_intact_parts(self._upgrade_config(), Config, CONFIG)

    @property
    def settings(self) -> StoredSettings:
        """The options that the run was given."""
        return self.config.settings

    def check_config(self) -> None:
        """Raise InputError if a part of ``config.json`` is damaged. To repeat a run, one needs all of it."""
        try:
            msgspec.convert(self._upgrade_config(), Config)
        except msgspec.ValidationError as error:
            raise InputError(
                f"{self.folder.path / CONFIG} has a value that no run of raftmon writes: {error}"
            ) from error

    def _upgrade_config(self) -> dict[str, Any]:
        content = self.folder.read(CONFIG)
        if content.get("format") == RUN_FORMAT:
            return content
        return upgrade_config(content, self.folder, lambda: self.log)

    @cached_property
    def results(self) -> Results:
        """The content of ``results.json``. Unless the run ``has_results``, the record is empty and *unknown*."""
        return convert_intact_parts(upgrade_content(self._results_content, lambda: self.history), Results, RESULTS)

    @property
    def has_results(self) -> bool:
        """Whether the run has saved a verdict, or why it failed."""
        return bool(self._results_content)

    @cached_property
    def _results_content(self) -> dict[str, Any]:
        return self.folder.read(RESULTS)

    @cached_property
    def log(self) -> RunLog:
        """What the driver did to the nodes, and what they reported."""
        return self.folder.read_log()

    @cached_property
    def history(self) -> History:
        """The clients' operations. Raises InputError if they cannot be read."""
        from raftmon.driver.histories.readers.formats import read_history  # commands that only list runs need no reader

        return read_history(self.folder.path)

    @cached_property
    def began_ns(self) -> int | None:
        """When the clients began (CLOCK_MONOTONIC), or None."""
        return self.folder.began_ns()

    @cached_property
    def zero_ns(self) -> int:
        """The time that all commands show as second 0 (CLOCK_MONOTONIC)."""
        return self.folder.zero_ns()
