"""Carries out what a user clicks on the live page.

Cuts, delays and kills are recorded as the user's rules, so the verdict and the incidents treat them like any other.
"""

from __future__ import annotations

import itertools
import threading
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from raftmon.driver.quantities import counted, enumerate_nodes
from raftmon.driver.run.faults.grudges import in_words
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import FINISH
from raftmon.driver.tools.serve.live_rules import LiveRule, list_links, read_rules
from raftmon.driver.tools.serve.live_state import RunStage, connect, find_stage, read_clock_s
from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.rules.actions.kinds import Action, Delay, Drop
from raftmon.monitor.rules.conditions import Links, Match, both, either, leaves, negate
from raftmon.monitor.rules.language import rule_to_item
from raftmon.monitor.rules.rule import Rule
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link
from raftmon.setup.util.events import RuleSignalled
from raftmon.setup.util.numeric_order import sort_numerically

CONTROLS: dict[str, type | None] = {
    "add": str,
    "remove": str,
    "release": str,
    "kill": str,
    "fail_host": str,
    "start": str,
    "deliver": int,
    "cut": dict,
    "delay": dict,
    "heal_links": dict,
    "heal": None,
    "pause": None,
    "resume": None,
    "finish": None,
}
"""The operations, with the type of the argument (None: no argument). An object has ``links``, and a delay's ``ms``."""
_TYPE_NAMES: dict[type, str] = {str: "a text", int: "a number", dict: "an object"}
_NEED_WORKLOAD = ("kill", "fail_host", "finish")
_LONGEST_STEM = 58  # a rule's name has at most 64 characters
_CHANGE_LOCK = threading.Lock()  # a click reads the rules, and then changes them


def control(recording: Recording, request: Any) -> str:
    """Execute ``{"operation": one of CONTROLS, "argument": ...}`` on a live run, and say what it did.

    The run's log has ``raftmon serve`` as its author. Raises InputError for other requests, or if the run is over.
    """
    operation = request.get("operation") if isinstance(request, dict) else None
    if not isinstance(operation, str) or operation not in CONTROLS:
        raise InputError(f"unknown operation {operation!r} (available: {', '.join(CONTROLS)})")
    argument_type = CONTROLS[operation]
    argument = request.get("argument")
    if argument_type is not None and (not isinstance(argument, argument_type) or argument == ""):
        raise InputError(f"{operation} needs {_TYPE_NAMES[argument_type]} as its argument")

    stage = find_stage(recording)
    if stage not in (RunStage.STARTING, RunStage.WORKING):
        raise InputError("this run's workload is over: start another run to change rules or nodes")
    if operation in _NEED_WORKLOAD and stage is not RunStage.WORKING:
        raise InputError(f"{operation} works only while the clients of raftmon run work: wait until they have begun")
    if operation == "finish":
        return _request_finish(recording)

    with _CHANGE_LOCK, connect(recording.folder) as client:
        method = getattr(_Clicks(client, recording), operation)
        return str(method() if argument_type is None else method(argument))


def _request_finish(recording: Recording) -> str:
    folder = recording.folder
    if recording.settings.programs:
        raise InputError("a run with --client ends with its programs: end them, or press Ctrl-C")
    try:
        (folder.path / FINISH).touch()
    except OSError as error:
        raise InputError(f"{folder.path} cannot be written ({error.strerror}): serve it as the run's user") from error
    return "finishing the run"


class _Clicks:
    """The operations on the monitor. Each returns a sentence on what it did."""

    def __init__(self, client: MonitorClient, recording: Recording) -> None:
        self._client = client
        self._at_s = read_clock_s(recording)
        causes = [halt.cause for halt in recording.log.halts if halt.stop_ns is None]
        self._signals = [cause for cause in causes if isinstance(cause, RuleSignalled)]  # that still keep a node halted

    def add(self, rule: str) -> str:
        """Add a rule that the user has typed."""
        return f"added rule {self._client.add(rule)}{self._mention_pause()}"

    def remove(self, name: str) -> str:
        """Remove a rule, and resume the nodes that it has paused."""
        self._client.remove(name)
        pauses = [signal for signal in self._signals if (signal.rule, signal.what) == (name, "paused")]
        for pause in pauses:
            self._client.start(pause.node)
        return "; ".join([f"removed rule {name}", *_describe_returns(pauses)])

    def heal(self) -> str:
        """Remove the rules, and bring back the nodes that they have halted."""
        count = self._client.heal()
        removals = [f"removed {counted(count, 'rule')}"] if count else []
        return "; ".join([*removals, *_describe_returns(self._signals)]) or "no rule and no node had to be healed"

    def start(self, node: str) -> str:
        """Start or resume a node that a rule has halted."""
        self._client.start(node)
        return "".join(_describe_returns([signal for signal in self._signals if signal.node == node]))

    def release(self, name: str) -> str:
        """Deliver the oldest message that a rule holds."""
        return "released one message" if self._client.release(name) else "no message is held"

    def deliver(self, message: int) -> str:
        """Deliver a recorded message again."""
        return "delivered again to {to}: {text}".format_map(self._client.deliver(message))

    def pause(self) -> str:
        """Let all packets pass the rules."""
        self._client.pause()
        return "the rules are paused"

    def resume(self) -> str:
        """Put the rules in force again."""
        self._client.resume()
        return "the rules are active"

    def kill(self, node: str) -> str:
        """Kill a node, whose peers see closed connections."""
        self._client.kill(node, self._choose_name(f"kill-{node}"), "resets")
        return f"killed {node}"

    def fail_host(self, node: str) -> str:
        """Kill a node, whose peers see silence."""
        self._client.kill(node, self._choose_name(f"fail-host-{node}"), "silence")
        return f"killed {node}; its peers see silence"

    def cut(self, argument: dict[str, Any]) -> str:
        """Drop all packets of links."""
        links = self._parse_links(argument)
        self._add_rule("cut", links, Drop())
        return f"cut {in_words(links)}{self._mention_pause()}"

    def delay(self, argument: dict[str, Any]) -> str:
        """Delay links. That replaces the user's earlier delays on them, and adds to those of a topology or a fault."""
        links = self._parse_links(argument)
        delay_ms = argument.get("ms")
        if not isinstance(delay_ms, int | float) or delay_ms <= 0:
            raise InputError(f"the delay is {delay_ms!r}: give a number of milliseconds above 0")

        earlier = [rule for rule in self._find_healable(links) if rule.owner is RuleOwner.USER]
        self._add_rule("delay", links, Delay(delay_ms))
        for rule in earlier:
            if any(map(rule.find_delay_ms, links)):
                self._lift_from(rule, links)
        return f"delayed {in_words(links)} by {delay_ms:g} ms{self._mention_pause()}"

    def heal_links(self, argument: dict[str, Any]) -> str:
        """Take the user's rules and the faults off links."""
        links = self._parse_links(argument)
        rules = self._find_healable(links)
        if not rules:
            raise InputError(f"{in_words(links)} has no rule to heal: a topology and rules in Python stay")
        healed = frozenset[Link]().union(*(self._lift_from(rule, links) for rule in rules))
        return f"healed {in_words(healed)}"

    def _mention_pause(self) -> str:
        return "; not in force until you resume the rules" if read_counters(self._client).paused else ""

    def _parse_links(self, argument: dict[str, Any]) -> frozenset[Link]:
        known = {str(link): link for link in list_links(read_counters(self._client))}
        names = argument.get("links")
        if not isinstance(names, list) or not names or any(str(name) not in known for name in names):
            raise InputError(f'"links" is {names!r}: give a list of links of this run, such as ["n1->n2"]')
        return frozenset(known[name] for name in names)

    def _find_healable(self, links: frozenset[Link]) -> list[LiveRule]:
        """Return the rules that end when links are healed. A rule whose time is still to come stays."""
        rules = read_rules(self._client.rules(), read_counters(self._client), self._at_s)
        return [rule for rule in rules if rule.can_heal and rule.links & links and rule.is_active]

    def _add_rule(self, verb: str, links: frozenset[Link], action: Action) -> None:
        """Add a rule that is named after the nodes that all its links share: ``cut-n1-n2``, or ``cut-n1``."""
        first = sort_numerically(links)[0]
        shared = [
            end for end in (first.source, first.target) if all(end in (each.source, each.target) for each in links)
        ]
        name = self._choose_name("-".join([verb, *shared]))
        self._client.add(rule_to_item(Rule(name, _match_links(links), action)))

    def _lift_from(self, live: LiveRule, links: frozenset[Link]) -> frozenset[Link]:
        """Take a rule off some links, and return the links on which it has ended.

        A user's rule goes on elsewhere under a new name, so that each name has one period and one set of links. Others
        end everywhere: a fault would not remove the successor, and ``count``, ``after`` and ``for`` would restart.
        """
        rule = live.rule
        remaining = live.links - links
        may_go_on = live.owner is RuleOwner.USER and remaining
        if rule is None or not may_go_on or rule.count or rule.after_ms or rule.for_ms:
            self._client.remove(live.name)
            return live.links

        if all(isinstance(leaf, Links) and leaf.sources and leaf.targets for leaf in leaves(rule.match)):
            match = _match_links(remaining)
        else:
            match = both(rule.match, negate(_match_links(links)))
        self._client.add(rule_to_item(replace(rule, name=self._choose_name(rule.name), match=match)))  # first: no gap
        self._client.remove(live.name)
        return live.links & links

    def _choose_name(self, stem: str) -> str:
        """Return a name that no rule of this run has had. The acts of one name would count as one long fault."""
        taken = {*read_counters(self._client).rules, *(act["rule"] for act in self._client.acts())}
        stem = stem.partition(".")[0][:_LONGEST_STEM]
        names = itertools.chain([stem], (f"{stem}.{number}" for number in itertools.count(2)))
        return next(name for name in names if name not in taken)


def _describe_returns(signals: Sequence[RuleSignalled]) -> Iterator[str]:
    """Yield which nodes come back. The monitor resumes a node at once, and the run starts one a moment later."""
    for what, verb in (("killed", "starting"), ("paused", "resumed")):
        if nodes := [signal.node for signal in signals if signal.what == what]:
            yield f"{verb} {enumerate_nodes(nodes)}"


def _match_links(links: frozenset[Link]) -> Match:
    """Return a short condition for exactly these links, such as ``n1<->n2,n3``."""
    remaining = set(links)
    parts = []
    while remaining:
        sources = sort_numerically(link.source for link in remaining)
        source = max(sources, key=sources.count)
        outgoing = {link for link in remaining if link.source == source}
        two_way = {link for link in outgoing if link.reverse in remaining}
        taken = two_way or outgoing
        parts.append(Links(frozenset([source]), frozenset(link.target for link in taken), both=bool(two_way)))
        remaining -= taken | {link.reverse for link in two_way}
    return either(*parts)
