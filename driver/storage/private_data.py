"""Knows which runs are private: those with a user's program, a rule's option, a secret, or the user's own data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from raftmon.driver.storage.applications import EventKind
from raftmon.driver.storage.config import StoredSettings, update_config
from raftmon.driver.storage.older_runs.config import cut_program_quotes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, RunFolder, json_lines
from raftmon.setup.errors import InputError
from raftmon.setup.util.file_names import FILES_OF_PROGRAMS
from raftmon.setup.util.format_versions import check_format
from raftmon.setup.util.secret_rule import Secret, find_secrets
from raftmon.setup.util.secret_variables import has_secret, name_program

BACKUP_KEY = "a key of the backup"
"""Stands for a key's name in what is printed and shared."""
ARGUMENTS_LEFT_OUT = "arguments_left_out"
"""A field of a configuration whose ``programs`` are only names."""

_COMMANDS = "private-commands.json"
_COMMANDS_FORMAT = 1


class _PrivateCommands(msgspec.Struct):
    """The content of ``private-commands.json``."""

    format: int = _COMMANDS_FORMAT
    programs: tuple[str, ...] | None = None


def note_user_backup(folder: RunFolder) -> None:
    """Record that the nodes got data from outside the run."""
    if (folder.path / CONFIG).exists():
        update_config(folder, from_backup=True)


def note_secret(folder: RunFolder) -> None:
    """Record that a node got a secret, which the configuration need not show."""
    if (folder.path / CONFIG).exists():
        update_config(folder, has_secret=True)


def note_program(folder: RunFolder) -> None:
    """Record that the user's own code could reach the nodes, in a way that leaves no file in the run."""
    if (folder.path / CONFIG).exists() and not folder.read(CONFIG).get("has_program"):
        update_config(folder, has_program=True)


def has_user_backup(recording: Recording) -> bool:
    """Whether the nodes got data from outside the run. A damaged configuration may have lost the field that says so."""
    if recording.find_config_damage():
        return True
    return recording.config.from_backup or bool(recording.settings.options.get("backup"))


def list_recorded_secrets(settings: StoredSettings) -> set[Secret]:
    """Return the secrets that are recorded among the options and flags."""
    return set(find_secrets(_list_options(settings)))


def _list_options(settings: StoredSettings) -> list[object]:
    return [settings.options, settings.server, list(settings.server_flags), list(settings.workload_options)]


def has_programs(recording: Recording) -> bool:
    """Whether a user's program ran. Any of its arguments and variables may be secret, and so may all that it sends."""
    has_files = any((recording.folder.path / name).exists() for name in FILES_OF_PROGRAMS)
    return has_files or bool(recording.settings.programs) or recording.config.has_program


def name_programs(recording: Recording) -> list[str]:
    """Return the names of the programs that raftmon started."""
    starts = (event for event in recording.applications if event.kind is EventKind.STARTED)
    commands = recording.settings.programs or [event.text.removeprefix("started: ") for event in starts]
    return list(dict.fromkeys(map(name_program, commands)))


def is_private(recording: Recording) -> bool:
    """Whether only the listed parts of a run may be shared."""
    settings = recording.settings
    if has_programs(recording) or settings.rule_options or has_user_backup(recording) or recording.is_attached:
        return True
    return recording.config.has_secret or has_secret(_list_options(settings))


def has_private_history(recording: Recording) -> bool:
    """Whether the history may have keys and values of the user's backup."""
    return has_user_backup(recording) and collect_own_texts(recording) is None


def leave_out_arguments(config: dict[str, Any]) -> dict[str, Any]:
    """Return a configuration with only the names of its programs."""
    programs = config.get("programs")
    if not programs or not isinstance(programs, list | tuple) or config.get(ARGUMENTS_LEFT_OUT):
        return config
    return {**config, "programs": [name_program(str(each)) for each in programs], ARGUMENTS_LEFT_OUT: True}


def remove_program_arguments(value: Any) -> Any:
    """Return JSON values without the arguments and the output of programs, which earlier releases recorded."""
    if isinstance(value, dict):
        return {name: remove_program_arguments(item) for name, item in leave_out_arguments(value).items()}
    if isinstance(value, list):
        return list(map(remove_program_arguments, value))
    return cut_program_quotes(value) if isinstance(value, str) else value


def save_private_commands(folder: RunFolder, programs: Sequence[str]) -> None:
    """Keep the commands for a replay, because the run's other files lack their arguments."""
    if programs:
        folder.save(_COMMANDS, msgspec.to_builtins(_PrivateCommands(programs=tuple(programs))))
        (folder.path / _COMMANDS).chmod(0o600)


def read_private_commands(folder: RunFolder) -> tuple[str, ...] | None:
    """Return what ``save_private_commands`` has kept, or None. Raises InputError if it cannot be used."""
    saved = folder.read(_COMMANDS)
    check_format(folder.path / _COMMANDS, saved.get("format", _COMMANDS_FORMAT), _COMMANDS_FORMAT)
    try:
        return msgspec.convert(saved, _PrivateCommands).programs
    except msgspec.ValidationError as error:
        raise InputError(f"{folder.path / _COMMANDS} has programs that no run of raftmon writes: {error}") from error


def collect_history_keys(recording: Recording) -> set[str]:
    """Return the keys of the history, without those that a client may have changed whose calls it lacks."""
    keys = {str(event.get("key")) for event in json_lines(recording.folder.history)}
    return keys.difference(recording.results.unrecorded_keys, recording.results.doubtful_keys)


def collect_own_texts(recording: Recording) -> set[str] | None:
    """Return the keys and other texts of the history. None if its operations may have met the keys of a backup.

    raftmon's workloads never meet them. The user's programs and workloads may, and so does a test that reads a key
    which it has not written, unless the key is missing.
    """
    folder = recording.folder
    if has_programs(recording) or ".py" in recording.settings.workload.lower():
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
