"""Signatures as a user types them: without annotations, and with the values of their defaults."""

from __future__ import annotations

import ast
import enum
from collections.abc import Iterator, Mapping
from importlib import import_module
from pathlib import Path
from typing import NamedTuple

from tests.tools.reference.definitions import Definition, collect_members

_NOT_SHOWN = "..."
"""A default that has no readable value, such as a function."""


class Parameter(NamedTuple):
    """A parameter or a field. ``text`` has its stars and its default, and ``module`` defines its annotation's names."""

    name: str
    text: str
    annotation: ast.expr | None
    module: str


def list_parameters(definition: Definition) -> list[Parameter]:
    """Return the parameters of a function or of a class's constructor, with ``*`` before those that need a keyword."""
    if not definition.is_class:
        return list(_list_arguments(definition.statement.args, definition.module))

    members = collect_members(definition)
    if "__init__" in members:
        return list_parameters(members["__init__"])
    fields = {name: member for name, member in members.items() if isinstance(member.statement, ast.AnnAssign)}
    return [
        Parameter(name, format_field(name, field), field.statement.annotation, field.module)
        for name, field in fields.items()
        if not ast.unparse(field.statement.annotation).startswith("ClassVar")
    ]


def _list_arguments(arguments: ast.arguments, module: str) -> Iterator[Parameter]:
    def make(argument: ast.arg, default: ast.expr | None = None, stars: str = "") -> Parameter:
        text = stars + argument.arg + (f"={format_default(default, module)}" if default else "")
        return Parameter(argument.arg, text, argument.annotation, module)

    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    for argument, default in zip(positional, defaults, strict=True):
        if argument.arg not in ("self", "cls"):
            yield make(argument, default)

    if arguments.vararg:
        yield make(arguments.vararg, stars="*")
    elif arguments.kwonlyargs:
        yield Parameter("*", "*", None, module)
    yield from map(make, arguments.kwonlyargs, arguments.kw_defaults)
    if arguments.kwarg:
        yield make(arguments.kwarg, stars="**")


def format_field(name: str, field: Definition) -> str:
    """Return a field's name, with its default if it has one."""
    match field.statement:
        case ast.Assign(value=default) | ast.AnnAssign(value=default) if default:
            text = format_default(default, field.module)
            return f"{name}={text}" if text else name
    return name


def format_default(default: ast.expr, module: str) -> str:
    """Return the value of a default in this module. Empty for a property, and for a ``field`` without one."""
    match default:
        case ast.Call(func=ast.Name(id="field"), keywords=keywords):
            given = {keyword.arg: keyword.value for keyword in keywords}
            if "default" in given:
                return format_default(given["default"], module)
            factory = given.get("default_factory")
            return {"dict": "{}", "list": "[]"}.get(ast.unparse(factory), _NOT_SHOWN) if factory else ""
        case ast.Lambda():
            return _NOT_SHOWN
    return _format_value(eval(ast.unparse(default), vars(import_module(module))))


def _format_value(value: object) -> str:
    match value:
        case enum.IntEnum():
            return value.name
        case enum.Enum():
            return repr(value.value)
        case Path():
            return repr(str(value))
        case property():
            return ""
        case type():
            return value.__name__
        case Mapping():
            return repr(dict(value))
        case None | int() | float() | str() | bytes() | tuple() | frozenset():
            return repr(value)
    return _NOT_SHOWN
