"""Parses ``--read``, with which the user assigns roles to the fields of a history.

An example is ``value=payload.val, key=bucket+key, begin=ts (ms), ignore=attempt``. The same text may be in a file next
to the history, whose name ends in ``.read``. Other fields get their roles as usual.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any

import orjson

from raftmon.driver.histories.readers.cells import parse_cell
from raftmon.driver.histories.readers.encodings import text_of
from raftmon.driver.histories.readers.field_names import are_operation_fields, by_role, role_of
from raftmon.setup.errors import InputError

BESIDE = ".read"
"""Suffix of that file's name."""
_IGNORE = "ignore"
_ROLES = (
    "client, function, type, key, value, expected, answer, begin, end, latency, time, outcome, changed, found, error, "
    f"node, {_IGNORE}"
)
_PART = re.compile(r"\s*([\w ]+?)\s*=\s*(.+?)\s*(?:[,\n]\s*(?=[\w ]+=|$)|$)", re.DOTALL)
_JOINED = re.compile(r"\s*\+\s*")
_UNIT = re.compile(r"\s*\(\w+\)$")


class FieldOverrides:
    """The roles that the user gave to fields, such as ``payload.val`` or ``ts (ms)``. Raises InputError if invalid."""

    def __init__(self, text: str, source: str = "--read") -> None:
        self.source = source
        self._roles: dict[str, list[str]] = {}
        self._present_fields: set[str] = set()
        self.available: dict[str, None] = {}

        rest = "\n".join(line for line in text.splitlines() if not line.lstrip().startswith("#")).strip()
        while rest:
            part = _PART.match(rest)
            if part is None:
                raise InputError(f"{source}: {rest!r:.60} does not say ROLE=FIELD, as 'value=payload.val' does")
            self._add(part[1], _JOINED.split(part[2]))
            rest = rest[part.end() :]

        if not self._roles:
            raise InputError(f"{source} names no field: write ROLE=FIELD, as in 'value=payload.val'")
        self._assigned_fields = [name for names in self._roles.values() for name in names]

    def _add(self, word: str, names: list[str]) -> None:
        role = _IGNORE if word.lower() == _IGNORE else role_of(word)
        if role in ("", "parts", "space"):
            raise InputError(f"{self.source}: {word!r} is not a role of a field (available: {_ROLES})")
        if len(names) > 1 and role not in ("key", _IGNORE):
            raise InputError(f"{self.source}: {word} is one field; only a key may have several (key=bucket+key)")
        self._roles.setdefault(role, []).extend(names)

    def is_about(self, names: Sequence[str]) -> bool:
        """Whether the user assigned a role to one of these fields."""
        present = {name.strip() for name in names}
        return any(field in present or _UNIT.sub("", field) in present for field in self._assigned_fields)

    def opened(self, row: dict[str, Any]) -> set[str]:
        """Return the fields of ``row`` that contain a field to which the user assigned a role."""
        return {name for name in row if any(_is_inside(field, name) for field in self._assigned_fields)}

    def applied(
        self, columns: dict[str, list[Any]], *, texts: bool
    ) -> tuple[dict[str, list[Any]], dict[str, list[str]]]:
        """Return the columns without the ignored ones, and the fields of each assigned role."""
        expanded = {name.strip() or name: column for name, column in columns.items()}
        opened: dict[str, list[str]] = {}
        # Open nested objects until each field that the user named is a column.
        for name in self._assigned_fields:
            unitless = name if name in expanded else _UNIT.sub("", name)
            while unitless not in expanded:
                outer = next(
                    (
                        candidate
                        for candidate in expanded
                        if candidate not in opened and _is_inside(unitless, candidate)
                    ),
                    None,
                )
                if outer is None:
                    break
                parts = _split_column(outer, expanded[outer], texts=texts)
                opened[outer] = list(parts)
                expanded |= {name: column for name, column in parts.items() if name not in expanded}
            if unitless in expanded:
                self._present_fields.add(name)
                expanded[name] = expanded[unitless]
                if unitless != name:
                    opened.setdefault(unitless, [])

        self.available |= dict.fromkeys(expanded)
        roles = {role: list(names) for role, names in self._roles.items() if role != _IGNORE}
        others = by_role(name for name in expanded if name not in self._assigned_fields)
        for position, name in enumerate(roles.get("key", ())):
            if (
                name not in expanded and role_of(name) == "key" in others
            ):  # key=tenant+key, where the file says register
                roles["key"][position] = others["key"][0]
                self._present_fields.add(name)

        removed = opened.keys() - set(self._assigned_fields) | set(self._roles.get(_IGNORE, ()))
        kept = {name: column for name, column in expanded.items() if name not in removed}
        for outer, inner in opened.items():
            for part in inner:  # the remaining fields of an object keep their inner names
                bare = part[len(outer) :].lstrip(".")
                if part in kept and part not in self._assigned_fields and bare not in kept and bare[0] != "[":
                    kept[bare] = kept.pop(part)
        return kept, {role: [name for name in names if name in kept] for role, names in roles.items()}

    def finish(self, path: Path) -> None:
        """Raise InputError if the history lacks a field that the user named."""
        for name in self._assigned_fields:
            if name not in self._present_fields:
                available = ", ".join(filter(None, self.available)) or "none with a name"
                raise InputError(f"{self.source}: {path} has no field {name!r} (available: {available})")


_current: ContextVar[FieldOverrides | None] = ContextVar("correction", default=None)


def current_overrides() -> FieldOverrides | None:
    """Return the correction for the history that is being read, or None."""
    return _current.get()


def are_fields(names: Sequence[str]) -> bool:
    """Whether records with these fields are events or operations, by their names or the user's roles for them."""
    given = current_overrides()
    return are_operation_fields(names) or (given is not None and given.is_about(names))


@contextmanager
def apply_overrides(text: str | None, path: Path) -> Iterator[None]:
    """Apply ``text``, or the file next to ``path``, to what is read inside. Raises InputError if a field is missing."""
    companion_file, overrides = path.parent / (path.name + BESIDE), None  # the path "." has no name
    if text is not None:
        overrides = FieldOverrides(text)
    elif path.is_file() and companion_file.is_file():
        overrides = FieldOverrides(text_of(companion_file.read_bytes()), str(companion_file))

    token = _current.set(overrides)
    try:
        yield
    except InputError:
        if overrides is not None and overrides.available:
            overrides.finish(path)  # a field that is not there is the better reason
        raise
    else:
        if overrides is not None:
            overrides.finish(path)
    finally:
        _current.reset(token)


def _is_inside(name: str, outer: str) -> bool:
    return name.startswith(outer) and name[len(outer) : len(outer) + 1] in tuple(".[")


def _split_column(outer: str, column: list[Any], *, texts: bool) -> dict[str, list[Any]]:
    """Return the fields of the objects, or the items of the lists, in a column."""
    values = [parse_cell(cell) if texts and isinstance(cell, str) else cell for cell in column]
    rows = [_inner_fields(outer, value) for value in values]
    names = dict.fromkeys(name for row in rows for name in row)
    if texts:
        return {name: [_as_cell(row.get(name)) for row in rows] for name in names}
    return {name: [row.get(name) for row in rows] for name in names}


def _inner_fields(outer: str, value: Any) -> dict[str, Any]:
    if isinstance(value, dict):
        return {f"{outer}.{name}": item for name, item in value.items()}
    if isinstance(value, list):
        return {f"{outer}[{position}]": item for position, item in enumerate(value)}
    return {}


def _as_cell(value: Any) -> str:
    if value is None:
        return ""
    return value if isinstance(value, str) and parse_cell(value) == value else orjson.dumps(value).decode()
