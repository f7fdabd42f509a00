"""What was recorded about a cluster, as typed records. Every function of the analysis takes a ``Recording``.

A run leaves a folder with a dozen files, and each question about the run needs several of them. The obvious way is that
each function opens the files that it needs. But then each function must also know how earlier releases wrote those
files, and what to do if one is missing or damaged. These copies of the same knowledge drift apart, and two commands
say different things about one run.

So the files have one door. A ``Recording`` reads a file when it is first asked for it, upgrades it in memory to today's
format, and keeps the record. It is a snapshot: to see what a live run has written since, open a new one.

An attached monitor leaves fewer files, and a capture has only its packets. Their missing records are empty, so the same
code examines all three. All times of a recording are on one clock (``clock.py``).
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from raftmon.driver.storage.applications import ApplicationEvent, read_application_events
from raftmon.driver.storage.clock import (
    Zero,
    find_first_call_ns,
    find_first_traffic,
    find_wall_offset_ns,
    name_beginning,
)
from raftmon.driver.storage.config import Config, StoredSettings
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.older_runs.config import upgrade_config
from raftmon.driver.storage.older_runs.results import upgrade_facts, upgrade_results
from raftmon.driver.storage.results import STORED_FACTS, Results, RunFacts
from raftmon.driver.storage.run_folder import CONFIG, FACTS, FACTS_FORMAT, RESULTS, RunFolder
from raftmon.monitor.config import MonitorConfig, names_by_address
from raftmon.monitor.stored_counters import COUNTERS_FILE, Counters, parse_counters
from raftmon.setup.errors import InputError
from raftmon.setup.util.events import convert_event
from raftmon.setup.util.format_versions import RUN_FORMAT, check_format
from raftmon.setup.util.records import convert_intact_parts, read_intact_lines, warn_of_damage
from raftmon.setup.util.run_log import RunLog

if TYPE_CHECKING:
    from raftmon.driver.histories.history import History
    from raftmon.monitor.raft.codecs.base import Codec

_FIRST_FORMAT_OF_CONFIG = 3  # whose config.json has today's fields

NO_FOLDER = RunFolder(Path("/nonexistent"))
"""The folder of a capture or of a lone database. It has no file, so each record of a run is empty."""


class Recording:
    """The records of a run, an attached monitor, a capture or a message database. Each is read once."""

    def __init__(
        self,
        folder: RunFolder = NO_FOLDER,
        *,
        database: Path | None = None,
        capture: Path | None = None,
        names: Mapping[str, str] | None = None,
        codecs: Sequence[str] = (),
    ) -> None:
        """``database``, and the ``capture`` from which it was decoded, replace the folder's messages and packets.

        ``names`` are those that the user gave to addresses, and ``codecs`` those that the user gave for the packets.
        """
        self.folder = folder
        self.has_folder = folder is not NO_FOLDER
        self.has_own_messages = database is None
        self.database = database or folder.messages
        self.is_live = False
        self._capture = capture
        self._given_names = names or {}
        self._given_codecs = codecs

    @classmethod
    def open(cls, path: Path) -> Recording:
        """Return the recording in a folder, or that of a message database. One in a run's folder belongs to the run."""
        if not path.is_file():
            return cls(RunFolder(path))
        return cls(RunFolder(path.parent) if (path.parent / CONFIG).exists() else NO_FOLDER, database=path)

    @classmethod
    def so_far(cls, folder: RunFolder, facts: RunFacts, counters: Counters | None = None) -> Recording:
        """Return the recording of a run that goes on. Its ``facts`` and its monitor's ``counters`` are in no file."""
        recording = cls(folder)
        recording.is_live = True
        recording.facts = facts
        recording.counters = counters or Counters()
        return recording

    @classmethod
    def of_history(cls, history: History) -> Recording:
        """Return a recording with a history that was read already, and with the other files of its run, if any."""
        recording = cls() if history.meta.folder is None else cls(RunFolder(history.meta.folder))
        recording.history = history
        return recording

    @cached_property
    def config(self) -> Config:
        """The content of ``config.json``. Raises InputError if a newer raftmon wrote it."""
        return convert_intact_parts(self._upgrade_config(), Config, CONFIG)

    @property
    def settings(self) -> StoredSettings:
        """The options that the run was given."""
        return self.config.settings

    def find_config_damage(self) -> str:
        """Return what is wrong with the first damaged part of ``config.json``, or an empty text."""
        try:
            msgspec.convert(self._upgrade_config(), Config)
        except msgspec.ValidationError as error:
            return str(error)
        return ""

    def _upgrade_config(self) -> dict[str, Any]:
        content = self.folder.read(CONFIG)
        if content.get("format") in range(_FIRST_FORMAT_OF_CONFIG, RUN_FORMAT + 1):
            return content
        return upgrade_config(content, self.folder, lambda: self.log)

    @cached_property
    def results(self) -> Results:
        """The content of ``results.json``. Unless the run ``has_results``, the record is empty and *unknown*."""
        content = upgrade_results(self.results_content, lambda: self.history)
        return convert_intact_parts(content, Results, str(self.folder.path / RESULTS))

    @property
    def has_results(self) -> bool:
        """Whether the run has saved a verdict, or why it failed."""
        return bool(self.results_content)

    def check_results(self) -> None:
        """Raise InputError if a part of ``results.json`` is damaged on which a verdict rests, such as a crash."""
        path = self.folder.path / RESULTS
        if path.exists() and not self.has_results:
            raise InputError(f"{path} cannot be read")
        content = upgrade_results(self.results_content, lambda: self.history)
        decisive = (*STORED_FACTS, "error", "reasons", "checkers", "test")
        try:
            msgspec.convert({name: content[name] for name in decisive if name in content}, Results)
        except msgspec.ValidationError as error:
            raise InputError(f"{path} is damaged: {error}") from error

    @cached_property
    def results_content(self) -> dict[str, Any]:
        """``results.json`` as it is stored. Empty if it is missing, and with a warning if it cannot be read."""
        path = self.folder.path / RESULTS
        try:
            return msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
        except (FileNotFoundError, NotADirectoryError):
            return {}
        except (OSError, UnicodeError, RecursionError, msgspec.DecodeError) as error:
            warn_of_damage("all", str(path), error)
            return {}

    @cached_property
    def facts(self) -> RunFacts:
        """What only the live run knew: ``facts.json`` while the run awaits its verdict, and then part of its results.

        Raises InputError if that file is damaged. Without one of its parts, such as a crash, the verdict may be wrong.
        """
        path = self.folder.path / FACTS
        if not path.exists():
            return RunFacts(**self.results.list_facts())
        try:
            content = msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
            check_format(path, content.get("format"), FACTS_FORMAT)
            return msgspec.convert(upgrade_facts(content, lambda: self.history), RunFacts)
        except (OSError, UnicodeError, msgspec.DecodeError) as error:
            raise InputError(f"{path} is damaged: {error}") from error

    @cached_property
    def counters(self) -> Counters:
        """What the monitor counted until its end. Empty, and so false, without a monitor or while it runs."""
        try:
            content = msgspec.json.decode((self.folder.path / COUNTERS_FILE).read_bytes(), type=dict[str, Any])
        except FileNotFoundError:
            return Counters()
        except (OSError, ValueError, msgspec.DecodeError) as error:
            return Counters(damage=str(error))

        from raftmon.driver.storage.older_runs.counters import upgrade_counters

        return parse_counters(upgrade_counters(content))

    @cached_property
    def log(self) -> RunLog:
        """What the driver did to the nodes, and what they reported."""
        from raftmon.driver.storage.older_runs.events import add_clock_shifts, guess_callers, upgrade_event

        events = read_intact_lines(self.folder.events, lambda line: convert_event(upgrade_event(line)))
        return guess_callers(add_clock_shifts(RunLog(events)))

    @cached_property
    def faults(self) -> list[FaultRecord]:
        """All that acted on the cluster, in the order of time: faults, the steps of a test, and rules of every kind.

        It lacks the planned faults that never began, which are in ``facts.faults``.
        """
        try:
            records = self.facts.faults
        except InputError:  # the events have the faults too, with fewer details
            records = []
        return list_faults(records, self.log, self.counters)

    @cached_property
    def history(self) -> History:
        """The clients' operations. Raises InputError if they cannot be read."""
        from raftmon.driver.histories.history import History  # commands that only list runs need no reader

        self.check_history_was_shared()
        if not self.has_folder or (self.is_attached and not self.folder.history.exists()):
            return History(())

        from raftmon.driver.histories.readers.recorded import read_recorded

        return read_recorded(self.folder.path)

    def check_history_was_shared(self) -> None:
        """Raise InputError if this is the export of a run whose history is private."""
        if self.config.shared_copy and not self.folder.history.exists():
            raise InputError(
                "this run was exported without its history, to keep a backup private: open its report.html, or ask for "
                "an export with --private-data"
            )

    @cached_property
    def applications(self) -> list[ApplicationEvent]:
        """What the user's programs did, if the run had any. Raises InputError if a newer raftmon wrote that."""
        return read_application_events(self.folder.path)

    @cached_property
    def monitor_config(self) -> MonitorConfig:
        """Whom the monitor watched, and how it decoded their messages."""
        from raftmon.driver.storage.monitor_config import read_monitor_config

        return read_monitor_config(self.folder.path)

    @cached_property
    def is_attached(self) -> bool:
        """Whether ``raftmon monitor`` recorded a cluster that raftmon did not start."""
        return self.monitor_config.mode == "attach" or self.settings.attached

    @cached_property
    def names(self) -> dict[str, str]:
        """The name of the node or client host at each ``IP`` or ``IP:port``, as the run or the user gave it."""
        return {**names_by_address(self.monitor_config.hosts), **self._given_names}

    @cached_property
    def capture(self) -> Path | None:
        """The file of the packets, or None if there is none that can be read."""
        if not self.has_own_messages:
            return self._capture

        from raftmon.monitor.packets.capture_reader import is_capture

        return self.folder.packets if is_capture(self.folder.packets) else None

    @cached_property
    def codecs(self) -> tuple[Codec, ...]:
        """The codecs for ``capture``. A file that the run has used is among them only if the user gave it again."""
        from raftmon.driver.storage.monitor_config import list_codecs, read_monitor_config

        config = self.monitor_config if self._capture is None else read_monitor_config(self._capture.parent)
        return list_codecs(config, self._given_codecs)

    @cached_property
    def messages(self) -> sqlite3.Connection:
        """The message database, which is empty if none was recorded. Raises InputError if it cannot be opened."""
        return self.open_messages()

    @cached_property
    def has_messages(self) -> bool:
        """Whether a message database was recorded, and can be opened. A query may still meet a damaged page."""
        with contextlib.suppress(InputError, sqlite3.Error):
            return self.database.exists() and self.messages is not None
        return False

    def open_messages(self) -> sqlite3.Connection:
        """Return a further connection like ``messages``, for a reader that adds temporary tables or views to it."""
        from raftmon.monitor.raft.database.reading import open_empty, open_store

        if self.has_own_messages and not self.database.exists():
            return open_empty(self.wall_offset_ns)
        connection = open_store(self.database, self.wall_offset_ns)
        if connection.schema_version < 4:
            from raftmon.driver.storage.older_runs.alterations import guess_altering_rules

            guess_altering_rules(connection, self.counters)
        if connection.schema_version < 3:
            from raftmon.driver.storage.older_runs.messages import upgrade_messages

            upgrade_messages(connection, self.capture)
        return connection

    @cached_property
    def began_ns(self) -> int | None:
        """When the clients began, or an attached monitor. None if they have not."""
        if self.is_attached and self.monitor_config.monotonic_ns:
            return self.monitor_config.monotonic_ns
        with contextlib.suppress(InputError):  # the verdict reports damaged facts
            if self.facts.began_ns is not None:
                return self.facts.began_ns
        return find_first_call_ns(self.log, self.folder.history)

    @cached_property
    def zero(self) -> Zero:
        """The moment that all commands show as second 0, and its name. It is 0 if nothing was recorded."""
        if self.began_ns is not None:
            return Zero(self.began_ns, "the monitor's start" if self.is_attached else name_beginning(self.results))
        if started_ns := self.config.monotonic_ns or self.monitor_config.monotonic_ns:
            return Zero(started_ns, "the run's start")
        if self.log.events:
            return Zero(self.log.events[0].time_ns, "the run's start")
        return find_first_traffic(self.messages, self.capture) if self.has_messages else Zero(0, "the first message")

    @property
    def zero_ns(self) -> int:
        """The time of ``zero``."""
        return self.zero.time_ns

    @cached_property
    def wall_offset_ns(self) -> int:
        """What must be added to a time to get UTC."""
        return find_wall_offset_ns(self.config, self.monitor_config)


def list_faults(records: Sequence[FaultRecord], log: RunLog, counters: Counters) -> list[FaultRecord]:
    """Return ``Recording.faults`` from parts that may not be stored yet, such as the counters of a live monitor."""
    # A list of messages or of runs needs no faults, and starts faster without these modules.
    from raftmon.driver.storage.faults import group_acts, list_acts, list_logged_faults
    from raftmon.driver.storage.older_runs.faults import guess_owners, number_faults

    logged = list(list_logged_faults(log))
    records = number_faults(records, logged)
    known_ids = {record.id for record in records}
    records += [fault for fault in logged if fault.id not in known_ids]
    acts = guess_owners(records, list(list_acts(log, counters)), counters)
    return group_acts(records, acts, log, counters)
