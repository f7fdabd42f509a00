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

from raftmon.driver.histories.exact_json import encode_json
from raftmon.driver.histories.readers.cells import parse_cell
from raftmon.driver.histories.readers.field_names import are_operation_fields, by_role, role_of
from raftmon.setup.errors import InputError
from raftmon.setup.util.user_text import read_user_text

BESIDE = ".read"
"""Suffix of that file's name."""
_IGNORE = "ignore"
_ROLES = (
    "client, function, type, key, value, expected, answer, begin, end, latency, time, outcome, changed, found, error, "
    f"node, {_IGNORE}"
)
_ASSIGNMENT = re.compile(r"\s*([\w ]+?)\s*=\s*(.+?)\s*(?:[,\n]\s*(?=[\w ]+=|$)|$)", re.DOTALL)
_PLUS = re.compile(r"\s*\+\s*")
_UNIT = re.compile(r"\s*\(\w+\)$")


class FieldOverrides:
    """The roles that the user gave to fields, such as ``payload.val`` or ``ts (ms)``. Raises InputError if invalid."""

    def __init__(self, text: str, source: str = "--read") -> None:
        """Parse assignments such as ``value=payload.val, key=bucket+key``. Errors name ``source`` as their origin."""
        self.source = source
        self._roles: dict[str, list[str]] = {}
        self._present_fields: set[str] = set()
        self.available: dict[str, None] = {}

        rest = "\n".join(line for line in text.splitlines() if not line.lstrip().startswith("#")).strip()
        while rest:
            part = _ASSIGNMENT.match(rest)
            if part is None:
                raise InputError(f"{source}: {rest!r:.60} does not say ROLE=FIELD, as 'value=payload.val' does")
            role, fields = part.groups()
            self._assign_role(role, _PLUS.split(fields))
            rest = rest[part.end() :]

        if not self._roles:
            raise InputError(f"{source} names no field: write ROLE=FIELD, as in 'value=payload.val'")
        self._assigned_fields = [name for names in self._roles.values() for name in names]

    def _assign_role(self, word: str, names: list[str]) -> None:
        """Give the fields ``names`` the role that the user called ``word``. Raises InputError if that is invalid."""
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
        replaced = self._expand_columns(expanded, texts=texts)
        self.available |= dict.fromkeys(expanded)
        roles = self._resolve_roles(expanded)

        ignored = set(self._roles.get(_IGNORE, ()))
        removed = (replaced.keys() - set(self._assigned_fields)) | ignored
        kept = {name: column for name, column in expanded.items() if name not in removed}
        for outer, inner_names in replaced.items():
            self._shorten_inner_names(kept, outer, inner_names)

        for role, names in roles.items():
            roles[role] = [name for name in names if name in kept]
        return kept, roles

    def _expand_columns(self, columns: dict[str, list[Any]], *, texts: bool) -> dict[str, list[str]]:
        """Add a column for each field that the user named, such as ``payload.val`` or ``ts (ms)``.

        Return the columns that these replace (``payload``, ``ts``), each with the names of its inner fields.
        """
        replaced: dict[str, list[str]] = {}
        for name in self._assigned_fields:
            unitless = name if name in columns else _UNIT.sub("", name)

            # Split nested objects, one level at a time, until the field is a column.
            while unitless not in columns:
                containers = [outer for outer in columns if outer not in replaced and _is_inside(unitless, outer)]
                if not containers:
                    break
                outer = containers[0]
                inner_columns = _split_column(outer, columns[outer], texts=texts)
                replaced[outer] = list(inner_columns)
                for inner_name, column in inner_columns.items():
                    columns.setdefault(inner_name, column)

            if unitless in columns:
                self._present_fields.add(name)
                columns[name] = columns[unitless]
                if unitless != name:
                    replaced.setdefault(unitless, [])
        return replaced

    def _resolve_roles(self, columns: dict[str, list[Any]]) -> dict[str, list[str]]:
        """Return the fields of each role that the user assigned.

        In ``key=tenant+key``, the second ``key`` refers to the file's field of keys, even if that is named otherwise.
        """
        roles = {role: list(names) for role, names in self._roles.items() if role != _IGNORE}
        unassigned = [name for name in columns if name not in self._assigned_fields]
        key_fields = by_role(unassigned).get("key")
        for position, name in enumerate(roles.get("key", ())):
            if key_fields and name not in columns and role_of(name) == "key":
                roles["key"][position] = key_fields[0]
                self._present_fields.add(name)
        return roles

    def _shorten_inner_names(self, columns: dict[str, list[Any]], outer: str, inner_names: list[str]) -> None:
        """Rename the unassigned fields of an object, ``payload.key`` to ``key``, so that they get their usual roles."""
        for name in inner_names:
            short_name = name[len(outer) :].lstrip(".")
            if name not in columns or name in self._assigned_fields or short_name in columns:
                continue
            is_list_item = short_name[0] == "["
            if not is_list_item:
                columns[short_name] = columns.pop(name)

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
    """Make the user's ``--read`` option (``text``) apply to the history that is read inside the ``with`` block.

    Without the option, the file ``PATH.read`` is used if it exists. Raises InputError at the end if the history lacks a
    field that the user named.
    """
    companion_file = path.parent / (path.name + BESIDE)  # with_name() fails for "."
    overrides = None
    if text is not None:
        overrides = FieldOverrides(text)
    elif path.is_file() and companion_file.is_file():
        overrides = FieldOverrides(read_user_text(companion_file), str(companion_file))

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
    """Split a column of objects or lists into columns such as ``outer.name`` and ``outer[0]``.

    If ``texts`` is true, the cells are unparsed texts, both in the argument and in the result.
    """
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
    return value if isinstance(value, str) and parse_cell(value) == value else encode_json(value).decode()
