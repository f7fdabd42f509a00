"""Keeps the user's rules and raftmon's own apart. Counts are by name, so a name has one owner for the whole run."""

from __future__ import annotations

import itertools
from dataclasses import replace

from raftmon.monitor.rules.rule import Rule, RuleSet, Tallies
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError

_LONGEST_STEM = 58  # a name has at most 64 characters


def parse_owner(value: object) -> RuleOwner:
    """Return the owner that a request names. Raises InputError."""
    if value not in tuple(RuleOwner):
        raise InputError(f'"owner" is one of {", ".join(RuleOwner)}, not {value!r}')
    return RuleOwner(str(value))


def assign_owner(rule: Rule, owner: RuleOwner, fault_id: str, tallies: Tallies) -> Rule:
    """Return the rule with its owner. raftmon's own rule gets another name if its name has another owner."""
    if owner is RuleOwner.USER:
        return rule
    other_names = (f"{rule.name[:_LONGEST_STEM]}-{number}" for number in itertools.count(2))
    names = itertools.chain([rule.name], other_names)
    name = next(name for name in names if _find_owner(name, tallies) in (None, owner))
    return replace(rule, name=name, owner=owner, fault_id=fault_id)


def keep_owner(rule: Rule, tallies: Tallies) -> Rule:
    """Return the rule with its earlier owner, if a user sets a rule again that the monitor had listed."""
    known = tallies.find_rule(rule.name)
    return known if known is not None and known == replace(rule, owner=known.owner, fault_id=known.fault_id) else rule


def check_names(ruleset: RuleSet, tallies: Tallies) -> None:
    """Raise InputError if a user's rule has the name that one of raftmon's own has or had."""
    for rule in ruleset:
        if _find_owner(rule.name, tallies) not in (None, rule.owner):
            raise InputError(
                f"raftmon uses the name {rule.name!r} for a rule of its own in this run: choose another name"
            )


def _find_owner(name: str, tallies: Tallies) -> RuleOwner | None:
    rule = tallies.find_rule(name)
    return None if rule is None else rule.owner
