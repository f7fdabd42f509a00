"""Finds the user's rules that may be why a cluster does not do what raftmon waits for."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from raftmon.driver.analysis.results.rule_outcomes import select_user_rules
from raftmon.driver.storage.rule_faults import describe_rules
from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.rules.language import rule_from_item, write_rule
from raftmon.monitor.rules.rule import Rule
from raftmon.monitor.rules.sources import split_window
from raftmon.setup.util.numeric_order import sort_numerically

OVERDUE_S = 10.0
"""After a wait of this length, the rules that act meanwhile are named."""


class RuleWatch:
    """Watches what the user's rules do from its creation on. Without a monitor, there are no rules."""

    def __init__(self, monitor: MonitorClient | None) -> None:
        self._monitor = monitor
        rules = select_user_rules(read_counters(monitor))
        self._hits_before = {name: counts.hits for name, counts in rules.items()}

    def describe_hindrance(self, down: Iterable[str] = ()) -> str:
        """Name the rules that have acted since, hold messages, or killed or paused one of the nodes ``down``.

        The text is empty if there are none.
        """
        if self._monitor is None:
            return ""
        counters = read_counters(self._monitor)
        names = self._find_acting()

        last_acts = {act.node: act for act in counters.node_acts}
        acts = [last_acts[node] for node in down if node in last_acts and last_acts[node].what != "resumed"]
        names -= {act.rule for act in acts}

        texts = {name: write_rule(rule) for name, rule in self._read_lines(names).items()}
        acting = describe_rules({"name": name, "rule": texts.get(name)} for name in sorted(names))
        clauses = [f"rule {act.rule} {act.what} {act.node}" for act in acts]
        return " and ".join([*clauses, f"{acting} acted meanwhile"] if acting else clauses)

    def postpone_acting(self, scripts: Iterable[str] = ()) -> list[str]:
        """Return each line, and each of these rules files, that has acted since, rewritten to begin at second 0."""
        names = self._find_acting()
        rules = self._read_lines(names).values()
        lines = [write_rule(_begin_at_zero(rule)).replace("@0ms..", "@0s..") for rule in rules if rule.from_ms is None]
        for path, window in map(split_window, scripts):
            if not window and any(f"{name}.".startswith(f"{path.stem}.") for name in names):
                lines.append(f"{path.name}@0s..")
        return lines

    def has_changed_data(self) -> bool:
        """Whether a rule has changed the content of packets or messages, which no server has to tolerate."""
        rules = select_user_rules(read_counters(self._monitor))
        return any(counts.changed for counts in rules.values())

    def _find_acting(self) -> set[str]:
        if self._monitor is None:
            return set()
        rules = select_user_rules(read_counters(self._monitor))
        names = {name for name, counts in rules.items() if counts.hits > self._hits_before.get(name, 0)}
        return names | {message["rule"] for message in self._monitor.held()} & rules.keys()

    def _read_lines(self, names: set[str]) -> dict[str, Rule]:
        """Return those of the named rules that are written as a line, without their names."""
        if self._monitor is None:
            return {}
        hosts = sort_numerically({host for link in read_counters(self._monitor).links for host in link.split("->")})
        return {
            item["name"]: replace(rule_from_item(item, hosts), name="")
            for item in self._monitor.rules()
            if item["name"] in names and not item.get("script")
        }


def _begin_at_zero(rule: Rule) -> Rule:
    """Return a rule whose ``after`` and ``for`` count from second 0 instead of from the cluster's start."""
    from_ms = rule.after_ms or 0.0
    until_ms = None if rule.for_ms is None else from_ms + rule.for_ms
    return replace(rule, after_ms=0.0, for_ms=None, from_ms=from_ms, until_ms=until_ms)
