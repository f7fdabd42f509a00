"""What a codec inferred about a protocol, and the rules that cannot be checked because it is in doubt."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

RANKED_TERMS = "terms"
"""The topic that exists if each term contains its candidate's id, so that no two candidates share a term."""

_MAX_FACTS = 24  # of one topic
_MAX_DOUBTS = 64
_MAX_TEXT = 240
_RULES_NAMED = 8


@dataclass(frozen=True, slots=True)
class Doubt:
    """Why ``rules`` are not checked. ``advice`` is the correction, or empty if the messages lack the information."""

    rules: tuple[str, ...]
    reason: str
    advice: str


@dataclass(slots=True)
class Inferences:
    """The ``facts`` by their topic, and the ``doubts`` by their subject."""

    facts: dict[str, list[str]] = field(default_factory=dict)
    doubts: dict[Hashable, Doubt] = field(default_factory=dict)

    def note(self, topic: str, fact: str) -> None:
        """Add a fact, unless it is known."""
        known = self.facts.setdefault(topic, [])
        if fact[:_MAX_TEXT] not in known and len(known) < _MAX_FACTS:
            known.append(fact[:_MAX_TEXT])

    def doubt(self, rules: Iterable[str], reason: str, advice: str = "", *, subject: Hashable = None) -> None:
        """Exclude rules from the checks of the whole recording. ``subject`` is for ``withdraw``."""
        key = subject or reason
        if key in self.doubts:
            return
        distinct = tuple(dict.fromkeys(rules))
        # The limit only drops doubts that would exclude no further rule.
        if len(self.doubts) < _MAX_DOUBTS or any(not self.is_doubted(rule) for rule in distinct):
            self.doubts[key] = Doubt(distinct, reason[:_MAX_TEXT], advice[:_MAX_TEXT])

    def withdraw(self, subject: Hashable) -> None:
        """Remove a doubt that a later message has resolved."""
        self.doubts.pop(subject, None)

    def is_doubted(self, rule: str) -> bool:
        """Whether a rule is excluded from the checks."""
        return any(rule in doubt.rules for doubt in self.doubts.values())

    def to_meta(self) -> dict[str, Any]:
        """Return the entries for a recording's metadata. Empty if the codec inferred nothing."""
        if not self.facts and not self.doubts:
            return {}
        return {"inferred": self.facts, "doubts": [asdict(doubt) for doubt in self.doubts.values()]}


def describe_inferred(meta: Mapping[str, Any]) -> str:
    """Return the facts in a recording's metadata as one line."""
    return "; ".join(f"{topic}: {', '.join(facts)}" for topic, facts in meta.get("inferred", {}).items())


def list_doubted(meta: Mapping[str, Any]) -> set[str]:
    """Return the rules that were not checked, according to a recording's metadata."""
    return {rule for doubt in meta.get("doubts", ()) for rule in doubt["rules"]}


def describe_doubts(meta: Mapping[str, Any]) -> list[str]:
    """Return one clause for each doubt in a recording's metadata."""
    clauses = []
    for doubt in meta.get("doubts", ()):
        rules = doubt["rules"]
        subject = ", ".join(rules) if len(rules) <= _RULES_NAMED else f"{len(rules)} rules"
        clauses.append(f"{subject} were not checked, because {doubt['reason']}")
    return clauses
