"""Lists the fields of a message that may name its Raft group. ``GroupFinder`` decides which of them does."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from raftmon.monitor.raft.codecs.by_names import names
from raftmon.monitor.raft.codecs.by_names.names import Leaf, RoleFields, Vocabulary
from raftmon.monitor.raft.codecs.by_names.nesting import FieldPath
from raftmon.monitor.raft.group_finder import MAY_BE_GROUP, OWN_FIELD
from raftmon.monitor.raft.message import text_of

_MAX_GROUP_NAME = 200
_MAX_PARTS = 16  # of an id that is a list or an object
_MAX_DEPTH = 3
_ID_NAMES = ("id", "name")
"""Fields whose meaning depends on the object that has them."""


def list_clues(
    leaves: Sequence[Leaf], content: Mapping[str, Any], common: RoleFields, vocabulary: Vocabulary
) -> dict[str, str]:
    """Return the clues of a message, first those whose names suggest a group. Empty and zero values are left out.

    ``content`` has the ``leaves`` by their short names, and ``common`` by their roles.
    """
    fields = {name: value for name, value in content.items() if MAY_BE_GROUP.search(name)}
    fields.update(_list_nested_ids(leaves, vocabulary))
    for name, value in common.unknown.items():
        # An object that stayed nested is the application's data.
        if vocabulary.role_of(names.APPEND, name) is None and not isinstance(value, dict):
            fields.setdefault(name, value)

    clues = {f"field {name}": _format_id(value) for name, value in fields.items() if value and value is not True}
    if group := common.values.get("group"):
        clues[OWN_FIELD] = _format_id(group)
    return clues


def _list_nested_ids(leaves: Sequence[Leaf], vocabulary: Vocabulary) -> Iterator[tuple[str, Any]]:
    """Yield the path and the value of each field, such as ``range.id``, whose short name says too little."""
    nested = [leaf for leaf in leaves if len(leaf.path) > 1 and not MAY_BE_GROUP.search(leaf.name)]
    if not nested:
        return

    # The objects around the message's term are envelopes, and their names may differ by the kind of message.
    term_paths = (leaf.path for leaf in leaves if vocabulary.role_of("", leaf.name) == "term")
    envelopes = min(term_paths, key=len, default=())[:-1]
    for leaf in nested:
        path = _strip_envelopes(leaf.path, envelopes)
        is_id = names.normalise(leaf.name) in _ID_NAMES
        if len(path) < 2 or not (is_id or vocabulary.role_of(names.APPEND, leaf.name) is None):
            continue
        parent = path[-2]
        role = vocabulary.role_of(names.APPEND, parent)  # "leader.id" names a node
        is_of_group = role == "group" or MAY_BE_GROUP.search(parent)
        if is_of_group or (is_id and role is None and not names.is_envelope(parent)):
            yield ".".join(path), leaf.value


def _strip_envelopes(path: FieldPath, envelopes: FieldPath) -> FieldPath:
    while envelopes and path[:1] == envelopes[:1]:
        path = path[1:]
        envelopes = envelopes[1:]
    return path


def _format_id(value: object, depth: int = 0) -> str:
    """Return an id of any type as the name of a group: ``["users", 3]`` gives ``users.3``."""
    if isinstance(value, bytes):
        return text_of(value[:_MAX_GROUP_NAME])
    if not isinstance(value, list | tuple | dict):
        return str(value)[:_MAX_GROUP_NAME]
    if depth >= _MAX_DEPTH:
        return ""
    # Go and Rust send the keys of a map in any order.
    parts = [value[key] for key in sorted(value, key=str)] if isinstance(value, dict) else value
    return ".".join(_format_id(part, depth + 1) for part in parts[:_MAX_PARTS])[:_MAX_GROUP_NAME]
