"""Evaluates rules with the monitor's own engine, and reports their actions instead of carrying them out.

No node reacts to an action, so the traffic after it is that of the input.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from raftmon.monitor.dry_run.samples import MessageSample, Sample
from raftmon.monitor.message_rules.bound_rule import KeptMessage
from raftmon.monitor.message_rules.spliced import message_rules
from raftmon.monitor.message_rules.stage import Choice, MessageRules, PacketAtHand
from raftmon.monitor.message_rules.triggers import ArmedTrigger, parse_trigger, split_waiting
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.rules.actions.kinds import (
    Accept,
    Action,
    Call,
    Drop,
    Forge,
    Hold,
    Kill,
    Pause,
    Reject,
    RewriteMessage,
)
from raftmon.monitor.rules.conditions import Always
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.language import parse_rule, with_items, write_action
from raftmon.monitor.rules.node_signals import NodeSignals
from raftmon.monitor.rules.rule import Rule, RuleSet, acts_at_once, named_group, named_roles, with_roles
from raftmon.monitor.rules.scripts import Scripts
from raftmon.monitor.rules.verdict import ACCEPT, Verdict
from raftmon.setup.topology import Link


@dataclass(frozen=True, slots=True)
class ReplayResult:
    """What the rules did to one packet. ``delays_ms`` has one entry per copy that leaves; it is empty if dropped."""

    sample: Sample
    verdict: Verdict

    @property
    def dropped(self) -> bool:
        """Whether no copy of the packet leaves."""
        return not self.verdict.copies

    @property
    def delays_ms(self) -> tuple[float, ...]:
        """How long each copy is held, in ms."""
        return tuple((copy.due_ns - self.sample.time_ns) / 1e6 if copy.due_ns else 0.0 for copy in self.verdict.copies)

    @property
    def data(self) -> tuple[bytes, ...]:
        """The bytes of each copy."""
        return tuple(self.sample.data if copy.data is None else copy.data for copy in self.verdict.copies)

    def __str__(self) -> str:
        """Return one line: ``5.000ms n1->n2 90 B: drop (r1)``."""
        what = self.verdict.comment or ("drop" if self.dropped else "accept")
        rule = f" ({self.verdict.rule})" if self.verdict.rule else ""
        return f"{self.sample.time_ns / 1e6:.3f}ms {self.sample.link} {len(self.sample.data)} B: {what}{rule}"


@dataclass(slots=True)  # a frozen one takes four times as long to make
class MessageResult:
    """What the rules did at one message.

    ``actions`` equal those of ``raftmon.rules``, and ``rules`` has the rule of each. ``released`` are the earlier
    messages that were released or replayed at this one. ``untried`` are the packet rules of its link that only a
    packet could decide.
    """

    sample: MessageSample
    actions: tuple[Action, ...]
    rules: tuple[str, ...]
    released: tuple[MessageHead, ...]
    untried: tuple[str, ...] = ()

    @property
    def dropped(self) -> bool:
        """Whether the message is dropped."""
        return any(isinstance(action, Drop | Reject) for action in self.actions)

    def describe_actions(self) -> list[str]:
        """Return a text such as ``drop (r1)`` for each action."""
        texts = [f"{write_action(action)} ({rule})" for action, rule in zip(self.actions, self.rules, strict=True)]
        if self.released:
            texts.append(f"deliver {len(self.released)} kept")
        return texts

    def __str__(self) -> str:
        """Return one line: ``5.000ms n1->n2 MsgApp: drop (r1)``."""
        no_action = f"accept, unless {' or '.join(self.untried)} acts on its packet" if self.untried else "accept"
        actions = ", ".join(self.describe_actions()) or no_action
        return f"{self.sample.time_ns / 1e6:.3f}ms {self.sample.link} {self.sample.head.kind}: {actions}"


class _AbsentNodes(NodeSignals):
    """Reports every kill and pause as done."""

    def __init__(self) -> None:
        super().__init__(possible=True, on_act=lambda _act: None)

    def act(self, action: Kill | Pause, node: str, rule: str, packet_ns: int | None) -> bool:
        return True


class _DryStage(MessageRules):
    """Collects the actions on each message. It refuses what the live stage of ``codec`` refuses."""

    def __init__(self, codec: Codec | None) -> None:
        super().__init__(nodes=_AbsentNodes())
        self._live = None if codec is None else message_rules(codec, present=bytes, send=lambda _packet: None)
        self._actions: list[Action] = []
        self._acting_rules: list[str] = []  # one for each action
        self._released: list[MessageHead] = []

    def find_leader(self, group: str) -> str | None:
        """Return the newest leader of a Raft group, or else of the first group. None before the first leader."""
        return next((newest.node for name, newest in self._newest_leaders.items() if group in ("", name)), None)

    def evaluate(self, sample: MessageSample) -> MessageResult:
        """Return what the rules do at a message."""
        self._packet = PacketAtHand(sample.time_ns)
        self._actions = []
        self._acting_rules = []
        self._released = []

        # ``_ask`` collects the actions. Of carrying them out, only the bookkeeping is done here.
        bound, action = self._ask(sample.link, sample.head) or (None, None)
        if bound is not None and isinstance(action, Hold):
            bound.held.append(KeptMessage(sample.time_ns, sample.link, sample.head))
        if bound is not None and isinstance(action, RewriteMessage):
            bound.gate.acted(0, sample.time_ns)
        self._forge_what_waits(sample.time_ns, lambda link, _action: link == sample.link)

        return MessageResult(sample, tuple(self._actions), tuple(self._acting_rules), tuple(self._released))

    def note_action(self, rule: str, action: Action) -> None:
        """Add an action to the result of the current message."""
        self._actions.append(action)
        self._acting_rules.append(rule)

    def refuse(self, action: Action, whose: str, *, snapshot: bool) -> None:
        if self._live is not None:
            self._live.refuse(action, whose, snapshot=snapshot)

    def refuse_rewrite(self, action: RewriteMessage, kinds: Collection[str], whose: str) -> None:
        if self._live is not None:
            self._live.refuse_rewrite(action, kinds, whose)

    def deliver_kept(self, message: KeptMessage) -> None:
        self._released.append(message.head)

    def _choose(self, link: Link, head: MessageHead, now_ns: int) -> Iterator[Choice]:
        for bound, actions in super()._choose(link, head, now_ns):
            for action in actions:
                self.note_action(bound.gate.name, action)
            yield bound, actions

    def _when_whole(self, link: Link, head: MessageHead, do: Callable[[KeptMessage], None]) -> None:
        do(KeptMessage(self._packet.now_ns, link, head))

    def _forge(self, link: Link, action: Forge) -> None:
        # What a function returns is noted in _choose.
        if self._acting is not None and isinstance(self._acting.rule.action, Forge):
            self.note_action(self._acting.name, action)


class DryRun:
    """One evaluation: call ``load``, then ``evaluate``.

    Rules come into force at time 0, and windows such as ``@8s..13s`` count from ``zero_ns``.
    ``rule_names`` has all loaded rules, also those that wait.
    ``stages`` says whether they need a ``packet``, a ``message``, or both. With ``applies_link_rules``, a packet rule
    for all packets of a link acts on its messages too.
    """

    def __init__(
        self, links: Sequence[Link], seed: str, *, strict: bool = True, codec: Codec | None = None, zero_ns: int = 0
    ) -> None:
        self.applies_link_rules = False
        self.links = links
        self.seed = seed
        self.names = list(dict.fromkeys(name for link in links for name in (link.source, link.target)))
        self.rule_names: list[str] = []
        self.stages: set[str] = set()
        self._zero_ns = zero_ns
        self._stage = _DryStage(codec)
        self._engine = RuleEngine(links, seed, 0, strict=strict, message_stage=self._stage, nodes=self._stage.nodes)
        self._engine.clock.zero_ns = zero_ns
        self._scripts: Scripts | None = None
        self._waiting: dict[str, Rule] = {}  # rules of fired triggers, and rules that need a leader

    def load(
        self, items: Iterable[dict[str, Any] | str | Rule], names: Sequence[str], scripts: Scripts | None = None
    ) -> None:
        """Load the rules. They may name only the hosts ``names``, unless that is empty. Raises InputError."""
        plain_items = []
        triggered = []
        for item in items:
            if isinstance(item, str) and (parts := split_waiting(item)):  # "when TRIGGER: RULE"
                triggered.append(self._arm(*parts, names))
            else:
                plain_items.append(item)

        ruleset = with_items(RuleSet((), tuple(names)), plain_items)
        if scripts is not None:
            ruleset = scripts.apply(ruleset)
        self._scripts = scripts
        # Rules about "leader" or "follower" stay inactive until a message shows a leader.
        self._waiting = {rule.name: rule for rule in ruleset if named_roles(rule, self.names)}

        all_rules = (*ruleset, *triggered)
        self._stage.check(RuleSet(all_rules, tuple(names)))
        self.rule_names = [rule.name for rule in all_rules]

        # Decide whether packets, messages or both have to be evaluated. Triggers wait for messages.
        self.stages = {rule.stage for rule in ruleset}
        self.stages |= {rule.stage for rule in triggered if not acts_at_once(rule, self.names)}
        if triggered:
            self.stages.add("message")

        for name in self._waiting:
            ruleset = ruleset.without(name)
        self._engine.load(ruleset, 0)

    @property
    def needs_messages(self) -> bool:
        """Whether a loaded rule acts on messages, or waits until one shows the leader."""
        return "message" in self.stages or bool(self._waiting)

    def _arm(self, trigger: str, line: str, names: Sequence[str]) -> Rule:
        """Arm a trigger, and return its rule."""
        armed = self._stage.arm(parse_trigger(trigger, names), 0)
        rule = parse_rule(line, names)
        rule = replace(rule, name=rule.name or armed.name)
        armed.on_fire = partial(self._fire, rule)
        return rule

    def _fire(self, rule: Rule, _armed: ArmedTrigger) -> None:
        if acts_at_once(rule, self.names):
            self._stage.note_action(rule.name, rule.action)
        else:
            self._waiting[rule.name] = rule

    def _activate_waiting_rules(self, now_ns: int) -> None:
        """Activate the rules whose triggers have fired, and those about roles as soon as a leader is known."""
        for name, rule in list(self._waiting.items()):
            if named_roles(rule, self.names):
                if (leader := self._stage.find_leader(named_group(rule))) is None:
                    continue
                rule = with_roles(rule, leader, [node for node in self.names if node != leader])

            del self._waiting[name]
            if any(active.name == name for active in self._engine.ruleset):  # a repeated trigger restarts its rule
                self._engine.load(self._engine.ruleset.without(name), now_ns)
            self._engine.load(self._engine.ruleset.with_rule(rule), now_ns)

    def evaluate(self, samples: Iterable[Sample | MessageSample]) -> Iterator[ReplayResult | MessageResult]:
        """Yield a result for each sample. If the run is strict, raises UserCodeError for an exception in a rule."""
        if self._scripts is not None:
            self._scripts.started()

        for sample in samples:
            try:
                yield self._evaluate_sample(sample)
            except UserCodeError as error:
                what = "a packet" if isinstance(sample, Sample) else f"a {sample.head.kind}"
                at_s = (sample.time_ns - self._zero_ns) / 1e9
                raise UserCodeError(f"{error}\nfor {what} {sample.link} at {at_s:.6f} s") from error
            if self._waiting:
                self._activate_waiting_rules(sample.time_ns)

        if self._scripts is not None:
            self._scripts.done()

    def _evaluate_sample(self, sample: Sample | MessageSample) -> ReplayResult | MessageResult:
        if isinstance(sample, MessageSample):
            return self._evaluate_on_link(sample) if self.applies_link_rules else self._stage.evaluate(sample)
        if sample.number is None:  # a unit test repeats a packet to try the rule on it again
            self._engine.forget_matched_bytes()
        chain = self._engine.chain(self.links.index(sample.link))
        return ReplayResult(sample, ACCEPT if chain is None else chain(sample.data, sample.time_ns))

    def _evaluate_on_link(self, sample: MessageSample) -> MessageResult:
        """Return what the packet rules of a message's link do to it, and then the message rules unless it is lost."""
        acting: list[Rule] = []
        untried: list[Rule] = []
        for rule in self._engine.ruleset.for_link(sample.link):
            start_ns, stop_ns = self._engine.clock.window(rule, self._engine.tallies[rule.name].since_ns)
            if rule.stage != "packet" or not start_ns <= sample.time_ns < stop_ns:
                continue
            takes_all = isinstance(rule.match, Always) and rule.probability == rule.every_nth == 1 and not rule.count
            may_be_skipped = any(isinstance(earlier.action, Accept | Call) for earlier in untried)
            if not takes_all or not rule.action.parsable or may_be_skipped:
                untried.append(rule)
                continue
            acting.append(rule)
            if rule.action.terminal:
                break

        actions = tuple(rule.action for rule in acting)
        names = tuple(rule.name for rule in acting)
        result = MessageResult(sample, actions, names, (), tuple(rule.name for rule in untried))
        if result.dropped:
            return result
        own = self._stage.evaluate(sample)
        return replace(result, actions=actions + own.actions, rules=names + own.rules, released=own.released)

    def get_stats(self) -> dict[str, dict[str, Any]]:
        """Return the counters of each rule that came into force; see ``Tallies.stats``."""
        return self._engine.stats()

    def get_warnings(self) -> list[str]:
        """Return the likely mistakes of the rules in Python."""
        return self._engine.guard.warnings
