"""The fields of JSON values, with what varies from run to run (nodes, links, rules, kinds) taken together."""

from __future__ import annotations

import json
import re
import sqlite3
from collections.abc import Iterator
from functools import reduce
from pathlib import Path
from typing import Any

_VARIES = re.compile(r"(dead-)?[nc]\d+|[rt]\d+|-?\d+(\.\d+)?|Msg\w+|.*(->|/).*")
_PLAIN = "value"


def fields(value: Any) -> Any:
    """A mapping of mappings by field, ``[]`` for a list's items; None where there is nothing to see."""
    if isinstance(value, dict):
        found: dict[str, Any] = {}
        for name, one in value.items():
            name = "*" if _VARIES.fullmatch(name) else name
            found[name] = _both(found.get(name), fields(one))
        return found or None
    if isinstance(value, list):
        items = reduce(_both, map(fields, value), None)
        return None if items is None else {"[]": items}
    return None if value is None else _PLAIN


def _both(one: Any, other: Any) -> Any:
    if isinstance(one, dict) and isinstance(other, dict):
        return {name: _both(one.get(name), other.get(name)) for name in {**one, **other}}
    return other if one is None or isinstance(other, dict) else one


def lines(text: str) -> Any:
    """The fields of JSON lines by what they are about (``event`` or ``type``)."""
    found: dict[str, Any] = {}
    for line in text.splitlines():
        value = json.loads(line)
        about = str(value.get("event") or value.get("type") or "")
        found[about] = _both(found.get(about), fields(value))
    return found


def tables(path: Path) -> dict[str, dict[str, str]]:
    """The columns of each table of a SQLite file."""
    database = sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)
    try:
        names = [name for (name,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return {name: {row[1]: _PLAIN for row in database.execute(f"PRAGMA table_info({name})")} for name in names}
    finally:
        database.close()


def files(run: Path) -> dict[str, Any]:
    """The fields of every file of a run that has some."""
    readers = {
        ".json": lambda path: fields(json.loads(path.read_text())),
        ".jsonl": lambda path: lines(path.read_text()),
        ".sqlite": tables,
    }
    promised = sorted(path for path in run.iterdir() if path.name != "derived.json")  # which only its own code reads
    return {path.name: readers[path.suffix](path) for path in promised if path.suffix in readers}


def gone(old: Any, new: Any, where: str) -> Iterator[str]:
    """The fields that are no more, and those that became something else; one line each."""
    if old is None or new is None or old == new:
        return
    if not isinstance(old, dict) or not isinstance(new, dict):
        yield f"{where}: {'an object' if isinstance(old, dict) else 'a plain value'} then, not now"
        return
    for name, one in old.items():
        if name in new:
            yield from gone(one, new[name], f"{where} > {name}")
        elif name != "[]":
            yield f"{where} > {name}: gone"
