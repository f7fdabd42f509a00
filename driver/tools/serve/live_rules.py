"""Reads the rules of a live monitor, with the links between nodes on which each can act."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from raftmon.driver.storage.rule_owners import find_owner
from raftmon.monitor.rules.actions.kinds import Delay
from raftmon.monitor.rules.conditions import Always, Match, Never
from raftmon.monitor.rules.language import (
    parse_match,
    rule_from_item,
    write_action,
    write_match,
    write_modifiers,
    write_rule,
)
from raftmon.monitor.rules.rule import Rule
from raftmon.monitor.stored_counters import Counters, RuleOwner
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

_OF_A_DEAD_NODE = "dead-"
_LONGEST_CONDITION = 20


@dataclass(frozen=True)
class LiveRule:
    """A rule of a live monitor. ``rule`` is None if it is Python code. ``links`` are those that it can match."""

    name: str
    owner: RuleOwner
    rule: Rule | None
    links: frozenset[Link]
    hits: int
    is_active: bool

    @property
    def text(self) -> str:
        """Its line without the name."""
        return "Python code" if self.rule is None else write_rule(replace(self.rule, name=""))

    @property
    def can_heal(self) -> bool:
        """Whether it ends when one of its links is healed. The topology and Python code stay."""
        return self.rule is not None and self.owner is not RuleOwner.SETUP

    def describe_effect(self, link: Link) -> str:
        """Return a few words for a link's label, such as ``MsgApp drop 10%``."""
        if self.rule is None:
            return "Python"
        match = self.rule.match.specialise(link)
        condition = "" if isinstance(match, Always) else write_match(match)
        if len(condition) > _LONGEST_CONDITION:
            condition = "some:"
        modifiers = write_modifiers(replace(self.rule, from_ms=None, until_ms=None, after_ms=0, for_ms=None))
        return f"{condition} {write_action(self.rule.action)} {modifiers}".strip()

    def cuts(self, link: Link) -> bool:
        """Whether it drops every packet of a link."""
        return self.rule is not None and self.rule.cuts(link)

    def find_delay_ms(self, link: Link) -> float:
        """Return the delay that it adds to every packet of a link, or 0."""
        if self.rule is None or self.rule.skips_some or not isinstance(self.rule.action, Delay):
            return 0
        return self.rule.action.ms if isinstance(self.rule.match.specialise(link), Always) else 0


def list_links(stats: Counters) -> list[Link]:
    """Return all links that a monitor knows, also those of clients and spare nodes."""
    return [Link(*name.split("->", 1)) for name in stats.links]


def read_rules(items: Iterable[dict[str, Any]], stats: Counters, at_s: float) -> list[LiveRule]:
    """Return a monitor's ``rules`` at a second of the run, except those that silence a dead host or only queue."""
    links = list_links(stats)
    hosts = sorted({link.source for link in links})
    rules = []
    for item in items:
        name = item["name"]
        owner = find_owner(stats, name)
        rule = None
        match: Match = Always()
        with contextlib.suppress(InputError):  # a condition or an action in Python has no text that can be parsed
            match = parse_match(item["match"], hosts)
            rule = None if item.get("script") else rule_from_item(item, hosts)
        if (owner is RuleOwner.FAULT and name.startswith(_OF_A_DEAD_NODE)) or (rule and rule.only_queues):
            continue

        matched = frozenset(link for link in links if not isinstance(match.specialise(link), Never))
        hits = stats.rules[name].hits if name in stats.rules else 0
        is_active = _has_begun(item, hits, at_s) and name not in stats.rules_spent
        rules.append(LiveRule(name, owner, rule, matched, hits, is_active))
    return rules


def _has_begun(item: Mapping[str, Any], hits: int, at_s: float) -> bool:
    if "after_ms" in item:  # the monitor does not say when it got the rule
        return hits > 0
    return "from_ms" not in item or at_s * 1000 >= item["from_ms"]
