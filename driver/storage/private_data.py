"""Knows which files of a run may hold a secret, or the user's own keys and values."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
import orjson

from raftmon.driver.storage.config import StoredSettings, update_config
from raftmon.driver.storage.older_runs.config import cut_program_quotes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder, json_lines, json_objects
from raftmon.setup.errors import InputError
from raftmon.setup.util.file_names import FILES_OF_PROGRAMS
from raftmon.setup.util.format_versions import check_format
from raftmon.setup.util.secret_rule import Secret, find_secrets
from raftmon.setup.util.secret_variables import has_secret, list_secrets, name_program

BACKUP_KEY = "a key of the backup"
"""Stands for a key's name in what is printed and shared."""
ARGUMENTS_LEFT_OUT = "arguments_left_out"
"""A field of a configuration whose ``programs`` are only names."""

_COMMANDS = "private-commands.json"
_COMMANDS_FORMAT = 1
_FILES_WITH_ARGUMENTS = (CONFIG, "plan.json", RESULTS, "events.jsonl", "applications.jsonl")


class _PrivateCommands(msgspec.Struct):
    """The content of ``private-commands.json``."""

    format: int = _COMMANDS_FORMAT
    programs: tuple[str, ...] | None = None


def note_user_backup(folder: RunFolder) -> None:
    """Record that the nodes got data from outside the run."""
    if (folder.path / CONFIG).exists():
        update_config(folder, from_backup=True)


def note_secret(folder: RunFolder) -> None:
    """Record that a node or a program got a secret, which the configuration need not show."""
    if (folder.path / CONFIG).exists():
        update_config(folder, has_secret=True)


def has_user_backup(recording: Recording) -> bool:
    """Whether the nodes got data from outside the run. A damaged configuration may have lost the field that says so."""
    if recording.find_config_damage():
        return True
    return recording.config.from_backup or bool(recording.settings.options.get("backup"))


def list_recorded_secrets(settings: StoredSettings) -> set[Secret]:
    """Return the secrets that an earlier release has recorded among the options and flags."""
    return set(find_secrets(_list_server_settings(settings)))


def _list_server_settings(settings: StoredSettings) -> list[object]:
    return [settings.options, settings.server, list(settings.server_flags)]


def _has_secret(recording: Recording) -> bool:
    """Whether the run's nodes or programs got a secret."""
    settings = recording.settings
    if recording.config.has_secret or settings.arguments_left_out:
        return True
    return has_secret([*_list_server_settings(settings), list(settings.programs)])


def is_private(recording: Recording) -> bool:
    """Whether the run had a secret or a backup of the user's, or recorded the user's own cluster."""
    return _has_secret(recording) or has_user_backup(recording) or recording.is_attached


def has_private_history(recording: Recording) -> bool:
    """Whether the history may have keys and values of the user's backup."""
    return has_user_backup(recording) and collect_own_texts(recording) is None


def has_private_commands(recording: Recording) -> bool:
    """Whether the run had programs and a secret. Earlier releases left the programs' arguments in many files."""
    has_programs = recording.settings.programs or (recording.folder.path / "applications.jsonl").exists()
    return bool(has_programs) and _has_secret(recording)


def leave_out_arguments(config: dict[str, Any]) -> dict[str, Any]:
    """Return a configuration with only the names of its programs."""
    programs = config.get("programs")
    if not programs or not isinstance(programs, list | tuple) or config.get(ARGUMENTS_LEFT_OUT):
        return config
    return {**config, "programs": [name_program(str(each)) for each in programs], ARGUMENTS_LEFT_OUT: True}


def remove_program_arguments(copy: RunFolder) -> None:
    """Rewrite the files in which earlier releases recorded the arguments of programs. Damaged parts are lost."""
    for path in filter(Path.exists, (copy.path / name for name in _FILES_WITH_ARGUMENTS)):
        content = path.read_bytes()
        records = json_objects(content.splitlines() if path.suffix == ".jsonl" else [content])
        path.write_bytes(b"".join(orjson.dumps(_without_arguments(record)) + b"\n" for record in records))


def _without_arguments(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _without_arguments(item) for name, item in leave_out_arguments(value).items()}
    if isinstance(value, list):
        return list(map(_without_arguments, value))
    return cut_program_quotes(value) if isinstance(value, str) else value


def save_private_commands(folder: RunFolder, programs: Sequence[str]) -> None:
    """Keep the commands for a replay, if the run's other files lack their arguments."""
    if programs and list_secrets():
        folder.save(_COMMANDS, msgspec.to_builtins(_PrivateCommands(programs=tuple(programs))))


def read_private_commands(folder: RunFolder) -> tuple[str, ...] | None:
    """Return what ``save_private_commands`` has kept, or None. Raises InputError if it cannot be used."""
    saved = folder.read(_COMMANDS)
    check_format(folder.path / _COMMANDS, saved.get("format", _COMMANDS_FORMAT), _COMMANDS_FORMAT)
    try:
        return msgspec.convert(saved, _PrivateCommands).programs
    except msgspec.ValidationError as error:
        raise InputError(f"{folder.path / _COMMANDS} has programs that no run of raftmon writes: {error}") from error


def collect_own_texts(recording: Recording) -> set[str] | None:
    """Return the keys and other texts of the history. None if its operations may have met the keys of a backup.

    raftmon's workloads never meet them. The user's programs and workloads may, and so does a test that reads a key
    which it has not written, unless the key is missing.
    """
    folder = recording.folder
    has_programs = any((folder.path / name).exists() for name in FILES_OF_PROGRAMS)
    if has_programs or ".py" in recording.settings.workload.lower():
        return None

    texts: set[str] = set()
    unwritten: dict[object, str] = {}  # the keys that a test is reading, by process
    for event in json_lines(folder.history):
        key = str(event.get("key"))
        if event.get("host") == "scenario" and event.get("f") in ("read", "cas") and key not in texts:
            unwritten[event.get("process")] = key
        elif unwritten.pop(event.get("process"), None) is not None and not _shows_missing_key(event):
            return None
        else:
            texts.update(_walk_texts([key, event.get("value")]))
    return None if unwritten else texts


def _shows_missing_key(completion: Mapping[str, Any]) -> bool:
    if completion.get("type") != "ok":
        return "seen" in completion and completion["seen"] is None
    value = completion.get("value")
    if completion.get("f") == "cas" and isinstance(value, list):
        return value[:1] == [None]
    return value is None


def _walk_texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        yield from _walk_texts([*value, *value.values()])
    elif isinstance(value, list):
        for item in value:
            yield from _walk_texts(item)
