"""Turns stored JSON into a typed record, without the parts that are damaged.

msgspec refuses a whole file for one field of the wrong type. That is right for a user's input, but a stored run is
evidence that cannot be made again: one damaged row must not hide all others. So a file that msgspec refuses is
converted part by part, and a warning names each part that is left out.
"""

from __future__ import annotations

import contextlib
import dataclasses
import types
import typing
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import msgspec

Record = TypeVar("Record")
_OBJECT_DECODER = msgspec.json.Decoder(dict[str, Any])


class DamageWarning(RuntimeWarning):
    """A part of a stored file was left out."""


def read_whole_record(path: Path, record_type: type[Record]) -> Record | None:
    """Return the record in a file that is no evidence, such as a mark or a cache. None if it is missing or damaged."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=record_type)
    except (OSError, msgspec.DecodeError, UnicodeDecodeError):
        return None


def warn_of_damage(part: str, file_name: str, error: Exception) -> None:
    """Say which part of a file is left out. Python prints each such warning once."""
    warnings.warn(f"raftmon left out {part} of {file_name}: {error}", DamageWarning, stacklevel=1)


def read_intact_lines(path: Path, convert: Callable[[dict[str, Any]], Record | None]) -> Iterator[Record]:
    """Yield the records that ``convert`` makes of the objects in a file of JSON lines. A missing file has none.

    ``convert`` returns None for a line that is of no interest, and raises msgspec.ValidationError for a damaged one.
    """
    with contextlib.suppress(OSError), path.open("rb") as lines:
        for number, line in enumerate(lines, 1):
            try:
                record = convert(_OBJECT_DECODER.decode(line))
            except (msgspec.DecodeError, UnicodeDecodeError) as error:
                if line.endswith(b"\n"):  # the last line of a live run may still be growing
                    warn_of_damage(f"line {number}", path.name, error)
                continue
            if record is not None:
                yield record


def convert_intact_parts(content: object, record_type: type[Record], file_name: str) -> Record:
    """Return the record for the content of a JSON file. A damaged field gets its default, and a damaged row is dropped.

    Raises msgspec.ValidationError if the record itself lacks a required field, or if the content is no object.
    """
    record: Record = _convert(content, record_type, file_name, "$")
    return record


def _convert(value: Any, declared: Any, file_name: str, place: str) -> Any:
    try:
        return msgspec.convert(value, declared)
    except msgspec.ValidationError:
        part_types = _list_part_types(value, declared)
        if not part_types:
            raise

    intact = {}
    for key, part_type in part_types.items():
        part_place = f"{place}[{key}]" if isinstance(key, int) else f"{place}.{key}"
        try:
            intact[key] = _convert(value[key], part_type, file_name, part_place)
        except msgspec.ValidationError as error:
            warn_of_damage(part_place, file_name, error)
    return msgspec.convert(intact if isinstance(value, dict) else list(intact.values()), declared)


def _list_part_types(value: Any, declared: Any) -> dict[Any, Any]:
    """Return the declared type of each field or row that the value has. Empty if its parts cannot be left out."""
    origin = typing.get_origin(declared)
    arguments = typing.get_args(declared)
    if origin in (types.UnionType, typing.Union):
        choices = [choice for choice in arguments if choice not in (types.NoneType, msgspec.UnsetType)]
        return _list_part_types(value, choices[0]) if len(choices) == 1 else {}

    if isinstance(value, list) and (origin is list or (origin is tuple and ... in arguments)):
        return dict.fromkeys(range(len(value)), arguments[0])
    if isinstance(value, dict) and origin is dict:
        return dict.fromkeys(value, arguments[1])
    if not isinstance(value, dict) or origin is not None or not isinstance(declared, type):
        return {}
    if issubclass(declared, msgspec.Struct):
        field_types = {field.encode_name: field.type for field in msgspec.structs.fields(declared)}
    else:
        field_types = typing.get_type_hints(declared) if dataclasses.is_dataclass(declared) else {}
    return {name: field_type for name, field_type in field_types.items() if name in value}
