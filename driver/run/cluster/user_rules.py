"""Finds the user's rules that may be why a cluster does not do what raftmon waits for."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from raftmon.driver.analysis.results.rule_outcomes import describe_rules, select_user_rules
from raftmon.monitor.control.client import MonitorClient
from raftmon.monitor.rules.language import rule_from_item, write_rule

OVERDUE_S = 10.0
"""After a wait of this length, the rules that act meanwhile are named."""


class RuleWatch:
    """Watches what the user's rules do from its creation on. Without a monitor, there are no rules."""

    def __init__(self, monitor: MonitorClient | None) -> None:
        self._monitor = monitor
        rules = {} if monitor is None else select_user_rules(monitor.stats())
        self._hits_before = {name: counts["hits"] for name, counts in rules.items()}

    def describe_hindrance(self, down: Iterable[str] = ()) -> str:
        """Name the rules that have acted since, hold messages, or killed or paused one of the nodes ``down``.

        The text is empty if there are none.
        """
        if self._monitor is None:
            return ""
        counters = self._monitor.stats()
        rules = select_user_rules(counters)
        names = {name for name, counts in rules.items() if counts["hits"] > self._hits_before.get(name, 0)}
        names |= {message["rule"] for message in self._monitor.held()} & rules.keys()

        last_acts = {act["node"]: act for act in counters["node_acts"]}
        acts = [last_acts[node] for node in down if node in last_acts and last_acts[node]["what"] != "resumed"]
        names -= {act["rule"] for act in acts}

        hosts = sorted({host for link in counters["links"] for host in link.split("->")})
        texts = {
            item["name"]: write_rule(replace(rule_from_item(item, hosts), name=""))
            for item in self._monitor.rules()
            if item["name"] in names and not item.get("script")
        }
        acting = describe_rules({"name": name, "rule": texts.get(name)} for name in sorted(names))
        clauses = [f"rule {act['rule']} {act['what']} {act['node']}" for act in acts]
        return " and ".join([*clauses, f"{acting} acted meanwhile"] if acting else clauses)
