"""The outlines of the Python reference, which decide what it lists: the files in ``outlines/``.

An outline is a page in Markdown. Nothing is listed unless one of these lines names it:

    @module testing              the module's docstring; the names below are those of ``raftmon.testing``
    @contents                    links to the page's sections
    ### eventually               the docstring of a function or class, and a function's signature
    ### Row(...)                 also the class's constructor
    ### Verdict(copies, rule)    also the constructor, with only these parameters
    ### raftmon.x.y.Name         a class that no public module exports
    @members Faults: kill stop   members of the class above, under a title, which may be left out
    @briefly ASKS FOLLOWS        the first sentence of each name, and a link to its source

A line that ends with a backslash continues on the next one.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from tests.tools.reference.definitions import Definition, find_definition

FOLDER = Path(__file__).with_name("outlines")
OUTLINES = sorted(path.name for path in FOLDER.glob("*.md"))
"""The file names of the outlines, which are also those of their pages."""
_DIRECTIVE = re.compile(r"^(@(?:module|contents|members|briefly)\b.*|##+ .*)\n", re.MULTILINE)


@dataclass
class Section:
    """A heading that names a function or a class, and what follows it.

    ``parameters`` are those of the constructor: None if it is not shown, and empty for all. ``groups`` has the names of
    the listed members by their title.
    """

    name: str
    definition: Definition
    parameters: list[str] | None
    text: str = ""
    groups: dict[str, list[str]] = field(default_factory=dict)

    @property
    def members(self) -> list[str]:
        """The names of the listed members."""
        return [name for names in self.groups.values() for name in names]


@dataclass
class Introduction:
    """The docstring of a public module."""

    module: str


@dataclass
class Summaries:
    """Names that get one sentence each."""

    definitions: dict[str, Definition]


class Contents:
    """The table of contents."""


Part = Section | Introduction | Summaries | Contents | str


@cache
def read_outline(page: str) -> list[Part]:
    """Return the parts of a page. Raises LookupError for a name that its module lacks."""
    parts: list[Part] = []
    module = ""
    for piece in _DIRECTIVE.split(re.sub(r"\\\n *", "", (FOLDER / page).read_text())):
        keyword, _, rest = piece.partition(" ")
        if keyword == "@module":
            module = rest
            parts.append(Introduction(module))
        elif keyword == "@contents":
            parts.append(Contents())
        elif keyword == "@briefly":
            parts.append(Summaries({name: _find(module, name) for name in rest.split()}))
        elif keyword == "###":
            parts.append(_begin_section(module, rest))
        elif keyword == "@members":
            title, _, names = rest.rpartition(": ")
            parts[-1].groups.setdefault(title, []).extend(names.split())
        elif keyword != "##" and parts and isinstance(parts[-1], Section):
            parts[-1].text += piece.strip()
        else:
            parts.append(piece.strip())
    return parts


def list_sections() -> list[tuple[str, Section]]:
    """Return the sections of all outlines, each with its page."""
    return [(page, part) for page in OUTLINES for part in read_outline(page) if isinstance(part, Section)]


def list_modules(page: str) -> list[str]:
    """Return the public modules that a page describes."""
    return [part.module for part in read_outline(page) if isinstance(part, Introduction)]


def _begin_section(module: str, heading: str) -> Section:
    name, has_parameters, parameters = heading.partition("(")
    shown = re.findall(r"\w+", parameters) if has_parameters else None
    return Section(name.rpartition(".")[2], _find(module, name), shown)


def _find(public_module: str, name: str) -> Definition:
    module, _, name = name.rpartition(".")
    module = module or f"raftmon.{public_module}"
    definition = find_definition(module, name)
    if definition is None:
        raise LookupError(f"an outline in {FOLDER} names {name}, which {module} lacks")
    return definition
