"""Decides which of the user's rules never began or had no effect, and finds the likely reason.

A rule has had an effect once its condition has matched, also if its code only watched, or its share spared every match.
A cut that was in force has acted, even on an idle link. An ``optional`` rule need not meet anything.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmon.monitor.rules.actions.kinds import Replay
from raftmon.monitor.rules.conditions import Never
from raftmon.monitor.rules.language import rule_from_item, write_match, write_modifiers
from raftmon.monitor.rules.rule import RuleCounters, RuleSet, RunClock, Tallies
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.topology import Link


@dataclass(slots=True)
class RuleLedger:
    """What the counters lack about the user's rules. A rule that waits for a trigger has the name of that trigger.

    ``given`` has by name the line of each rule that the monitor was started with. ``optional`` names the optional rules
    that may have to wait. ``withdrawn`` has the event for which a rule still waited when it was removed.
    """

    given: dict[str, str] = field(default_factory=dict)
    optional: set[str] = field(default_factory=set)
    withdrawn: dict[str, str] = field(default_factory=dict)

    def note_given(self, items: Iterable[Any], rules: RuleSet) -> None:
        """Record the user's among the initial ``rules``, which were parsed from these lines or objects."""
        in_order = sorted(items, key=lambda item: rule_from_item(item, rules.names).only_queues)  # as a RuleSet is
        for item, rule in zip(in_order, rules, strict=True):
            if rule.owner is RuleOwner.USER:
                self.given[rule.name] = str(item)

    def list_optional(self, tallies: Tallies) -> set[str]:
        """Return the names of all current, former and waiting rules that are optional."""
        return self.optional | {tally.name for tally in tallies if tally.rule.optional}

    def find_unmet(
        self,
        tallies: Tallies,
        waiting: Mapping[str, str],
        link_packets: Mapping[Link, int],
        effective: Collection[str],
        now_ns: int,
    ) -> dict[str, str]:
        """Return by name a clause that follows "rule NAME", for each rule that has had no effect so far.

        ``waiting`` has the event for which each rule waits that is not in force. ``effective`` names the rules that
        have replayed a message or signalled a node, which a hook can do without any match.
        """
        unmet = {
            name: f"never began: it waited for {event}"
            for name, event in {**self.withdrawn, **waiting}.items()
            if name not in self.optional
        }
        for tally in tallies:
            rule = tally.rule
            if rule.owner is not RuleOwner.USER or rule.optional or rule.name in effective:
                continue
            if isinstance(rule.action, Replay) and tally.sums()["hits"]:
                unmet[rule.name] = "replayed nothing: its trigger did not fire after a match"
            elif clause := _describe_unmet(tally, tallies.clock, link_packets, now_ns):
                unmet.setdefault(rule.name, clause)

        # ``packet`` and ``message`` of one file or class are one rule to their author.
        scripted = (tally for tally in tallies if not tally.rule.action.parsable)
        called = {_strip_hook(tally.name) for tally in scripted if tally.sums()["packets"] or tally.name in effective}
        return {name: clause for name, clause in unmet.items() if _strip_hook(name) not in called}


def _strip_hook(name: str) -> str:
    return name.removesuffix(".message")


def _describe_unmet(tally: RuleCounters, clock: RunClock, link_packets: Mapping[Link, int], now_ns: int) -> str:
    """Return why a rule has had no effect, or an empty text if it has had one."""
    rule = tally.rule
    counts = tally.sums()
    if counts["packets"] or counts["hits"] or tally.unable:
        return ""

    start_ns, _ = clock.window(rule, tally.since_ns)
    if start_ns > (tally.removed_ns or now_ns):
        return f"never began: its time ({write_modifiers(rule)}) did not come"

    links = [link for link in link_packets if not isinstance(rule.match.specialise(link), Never)]
    if not tally.is_leaky and any(map(rule.cuts, links)):
        return ""
    if not any(link_packets[link] for link in links):
        return "matched nothing: no packet passed on its links"
    if tally.is_leaky:
        return "matched nothing: it came after an accept rule, or the rules were paused"
    return f"matched nothing: no {rule.stage} that reached it met the condition `{write_match(rule.match)}`"
