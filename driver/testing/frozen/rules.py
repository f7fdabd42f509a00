"""Finds the rules that need running time."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from raftmon.monitor.rules.actions.kinds import Accept, Delay, Duplicate, Mirror, Pause, Unrecorded
from raftmon.monitor.rules.language import ruleset_from_items

_OF_PACKETS = "acts on packets, which TCP repeats by its own timers"


def why_not_timeless(listed: Mapping[str, Any], hosts: Sequence[str], message_rules: Collection[str]) -> str | None:
    """Return why a rule of ``MonitorClient.rules`` cannot act in a frozen cluster, as a predicate, or None."""
    if listed.get("script"):
        return None if listed["name"] in message_rules else _OF_PACKETS

    (rule,) = ruleset_from_items([dict(listed)], hosts)
    action = rule.action
    if rule.after_ms or any(time_ms is not None for time_ms in (rule.for_ms, rule.from_ms, rule.until_ms)):
        return "has a window of time"
    if isinstance(action, Delay | Pause) or (isinstance(action, Duplicate) and action.gap_ms):
        return "lets time pass"
    return _OF_PACKETS if rule.stage == "packet" and not isinstance(action, Accept | Mirror | Unrecorded) else None
