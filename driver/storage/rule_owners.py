"""Tells the user's rules from raftmon's own, by what the monitor recorded about each rule."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmon.driver.storage.older_runs.counters import guess_rule_owner
from raftmon.monitor.stored_counters import RuleOwner


def find_owner(counters: Mapping[str, Any], rule: str) -> RuleOwner:
    """Return the owner of the rule with this name. ``counters`` are those of a live monitor, or of monitor.json."""
    owners = counters.get("rule_owners")
    if not isinstance(owners, dict):
        return guess_rule_owner(rule)
    return RuleOwner(owners[rule]) if owners.get(rule) in tuple(RuleOwner) else RuleOwner.USER


def is_user_rule(counters: Mapping[str, Any], rule: str) -> bool:
    """Whether the user wrote the rule with this name. Faults, topologies and ``--leader`` have rules too."""
    return find_owner(counters, rule) is RuleOwner.USER


def is_fault_rule(counters: Mapping[str, Any], rule: str) -> bool:
    """Whether the rule with this name belongs to a fault, which has its own row in results and reports."""
    return find_owner(counters, rule) is RuleOwner.FAULT
