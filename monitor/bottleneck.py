"""Says in words that the monitor limited the cluster, which rules caused that, and what is cheaper."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from raftmon.monitor.stored_counters import Bottleneck, CostlyRule, RuleOwner, RuleWork

_LESS_TRAFFIC = "send fewer or smaller requests (in a run: --rate)"
_LESS_LOAD = "run less on this machine"
_NEEDS = {
    RuleWork.CODE: "takes {call_ms:.3g} ms per call",
    RuleWork.MESSAGES: "needs whole messages",
    RuleWork.HEADERS: "needs the header of each message",
    RuleWork.PATTERN: "searches each payload",
    RuleWork.PACKETS: "needs each packet of its links",
}
_CHEAPER = {
    RuleWork.CODE: "make its code faster (to wait, return delay(ms)), narrow it with match",
    RuleWork.MESSAGES: "name fewer links and kinds in its condition or match (n1->n2 MsgVote), use a packet rule",
    RuleWork.HEADERS: "name fewer links and kinds in it (n1->n2 MsgVote)",
    RuleWork.PATTERN: "use payload has instead of a regular expression, name fewer links (n1->n2)",
    RuleWork.PACKETS: "name fewer links in its condition or match (n1->n2)",
}
_OWNERS = {RuleOwner.USER: "rule", RuleOwner.FAULT: "a fault's rule", RuleOwner.SETUP: "the topology's rule"}


class BottleneckWords(NamedTuple):
    """``sentence`` has the measurement and its cause."""

    sentence: str
    advice: str


def describe_bottleneck(bottleneck: Bottleneck, owners: Mapping[str, RuleOwner]) -> BottleneckWords:
    """Describe a bottleneck. ``owners`` is the counter ``rule_owners``."""
    limited = f"the monitor limited the cluster for {bottleneck.seconds:.0f} s"
    starved = f"it had no CPU for {bottleneck.starved:.0%} of that time"
    if bottleneck.starved > 2 * bottleneck.busy:  # cheaper rules would hardly help
        return BottleneckWords(f"{limited}, because {starved}", _LESS_LOAD)

    wait_ms = bottleneck.wait_ms
    sentence = (
        f"{limited}: it was {bottleneck.busy:.0%} busy, "
        f"and packets waited {wait_ms.p50:,.1f} ms for it (p50; at most {wait_ms.max:,.0f} ms)"
    )
    rules = bottleneck.rules
    causes = [_describe_cost(rule, owners) for rule in rules]
    remedies = [_CHEAPER[rule.work] for rule in rules if rule.name not in owners][:1]
    if bottleneck.starved > bottleneck.busy:
        causes.insert(0, starved)
        remedies.insert(0, _LESS_LOAD)

    if causes:
        sentence += f", because {' and '.join(causes)}"
    advice = f"{', '.join(remedies)}, or {_LESS_TRAFFIC}" if remedies else _LESS_TRAFFIC
    return BottleneckWords(sentence, advice)


def _describe_cost(rule: CostlyRule, owners: Mapping[str, RuleOwner]) -> str:
    owner = owners.get(rule.name, RuleOwner.USER)
    return f"{_OWNERS[owner]} {rule.name} {_NEEDS[rule.work].format(call_ms=rule.call_ms)}"
