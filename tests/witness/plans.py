"""Draws a run from a seed: the cluster, its load, a fault and rules. A seed fixes the plan, but not the timing."""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random
from typing import TypeVar

from tests.witness.messages import ALL_LINKS, REWRITTEN_VALUE, Condition, Header, Links
from tests.witness.rules import ForgeRule, Given, MessageRule, PacketRule, Rule

_RuleT = TypeVar("_RuleT", bound=Rule)

FAULT_START_S = 1.5
FAULT_STOP_S = 3.5
_RATE_BY_VALUE_BYTES = {0: 60, 300: 60, 1400: 40, 5000: 30, 40_000: 10, 200_000: 3}
_ELECTING_FAULTS = ("kill-leader", "full-partition", "move-leader")
_OTHER_FAULTS = ("kill-follower", "partial-partition", "pause-follower")
_RARE_KINDS = ("MsgPreVote", "MsgPreVoteResp", "MsgVote", "MsgVoteResp", "MsgSnap")
_BOUNDS = {
    "MsgApp": [("entries", 0), ("term", 1), ("index", 12)],
    "MsgAppResp": [("index", 12)],
    "MsgHeartbeat": [("commit", 12)],
}
_UNUSED_FIELD = ("reject_hint", 300_000)
_CHANGES = {
    "MsgApp": [("commit", 1), ("value", REWRITTEN_VALUE), _UNUSED_FIELD],
    "MsgProp": [("value", REWRITTEN_VALUE)],
    "MsgHeartbeat": [("commit", 1)],
    "MsgHeartbeatResp": [_UNUSED_FIELD],
    "MsgVote": [_UNUSED_FIELD],
    "MsgVoteResp": [_UNUSED_FIELD],
}
"""Rewrites that etcd survives."""


@dataclass(frozen=True)
class Plan:
    """With ``loopback_mtu``, the monitor is attached to a running cluster. ``value_bytes`` 0 mixes reads and writes."""

    seed: int = 0
    nodes: int = 3
    seconds: float = 5
    value_bytes: int = 0
    fault: str | None = None
    sends_snapshots: bool = False
    loopback_mtu: int | None = None
    rules: tuple[Rule, ...] = ()

    @property
    def names(self) -> list[str]:
        return [f"n{number}" for number in range(1, self.nodes + 1)]

    @property
    def rate(self) -> int:
        return _RATE_BY_VALUE_BYTES[self.value_bytes]

    @property
    def key(self) -> str:
        """One of the keys that the clients write."""
        return "1" if self.value_bytes else "k1"

    def select(self, kind: type[_RuleT]) -> list[_RuleT]:
        return [rule for rule in self.rules if isinstance(rule, kind)]


def draw_plan(seed: int) -> Plan:
    """Seeds that end in 0 are controls without rules. 1 has packet rules, 2 to 5 message rules, and 6 to 9 both."""
    random = Random(seed)
    plan = _draw_cluster(random, seed)
    rules: list[Rule] = []
    if seed % 10 >= 2:
        rules += _draw_message_rules(random, plan)
        if random.random() < 0.25:
            rules.append(_draw_forge(random, plan))
    if seed % 10 in (1, 6, 7, 8, 9):
        rules += [_draw_packet_rule(random, plan, f"p{number}") for number in range(random.choice([1, 1, 2]))]
    return replace(plan, rules=tuple(rules))


def _draw_cluster(random: Random, seed: int) -> Plan:
    plan = Plan(seed, value_bytes=random.choice([0, 0, 0, *_RATE_BY_VALUE_BYTES]))
    is_light = plan.value_bytes < 10_000
    if is_light and random.random() < 0.15:
        plan = replace(plan, nodes=5)
    if random.random() < 0.15:
        return replace(plan, loopback_mtu=random.choice([576, 1500, 9000, 65_000]))
    if random.random() < 0.5:
        fault = random.choice(_ELECTING_FAULTS + _OTHER_FAULTS)
        return replace(plan, fault=fault, sends_snapshots=is_light and random.random() < 0.5)
    return plan


def _draw_window_s(random: Random) -> tuple[float, float]:
    start_s = round(random.uniform(0.2, 2), 2)
    return start_s, round(random.uniform(start_s + 0.5, 4), 2)


def _draw_links(random: Random, plan: Plan) -> Links:
    return random.choice([ALL_LINKS, Links(targets=tuple(sorted(random.sample(plan.names, plan.nodes - 1))))])


def _draw_given(random: Random, plan: Plan) -> Given:
    """An attached monitor does not tell when its second 0 is, so it gets no windows."""
    return Given.SOCKET if plan.loopback_mtu else random.choice([Given.FLAG, Given.SOCKET])


def _draw_message_rules(random: Random, plan: Plan) -> list[MessageRule]:
    """Return up to three rules. They differ in kind or action, so that a row of the log shows which one has acted."""
    rules: list[MessageRule] = []
    for number in range(random.randint(1, 3)):
        rule = _draw_message_rule(random, plan, f"m{number}")
        rivals = {other.action for other in rules if other.condition.kind == rule.condition.kind}
        if rule.action in rivals or (rivals and "replay" in (rule.action, *rivals)):
            continue
        if rule.given is not Given.TRIGGER or all(other.given is not Given.TRIGGER for other in rules):
            rules.append(rule)
    return rules


def _draw_condition(random: Random, plan: Plan) -> Condition:
    weights = {"MsgApp": 8, "MsgAppResp": 3, "MsgHeartbeat": 2, "MsgHeartbeatResp": 1, "MsgProp": 2}
    if not plan.value_bytes:
        weights |= {"MsgReadIndex": 1, "MsgReadIndexResp": 1}
    if plan.fault in _ELECTING_FAULTS:
        weights |= {"MsgPreVote": 3, "MsgPreVoteResp": 3, "MsgVote": 8, "MsgVoteResp": 8}
    if plan.sends_snapshots:
        weights["MsgSnap"] = 8
    (kind,) = random.choices(list(weights), list(weights.values()))

    condition = Condition(kind, _draw_links(random, plan))
    if kind in ("MsgApp", "MsgProp") and random.random() < 0.25:
        return replace(condition, key=plan.key)
    if kind in _BOUNDS and random.random() < 0.4:
        return replace(condition, above=random.choice(_BOUNDS[kind]))
    return condition


def _draw_action(random: Random, plan: Plan, dropping: MessageRule) -> MessageRule:
    """Return the rule with any action that its kind of message allows."""
    condition = dropping.condition
    choices = [
        dropping,
        replace(dropping, action="delay", delay_ms=random.choice([10, 50, 200, 500])),
        replace(dropping, action="duplicate", copies=random.choice([1, 3])),
        replace(dropping, action="hold", given=Given.SOCKET, releases=random.choice([0, 3])),
    ]
    if condition.kind not in ("MsgSnap", "MsgHeartbeat", "MsgHeartbeatResp"):
        choices.append(replace(dropping, action="replay", given=Given.SOCKET, trigger=Condition("MsgHeartbeat")))
    if condition.kind in _CHANGES:
        field, value = random.choice(_CHANGES[condition.kind])
        if field == "value":
            condition = replace(condition, key=plan.key)
        choices.append(replace(dropping, action="rewrite", change=(field, value), condition=condition))
    return random.choice(choices)


def _draw_message_rule(random: Random, plan: Plan, name: str) -> MessageRule:
    condition = _draw_condition(random, plan)
    given = _draw_given(random, plan)
    rule = MessageRule(name=name, condition=condition, action="drop", given=given, window_s=_draw_window_s(random))
    rule = _draw_action(random, plan, rule)
    if condition.kind in _RARE_KINDS:
        return replace(rule, window_s=(1, 4.5))
    if rule.action in ("hold", "replay"):
        return rule

    if random.random() < 0.25:  # the cluster must be able to form under it
        return replace(rule, given=Given.PYTHON, every=5 if rule.action in ("drop", "delay") else 1)
    if random.random() < 0.3:
        trigger = random.choice([Condition("MsgAppResp", above=("index", 10 + plan.rate)), Condition("MsgProp")])
        if plan.fault in _ELECTING_FAULTS:
            trigger = Condition("MsgVote")
        rule = replace(rule, given=Given.TRIGGER, trigger=trigger, window_s=(0.2, 1.2))
    modifier = random.choice([{}, {}, {}, {"every": 3}, {"percent": 30}, {"count": 5}])
    return replace(rule, **modifier)


def _draw_forge(random: Random, plan: Plan) -> ForgeRule:
    source, target = random.sample(plan.names, 2)
    header = Header(random.choice(["MsgTimeoutNow", "MsgHeartbeatResp", "MsgVoteResp"]), term=2, index=777)
    given = _draw_given(random, plan)
    return ForgeRule(name="f0", source=source, target=target, header=header, given=given, window_s=(0.5, 3))


def _draw_packet_rule(random: Random, plan: Plan, name: str) -> PacketRule:
    start_s, stop_s = _draw_window_s(random)
    links = _draw_links(random, plan)
    line = PacketRule(
        name=name, action="drop", links=links, given=_draw_given(random, plan), window_s=(start_s, stop_s)
    )
    python = replace(line, given=Given.PYTHON)
    ample_kbit = max(1000, plan.value_bytes * plan.rate // 20)
    return random.choice(
        [
            replace(line, window_s=(start_s, round(start_s + 0.5, 2))),
            replace(line, action=f"loss {random.choice([1, 2, 5])}%"),
            replace(line, every=30),
            replace(line, action="corrupt", every=30),
            replace(line, action="delay 20ms +-5ms", least_delay_ms=15),
            replace(line, action="reorder 10ms 25%"),
            replace(line, action="duplicate 20%"),
            replace(line, action=f"rate {ample_kbit}kbit queue 4000kB"),
            replace(python, action="drop()", every=40),
            replace(python, action="Verdict(())", every=40),
            replace(python, action="delay(10)", least_delay_ms=10),
            replace(python, action="Verdict((Copy(), Copy(view.now_ns + 30_000_000)))", every=5),
        ]
    )
