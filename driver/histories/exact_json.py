"""Writes the values of a history as JSON. They may be integers of any size, and orjson has only 64 bits."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import orjson

_MIN_INTEGER = -(1 << 63)
_MAX_INTEGER = (1 << 64) - 1


def encode_json(value: Any, default: Callable[[Any], Any] = str, option: int = 0) -> bytes:
    """Return a value as JSON. ``default`` and ``option`` are those of ``orjson.dumps``. Keys need not be strings."""
    return orjson.dumps(_spell_large_integers(value), default, option | orjson.OPT_NON_STR_KEYS)


def _is_large_integer(value: Any) -> bool:
    return type(value) is int and not _MIN_INTEGER <= value <= _MAX_INTEGER


def _spell_large_integers(value: Any) -> Any:
    if type(value) is dict:
        return {str(key) if _is_large_integer(key) else key: _spell_large_integers(item) for key, item in value.items()}
    if type(value) in (list, tuple):
        return [_spell_large_integers(item) for item in value]
    return orjson.Fragment(str(value)) if _is_large_integer(value) else value
