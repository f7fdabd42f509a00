"""The sets of real bugs. Each has a TOML file with its bugs, and with the edits that reverse their fixes."""

from __future__ import annotations

import enum
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.mutants.edits import Edit


class BugSet(enum.StrEnum):
    """A set of real bugs. The tests are written with knowledge of all but the last."""

    DESCRIBED = "described"
    EARLIER = "earlier"
    DEVELOPMENT = "development"
    HELD_BACK = "held-back"
    BLIND = "blind"


OPEN_SETS = (BugSet.DESCRIBED, BugSet.EARLIER, BugSet.DEVELOPMENT)
"""The etcd that people try their tests on has only these, so that it does not show the names of the others."""


@dataclass(frozen=True)
class RealBug:
    """A bug with the link to its ``fix``. Each edit comes with its file, below a folder of ``MODULES``.

    ``first_test`` is a part of the name of the test that is expected to catch it, which runs before the others.
    """

    name: str
    description: str
    fix: str
    edits: Sequence[tuple[str, Edit]]
    first_test: str = ""


def read_bugs(bug_set: BugSet) -> list[RealBug]:
    """Return the bugs of a set, in the order of its file."""
    catalog = tomllib.loads(Path(__file__).with_name(f"{bug_set.name.lower()}.toml").read_text())
    bugs = []
    for name, fields in catalog.items():
        edits = [(edit.pop("file"), Edit(**edit)) for edit in fields.pop("edits", [])]
        bugs.append(RealBug(name, edits=edits, **fields))
    return bugs
