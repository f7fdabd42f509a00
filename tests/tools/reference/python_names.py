"""The reference of the public Python modules: their outlines, filled in with signatures and docstrings."""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Iterable, Iterator, Mapping
from importlib import import_module

from tests.tools.reference.definitions import (
    Definition,
    Item,
    collect_members,
    find_definition,
    list_bases,
    split_docstring,
)
from tests.tools.reference.links import Linker
from tests.tools.reference.markdown import format_docstring, format_summary
from tests.tools.reference.outline import Contents, Introduction, Section, Summaries, list_sections, read_outline
from tests.tools.reference.signatures import Parameter, format_field, list_parameters

_BLOCK = re.compile(r"(?:Iterator|(?:contextlib\.)?AbstractContextManager)\[(.*)\]")
_TELLS_NOTHING = re.compile(r"None|Any|object|NoReturn|Callable\[.*|.*\bT\b.*")


def describe_page(page: str) -> Iterator[str]:
    """Yield the paragraphs of a page. Raises LookupError if its outline names something that does not exist."""
    for part in read_outline(page):
        match part:
            case Introduction(module):
                docstring = inspect.getdoc(import_module(f"raftmon.{module}")) or ""
                yield Linker(page).link_prose(format_docstring(docstring), f"raftmon.{module}")
            case Contents():
                yield _format_contents(page)
            case Summaries(definitions):
                yield "\n".join(_summarize(name, definition, Linker(page)) for name, definition in definitions.items())
            case Section():
                yield from describe_section(part, Linker(page, part))
            case _:
                yield part


def _format_contents(page: str) -> str:
    links: dict[str, list[str]] = {}
    title = ""
    for part in read_outline(page):
        if isinstance(part, str) and part.startswith("## "):
            title = part.removeprefix("## ")
        elif isinstance(part, Section):
            links.setdefault(title, []).append(f"[{part.name}](#{part.name.lower()})")
    return "\n".join(f"- {title}: {', '.join(names)}" for title, names in links.items())


def _summarize(name: str, definition: Definition, linker: Linker) -> str:
    link = linker.link(f"`{name}`", definition)
    sentence = linker.link_prose(format_summary(definition.docstring), definition.module)
    return f"- {link}: {sentence}" if sentence else f"- {link}"


def describe_section(section: Section, linker: Linker) -> Iterator[str]:
    """Yield the paragraphs on a function or a class."""
    definition = section.definition
    yield f"### {section.name}"

    parameters = []
    if not definition.is_class:
        parameters = list_parameters(definition)
        yield _format_function(section.name, definition, linker)
    elif section.parameters is not None:
        parameters = _choose_parameters(section)
        yield f"`{_format_call(section.name, parameters)}`"

    docstring, items = split_docstring(definition)
    yield linker.link_prose(format_docstring(docstring), definition.module)
    for base in _find_described_bases(definition):
        yield f"It extends {linker.link(base.statement.name, base)}."
    yield section.text

    members = collect_members(definition)
    if unknown := set(section.members) - members.keys():
        raise LookupError(f"the outline of {section.name} lists {', '.join(sorted(unknown))}, which the class lacks")
    for title, names in section.groups.items():
        yield f"**{title}**" if title else ""
        yield "\n".join(_format_members(names, members, items, linker))

    methods = [members[name] for name in section.members if isinstance(members[name].statement, ast.FunctionDef)]
    yield _format_types([*parameters, *(one for method in methods for one in list_parameters(method))], linker)


def _choose_parameters(section: Section) -> list[Parameter]:
    parameters = {parameter.name: parameter for parameter in list_parameters(section.definition)}
    return [parameters[name] for name in section.parameters or parameters]


def _find_described_bases(definition: Definition) -> Iterator[Definition]:
    """Yield the nearest ancestors of a class that have a section."""
    described = [section.definition for _, section in list_sections()]
    for base in list_bases(definition):
        yield from [base] if base in described else _find_described_bases(base)


def _format_members(
    names: Iterable[str], members: Mapping[str, Definition], items: Mapping[str, Item], linker: Linker
) -> Iterator[str]:
    """Yield a line with all fields that have no description, and then an item for each other member."""
    bare = [name for name in names if name not in items and not members[name].docstring]
    if bare:
        yield "- " + ", ".join(_format_member(name, members[name], linker) for name in bare)

    for name in names:
        member = members[name]
        if name in items:
            fields = [_format_item_field(field, members, linker) for field in items[name].fields]
            yield f"- {', '.join(fields)}: {linker.link_prose(format_docstring(items[name].text), member.module)}"
        elif name not in bare:
            text = linker.link_prose(format_docstring(member.docstring), member.module)
            yield f"- {_format_member(name, member, linker)}<br>\n{textwrap.indent(text, '  ')}"


def _format_item_field(field: str, members: Mapping[str, Definition], linker: Linker) -> str:
    return _format_member(field, members[field], linker) if field in members else f"`{field}`"


def _format_member(name: str, member: Definition, linker: Linker) -> str:
    statement = member.statement
    if isinstance(statement, ast.FunctionDef):
        return _format_function(name, member, linker)

    kind = linker.format_type(statement.annotation, member.module) if isinstance(statement, ast.AnnAssign) else ""
    return f"`{format_field(name, member)}`" + (f" ({kind})" if "](" in kind else "")


def _format_function(name: str, function: Definition, linker: Linker) -> str:
    """Return the call of a function, or the name of a property, with the type of its result."""
    decorators = [ast.unparse(decorator) for decorator in function.statement.decorator_list]
    returned = function.statement.returns
    result = linker.format_type(returned, function.module) if returned else "Any"
    is_property = any(decorator.endswith("property") for decorator in decorators)
    call = name if is_property else _format_call(name, list_parameters(function))

    makes_block = any(re.match(r"block\b|.*contextmanager", decorator) for decorator in decorators)
    if (block := _BLOCK.fullmatch(result)) and (makes_block or "ContextManager" in result):
        call, result = f"with {call}", block[1]
    return f"`{call}`" if _TELLS_NOTHING.fullmatch(result) else f"`{call}` → {result}"


def _format_call(name: str, parameters: Iterable[Parameter]) -> str:
    return f"{name}({', '.join(parameter.text for parameter in parameters)})"


def _format_types(parameters: Iterable[Parameter], linker: Linker) -> str:
    """Return a line with the types of those parameters whose annotations name a class of raftmon."""
    names: dict[str, dict[str, None]] = {}
    for name, _, annotation, module in parameters:
        if annotation and _names_class(annotation, module):
            names.setdefault(linker.format_type(annotation, module), {})[f"`{name}`"] = None
    types = [f"{', '.join(names)}: {kind}" for kind, names in names.items()]
    return f"Types: {'; '.join(types)}." if types else ""


def _names_class(annotation: ast.expr, module: str) -> bool:
    found = (find_definition(module, node.id) for node in ast.walk(annotation) if isinstance(node, ast.Name))
    return any(definition and definition.is_class for definition in found)
