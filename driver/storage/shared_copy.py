"""Copies a private run without all that may be private. Reports and exports are made from that copy.

It takes only the files that are named here, and of them only what ``shared_fields.py`` lists, so whatever is new stays
private.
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
from typing import Any, NamedTuple

import msgspec
import orjson

from raftmon.driver.storage import shared_fields
from raftmon.driver.storage.applications import APPLICATIONS
from raftmon.driver.storage.config import update_config
from raftmon.driver.storage.incidents import Incident, PhaseKind
from raftmon.driver.storage.private_data import (
    BACKUP_KEY,
    collect_history_keys,
    collect_own_texts,
    has_programs,
    has_user_backup,
    is_private,
    list_recorded_secrets,
    name_programs,
    remove_program_arguments,
)
from raftmon.driver.storage.quotes import LEFT_OUT, Quote, remove_quotes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import STORED_FACTS, CheckerRow, Results, TestRow
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import CONFIG, MARK, RESULTS, STORES, RunFolder, json_object
from raftmon.driver.storage.shared_messages import copy_database
from raftmon.monitor.config import MONITOR_CONFIG_FILE
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.stored_counters import COUNTERS_FILE
from raftmon.setup.errors import InputError
from raftmon.setup.util.events import EVENTS_FILE, convert_event
from raftmon.setup.util.format_versions import PRIVATE_RUN_FORMAT
from raftmon.setup.util.json_lines import json_lines, json_objects
from raftmon.setup.util.secret_rule import Secret
from raftmon.setup.util.secret_variables import refer_to

CLUSTER_OMISSION = "left out to keep your cluster's data private: all keys and values"

_CLIENTS_CAPTURE = "clients.pcapng"
_RECORDS = {
    CONFIG: shared_fields.CONFIG,
    "plan.json": shared_fields.CONFIG,
    RESULTS: shared_fields.RESULTS,
    COUNTERS_FILE: shared_fields.COUNTERS,
    MONITOR_CONFIG_FILE: shared_fields.MONITOR_CONFIG,
}
_HISTORIES = ("history.jsonl", STORES)
_PLAIN_RESULTS = (
    "valid", "verdicts", "settings", "began_ns", "ended_ns", "interrupted", "disturbed", "faults", "rule_windows",
    "outages", "monitor", "operations", "latency_ms", "leader_before", "leader_after", "connection_waits",
    "node_outages", "longest_failover_ms",
)  # fmt: skip
_CHECK_OF_ENTRIES = "wire"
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
        if has_programs(recording):
            update_config(copy, format=max(recording.config.format, PRIVATE_RUN_FORMAT))
        update_config(copy, shared_copy=omission)
        yield SharedRun(copy, omission)


def _copy_run(recording: Recording, copy: RunFolder) -> str:
    """Fill the copy, and say what it lacks."""
    folder = recording.folder
    own_keys = _choose_keys(recording)
    has_history = own_keys != ()
    _copy_records(recording, copy, has_history=has_history)
    _copy_messages(recording, copy, own_keys)
    if has_history:
        for path in filter(_is_regular, (folder.path / name for name in _HISTORIES)):
            shutil.copyfile(path, copy.path / path.name)
        if (folder.path / _CLIENTS_CAPTURE).exists():  # by this file, the checks know that the history was captured
            (copy.path / _CLIENTS_CAPTURE).write_bytes(PcapngWriter((), 0, "raftmon export").header)
    elif not recording.is_attached:
        _save_without_evidence(copy)
    _replace_recorded_secrets(recording, copy)
    (copy.path / MARK).touch()
    return _describe_omission(recording, own_keys)


def _choose_keys(recording: Recording) -> set[str] | tuple[()] | None:
    """Return the keys whose log entries may be shared. None stands for all, and () leaves out the history too."""
    if recording.is_attached:
        return ()
    if has_user_backup(recording):
        own_texts = collect_own_texts(recording)
        return () if own_texts is None or _names_other_keys(recording.folder, own_texts) else own_texts
    return collect_history_keys(recording) if has_programs(recording) else None


def _describe_omission(recording: Recording, own_keys: Collection[str] | None) -> str:
    if recording.is_attached:
        return CLUSTER_OMISSION
    parts = ["the packets' contents", "the logs", "the logins"]
    if recording.settings.rule_options:
        parts.append("the values of the rules' options")
    if own_keys == ():
        parts += ["all keys and values", "the history", "the checkers' evidence"]
    elif own_keys is not None:
        parts.append("all keys and values but those of the history")

    subject = "your options and secrets"
    if has_programs(recording):
        subject = f"your program ({', '.join(names)})" if (names := name_programs(recording)) else "your program"
        parts.insert(0, "the program's arguments, variables, output and traffic")
    if has_user_backup(recording):
        subject = "your backup"
    return f"left out to keep {subject} private: {', '.join(parts[:-1])}, and {parts[-1]}"


def _names_other_keys(folder: RunFolder, own_keys: Collection[str]) -> bool:
    """Whether the comparison of the stores names a backup's keys, as that of 1.0.0 did."""
    states = [event["value"] for event in json_lines(folder.path / STORES) if isinstance(event.get("value"), dict)]
    keys = [key for state in states for key in state.get("keys", ())]
    return any(key not in own_keys and not key.startswith(BACKUP_KEY) for key in keys)


def _is_regular(path: Path) -> bool:
    return path.is_file() and not path.is_symlink()


def _copy_records(recording: Recording, copy: RunFolder, *, has_history: bool) -> None:
    """Write the listed fields of the files of JSON. They are cut together, because one quotes the other."""
    files = _select_records(recording.folder, has_history=has_history)
    options = _list_rule_options(recording)
    if results := files.get(RESULTS):
        _settle_checks(recording, results)
    if has_programs(recording):
        files = remove_program_arguments(files)
        _quote_own_findings(files.get(RESULTS, {}))

    for name, content in remove_quotes(files, [Quote(option.partition("=")[2]) for option in options]).items():
        if isinstance(content, list):
            (copy.path / name).write_bytes(b"".join(orjson.dumps(line) + b"\n" for line in content))
        elif content:
            copy.save(name, content)
        else:  # a damaged file must stay damaged, or the copy's verdict could be better than the run's
            (copy.path / name).write_text(LEFT_OUT)


def _select_records(folder: RunFolder, *, has_history: bool) -> dict[str, Any]:
    """Return what is listed of each file, by its name: an object, or the list of its lines."""
    files: dict[str, Any] = {}
    for name, select in _RECORDS.items():
        if _is_regular(folder.path / name):
            files[name] = select(json_object(folder.path / name))
    if _is_regular(folder.events):
        files[EVENTS_FILE] = list(_select_events(folder.events))
    if has_history and _is_regular(folder.path / APPLICATIONS):
        lines = (folder.path / APPLICATIONS).read_bytes().splitlines()
        files[APPLICATIONS] = [shared_fields.APPLICATION_EVENT(next(json_objects([line]), {})) for line in lines]
    return files


def _select_events(path: Path) -> Iterator[dict[str, Any]]:
    """Yield the listed events, without those that are damaged or have a required field that is not listed."""
    for line in json_lines(path):
        with contextlib.suppress(msgspec.ValidationError):
            event = convert_event(line)
            if event is not None and (select := shared_fields.EVENTS.get(type(event))):
                selected = select(line)
                msgspec.convert(remove_quotes(selected), type(event))
                yield selected


def _settle_checks(recording: Recording, selected: dict[str, Any]) -> None:
    """Let the stored result count for each check whose evidence the copy lacks, so that its verdict is the run's."""
    results = recording.results
    settled = [_CHECK_OF_ENTRIES] if has_programs(recording) else []
    if any(name in recording.results_content and name not in selected for name in STORED_FACTS):
        settled = list(results.checkers)
    if settled and results.checkers:
        selected["settled_checks"] = list(dict.fromkeys([*results.settled_checks, *settled]))


def _quote_own_findings(results: dict[str, Any]) -> None:
    """Keep nothing of the message of a test or scenario, because an assertion quotes the output of its program."""
    for row, name in ((results.get("test"), "finding"), (results.get("scenario"), "sentence")):
        if row and row.get(name):
            row[name] = Quote(row[name].text)


def _save_without_evidence(copy: RunFolder) -> None:
    copied = Recording(copy)
    results = copied.results if copied.has_results else None
    (copy.path / RESULTS).unlink(missing_ok=True)  # or else its other fields would stay
    if results is not None:
        save_results(copy, _drop_evidence(results))


def _replace_recorded_secrets(recording: Recording, copy: RunFolder) -> None:
    """Put a reference in place of each secret that an earlier release recorded."""
    secrets = sorted(list_recorded_secrets(recording.settings), key=lambda secret: len(secret.text), reverse=True)
    for path in filter(Path.exists, (copy.path / name for name in (*_RECORDS, EVENTS_FILE, *_HISTORIES))):
        for secret in secrets:
            _replace_secret(path, secret)


def _replace_secret(path: Path, secret: Secret) -> None:
    """Rewrite a file. A short secret is replaced only after its name or a user, because it may be any word.

    It is never replaced as a number of JSON.
    """
    name, text = (re.escape(orjson.dumps(part)[1:-1]) for part in secret)
    before = rb'%b\W+?(?<!":)(?<!": )|\w:' % name if len(secret.text) <= _LONGEST_WORD else b""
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
        text = f"calls ended with an error {LEFT_OUT}" if phase.kind is PhaseKind.ERRORS else phase.text
        phases.append(replace(phase, text=text, evidence=()))
    return replace(incident, phases=tuple(phases))


def _list_rule_options(recording: Recording) -> list[str]:
    return [*recording.settings.rule_options, *recording.monitor_config.rule_options]


def _copy_messages(recording: Recording, copy: RunFolder, own_keys: Collection[str] | None) -> None:
    path = recording.folder.messages
    if _is_regular(path):
        # A damaged database is left out.
        with contextlib.suppress(sqlite3.DatabaseError, InputError), open_messages(path) as source:
            copy_database(source, copy.messages, own_keys, with_comments=not _list_rule_options(recording))
