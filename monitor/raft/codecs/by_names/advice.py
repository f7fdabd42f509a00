"""Proposes corrections. Each has one line of TOML between backticks, which can be pasted into the system's file."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from raftmon.monitor.raft.codecs.by_names import names
from raftmon.monitor.raft.codecs.by_names.nesting import RankedTerm
from raftmon.setup.plugins.raft_wire import IGNORE

_MAX_OFFERS = 256
_HINTS = {
    "term": "term|epoch|round|gen|view|ballot",
    "index": "index|pos|slot|seq|offset|len",
    "commit": "commit|decided|stable",
}
"""Parts of names that suggest a role, by the last word of that role."""
_REFUSAL = re.compile(r"(?i)^(no|un)|fail|refus|reject|den[iy]|stale|conflict|mismatch|higher|behind|false|err")


def _propose(table: str, name: object, meaning: str, otherwise: str) -> str:
    key = str(name) if re.fullmatch(r"[A-Za-z0-9_-]+", str(name)) else json.dumps(str(name), ensure_ascii=False)
    return f'add `{table}.{key} = "{meaning}"`' + (f" (or {otherwise})" if otherwise else "")


def name_field(name: str, role: str, otherwise: str = "") -> str:
    """Return the advice to give a field this role."""
    return _propose("fields", name, role, otherwise)


def name_outcome(word: object) -> str:
    """Return the advice to state what a word or a code in a response means."""
    likely, other = ("reject", "success") if _REFUSAL.search(str(word)) else ("success", "reject")
    return _propose("outcomes", word, likely, f'"{other}"')


def name_message(label: str, unknown: Mapping[str, Any]) -> str:
    """Return the advice for an unknown message, by the types of its fields. Without a label, a field must show it."""
    types = {type(value) for value in unknown.values()}
    if list in types:
        rpc, typical = names.APPEND, "prevLogIndex"
    elif bool in types:
        rpc, typical = names.VOTE + names.RESPONSE, "voteGranted"
    else:
        rpc, typical = names.VOTE, "lastLogTerm"

    if label:
        return _propose("messages", label, rpc, f'another kind, or "{IGNORE}"')
    if suspects := rank_suspects(unknown, typical):
        return name_field(suspects[0], typical, "another meaning")
    return "give each message a field with its type"


def rank_suspects(unknown: Mapping[str, Any], role: str) -> list[str]:
    """Return the unknown fields that could have a role, the most likely first."""

    def distance(name: str) -> int:
        suggested = [word for word, hint in _HINTS.items() if re.search(hint, names.normalise(name))]
        return sum(-2 if role.lower().endswith(word) else 1 for word in suggested)

    return sorted((name for name, value in unknown.items() if _may_have_role(value, role)), key=distance)


def _may_have_role(value: object, role: str) -> bool:
    """Whether a field with this value could have this meaning, judged by its type."""
    if role == "entries":
        return isinstance(value, list | bytes)
    if role in ("voteGranted", "success"):
        return isinstance(value, int | str)
    return type(value) in (int, RankedTerm) or (isinstance(value, str) and value.isdecimal())


class FieldAdviser:
    """Offers each field for one role only, because TOML refuses a key that is given twice."""

    def __init__(self) -> None:
        self._offered: dict[str, str] = {}

    def offer(self, suspects: Sequence[str], role: str) -> str:
        """Return the advice for the first suspect that was not offered for another role."""
        name = next((name for name in suspects if self._offered.get(name, role) == role), suspects[0])
        if len(self._offered) < _MAX_OFFERS:
            role = self._offered.setdefault(name, role)
        return name_field(name, role, f'"{IGNORE}"')
