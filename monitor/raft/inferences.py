"""What a codec inferred about a protocol, and the properties that cannot be checked because it is in doubt."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

PARTIAL_ACKS = "responses"
"""The topic that exists if a response has a lower index than its leader may have counted."""
RANKED_TERMS = "terms"
"""The topic that exists if each term contains its candidate's id, so that no two candidates share a term."""
GROUPS = "groups"
"""The topic that says how the Raft groups of a sharded server are told apart."""

_MAX_FACTS = 24  # of one topic
_MAX_DOUBTS = 64
_MAX_TYPES = 64
_MAX_TERMLESS_TYPES = 16  # such as the paths of forwarded requests
_MAX_TEXT = 240
_RULES_NAMED = 8


@dataclass(frozen=True, slots=True)
class Doubt:
    """Why ``rules`` are not checked. ``advice`` is the correction, or empty if the messages lack the information."""

    rules: tuple[str, ...]
    reason: str
    advice: str


@dataclass(slots=True)
class MessageType:
    """How the messages with one method, path or type were read.

    ``kind`` is empty if they were not read. ``fields`` has the name of the field for each meaning, and ``unused`` the
    other names. ``outcome`` is ``success`` or ``reject`` if the type itself says so.
    """

    name: str
    kind: str = ""
    fields: dict[str, str] = field(default_factory=dict)
    unused: list[str] = field(default_factory=list)
    outcome: str = ""
    has_term: bool = True


@dataclass(slots=True)
class Inferences:
    """The ``facts`` by their topic, the ``doubts`` by their subject, and the ``types`` by their name and kind.

    ``revision`` rises with each change of a doubt or a type.
    """

    facts: dict[str, list[str]] = field(default_factory=dict)
    doubts: dict[Hashable, Doubt] = field(default_factory=dict)
    types: dict[tuple[str, str], MessageType] = field(default_factory=dict)
    revision: int = 0

    def add_type(self, seen: MessageType) -> None:
        """Add a type of message, or the fields that earlier messages of that type have left out."""
        key = (seen.name[:_MAX_TEXT], seen.kind)
        known = self.types.get(key)
        if known is None:
            termless = sum(not other.has_term for other in self.types.values())
            if len(self.types) >= _MAX_TYPES or (not seen.has_term and termless >= _MAX_TERMLESS_TYPES):
                return
            known = self.types[key] = MessageType(*key, outcome=seen.outcome, has_term=seen.has_term)
            self.revision += 1

        if not seen.fields.keys() <= known.fields.keys() or seen.has_term > known.has_term:
            known.fields.update(seen.fields)
            known.has_term |= seen.has_term
            self.revision += 1
        for name in seen.unused:
            if name[:_MAX_TEXT] not in known.unused and len(known.unused) < _MAX_FACTS:
                known.unused.append(name[:_MAX_TEXT])

    def note(self, topic: str, fact: str) -> None:
        """Add a fact, unless it is known."""
        known = self.facts.setdefault(topic, [])
        if fact[:_MAX_TEXT] not in known and len(known) < _MAX_FACTS:
            known.append(fact[:_MAX_TEXT])

    def doubt(self, rules: Iterable[str], reason: str, advice: str = "", *, subject: Hashable = None) -> None:
        """Exclude properties from the checks of the whole recording. ``subject`` is for ``withdraw``."""
        key = subject or reason
        if key in self.doubts:
            return
        distinct = tuple(dict.fromkeys(rules))
        # The limit only drops doubts that would exclude no further property.
        if len(self.doubts) < _MAX_DOUBTS or any(not self.is_doubted(rule) for rule in distinct):
            self.doubts[key] = Doubt(distinct, reason[:_MAX_TEXT], advice[:_MAX_TEXT])
            self.revision += 1

    def widen_doubt(self, rules: Iterable[str], reason: str, advice: str, *, subject: Hashable) -> None:
        """Add a doubt, or add properties to the one with this subject and replace its texts."""
        known = self.doubts.get(subject, Doubt((), "", ""))
        is_reworded = (known.reason, known.advice) != (reason[:_MAX_TEXT], advice[:_MAX_TEXT])
        if is_reworded or not set(rules) <= set(known.rules):
            self.withdraw(subject)
            self.doubt((*known.rules, *rules), reason, advice, subject=subject)

    def withdraw(self, subject: Hashable) -> None:
        """Remove a doubt that a later message has resolved."""
        if self.doubts.pop(subject, None) is not None:
            self.revision += 1

    def is_doubted(self, rule: str) -> bool:
        """Whether a property is excluded from the checks."""
        return any(rule in doubt.rules for doubt in self.doubts.values())

    def to_meta(self) -> dict[str, Any]:
        """Return the entries for a recording's metadata. Empty if the codec inferred nothing."""
        types = {"message_types": [asdict(each) for each in self.types.values()]} if self.types else {}
        if not self.facts and not self.doubts:
            return types
        return {"inferred": self.facts, "doubts": [asdict(doubt) for doubt in self.doubts.values()], **types}


def describe_inferred(meta: Mapping[str, Any]) -> str:
    """Return the facts in a recording's metadata as one line."""
    return "; ".join(f"{topic}: {', '.join(facts)}" for topic, facts in meta.get("inferred", {}).items())


def list_message_types(meta: Mapping[str, Any]) -> list[MessageType]:
    """Return the types of messages in a recording's metadata. Only the codec ``raft`` lists them."""
    return [MessageType(**each) for each in meta.get("message_types", ())]


def list_corrections(meta: Mapping[str, Any]) -> list[str]:
    """Return the advice for the doubts in a recording's metadata, each piece once."""
    return list(dict.fromkeys(doubt["advice"] for doubt in meta.get("doubts", ()) if doubt["advice"]))


def list_doubted(meta: Mapping[str, Any]) -> set[str]:
    """Return the properties that were not checked, according to a recording's metadata."""
    return {rule for doubt in meta.get("doubts", ()) for rule in doubt["rules"]}


def describe_doubts(meta: Mapping[str, Any]) -> list[str]:
    """Return one clause for each doubt in a recording's metadata."""
    clauses = []
    for doubt in meta.get("doubts", ()):
        rules = doubt["rules"]
        subject = ", ".join(rules) if len(rules) <= _RULES_NAMED else f"{len(rules)} properties"
        clauses.append(f"{subject} were not checked, because {doubt['reason']}")
    return clauses
