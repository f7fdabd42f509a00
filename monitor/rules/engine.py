"""The active rules, compiled per link into one function from a packet's bytes to a verdict.

A packet meets the packet rules of its link in their order. A rule acts if its condition matches and its modifiers allow
it. The effects are collected in a ``Decision``, until a rule accepts the packet (``decision.ended``) or no rule is
left. The rules on messages come last, and only for packets that were not dropped. User code that raises or does not
return never stops traffic, except in a strict run.

The engine is pure: it has no clock and does no I/O. Each link has its own random stream, derived from the run's seed. A
change of the rules on one link therefore does not affect the random numbers of any other link.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from raftmon.monitor.packets.view import ACK, SYN, TCP, PacketView
from raftmon.monitor.rules.actions.decision import ActionEffect, Decision, Order, Scene
from raftmon.monitor.rules.actions.effects import bind
from raftmon.monitor.rules.actions.kinds import Accept, Call, Corrupt, Rewrite
from raftmon.monitor.rules.conditions import ALWAYS, Age, Always, Dialled, leaves
from raftmon.monitor.rules.language import write_rule
from raftmon.monitor.rules.rule import Rule, RuleCounters, RuleGate, RuleSet, RunClock, Tallies, named_roles
from raftmon.monitor.rules.scripts import UserCodeError, UserCodeHung, Watchdog, trimmed_traceback
from raftmon.monitor.rules.verdict import ACCEPT, Copy, Verdict
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.user_code import short_place
from raftmon.setup.topology import Link

if TYPE_CHECKING:
    from raftmon.monitor.control.node_signals import NodeSignals
    from raftmon.monitor.message_rules.stage import MessageRules

_MOST_CONNECTIONS = 4096
_AGAIN_NS = 10_000_000_000
_FIRST_EPHEMERAL = 32768  # Linux's net.ipv4.ip_local_port_range begins here


class ConnectionTable:
    """The data on connections that conditions can query.

    The side that sent the SYN opened the connection, the side that sent the SYN+ACK did not. If the connection is
    older, the side with a port in ``listening`` was dialled. If that does not decide it, the side whose port is below
    Linux's ephemeral range was dialled, provided that the other's port is inside the range. At most 4096 connections
    are kept; the oldest is removed first.
    """

    def __init__(self, listening: Collection[int] = ()) -> None:
        self._listening = frozenset(listening)
        self._seen: dict[bytes, tuple[str | None, int]] = {}
        self._newest: tuple[PacketView | None, tuple[str | None, int] | None] = None, None

    def observe(self, view: PacketView) -> tuple[str | None, int] | None:
        """Register a packet. Return who opened its connection, and when that was first seen. None without ports."""
        if view is not self._newest[0]:  # several rules can query the same packet
            self._newest = view, None if view.source_port is None else self._look_up(view)
        return self._newest[1]

    def _look_up(self, view: PacketView) -> tuple[str | None, int]:
        key = view.flow
        entry = self._seen.get(key)
        if entry is None or (view.flags or 0) & SYN:
            dialler = self._dialler(view)
            if entry is not None:
                # A repeated SYN does not make the connection younger. A new one on the same ports starts a new
                # connection.
                if entry[0] == dialler and view.now_ns - entry[1] < _AGAIN_NS:
                    return entry
                del self._seen[key]
            elif len(self._seen) >= _MOST_CONNECTIONS:
                del self._seen[next(iter(self._seen))]
            entry = self._seen[key] = (dialler, view.now_ns)
        return entry

    def _dialler(self, view: PacketView) -> str | None:
        flags = view.flags or 0
        if flags & SYN:
            return view.target if flags & ACK else view.source
        source, target = view.source_port or 0, view.target_port or 0
        for source_listens, target_listens in (
            (source in self._listening, target in self._listening),
            (source < _FIRST_EPHEMERAL, target < _FIRST_EPHEMERAL),
        ):
            if source_listens != target_listens:
                return view.target if source_listens else view.source
        return None

    def dialler(self, view: PacketView) -> str | None:
        """Return the name of the host that opened the packet's connection, or None if it is unknown."""
        entry = self.observe(view)
        return entry[0] if entry is not None else None

    def age_ns(self, view: PacketView) -> int | None:
        """Return the time since the connection was first seen on this link. None for packets without ports."""
        entry = self.observe(view)
        return view.now_ns - entry[1] if entry is not None else None


Chain = Callable[[bytes, int], Verdict]
"""Returns the verdict on a packet, given its bytes and the time (CLOCK_MONOTONIC, ns)."""


class LinkState:
    """The state of one link during the whole run. ``gates`` are those of its rules on messages."""

    def __init__(
        self,
        link: Link,
        seed: str,
        present: Callable[[bytes], bytes] | None,
        listening: frozenset[int],
        nodes: NodeSignals | None = None,
    ) -> None:
        self.link = link
        self.rng = random.Random(f"{seed}/{link}")
        self.message_rng = random.Random(f"{seed}/{link}/messages")
        self.scene = Scene(link, self.rng, present, nodes)
        self.order = Order()
        self.connections = ConnectionTable(listening)
        self.rules: tuple[Rule, ...] = ()
        self.bound: dict[str, PacketRule] = {}
        self.gates: dict[str, RuleGate] = {}
        self.message_effect: ActionEffect | None = None
        self.chain: Chain | None = None
        self.only_orders = False  # the chain has no rule, and only prevents packets from overtaking held ones


class PacketRule(RuleGate):
    """A packet rule on one link: its compiled condition, and its action with the state."""

    def __init__(self, rule: Rule, counters: RuleCounters, line: LinkState, clock: RunClock) -> None:
        super().__init__(rule, counters, line.rng, clock=clock)
        self.test = None if isinstance(rule.match, Always) else rule.match.compile(line.connections)
        self.effect = bind(rule.action, replace(line.scene, rule=rule.name))
        self.user_code = isinstance(rule.action, Call | Rewrite)
        # The receiver's kernel discards a damaged packet unless its checksum is repaired.
        self.delivers_damage = not isinstance(rule.action, Corrupt) or rule.action.repair
        self.hung = False  # disabled, because its code did not return


_MOST_LETTERS = 300

RESIZED_ADVICE = (
    "changed the length of TCP segments, which damages their stream: keep the length, or return rewrite(key=...) or "
    "rewrite(value=...) from message(view)"
)
"""Follows the name of a rule that has the counter ``resized``."""


class Engine:
    """Evaluates the rules of all links. A link's id is its index in ``links``.

    ``present`` converts a packet from arrival to delivery addresses, for the packets that ``reject`` sends. Without it,
    addresses stay the same. ``listening`` contains the ports that are known to be listening. ``on_error(rule, text)``
    is called once per rule whose user code raises, with a trimmed traceback. With ``strict``, the chain raises
    UserCodeError instead. ``clock`` is for rules such as ``drop @8s..13s``: set its ``zero_ns`` when the workload
    begins. ``hung`` names the rules that were disabled because they did not return.
    """

    def __init__(
        self,
        links: Sequence[Link],
        seed: str,
        started_ns: int,
        *,
        present: Callable[[bytes], bytes] | None = None,
        listening: Collection[int] = (),
        on_error: Callable[[str, str], None] | None = None,
        strict: bool = False,
        message_stage: MessageRules | None = None,
        watchdog: Watchdog | None = None,
        nodes: NodeSignals | None = None,
    ) -> None:
        self._nodes = nodes
        self._message_stage = message_stage
        self._watchdog = watchdog or Watchdog()
        self._strict = strict
        self._on_error = on_error
        self.clock = RunClock()
        self.tallies = Tallies(clock=self.clock)
        self.hung: list[str] = []
        self.codec_failures: dict[str, Any] = {"codec_failures": 0, "codec_failure": ""}
        """How often a codec raised an exception, after which no rule was evaluated, and the first error."""
        self.ruleset = RuleSet()
        """The active rules."""
        self._lines = [LinkState(link, seed, present, frozenset(listening), nodes) for link in links]
        # Represents all rules on messages if their code fails.
        stage = LinkState(Link("", ""), seed, None, frozenset())
        every = Rule("messages", ALWAYS, Accept())
        self._messages = PacketRule(every, RuleCounters(every, started_ns), stage, self.clock)

    def load(self, ruleset: RuleSet, now_ns: int) -> None:
        """Replace the active rules.

        A rule that is equal before and after keeps its token buckets, its bursts, and its window, which began when it
        first took effect. ``stats`` continues to count for each name, even if its rule changes.

        Raises InputError, and changes nothing, if a rule on messages cannot be carried out here.
        """
        names = {name for line in self._lines for name in (line.link.source, line.link.target)}
        for rule in ruleset:
            if roles := named_roles(rule, names):
                raise InputError(
                    f"the rule {rule.name!r} is about the {' and the '.join(sorted(roles))}, which only a rule in a "
                    "line can be (raftmon ctl add, --rule): name the nodes"
                )
        if self._nodes is not None:
            self._nodes.check(ruleset)
        if self._message_stage is not None:
            self._message_stage.check(ruleset)
            self._message_stage.load(ruleset, now_ns)
        self.tallies.load(ruleset, now_ns)
        self.ruleset = ruleset
        for line in self._lines:
            self._rebuild(line, ruleset, now_ns)

    def chain(self, link_id: int) -> Chain | None:
        """Return the function that evaluates packets of a link, or None if no rule concerns the link.

        Call this again after each ``load``. The function never raises, except UserCodeError if the engine is strict.
        """
        return self._lines[link_id].chain

    def paused_chain(self, link_id: int) -> Chain | None:
        """Return the replacement for ``chain`` while rules are paused. It applies none, but follows edited streams.

        Their sequence numbers must still be translated, and an editor that missed bytes would wait for them.
        """
        link = self._lines[link_id].link
        effect = self._lines[link_id].message_effect
        stage = self._message_stage
        if stage is None or effect is None:
            return None

        def follow(data: bytes, now_ns: int) -> Verdict:
            stage.paused = True
            try:
                decision = self._ask(effect, PacketView(data, link, now_ns), None)
            finally:
                stage.paused = False
            return ACCEPT if decision is None else decision.finish(Order())

        return follow

    def settle(self, now_ns: int) -> bool:
        """Remove the chains that only kept packets in order, if their last held packet has left.

        Call it from time to time. Returns True if ``chain`` now returns something else for any link.
        """
        settled = False
        for line in self._lines:
            if line.chain is not None and line.only_orders and line.order.horizon_ns <= now_ns:
                line.chain = None
                settled = True
        return settled

    def stats(self) -> dict[str, dict[str, Any]]:
        """Return the counters of each current and former rule; see ``Tallies.stats``."""
        return self.tallies.stats()

    def windows(self, now_ns: int) -> list[dict[str, Any]]:
        """Return the periods in which rules were active, for the rules that acted.

        Each has ``name``, ``rule`` (its text), ``start_ns``, ``stop_ns`` (None: still active), ``hits``, and ``links``,
        on which the rule dropped every packet. Rules of user scripts are left out, because their times are unknown.
        """
        return [
            {
                "name": rule.name,
                "rule": write_rule(replace(rule, name="")),
                "start_ns": start_ns,
                "stop_ns": stop_ns,
                "hits": hits,
                "links": [str(line.link) for line in self._lines if rule.cuts(line.link)],
            }
            for rule, start_ns, stop_ns, hits in self.tallies.windows(now_ns)
            if rule.action.parsable
        ]

    def _rebuild(self, line: LinkState, ruleset: RuleSet, now_ns: int) -> None:
        """Compile the rules of a link. One that did not change keeps its object, and so its state."""
        rules, stage = ruleset.for_link(line.link), self._message_stage
        same = line.chain is not None and stage is None and rules and line.rules == rules
        if same and all(bound.counters is self.tallies[name] for name, bound in line.bound.items()):
            return  # most changes affect only a few links
        line.rules = rules
        bound, gates, line.bound, line.gates = line.bound, line.gates, {}, {}
        for rule in rules:
            name, counters = rule.name, self.tallies[rule.name]
            if rule.stage == "message":
                gate = gates.get(name)
                if gate is None or gate.counters is not counters:
                    gate = RuleGate(rule, counters, line.message_rng, self.user_error, self.clock)
                line.gates[name] = gate
            else:
                old = bound.get(name)
                kept = old is not None and old.counters is counters
                line.bound[name] = old if old and kept else PacketRule(rule, counters, line, self.clock)
        effect = None if stage is None else stage.bind(line.link, list(line.gates.values()))
        line.message_effect = effect
        line.only_orders = not line.bound and effect is None
        if not line.only_orders or line.order.horizon_ns > now_ns:  # else later packets would overtake held ones
            tracks = any(isinstance(leaf, Dialled | Age) for rule in rules for leaf in leaves(rule.match))
            line.chain = self._chain(line, effect, tracks)
        else:
            line.chain = None

    def _chain(self, line: LinkState, stage: ActionEffect | None, tracks: bool) -> Chain:
        """Return a function from bytes to a verdict. It applies the packet rules, then the rules on messages.

        ``tracks``: a rule needs to know which host opened a connection, so all packets are observed.
        """
        link, order, act, ask = line.link, line.order, self._act, self._ask
        observe = line.connections.observe if tracks else None
        entries = tuple((one, one.test, one.windowed) for one in line.bound.values())
        passes = None
        if stage is not None and self._message_stage is not None and not entries and not tracks:
            passes = self._message_stage.skimmer(link)

        def evaluate(data: bytes, now_ns: int) -> Verdict:
            if passes is not None and now_ns >= order.horizon_ns and passes(data):
                return ACCEPT
            view = PacketView(data, link, now_ns)
            if observe is not None:
                observe(view)
            decision = None
            for rule, test, windowed in entries:
                if (test is None or test(view)) and (not windowed or rule.in_window(now_ns)):
                    decision = act(rule, view, decision)
                    if decision is not None and decision.ended:
                        break
            if stage is not None and (decision is None or not decision.lost):
                decision = ask(stage, view, decision)
            if decision is not None:
                return decision.finish(order)
            if now_ns < order.horizon_ns and (due_ns := order.clamp(view, now_ns)):
                return Verdict((Copy(due_ns),), None, "waits its turn")  # for an earlier packet of its connection
            return ACCEPT

        return evaluate

    def _act(self, rule: PacketRule, view: PacketView, decision: Decision | None) -> Decision | None:
        """Apply a rule that matched. Return the decision, or None if no rule has acted yet."""
        if rule.hung or not rule.fires():
            return decision
        decision = decision or Decision(view)
        data_before = decision.data
        corrupts_before = len(decision.corrupts)
        if self._applied(rule, rule.effect, decision):
            rule.acted(view.size)
            decision.rules.append(rule.name)

            damaged = len(decision.corrupts) > corrupts_before and rule.delivers_damage
            replaced = decision.data is not data_before or decision.verdict is not None
            if damaged or (replaced and _changes_payload(decision)):
                rule.changed_data()
            if replaced and view.protocol == TCP and len(decision.payload()) != view.payload_size:
                rule.counters.resized += 1
        return decision if decision.rules else None

    def _ask(self, stage: ActionEffect, view: PacketView, decision: Decision | None) -> Decision | None:
        """Apply the message rules to a packet that no packet rule has dropped, and return the decision."""
        decision = decision or Decision(view)
        acted = not self._messages.hung and self._applied(self._messages, stage, decision)
        return decision if acted or decision.rules else None

    def _applied(self, rule: PacketRule, effect: ActionEffect, decision: Decision) -> bool:
        """Apply an effect, and return whether it acted. Mistakes in user code never stop traffic."""
        watched = rule.user_code or rule is self._messages
        if watched:
            self._watchdog.enter(rule.name)
        try:
            return effect(decision)
        except UserCodeHung:
            rule.hung = True
            rule.counters.errors += 1
            self.hung.append(rule.name)
            limit = f"{self._watchdog.limit_s:g} s"
            self._report(rule.name, f"it did not return within {limit}, so it was interrupted and is taken out")
        except UserCodeError:  # a user's message(view) in a strict run, already reported with its rule's name
            raise
        except (Exception, SystemExit) as error:
            if rule is self._messages:
                self.unread(error)
            else:
                self.user_error(rule.name, rule.counters, error)
        finally:
            if watched:
                self._watchdog.leave()
        return False

    def unread(self, error: BaseException) -> None:
        """Count an exception of the code that reads messages. The first is reported, and a strict run raises it."""
        self.codec_failures["codec_failures"] += 1
        self.codec_failures["codec_failure"] = self.codec_failures["codec_failure"] or _describe_error(error)
        self.user_error("messages", self._messages.counters, error)

    def user_error(self, name: str, counters: RuleCounters, error: BaseException) -> None:
        """Handle an exception of user code: count it, report the first one of each rule, and raise in a strict run."""
        counters.errors += 1
        counters.first_error = counters.first_error or _describe_error(error)
        if self._strict or counters.errors == 1:
            self._report(name, trimmed_traceback(error), error)

    def _report(self, name: str, text: str, error: BaseException | None = None) -> None:
        if self._strict:
            raise UserCodeError(f"rule {name}: {text}") from error
        if self._on_error is not None:
            self._on_error(name, text)


def _describe_error(error: BaseException) -> str:
    """Format an exception as ``KeyError: 3 (my_rules.py:12)``."""
    text = f"{type(error).__name__}: {error}"[:_MOST_LETTERS]
    return text if error.__traceback__ is None else f"{text} ({short_place(error)})"


def _changes_payload(decision: Decision) -> bool:
    """Whether the receiver gets another payload than was sent. Changed headers, such as the TTL, do not count."""
    packets = [decision.data] if decision.verdict is None else [copy.data for copy in decision.verdict.copies]
    return any(isinstance(data, bytes) and PacketView(data).payload != decision.view.payload for data in packets)
