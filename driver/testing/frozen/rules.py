"""Finds the rules that need running time."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.monitor.rules.actions.kinds import Accept, Delay, Duplicate, Mirror, Pause, Unrecorded
from raftmon.monitor.rules.language import ruleset_from_items

_OF_PACKETS = "acts on packets, which TCP repeats by its own timers"
_HAS_WINDOW = "has a window of time"


def find_timed_rules(monitor: MonitorClient, hosts: Sequence[str]) -> dict[str, str]:
    """Return the names of the rules and waiting triggers that cannot act in a frozen cluster, each with a predicate."""
    message_rules = read_counters(monitor).message_rules or ()
    reasons: dict[str, str | None] = {}
    for rule in monitor.rules():
        if not rule.get("script"):
            reasons[rule["name"]] = _why_not_timeless(rule, hosts)
        elif rule["name"] not in message_rules:
            reasons[rule["name"]] = _OF_PACKETS

    for trigger in monitor.triggers():
        if trigger["state"] != "waiting":
            continue
        if parse_trigger(trigger["trigger"], hosts).within_ns is not None:
            reasons[trigger["name"]] = _HAS_WINDOW
        elif trigger["rule"] is not None:
            reasons[trigger["name"]] = _why_not_timeless(trigger["rule"], hosts)
    return {name: reason for name, reason in reasons.items() if reason}


def _why_not_timeless(item: dict[str, Any] | str, hosts: Sequence[str]) -> str | None:
    (rule,) = ruleset_from_items([item], hosts)
    action = rule.action
    if rule.after_ms or any(time_ms is not None for time_ms in (rule.for_ms, rule.from_ms, rule.until_ms)):
        return _HAS_WINDOW
    if isinstance(action, Delay | Pause) or (isinstance(action, Duplicate) and action.gap_ms):
        return "lets time pass"
    return _OF_PACKETS if rule.stage == "packet" and not isinstance(action, Accept | Mirror | Unrecorded) else None
