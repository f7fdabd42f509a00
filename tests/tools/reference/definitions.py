"""Reads classes, functions and their members from raftmon's source.

Compiled modules have no signatures, and constants have no docstrings at run time.
"""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Iterator, Sequence
from functools import cache
from importlib import import_module
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

_ROOT = Path(__file__).parents[3]
PUBLIC_MODULES = sorted(path.stem for path in (_ROOT / "raftmon").glob("[a-z]*.py"))
_FIELD = r"``\w+(?:\([^`]*\))?``"
_ITEM = re.compile(rf"^(?:- )?({_FIELD}(?:, {_FIELD})*)(?::|\n)((?: +.*(?:\n|$))+)", re.MULTILINE)


class Definition(NamedTuple):
    """The statement that defines a class, function, constant or field."""

    module: str
    statement: ast.stmt
    docstring: str

    @property
    def is_class(self) -> bool:
        """Whether it defines a class."""
        return isinstance(self.statement, ast.ClassDef)


class Item(NamedTuple):
    """An item of a list in a class's docstring. It describes ``fields``, which may be written as calls."""

    fields: list[str]
    text: str


@cache
def find_definition(module: str, name: str) -> Definition | None:
    """Return the definition of a module's name, following imports. Returns None if it is outside raftmon."""
    statements = _parse_module(module)
    if definition := _collect_definitions(module, statements).get(name):
        return _follow_alias(name, definition)

    for statement in _list_module_statements(statements):
        if not isinstance(statement, ast.ImportFrom) or not (statement.module or "").startswith("raftmon"):
            continue
        for alias in statement.names:
            if (alias.asname or alias.name) == name:
                return find_definition(statement.module, alias.name)
            if alias.name == "*" and name in import_module(statement.module).__all__:
                return find_definition(statement.module, name)
    return None


def _list_module_statements(statements: Sequence[ast.stmt]) -> Iterator[ast.stmt]:
    """Yield the statements, and those under ``if TYPE_CHECKING``."""
    for statement in statements:
        yield from statement.body if isinstance(statement, ast.If) else [statement]


def _follow_alias(name: str, definition: Definition) -> Definition | None:
    """Return the class's definition for an assignment such as ``delay = kinds.Delay``, else the same definition."""
    if isinstance(definition.statement, ast.Assign):
        value = getattr(import_module(definition.module), name)
        if isinstance(value, type) and value.__module__.startswith("raftmon") and value.__name__ != name:
            return find_definition(value.__module__, value.__name__)
    return definition


def locate_source(definition: Definition) -> Path:
    """Return a definition's file, relative to the checkout."""
    source = _find_source(definition.module).relative_to(_ROOT)
    # GitHub does not follow the symbolic links in raftmon/, so the path names the top folder.
    return source.relative_to("raftmon") if len(source.parts) > 2 else source


def _find_source(module: str) -> Path:
    path = _ROOT.joinpath(*module.split("."))
    return path / "__init__.py" if path.is_dir() else path.with_suffix(".py")


@cache
def _parse_module(module: str) -> list[ast.stmt]:
    return ast.parse(_find_source(module).read_text()).body


def _collect_definitions(module: str, statements: Sequence[ast.stmt]) -> dict[str, Definition]:
    definitions: dict[str, Definition] = {}
    for statement, following in zip_longest(statements, statements[1:]):
        if isinstance(statement, ast.ClassDef | ast.FunctionDef):
            # The first one counts, since a property's setter has the same name.
            definitions.setdefault(statement.name, Definition(module, statement, ast.get_docstring(statement) or ""))
        if isinstance(statement, ast.If):
            definitions |= _collect_definitions(module, statement.orelse)  # the else of "if TYPE_CHECKING"
        for name in _list_assigned_names(statement):
            definitions[name] = Definition(module, statement, _read_string(following))
    return definitions


def _list_assigned_names(statement: ast.stmt) -> list[str]:
    match statement:
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            return [name]
        case ast.Assign(targets=[ast.Tuple(elts=targets)]):
            return [ast.unparse(target) for target in targets]
    return []


def _read_string(statement: ast.stmt | None) -> str:
    match statement:
        case ast.Expr(value=ast.Constant(value=str(text))):
            return inspect.cleandoc(text)
    return ""


def list_bases(definition: Definition) -> list[Definition]:
    """Return the direct base classes that are part of raftmon. Empty if the definition is not a class."""
    if not isinstance(definition.statement, ast.ClassDef):
        return []
    names = [ast.unparse(base).partition("[")[0] for base in definition.statement.bases]
    return [base for name in names if (base := find_definition(definition.module, name))]


@cache
def collect_members(definition: Definition) -> dict[str, Definition]:
    """Return the constructor and the public members of a class, also inherited ones."""
    if not isinstance(definition.statement, ast.ClassDef):
        return {}

    members: dict[str, Definition] = {}
    for base in reversed(list_bases(definition)):
        members |= collect_members(base)

    for name, member in _collect_definitions(definition.module, definition.statement.body).items():
        if name.startswith("_") and name != "__init__":
            continue
        inherited = members[name].docstring if name in members else ""
        members[name] = member._replace(docstring=member.docstring or _read_property(definition, name) or inherited)
    return members


def _read_property(owner: Definition, name: str) -> str:
    """Return the docstring of a class's property, which a function may have created. Empty for other members."""
    member = vars(getattr(import_module(owner.module), owner.statement.name)).get(name)
    return (member.__doc__ or "") if isinstance(member, property) else ""


@cache
def list_attributes(definition: Definition) -> set[str]:
    """Return the names of a class's public members, and of the public attributes that its methods set."""
    names = set(collect_members(definition)).union(*map(list_attributes, list_bases(definition)))
    for node in ast.walk(definition.statement):
        match node:
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()):
                names.add(name)
    return {name for name in names if not name.startswith("_")}


def split_docstring(definition: Definition) -> tuple[str, dict[str, Item]]:
    """Return a class's docstring without its lists of fields and their headings, and the items by their first field."""
    members = collect_members(definition)
    paragraphs: list[str] = []
    items = {}
    for paragraph in definition.docstring.split("\n\n"):
        found = [
            Item(re.findall("``(.+?)``", names), " ".join(text.split())) for names, text in _ITEM.findall(paragraph)
        ]
        by_field = {item.fields[0].partition("(")[0]: item for item in found}
        has_heading = bool(paragraphs) and paragraphs[-1].endswith(":")
        continues_text = has_heading and ". " in " ".join(paragraphs[-1].split())
        if continues_text or _ITEM.sub("", paragraph) or not by_field.keys() <= members.keys():
            paragraphs.append(paragraph)
            continue

        items |= by_field
        if has_heading:
            paragraphs.pop()
    return "\n\n".join(paragraphs), items
