"""Reads the monitor's account of the rules as faults, and words it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from raftmon.driver.histories.operation import NEVER
from raftmon.driver.quantities import counted
from raftmon.driver.storage.fault_record import FaultOwner, FaultRecord, InForce
from raftmon.driver.storage.rule_owners import is_fault_rule, is_user_rule
from raftmon.monitor.stored_counters import Counters, NodeActRow, RuleHitsRow, RuleWindowRow
from raftmon.setup.util import events
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import RunLog

_LINK_OPTIONS: dict[str, str] = {
    Mechanism.DELAY: "--link-latency",
    Mechanism.LOSS: "--link-loss",
    Mechanism.RATE: "--topology",
}


def format_rule_count(counters: Counters, rule: str, count: int) -> str:
    """Return a count of a rule with its unit, ``3 packets`` or ``3 messages``, if the unit is known."""
    if counters.message_rules is None:
        return f"{count:,}"
    return counted(count, "message" if rule in counters.message_rules else "packet")


def describe_rules(rules: Iterable[Mapping[str, Any]]) -> str:
    """Return ``rule r1 (n3->n1 drop), rule mine``. A rule in Python has a ``name``, and no text as ``rule``."""
    return ", ".join(f"rule {rule['name']}" + (f" ({rule['rule']})" if rule.get("rule") else "") for rule in rules)


def group_node_acts(counters: Counters) -> dict[tuple[str, str, str], list[NodeActRow]]:
    """Return the signals of rules by (rule, what, node). A long series may lack all but its first and last signal."""
    return group_pairs(((act.rule, act.what, act.node), act) for act in counters.node_acts)


def read_window(window: RuleWindowRow, counters: Counters) -> FaultRecord:
    """Return the time in which a rule was active as a fault. Its id is its name, which its signals carry too."""
    hits = format_rule_count(counters, window.name, window.hits)
    return FaultRecord(
        f"rule {window.name}",
        window.start_ns,
        window.stop_ns,
        f"rule {window.name}: {window.rule} (acted on {hits})",
        id=f"rule {window.name}",
        owner=FaultOwner.RULE if is_user_rule(counters, window.name) else FaultOwner.TOPOLOGY,
        nodes=tuple(sorted({node for link in window.links for node in link.split("->")})),
        links=tuple(window.links),
        hit_links=tuple(window.hit_links or ()),
        kinds=frozenset(window.hit_kinds),
        hits=window.hits,
        mechanisms=frozenset(window.mechanisms or ()),
        delay_s=window.delay_s,
        is_leaky=window.leaky,
        is_in_monitor=True,
        requested_ns=window.start_ns,
    )


def list_rule_windows(
    counters: Counters, began_ns: int | None = None, ended_ns: int | None = None, *, lasting_cuts: bool = False
) -> list[FaultRecord]:
    """Return the times in which rules that belong to no fault were active.

    If ``began_ns`` and ``ended_ns`` are given, rules that were active only outside of this time, or during all of it,
    are left out. With ``lasting_cuts``, rules that cut links all the time are kept, because nodes may be unserved for
    this reason.
    """
    rules = []
    for window in counters.rule_windows:
        stop_ns = window.stop_ns
        if ended_ns is not None and stop_ns is not None and stop_ns >= ended_ns:
            stop_ns = None  # taken away with the cluster
        started_too_late = ended_ns is not None and window.start_ns >= ended_ns
        stopped_too_early = began_ns is not None and stop_ns is not None and stop_ns <= began_ns
        if is_fault_rule(counters, window.name) or started_too_late or stopped_too_early:
            continue
        always_active = began_ns is not None and window.start_ns <= began_ns and stop_ns is None
        if not always_active or (lasting_cuts and window.links):
            rules.append(replace(read_window(window, counters), stop_ns=stop_ns))
    return rules


def list_rule_faults(counters: Counters, log: RunLog) -> Iterator[FaultRecord]:
    """Yield the rules of the user and of the topology that have acted."""
    has_topology = any(start.config.get("topology", "simple") != "simple" for start in log.select(events.RunStarted))
    for window in counters.rule_windows:
        if not is_fault_rule(counters, window.name):
            rule = read_window(window, counters)
            if rule.is_setup and (option := _find_link_option(window, counters)):
                rule.option = "--topology" if has_topology else option
                rule.did = f"{rule.option}: {window.rule}"
            yield rule
    for span in counters.rule_hits:
        if is_user_rule(counters, span.name):
            yield _read_hits(span, log)


def _find_link_option(window: RuleWindowRow, counters: Counters) -> str | None:
    """Return the option that gives links such a rule. The rules of ``--leader`` act on messages, and have none."""
    if counters.is_message_rule(window.name) or not window.mechanisms:
        return None
    return _LINK_OPTIONS.get(window.mechanisms[0])


def _read_hits(span: RuleHitsRow, log: RunLog) -> FaultRecord:
    """Return a rule without a window. If it began before the clients, or outlasted them, its hits date it."""
    was_early = any(span.start_ns <= began.begin_ns for began in log.select(events.WorkloadBegan))
    has_stayed = span.ends_with_hit or (span.stop_ns or NEVER) >= (log.workload_end_ns or NEVER)
    return FaultRecord(
        f"rule {span.name}",
        span.first_ns if was_early else span.start_ns,
        span.last_ns if has_stayed else span.stop_ns,
        describe_rules([{"name": span.name, "rule": span.rule}]),
        id=f"rule {span.name}",
        owner=FaultOwner.RULE,
        hit_links=tuple(span.hit_links or ()),
        kinds=frozenset(span.hit_kinds),
        hits=span.hits,
        mechanisms=frozenset(span.mechanisms or ()),
        delay_s=span.delay_s if span.rule else span.longest_delay_s,
        is_in_monitor=True,
        in_force=(InForce(span.start_ns, span.stop_ns),),
        ends_with_hit=has_stayed,
    )
