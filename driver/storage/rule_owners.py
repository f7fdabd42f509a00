"""Tells the user's rules from raftmon's own, by what the monitor recorded about each rule."""

from __future__ import annotations

from raftmon.monitor.stored_counters import Counters, RuleOwner


def find_owner(counters: Counters, rule: str) -> RuleOwner:
    """Return the owner of the rule with this name. ``counters`` are those of a live monitor, or of monitor.json."""
    return counters.rule_owners.get(rule, RuleOwner.USER)


def is_user_rule(counters: Counters, rule: str) -> bool:
    """Whether the user wrote the rule with this name. Faults, topologies and ``--leader`` have rules too."""
    return find_owner(counters, rule) is RuleOwner.USER


def is_fault_rule(counters: Counters, rule: str) -> bool:
    """Whether the rule with this name belongs to a fault, which has its own row in results and reports."""
    return find_owner(counters, rule) is RuleOwner.FAULT
