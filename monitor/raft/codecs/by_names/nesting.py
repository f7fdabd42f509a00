"""Finds the values in nested objects by their paths."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

FieldPath = tuple[str, ...]

MAX_DEPTH = 16
IDS_PER_TERM = 1000


class RankedTerm(int):
    """A term with the id of its candidate: 3002 is term 3 of node 2.

    In Openraft, a term may have several leaders, of which the higher id wins. This pair behaves like Raft's term.
    """


def read_ranked_term(name: str, value: object) -> RankedTerm | None:
    """Return the term of ``leader_id: {term, node_id}``, or None for another field. Raises ValueError for large ids."""
    if name != "leader_id" or not isinstance(value, dict) or value.keys() != {"term", "node_id"}:
        return None
    if not value["term"]:
        return RankedTerm(0)

    node = value["node_id"]
    digits = "".join(filter(str.isdecimal, str(node)))
    if not digits or int(digits) >= IDS_PER_TERM:
        raise ValueError(f"the node_id {node!r} cannot be ranked: number the nodes from 1")
    return RankedTerm(int(value["term"]) * IDS_PER_TERM + int(digits))


def list_leaves(path: FieldPath, value: Any) -> Iterator[tuple[FieldPath, Any]]:
    """Yield each value below ``path`` that is not an object, with its own path."""
    if (term := read_ranked_term(path[-1], value)) is not None:
        yield (*path, "term"), term
    elif isinstance(value, dict) and len(path) < MAX_DEPTH:
        for name, part in value.items():
            yield from list_leaves((*path, str(name)), part)
    else:
        yield path, value


def is_ballot(content: Mapping[Any, Any]) -> bool:
    """Whether an object is Openraft's ``vote``, which stands for the term in every kind of message."""
    return content.keys() == {"leader_id", "committed"} and isinstance(content["leader_id"], dict)
