"""The ``monitor.json`` of earlier releases."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from raftmon.driver.storage.older_runs.faults import UNKNOWN_ID
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError

_LINK_MECHANISMS = {"latency": "delay", "loss": "loss", "rate": "rate"}
_SETUP_RULE = re.compile(r"first-leader(-refused)?|(latency|loss|rate)-\d+")


def upgrade_counters(content: Mapping[str, Any]) -> dict[str, Any]:
    """Return the content of a ``monitor.json`` of any release with today's fields. Damaged parts stay as they are."""
    counters = dict(content)
    if "rule_owners" not in counters:
        owners = {name: _guess_rule_owner(name) for name in _list_rule_names(counters)}
        counters["rule_owners"] = {name: owner.value for name, owner in owners.items() if owner is not RuleOwner.USER}

    if "stalls_ms" not in counters and "longest_stall_ms" in counters:
        counters["stalls_ms"] = {"monitor": counters["longest_stall_ms"]}

    # A monitor without this field let packets overtake a rule that hung.
    if "rule_warnings" not in counters and "rules_hung" in counters:
        counters["rules_overtaken"] = counters["rules_hung"]

    if isinstance(spans := counters.get("rule_hits"), list):
        counters["rule_hits"] = [_add_delay(_date_by_hits(span)) for span in spans]
    if isinstance(windows := counters.get("rule_windows"), list):
        counters["rule_windows"] = [_add_delay(_add_purpose(window, counters["rule_owners"])) for window in windows]
    return counters


def _list_rule_names(counters: Mapping[str, Any]) -> list[str]:
    names = list(counters["rules"]) if isinstance(counters.get("rules"), dict) else []
    for table, column in (("rule_windows", "name"), ("rule_hits", "name"), ("node_acts", "rule")):
        if isinstance(rows := counters.get(table), list):
            names += [str(row.get(column)) for row in rows if isinstance(row, dict)]
    return names


def _guess_rule_owner(name: str) -> RuleOwner:
    if name.startswith(("fault-", "dead-")):
        return RuleOwner.FAULT
    return RuleOwner.SETUP if _SETUP_RULE.fullmatch(name) else RuleOwner.USER


def _add_purpose(window: Any, owners: Any) -> Any:
    """A window did not name its fault, and the first ones not even their mechanism. Only the rule's name tells."""
    if not isinstance(window, dict) or not isinstance(owners, dict) or "fault_id" in window:
        return window
    name = str(window.get("name"))
    if owners.get(name) == RuleOwner.FAULT and not name.startswith("dead-"):
        return {**window, "fault_id": UNKNOWN_ID}
    if owners.get(name) == RuleOwner.SETUP and (mechanism := _LINK_MECHANISMS.get(name.partition("-")[0])):
        return {"mechanisms": [mechanism], **window}
    return window


def _add_delay(row: Any) -> Any:
    """A rule's delay was only in its text."""
    if not isinstance(row, dict) or "delay_s" in row or "delay" not in str(row.get("rule")):
        return row
    from raftmon.monitor.rules.actions.kinds import Delay  # slow to import
    from raftmon.monitor.rules.language import parse_rule

    try:
        action = parse_rule(str(row["rule"])).action
    except InputError:
        return row
    return {**row, "delay_s": (action.ms + action.jitter_ms) / 1000} if isinstance(action, Delay) else row


def _date_by_hits(span: Any) -> Any:
    """A row of ``rule_hits`` did not say when its rule was in force."""
    if not isinstance(span, dict) or "stop_ns" in span:
        return span
    return {"start_ns": span.get("first_ns"), "stop_ns": span.get("last_ns"), "ends_with_hit": True, **span}
