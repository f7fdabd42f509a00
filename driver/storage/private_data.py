"""Finds out whether the files of a run may hold a secret, or data of the user's backup."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from raftmon.driver.storage.run_folder import CONFIG, RunFolder, json_lines, json_object
from raftmon.setup.util.secret_variables import split_reference

BACKUP_KEY = "a key of the backup"
"""Stands for a key's name in what is printed and shared."""

_FROM_BACKUP = "from_backup"
_EXAMPLE_LOGIN = "root:secret"
_FILES_OF_PROGRAMS = ("applications.jsonl", "clients.pcapng")


def note_user_backup(folder: RunFolder) -> None:
    """Record that the nodes got data from outside the run."""
    if config := folder.read(CONFIG):
        folder.save(CONFIG, {**config, _FROM_BACKUP: True})


def has_user_backup(folder: RunFolder) -> bool:
    """Whether the nodes got data from outside the run."""
    return _FROM_BACKUP in folder.read(CONFIG) or any(options.get("backup") for options in _list_options(folder))


def list_recorded_logins(folder: RunFolder) -> set[str]:
    """Return each ``name:password`` that a release up to 1.0.0 has recorded with its password."""
    logins = {str(options.get("user")) for options in _list_options(folder)}
    return {login for login in logins if ":" in login and not split_reference(login)} - {_EXAMPLE_LOGIN}


def is_private(folder: RunFolder) -> bool:
    """Whether the run had a secret, or a backup of the user's."""
    has_secret = any(split_reference(value) for options in _list_options(folder) for value in options.values())
    return has_secret or has_user_backup(folder) or bool(list_recorded_logins(folder))


def _list_options(folder: RunFolder) -> Iterator[Mapping[str, Any]]:
    """Yield the system's options. The tests of earlier releases recorded them only for their clients."""
    plans = [json_object(path).get("plan") for path in folder.path.glob("clients/*.json")]
    for holder in (folder.config, *plans):
        if isinstance(holder, dict) and isinstance(holder.get("options"), dict):
            yield holder["options"]


def collect_own_texts(folder: RunFolder) -> set[str] | None:
    """Return the keys and other texts of the history. None if its operations may have met the keys of a backup.

    raftmon's workloads never meet them. The user's programs and workloads may, and so does a test that reads a key
    which it has not written, unless the key is missing.
    """
    has_programs = any((folder.path / name).exists() for name in _FILES_OF_PROGRAMS)
    if has_programs or ".py" in str(folder.config.get("workload")):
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
