"""The catalog of seeded bugs, read from ``bugs.toml``."""

from __future__ import annotations

import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class SeededBug:
    """A bug that breaks a statement in ``section`` of Ongaro's thesis.

    ``test`` is the directed test of that statement. ``rules`` are the passive rules that name the bug's cause.
    """

    name: str
    description: str
    section: str
    test: str
    rules: Sequence[str] = ()


_CATALOG = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
BUGS = {name: SeededBug(name, **fields) for name, fields in _CATALOG.items()}
