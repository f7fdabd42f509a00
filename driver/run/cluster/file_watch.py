"""Has a system's TOML file checked while its cluster starts, so that a mistake in it is not blamed on the server."""

from __future__ import annotations

import contextlib
import sqlite3
import time
from collections.abc import Sequence
from pathlib import Path

from raftmon.adapters.file_check import (
    KEY_PREFIX,
    OTHER_STATUS_FILE,
    OUTRANKED_FILE,
    UNSEEN_STATUS_FILE,
    DescribedByFile,
    FileReport,
    LogView,
)
from raftmon.adapters.hooks import hooks
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.setup.errors import FileMistake, InputError
from raftmon.setup.topology import Host, Topology

_PAUSE_S = 0.5
_POLL_EVERY_S = 1.0
_MAX_S = 15.0
_WRITTEN_KEYS = "SELECT DISTINCT key FROM distinct_entries WHERE value_size > 0 AND key LIKE ?"
_MEMBERS = "SELECT DISTINCT source FROM messages WHERE kind IN ('MsgApp', 'MsgAppResp') AND NOT reject"


class FileWatch:
    """Runs the rounds of an adapter's ``FileChecker``. ``record`` is ``messages.sqlite``.

    ``report`` is that of the latest round. It stays empty if the system has no such file.
    """

    def __init__(self, adapter: object, topology: Topology, record: Path) -> None:
        self.report = FileReport()
        self._record = record
        self._checker = None
        if isinstance(adapter, DescribedByFile):
            self._checker = adapter.make_file_checker(topology, self._read_log)
            hooks(adapter).use_folder(record.parent)
        self._due_s = time.monotonic() + _POLL_EVERY_S

    def poll(self, nodes: Sequence[Host]) -> None:
        """Run a round now and then, because a mistake may be why a node is not ready. Raises FileMistake."""
        if time.monotonic() > self._due_s:
            self._run_round(nodes, are_ready=False)
            self._due_s = time.monotonic() + _POLL_EVERY_S

    def finish(self, nodes: Sequence[Host]) -> None:
        """Run rounds on the ready nodes until nothing is suspect. Later calls do nothing. Raises FileMistake."""
        deadline_s = time.monotonic() + _MAX_S
        self._run_round(nodes, are_ready=True)
        while not self.report.is_settled and time.monotonic() < deadline_s:
            time.sleep(_PAUSE_S)
            self._run_round(nodes, are_ready=True)
        self._checker = None
        self.share_with_clients(self._record.parent)

    def share_with_clients(self, folder: Path) -> None:
        """Write what the check has learned into the folder of a run, where its clients look for it."""
        if self.report.other_status:
            (folder / OTHER_STATUS_FILE).write_text(self.report.other_status, "utf-8")
        if self.report.unseen_status:
            (folder / UNSEEN_STATUS_FILE).write_text(self.report.unseen_status, "utf-8")
        if self.report.outranked:
            (folder / OUTRANKED_FILE).write_text(" ".join(self.report.outranked))

    def _run_round(self, nodes: Sequence[Host], *, are_ready: bool) -> None:
        if self._checker is not None:
            self.report = self._checker.run_round(nodes, are_ready=are_ready)
            if self.report.mistake:
                raise FileMistake(self.report.mistake)

    def _read_log(self) -> LogView:
        with contextlib.suppress(InputError, sqlite3.Error), open_messages(self._record) as database:
            keys = {key for (key,) in database.execute(_WRITTEN_KEYS, (f"{KEY_PREFIX}%",))}
            members = {node for (node,) in database.execute(_MEMBERS)}
            has_messages = database.execute("SELECT 1 FROM messages LIMIT 1").fetchone() is not None
            return LogView(keys, members, is_leaderless=has_messages and not members)
        return LogView()  # nothing is recorded
