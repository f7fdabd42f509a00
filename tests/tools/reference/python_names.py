"""The reference of the public Python modules.

It is read from the source, because compiled modules have no signatures, and constants have no docstrings at run time.
"""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from importlib import import_module
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

from tests.tools.reference.internal_members import INTERNAL_MEMBERS
from tests.tools.reference.markdown import format_code, format_docstring, format_summary
from tests.tools.reference.python_layout import FIRST_MEMBERS, ON_SHARED_PAGE, SECTIONS

_ROOT = Path(__file__).parents[3]
_LONGEST_VALUE = 80
_FIELD_DESCRIPTION = re.compile(r"^(?:- )?``(\w+)``(?::|\n)((?: +.*(?:\n|$))+)", re.MULTILINE)
_NAMED_FIELD = r"``(\w+)(\([^`]*\))?``"
_DESCRIBED_FIELDS = re.compile(rf"^(?:- )?{_NAMED_FIELD}(?:, {_NAMED_FIELD})*(?=:|$)", re.MULTILINE)
_MIN_DESCRIBED_FIELDS = 20
"""If a docstring lists this many fields, a second list of them is too far from their descriptions."""
PUBLIC_MODULES = sorted(path.stem for path in (_ROOT / "raftmon").glob("[a-z]*.py"))
SHARED_PAGE = "python-other.md"
_NOT_EXPORTED = {
    "systems": {"AdapterHooks": "raftmon.adapters.hooks"},
    "testing": {"FrozenRaft": "raftmon.driver.testing.frozen.fixture"},
}
"""By public module: classes that document a part of its interface, but that it does not import at its top."""


class Definition(NamedTuple):
    """The statement that defines a class, function, constant or field."""

    module: str
    statement: ast.stmt
    docstring: str


def describe_module(module: str) -> Iterator[str]:
    """Yield the paragraphs of the page on ``raftmon.MODULE``. Raises LookupError if a name has no source."""
    yield f"# `raftmon.{module}`"
    yield _introduce(module)
    yield _format_contents([module])
    for title, names in SECTIONS[module].items():
        yield f"## {title}"
        yield from _describe_names(module, names.split())
    if others := _summarize_other_names(module):
        yield "## Other names"
        yield others


def describe_other_modules() -> Iterator[str]:
    """Yield the paragraphs of the page that the less used modules share."""
    yield "# Checkers, workloads, topologies and searches in Python"
    yield _format_contents(ON_SHARED_PAGE)
    for module in ON_SHARED_PAGE:
        yield f"## `raftmon.{module}`"
        yield _introduce(module)
        yield from _describe_names(module, _find_described(module))
        yield f"### Other names in `raftmon.{module}`"
        yield _summarize_other_names(module)


def name_page(module: str) -> str:
    """Return the file name of the page on a public module."""
    return SHARED_PAGE if module in ON_SHARED_PAGE else f"python-{module}.md"


def _introduce(module: str) -> str:
    return format_docstring(inspect.getdoc(import_module(f"raftmon.{module}")) or "")


def _format_contents(modules: Iterable[str]) -> str:
    lines = []
    for module in modules:
        for title, names in SECTIONS[module].items():
            links = [f"[{name}](#{name.lower()})" for name in names.split()]
            lines.append(f"- {title}: {', '.join(links)}")
    return "\n".join(lines)


def _describe_names(module: str, names: Iterable[str]) -> Iterator[str]:
    described = _find_described(module)
    for name in names:
        definition = described[name]
        yield f"### {name}"
        if isinstance(definition.statement, ast.ClassDef):
            yield from _describe_class(name, definition, described)
        else:
            yield format_code(_format_signature(name, definition.statement), "python")
            yield format_docstring(definition.docstring)


def _summarize_other_names(module: str) -> str:
    """Return a list of the names that have no section, each with a link and its first sentence."""
    lines = []
    for name, definition in _find_public_definitions(module).items():
        if name in _find_described(module):
            continue
        link = f"- [`{name}`]({_locate(name, definition)})"
        sentence = format_summary(definition.docstring)
        lines.append(f"{link}: {sentence}" if sentence else link)
    return "\n".join(lines)


def _locate(name: str, definition: Definition) -> str:
    """Return the address of a name's description under another module, or else that of its source."""
    for module in PUBLIC_MODULES:
        if _find_described(module).get(name) == definition:
            return f"{name_page(module)}#{name.lower()}"

    # GitHub does not follow the symbolic links in raftmon/, so the address names the top folder.
    source = _find_source(definition.module).relative_to(_ROOT)
    if len(source.parts) > 2:
        source = source.relative_to("raftmon")
    return f"../../{source}"


@cache
def _find_described(module: str) -> dict[str, Definition]:
    """Return the definitions of the names that are described in full, in the order of the page."""
    definitions = _find_public_definitions(module)
    return {name: definitions[name] for names in SECTIONS[module].values() for name in names.split()}


@cache
def _find_public_definitions(module_name: str) -> dict[str, Definition]:
    """Return the definitions of a public module's names, in alphabetical order."""
    module = import_module(f"raftmon.{module_name}")
    origins = dict.fromkeys(module.__all__, module.__name__) | _NOT_EXPORTED.get(module_name, {})

    definitions = {}
    for name in sorted(sorted(origins), key=str.lower):
        definition = find_definition(origins[name], name)
        if definition is None:
            raise LookupError(f"the source of {module.__name__}.{name} was not found")
        definitions[name] = definition
    return definitions


def _describe_class(name: str, definition: Definition, on_page: Mapping[str, Definition]) -> Iterator[str]:
    """Yield a class's bases, docstring and members. If the page describes a base, a link replaces what it says."""
    members = _collect_members(definition)
    bases = list(_find_bases_on_page(definition, on_page))
    for base in bases:
        yield f"Extends [{base}](#{base.lower()})."
        members = _omit_inherited(members, _collect_members(on_page[base]))
    if definition.statement.bases and not _list_bases(definition):  # such as Protocol or Exception
        yield format_code(_format_signature(name, definition.statement), "python")

    docstring, members = _move_field_descriptions(definition.docstring, members)
    docstring, members = _move_defaults(docstring, members)
    yield format_docstring(docstring)
    for internal in _list_internal_members(definition):
        members.pop(internal, None)
    order = dict.fromkeys([*FIRST_MEMBERS.get(name, "").split(), *members])
    yield "\n".join(_format_member(member, members[member]) for member in order)


def _list_internal_members(definition: Definition) -> Iterator[str]:
    """Yield the names of the members that the reference leaves out of a class and of its ancestors."""
    if isinstance(definition.statement, ast.ClassDef):
        yield from INTERNAL_MEMBERS.get(definition.statement.name, "").split()
    for base in _list_bases(definition):
        yield from _list_internal_members(base)


def _omit_inherited(members: Mapping[str, Definition], of_base: Mapping[str, Definition]) -> dict[str, Definition]:
    """Return the members that a subclass adds, its constructor, and the attributes whose values it changes."""
    own = {}
    for name, member in members.items():
        inherited = of_base.get(name)
        is_method = isinstance(member.statement, ast.FunctionDef) and name != "__init__"
        if inherited is None:
            own[name] = member
        elif not is_method and member != inherited:
            own[name] = member._replace(docstring="") if member.docstring == inherited.docstring else member
    return own


def _move_field_descriptions(docstring: str, members: Mapping[str, Definition]) -> tuple[str, dict[str, Definition]]:
    """If a class's docstring ends with a list of its fields, move each description to its field."""
    rest, _, last = docstring.rpartition("\n\n")
    descriptions = dict(_FIELD_DESCRIPTION.findall(last))
    are_bare_fields = all(name in members and not members[name].docstring for name in descriptions)
    if not rest.endswith(".") or _FIELD_DESCRIPTION.sub("", last) or not are_bare_fields:
        return docstring, dict(members)

    described = {name: members[name]._replace(docstring=" ".join(text.split())) for name, text in descriptions.items()}
    return rest, {**members, **described}


def _move_defaults(docstring: str, members: Mapping[str, Definition]) -> tuple[str, dict[str, Definition]]:
    """If a class's docstring has a long list of fields, write their defaults there, and return the other members."""
    others = dict(members)

    def add_default(named: re.Match[str]) -> str:
        name, parameters = named.groups()
        match others.get(name):
            case Definition(statement=ast.AnnAssign(value=ast.expr() as value), docstring=""):
                del others[name]
                default = ast.unparse(value).replace("field(default_factory=dict)", "{}")
                return named[0] if parameters else f"``{name}={default}``"
        return named[0]

    merged = _DESCRIBED_FIELDS.sub(lambda names: re.sub(_NAMED_FIELD, add_default, names[0]), docstring)
    if len(members) - len(others) < _MIN_DESCRIBED_FIELDS:
        return docstring, dict(members)
    return merged, others


def _find_bases_on_page(definition: Definition, on_page: Mapping[str, Definition]) -> Iterator[str]:
    """Yield the names of the nearest ancestors of a class that the page describes."""
    names = {described: name for name, described in on_page.items()}
    for base in _list_bases(definition):
        if base in names:
            yield names[base]
        else:
            yield from _find_bases_on_page(base, on_page)


def _list_bases(definition: Definition) -> list[Definition]:
    """Return the direct base classes that are part of raftmon. Empty if the definition is not a class."""
    if not isinstance(definition.statement, ast.ClassDef):
        return []
    names = [ast.unparse(base).partition("[")[0] for base in definition.statement.bases]
    return [base for name in names if (base := find_definition(definition.module, name))]


def find_definition(module: str, name: str) -> Definition | None:
    """Return the definition of a module's name, following imports. Returns None if it is outside raftmon."""
    statements = _parse_module(module)
    if definition := _collect_definitions(module, statements).get(name):
        return _follow_alias(name, definition)

    for statement in statements:
        if not isinstance(statement, ast.ImportFrom) or not (statement.module or "").startswith("raftmon"):
            continue
        for alias in statement.names:
            if (alias.asname or alias.name) == name:
                return find_definition(statement.module, alias.name)
            if alias.name == "*" and name in import_module(statement.module).__all__:
                return find_definition(statement.module, name)
    return None


def _follow_alias(name: str, definition: Definition) -> Definition | None:
    """Return the class's definition for an assignment such as ``delay = kinds.Delay``, else the same definition."""
    if isinstance(definition.statement, ast.Assign):
        value = getattr(import_module(definition.module), name)
        if isinstance(value, type) and value.__module__.startswith("raftmon") and value.__name__ != name:
            return find_definition(value.__module__, value.__name__)
    return definition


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


def _collect_members(definition: Definition) -> dict[str, Definition]:
    """Return the constructor and the public members of a class, also inherited ones."""
    if not isinstance(definition.statement, ast.ClassDef):
        return {}

    members: dict[str, Definition] = {}
    for base in reversed(_list_bases(definition)):
        members |= _collect_members(base)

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


def _format_member(name: str, member: Definition) -> str:
    signature = f"- `{_format_signature(name, member.statement)}`"
    if not member.docstring:
        return signature
    return f"{signature}<br>\n{textwrap.indent(format_docstring(member.docstring), '  ')}"


def _format_signature(name: str, statement: ast.stmt) -> str:
    match statement:
        case ast.ClassDef(bases=[]):
            return f"class {name}"
        case ast.ClassDef(bases=bases):
            return f"class {name}({', '.join(map(ast.unparse, bases))})"
        case ast.FunctionDef():
            return _format_function(name, statement)
        case ast.AnnAssign(annotation=annotation, value=value):
            return f"{name}: {ast.unparse(annotation)}{_format_value(value)}"
        case ast.Assign(targets=[ast.Name()], value=value):
            return name + _format_value(value)
    return name


def _format_function(name: str, function: ast.FunctionDef) -> str:
    result = ast.unparse(function.returns) if function.returns else "Any"
    if any(ast.unparse(decorator).endswith("property") for decorator in function.decorator_list):
        return f"{name}: {result}"

    parameters = ast.unparse(function.args)
    first, _, others = parameters.partition(", ")
    if first in ("self", "cls"):
        parameters = others
    call = f"{name}({parameters})"
    return call if result == "None" else f"{call} -> {result}"


def _format_value(value: ast.expr | None) -> str:
    if value is None:
        return ""
    text = ast.unparse(value)
    if text.startswith("_"):
        return ""  # a private name means nothing to the reader
    return f" = {text}" if len(text) <= _LONGEST_VALUE else " = ..."
