"""What an old surface offered and a new one does not, or does otherwise. What is new is no break."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

_USERS = "implemented by users"
_WIDER = ((1, "?"), (1, "+"), (1, "*"), ("?", "*"), ("+", "*"))
"""How many words an argument takes: then and now."""


def gone(old: Any, new: Any, where: str = "", theirs: bool = False) -> Iterator[str]:
    """One line a break, beginning with its place.

    ``theirs``: within a Protocol, which users' classes implement as it was. There every new member and parameter is a
    break too, unless the method is called with what it takes (setup/plugins/user_code.py).
    """
    if isinstance(old, Mapping) and isinstance(new, Mapping):
        theirs = theirs or bool(old.get(_USERS))
        for name, one in old.items():
            place = f"{where} > {name}" if where else str(name)
            if name not in new:
                yield f"{place}: gone"
            else:
                yield from gone(one, new[name], place, theirs)
        if theirs:
            yield from (f"{where} > {name}: older classes do not have it" for name in new if name not in old)
    elif isinstance(old, list) and isinstance(new, Mapping) and "()" in new:  # a function that is a class today
        yield from gone(old, new["()"], where, theirs)
    elif isinstance(old, list) and isinstance(new, list):
        if where.endswith("> choices") or not where.startswith("modules"):
            yield from (f"{where} > {one}: gone" for one in old if one not in new)
        else:
            yield from (f"{where}: {why}" for why in _calls(old, new, theirs))
    elif old != new and (old, new) not in _WIDER:
        yield f"{where}: {old} became {new}"


class _Parameter(NamedTuple):
    kind: str
    name: str
    default: str | None


def _parameters(signature: Sequence[str]) -> list[_Parameter]:
    found = []
    for text in signature:
        name, equals, default = text.partition("=")
        kind, name = re.fullmatch(r"(\*{0,2}|[/:]?)(\w+)", name).groups()  # type: ignore[union-attr]
        found.append(_Parameter(kind, name, default if equals else None))
    return found


def _calls(old: Sequence[str], new: Sequence[str], theirs: bool) -> Iterator[str]:
    """Why a call that was right is not any more."""
    before, after = _parameters(old), _parameters(new)
    there = {one.name: one for one in after}
    places = [one.name for one in after if one.kind in ("", "/")]
    rest, named = any(one.kind == "*" for one in after), any(one.kind == "**" for one in after)
    for place, one in enumerate(before):
        if one.kind in ("*", "**"):
            if not (rest if one.kind == "*" else named):
                yield f"takes no {one.kind}{one.name}"
            continue
        found = there.get(one.name)
        if found is None and not (rest if one.kind == "/" else named):
            yield f"{one.name} is gone"
        elif one.kind in ("", "/") and place < len(places) and places[place] != one.name and one.kind != "/":
            yield f"{one.name} is not argument {place + 1} any more"
        elif found is not None and one.default is not None and found.default != one.default:
            yield f"{one.name}={one.default} became {found.default}"
    known = {one.name for one in before}
    for one in after:
        if one.name not in known and one.kind not in ("*", "**") and (one.default is None or theirs):
            yield f"older {'classes do not take' if theirs else 'calls do not give'} {one.name}"
