"""Changes a source text at anchors, so that the repository needs no copy of the source."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from raftmon.setup.errors import RaftmonError


@dataclass(frozen=True)
class Edit:
    """Replaces ``anchor`` by ``replacement``, in which ``@`` represents the anchor.

    The anchor must occur once. If ``after`` is given, that text must occur once, and the next anchor is replaced.
    """

    anchor: str
    replacement: str
    after: str = ""


def apply_edits(source: str, edits: Iterable[Edit], file_name: str) -> str:
    """Return the source with the edits, in their order. Raises RaftmonError if an anchor is missing or ambiguous."""
    for edit in edits:
        landmark = edit.after or edit.anchor
        if (count := source.count(landmark)) != 1:
            raise RaftmonError(f"{file_name} has {landmark!r} {count} times: give the edit a text that occurs once")

        start = source.find(edit.anchor, source.index(landmark))
        if start < 0:
            raise RaftmonError(f"{file_name} has no {edit.anchor!r} after {edit.after!r}: correct the edit")
        source = source[:start] + edit.replacement.replace("@", edit.anchor) + source[start + len(edit.anchor) :]
    return source
