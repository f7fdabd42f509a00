"""Copies a run without its secrets and the user's own keys and values. Reports and exports are made from that copy.

It takes only the files, fields and log entries that are known to be harmless, so whatever is new stays private.
"""

from __future__ import annotations

import contextlib
import re
import shutil
import sqlite3
import tempfile
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import orjson

from raftmon.driver.storage.config import update_config
from raftmon.driver.storage.incidents import Incident, PhaseKind
from raftmon.driver.storage.private_data import (
    BACKUP_KEY,
    collect_own_texts,
    has_private_commands,
    has_user_backup,
    is_private,
    list_recorded_secrets,
    remove_program_arguments,
)
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import CheckerRow, Results, TestRow
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import CONFIG, MARK, RESULTS, STORES, RunFolder, json_lines
from raftmon.monitor.config import MONITOR_CONFIG_FILE
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.setup.errors import InputError
from raftmon.setup.util.format_versions import PRIVATE_RUN_FORMAT
from raftmon.setup.util.secret_rule import Secret
from raftmon.setup.util.secret_variables import refer_to

CLUSTER_OMISSION = "left out to keep your cluster's data private: all keys and values"

_CLIENTS_CAPTURE = "clients.pcapng"
_PLAIN_FILES = (MARK, CONFIG, "plan.json", "events.jsonl", "monitor.json", MONITOR_CONFIG_FILE, RESULTS)
_FILES_WITH_OPERATIONS = ("history.jsonl", "applications.jsonl", STORES)
_PLAIN_RESULTS = (
    "valid", "verdicts", "settings", "began_ns", "ended_ns", "interrupted", "disturbed", "faults", "rule_windows",
    "outages", "monitor", "operations", "latency_ms", "leader_before", "leader_after", "connection_waits",
    "node_outages", "longest_failover_ms",
)  # fmt: skip
_OPERATIONS_WITHOUT_DATA = ("noop", "conf_change", "compaction", "alarm", "lease_", "cluster_", "downgrade_")
_MEMBER_KEYS = ("/0/members/", "/0/version")
_LEFT_OUT = "(left out)"
_NO_EVIDENCE = "its evidence is left out"
_LONGEST_WORD = 12


class SharedRun(NamedTuple):
    """A run as others may see it. ``omission`` says what it lacks, and is empty if it is the run itself."""

    folder: RunFolder
    omission: str = ""


@contextlib.contextmanager
def open_shared(folder: RunFolder, *, private_data: bool = False) -> Iterator[SharedRun]:
    """Yield a temporary copy of a private run. Any other run is yielded itself, as is each with ``private_data``."""
    recording = Recording(folder)
    if private_data or not is_private(recording) or recording.config.shared_copy:
        yield SharedRun(folder)
        return

    with tempfile.TemporaryDirectory(prefix="raftmon-shared-") as scratch:
        copy = RunFolder(Path(scratch, RunFolder(folder.path.resolve()).title))
        copy.path.mkdir(parents=True)
        omission = _copy_run(recording, copy)
        if has_private_commands(recording):
            update_config(copy, format=max(recording.config.format, PRIVATE_RUN_FORMAT))
            remove_program_arguments(copy)
            omission += "; also the arguments of your programs"
        update_config(copy, shared_copy=omission)
        yield SharedRun(copy, omission)


def _copy_run(recording: Recording, copy: RunFolder) -> str:
    """Fill the copy, and say what it lacks."""
    folder = recording.folder
    _copy_files(recording, copy, _PLAIN_FILES)
    if recording.is_attached:
        _copy_messages(folder, copy, own_keys=())
        return CLUSTER_OMISSION
    if not has_user_backup(recording):
        _copy_files(recording, copy, _FILES_WITH_OPERATIONS)
        _copy_messages(folder, copy, own_keys=None)
        if (folder.path / _CLIENTS_CAPTURE).exists():  # by this file, the checks know that the history was captured
            (copy.path / _CLIENTS_CAPTURE).write_bytes(PcapngWriter((), 0, "raftmon export").header)
        return "left out to keep your password or secret private: the packets' contents, the logs, and the logins"

    omission = "left out to keep your backup private: the packets' contents, the logs, "
    own_texts = collect_own_texts(recording)
    if own_texts is not None and not _names_other_keys(folder, own_texts):
        _copy_files(recording, copy, _FILES_WITH_OPERATIONS)
        _copy_messages(folder, copy, own_texts)
        return omission + "and all keys and values but those of the history"

    copied = Recording(copy)
    results = copied.results if copied.has_results else None
    (copy.path / RESULTS).unlink(missing_ok=True)  # or else its unknown fields would stay
    if results is not None:
        save_results(copy, _drop_evidence(results))
    _copy_messages(folder, copy, own_keys=())
    return omission + "all keys and values, the history, and the checkers' evidence"


def _names_other_keys(folder: RunFolder, own_keys: Collection[str]) -> bool:
    """Whether the comparison of the stores names a backup's keys, as that of 1.0.0 did."""
    states = [event["value"] for event in json_lines(folder.path / STORES) if isinstance(event.get("value"), dict)]
    keys = [key for state in states for key in state.get("keys", ())]
    return any(key not in own_keys and not key.startswith(BACKUP_KEY) for key in keys)


def _copy_files(recording: Recording, copy: RunFolder, names: Collection[str]) -> None:
    """Copy files of JSON, with a reference in place of each secret that an earlier release recorded."""
    secrets = sorted(list_recorded_secrets(recording.settings), key=lambda secret: len(secret.text), reverse=True)
    for name in names:
        path = recording.folder.path / name
        if not path.is_file() or path.is_symlink():
            continue
        shutil.copyfile(path, copy.path / name)
        for secret in secrets:
            _replace_secret(copy.path / name, secret)


def _replace_secret(path: Path, secret: Secret) -> None:
    """Rewrite a file. A short secret is replaced only after its name or a user, because it may be any word."""
    name, text = (re.escape(orjson.dumps(part)[1:-1]) for part in secret)
    before = rb"%b\W+?|\w:" % name if len(secret.text) <= _LONGEST_WORD else b""
    path.write_bytes(re.sub(b"(%b)%b" % (before, text), rb"\1" + refer_to(secret).encode(), path.read_bytes()))


def _drop_evidence(results: Results) -> Results:
    """Return the verdicts and the faults, without the sentences and details that may quote an operation."""
    kept = Results(**{name: getattr(results, name) for name in _PLAIN_RESULTS})
    if results.incidents is not None:
        kept.incidents = list(map(_drop_errors, results.incidents))
    kept.write_incidents = list(map(_drop_errors, results.write_incidents))
    for name, row in results.checkers.items():
        kept.checkers[name] = CheckerRow(row.valid, name, sentence=_NO_EVIDENCE, text=_NO_EVIDENCE)
    if test := results.test:
        kept.test = TestRow(name=test.name, title=test.title, outcome=test.outcome, own_outcome=test.own_outcome)
    return kept


def _drop_errors(incident: Incident) -> Incident:
    """Return an incident without the errors of calls, which its phases and their facts quote."""
    phases = []
    for phase in incident.phases:
        text = f"calls ended with an error {_LEFT_OUT}" if phase.kind is PhaseKind.ERRORS else phase.text
        phases.append(replace(phase, text=text, evidence=()))
    return replace(incident, phases=tuple(phases))


def _copy_messages(folder: RunFolder, copy: RunFolder, own_keys: Collection[str] | None) -> None:
    path = folder.messages
    if path.is_file() and not path.is_symlink():
        # A damaged database is left out.
        with contextlib.suppress(sqlite3.DatabaseError, InputError), open_messages(path) as source:
            copy_database(source, copy.messages, own_keys)


def copy_database(source: sqlite3.Connection, target: Path, own_keys: Collection[str] | None = ()) -> None:
    """Copy the messages. Entries keep their contents only if they have one of ``own_keys``, or any key with None."""

    def is_harmless(operation: str, key: str | None) -> bool:
        if operation.startswith(_OPERATIONS_WITHOUT_DATA):
            return True
        if not key:  # such as a login, or the condition of a transaction
            return own_keys is None and operation == "txn"
        return own_keys is None or key in own_keys or key.startswith(_MEMBER_KEYS)

    # The file is written last and from scratch, so that no free page has an old row.
    with contextlib.closing(sqlite3.connect("", isolation_level=None)) as scratch:
        source.backup(scratch)
        scratch.create_function("is_harmless", 2, is_harmless)
        # Since format 5, ``entries`` is a view, and each entry's contents are in one table.
        is_view = scratch.execute("SELECT 1 FROM sqlite_master WHERE name = 'entries' AND type = 'view'").fetchone()
        table = "distinct_entries" if is_view else "entries"
        scratch.execute(
            f"UPDATE {table} SET key = iif(key != '', ?, key), value = NULL, detail = NULL "
            "WHERE NOT is_harmless(operation, key)",
            (_LEFT_OUT,),
        )
        scratch.execute("VACUUM INTO ?", (str(target),))
