"""A plugin of mypy that reports functions of ``dataclasses`` on msgspec's records.

A ``msgspec.Struct`` tells type checkers that it is like a dataclass, so ``dataclasses.replace`` on it passes mypy, and
raises TypeError when it runs.
"""

from __future__ import annotations

from collections.abc import Callable

from mypy.plugin import FunctionContext, Plugin
from mypy.types import CallableType, Instance, Type, TypeVarType, UnionType, get_proper_type

_FUNCTIONS = {f"dataclasses.{name}" for name in ("replace", "asdict", "astuple", "fields")}


class RecordsPlugin(Plugin):
    """Looks at the first argument of each call of these functions."""

    def get_function_hook(self, fullname: str) -> Callable[[FunctionContext], Type] | None:
        return _refuse_record if fullname in _FUNCTIONS else None


def _refuse_record(call: FunctionContext) -> Type:
    if any(map(_may_be_record, call.arg_types[0])):
        call.api.fail("this is a msgspec.Struct, and no dataclass: use msgspec.structs", call.context)
    return call.default_return_type


def _may_be_record(argument: Type) -> bool:
    match get_proper_type(argument):
        case Instance() as instance:
            return instance.type.has_base("msgspec.Struct")
        case UnionType() as union:
            return any(map(_may_be_record, union.items))
        case TypeVarType() as variable:
            return _may_be_record(variable.upper_bound)
        case CallableType() as constructor:
            return _may_be_record(constructor.ret_type)
    return False


def plugin(_version: str) -> type[Plugin]:
    """The entry point that mypy calls."""
    return RecordsPlugin
