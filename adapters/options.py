"""A system's options: a mapping from the command line or a file. Values are checked, and unknown names refused."""

from __future__ import annotations

import math
import os
import re
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import orjson

from raftmon.setup.errors import InputError

_FLAGS = dict.fromkeys(("true", "1", "yes", "on"), True) | dict.fromkeys(("false", "0", "no", "off"), False)


class Options:
    """Reads options one by one. ``done`` rejects unknown options. Every error is an InputError."""

    def __init__(self, system: str, given: Mapping[str, Any] | None) -> None:
        self._system = system
        self._given = dict(given or {})
        self._known: list[str] = []

    def _take(self, name: str, default: Any) -> Any:
        self._known.append(name)
        value = self._given.pop(name, None)
        return default if value is None else value

    def _make_error(self, name: str, value: Any, wanted: str) -> InputError:
        return InputError(f"option {name} of the system {self._system} is {value!r}: give {wanted}")

    def text(self, name: str, default: str | None) -> str | None:
        """Return a string."""
        value = self._take(name, default)
        if value is not None and not isinstance(value, str):
            raise self._make_error(name, value, "a text")
        return value

    def path(self, name: str) -> str | None:
        """Return a path with ``~`` expanded. None by default, and for an empty text."""
        value = self._take(name, "")
        if not isinstance(value, str | os.PathLike):
            raise self._make_error(name, value, "the path of a file")
        return os.path.expanduser(value) or None

    def number(self, name: str, default: float | None, *, least: float = 0, most: float = 1e9) -> float | int | None:
        """Return a number in a range. An integer remains an int."""
        value = self._take(name, default)
        if value is None:
            return None

        try:
            number = float(value)
        except (TypeError, ValueError):
            number = math.nan
        if not least <= number <= most:
            raise self._make_error(name, value, f"a number from {least:g} to {most:g}")

        return int(number) if number.is_integer() else number

    def flag(self, name: str, default: bool | None) -> bool | None:
        """Return true or false."""
        value = self._take(name, default)
        if isinstance(value, str) and value.lower() in _FLAGS:
            return _FLAGS[value.lower()]
        if value is not None and not isinstance(value, bool):
            raise self._make_error(name, value, "true or false")
        return value

    def choice(self, name: str, *words: str) -> str:
        """Return one of these words, by default the first."""
        value = self._take(name, words[0])
        if value not in words:
            raise self._make_error(name, value, " or ".join(words))
        return str(value)

    def words(self, name: str) -> tuple[str, ...]:
        """Return a list of strings, which may be given as one string with commas. Empty by default."""
        value = self._take(name, ())
        if isinstance(value, str):
            return tuple(word.strip() for word in value.split(",") if word.strip())
        if not isinstance(value, list | tuple) or not all(isinstance(word, str) for word in value):
            raise self._make_error(name, value, "a list of texts")
        return tuple(value)

    def server_flags(self, written: str, unanchored: str = "") -> tuple[str, ...]:
        """Return ``server_flags``. Those that match the pattern ``written`` must name no path outside the run.

        Nodes run in the user's folder. So those of them that match ``unanchored``, because the server does not resolve
        them in its own data folder, must name no relative path either.
        """
        flags = self.words("server_flags")
        pattern = rf"""(?:^|\s)-*(?P<name>{written})[=\s]+["']?(?P<path>[^\s"']+)"""
        for match in re.finditer(pattern, " ".join(flags), re.IGNORECASE):
            is_relative = not match["path"].startswith(("/", "-"))
            if leaves_node_folder(match["path"]) or (is_relative and re.fullmatch(unanchored, match["name"])):
                raise InputError(
                    f"the server flag {match['name']} would make {self._system} write to {match['path']}, outside the "
                    "run: leave it out"
                )
        return flags

    def done(self) -> None:
        """Raise InputError if an option was given that the system does not have."""
        if self._given:
            unknown = ", ".join(sorted(map(repr, self._given)))
            known = ", ".join(self._known) or "no options at all"
            raise InputError(f"the system {self._system} has no option {unknown}; it has {known}")


def leaves_node_folder(path: str) -> bool:
    """Whether a path that is resolved in a node's folder leads out of it."""
    if path in ("/dev/null", "/dev/stdout", "/dev/stderr"):
        return False
    return path.startswith(("/", "~")) or ".." in Path(path).parts


def system_option(text: str) -> tuple[str, Any]:
    """Parse ``NAME=VALUE``. A value that is valid JSON is decoded, any other is text. Raises InputError."""
    name, equals, value = text.partition("=")
    if not equals or not name:
        raise InputError(f"--system-option {text!r}: write NAME=VALUE")
    try:
        return name, orjson.loads(value)
    except orjson.JSONDecodeError:
        return name, value


def format_system_option(name: str, value: Any) -> str:
    """Return the text that ``system_option`` reads as this name and value."""
    if isinstance(value, str) and system_option(f"{name}={value}") == (name, value):
        return f"{name}={value}"
    return f"{name}={orjson.dumps(value).decode()}"


def program(given: str | None, name: str, system: str) -> str:
    """Return the path of a node's program: that of the option ``server``, else ``name`` on PATH. Raises InputError."""
    path = shutil.which(given or name)
    if path is None:
        reason = f"{given!r} is no program that can be run" if given else f"there is no {name} on PATH"
        raise InputError(f"{reason}: run `raftmon servers install {system}`, or give --server a path")
    return path


def configured(folder: Path, name: str, settings: Mapping[str, Any]) -> str:
    """Write a node's settings as JSON into its folder, and return the file's path."""
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / name
    path.write_bytes(orjson.dumps(settings, option=orjson.OPT_INDENT_2))
    return str(path)
