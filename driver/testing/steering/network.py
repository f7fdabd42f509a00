"""Decides which messages arrive, and waits for messages. Nothing is forged."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NoReturn, TypeVar

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.quantities import counted
from raftmon.driver.run.cluster.lives import Death
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.message_log import Message, MessageLog
from raftmon.driver.testing.fixtures.monitor_fixture import TestMonitor
from raftmon.driver.testing.fixtures.steerable import why_not_steerable
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken, not_applicable, note
from raftmon.driver.testing.progress.premises import is_cluster_intact
from raftmon.driver.testing.steering.advice import suggest_traits
from raftmon.driver.testing.steering.rule_names import RuleNames, names_rules
from raftmon.monitor.control.client import read_counters
from raftmon.monitor.fidelity import describe_starvation
from raftmon.monitor.message_rules.calls import NO_COPIES
from raftmon.monitor.message_rules.reach import reach_of
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.filters.parser import ANY_MESSAGE
from raftmon.monitor.raft.inferences import MessageType
from raftmon.setup.util import waiting

T = TypeVar("T")
Where = Callable[[Message], object]

ANY = ANY_MESSAGE
"""Matches every message, whatever kinds a codec defines. ``all`` would match packets."""

_POLL_S = 0.03
_MIN_PATIENCE_S = 15.0
_PATIENCE_TIMEOUTS = 12
_SHOWN_MESSAGES = 3
_ALL_HELD = 10_000


class SteeredNetwork:
    """The messages of one Raft group. Conditions are filters, such as ``n1->n2 MsgVote term > 3``.

    ``step_ns`` is when the current *step* began, with the last call of ``only``, ``allow_all``, ``release`` or
    ``elect``. Queries see messages whether they arrived or not.

    ``patience_s`` limits each wait for something that must happen. ``quiet_s`` is how long a test watches for
    something that must not. ``may_exit`` has the nodes that may end by themselves, such as removed members.
    ``has_calls`` is whether each message belongs to a call, which ends with its connection. ``has_recovered``
    is whether progress was shown since messages were last steered.
    """

    def __init__(self, cluster: TestCluster, monitor: TestMonitor) -> None:
        inner = cluster.inner
        codec = spoken_codec(inner.adapter, inner.codecs)
        if reason := why_not_steerable(codec):
            not_applicable(reason)
        assert codec is not None

        self.cluster = cluster
        self.monitor = monitor
        self.codec = codec
        self.variant = codec.variant or Variant()
        self.traits = traits_of(inner.adapter)
        self.group = ""
        self.has_calls = False
        self.has_recovered = False
        self.may_exit: set[str] = set()
        self.quiet_s = max(1.0, self.traits.election_timeout_s[0])
        self.patience_s = max(_MIN_PATIENCE_S, _PATIENCE_TIMEOUTS * self.traits.election_timeout_s[1])

        self._log = MessageLog(Path(cluster.folder), [host.name for host in inner.topology.hosts()])
        self.step_ns = 0
        self._allowed: tuple[str, ...] = (ANY,)
        self._gate: str | None = None
        self._gate_call = ""
        self._unread = 0
        self._initial_rules = {rule["name"] for rule in monitor.rules()}
        self._rule_names = RuleNames(self._initial_rules)

    def close(self) -> None:
        """Close the record of messages. The rules stay."""
        self._log.close()

    def now(self) -> int:
        """Return the current time, for ``after``."""
        return time.monotonic_ns()

    @names_rules
    def only(self, *allowed: str) -> None:
        """Drop every message that matches none of these conditions, until the next call."""
        self.step_ns = self.now()
        self._gate_call = self._rule_names.call
        self._replace_gate(allowed)

    @names_rules
    def allow_all(self) -> None:
        """Let all messages arrive, except those that are held."""
        self.only(ANY)

    def remove_rules(self) -> None:
        """Remove every rule that was added since the test began, and let all messages arrive."""
        for rule in self.monitor.rules():
            if rule["name"] not in self._initial_rules and rule["name"] != self._gate:
                self.monitor.remove(rule["name"])
        self.allow_all()

    @names_rules
    def intercept(self, condition: str, action: str) -> str:
        """Apply a rule's action to messages, whether ``only`` allows them or not. Return the rule's name."""
        verb = action.partition(" ")[0]
        if reason := self.codec.refuses.get(verb):
            not_applicable(f"{verb} is impossible with {self.codec.name}: {reason}")

        name = self._add_rule(self._rule_names.call, condition, action)
        self._replace_gate(self._allowed)  # rules are evaluated in order, so the gate must be the last
        return name

    @names_rules
    def hold(self, condition: str, count: int | None = None) -> str:
        """Hold the matching messages, or the first ``count`` of them. Return a name for ``release``."""
        return self.intercept(condition, "hold" if count is None else f"hold count {count}")

    def wait_held(self, name: str) -> None:
        """Wait until a ``hold`` has a message."""
        self.until(lambda: any(held["rule"] == name for held in self.monitor.held()), "a message to hold")

    def release(self, name: str) -> None:
        """Wait until a ``hold`` has a message, and deliver what it holds. Later messages are held again."""
        self.wait_held(name)
        self.step_ns = self.now()
        self.monitor.release(name, _ALL_HELD)

    def require_awaited(self, responses: str) -> None:
        """End the test as not applicable if the callers of all such held or delayed responses had given up."""
        if self.has_calls and not self.sent(responses, self._log.has_arrived_late, after=0, within_s=self.quiet_s):
            not_applicable("a node gives up its call before the response is late enough")

    def messages(self, condition: str, where: Where = bool, *, after: Message | int | None = 0) -> list[Message]:
        """Return the recorded messages that match the condition and the function ``where``, oldest first.

        It searches the whole recording, unless ``after`` is a message or a time, such as ``now()`` or ``step_ns``.
        None means the current step, as in ``sent``.
        """
        self.catch_up()
        return self.peek(condition, where, after=after)

    def peek(self, condition: str, where: Where = bool, *, after: Message | int | None = 0) -> list[Message]:
        """Return ``messages`` without waiting for the recorder, so the newest may be missing. Use it to poll."""
        after = self.step_ns if after is None else after
        matching = self._log.select(condition, after.time_ns if isinstance(after, Message) else after)
        return [message for message in matching if message.group == self.group and where(message)]

    def sent(
        self, condition: str, where: Where = bool, *, after: Message | int | None = None, within_s: float = 0.0
    ) -> Message | None:
        """Return the first such message of the current step, or None if none was sent by ``within_s`` from now.

        With ``after``, the search begins at that message or time instead. ``after=0`` searches the whole recording.
        """
        start = self.step_ns if after is None else after
        matching = self.within(lambda: self.peek(condition, where, after=start), within_s)
        if not matching:
            self.catch_up()
            matching = self.peek(condition, where, after=start)
        return matching[0] if matching else None

    def expect(self, condition: str, where: Where = bool, *, after: Message | int | None = None) -> Message:
        """Wait for the first such message, as ``sent`` finds it, and return it. Raises NotSetUp if none is sent."""
        message = self.sent(condition, where, after=after, within_s=self.patience_s)
        if message is None:
            self._give_up(f"a message {condition}", self._describe_search(condition, where, after))
        return message

    def catch_up(self) -> None:
        """Wait until ``peek`` sees all that was sent so far."""
        self.need(self._log.catch_up(), "the recorder is too far behind")

    def within(self, ask: Callable[[], T | None], timeout_s: float) -> T | None:
        """Return the first true result of ``ask`` within a time, or None. A client's error counts as *not yet*.

        The test fails at once if a node ends by itself. After damage or new members, only restarted nodes count.
        """

        def try_once() -> T | None:
            result, _ = waiting.attempt(ask, (), (Definite, Indefinite))
            return result

        def poll() -> T | None:
            result = try_once()
            if result or not timeout_s or not self._list_deaths(is_waiting=True):
                return result

            # The messages before a crash can name the rule that was broken, but the recorder may lag behind.
            self._log.catch_up()
            result = try_once()
            if not result:
                self._require_alive(is_waiting=True)
            return result

        return waiting.until(poll, timeout_s, _POLL_S) or None

    def until(self, ask: Callable[[], T | None], what: str) -> T:
        """Return the first true result of ``ask``. Raises NotSetUp, which names ``what``, if there is none in time."""
        result = self.within(ask, self.patience_s)
        if result is None:
            self._give_up(what)
        return result

    def need(self, condition: object, otherwise: str) -> None:
        """Raise NotSetUp with the text ``otherwise`` unless the condition is true."""
        if not condition:
            raise NotSetUp(self._explain_obstacle(otherwise))

    def list_unread_types(self) -> list[MessageType]:
        """Return the types of messages that the codec could not read. No rule acts on them."""
        return self._log.list_unread_types()

    def need_all_read(self) -> None:
        """Raise NotSetUp if the nodes send messages with a term that cannot be read, and so cannot be steered."""
        unread = [each.name for each in self.list_unread_types() if each.has_term]
        self.need(not unread, f"these messages have a term, and were not read: {', '.join(unread)}")

    def kept(self, text: str, *evidence: Message | None) -> None:
        """Report that the property was kept, with the messages that show that the node faced the decision."""
        self._check_steering()
        undeliverable = read_counters(self.monitor).messages.undeliverable
        self.need(not undeliverable, f"{undeliverable} held or copied messages could not be delivered")
        note(_with_evidence(text, evidence))

    def broken(self, text: str, *evidence: Message | None) -> NoReturn:
        """End the test because the property was broken. Raises NotSetUp instead if messages bypassed its rules."""
        self._check_steering()
        doubts = self._log.list_doubts()
        self.need(not doubts, f"the messages may be misread ({'; '.join(doubts)}). They suggest: {text}")
        inner = self.cluster.inner
        if inner.data_warning and inner.restarted():
            text += f"\n{inner.data_warning}"
        raise RuleBroken(_with_evidence(text, evidence))

    def _learn_transport(self) -> None:
        """Find out what the transport allows. A codec with several transports knows that only from the traffic."""
        self.has_calls = not read_counters(self.monitor).messages.one_way
        if self.has_calls:
            self.codec = replace(
                self.codec, refuses={"duplicate": NO_COPIES, "replay": NO_COPIES, **self.codec.refuses}
            )

    def _check_steering(self) -> None:
        escaped = self._count_unread() - self._unread
        self.need(not escaped, f"{escaped} packets passed the monitor unread")

    def _count_unread(self) -> int:
        return reach_of(read_counters(self.monitor)).unread

    def _require_alive(self, *, is_waiting: bool = False) -> None:
        """Raise RuleBroken if a node has ended by itself. While a step ``is_waiting``, see ``within``."""
        for death in self._list_deaths(is_waiting=is_waiting):
            if self.cluster.inner.lives.claim(death) and death.node not in self.may_exit:
                raise RuleBroken(death.describe_with_log())

    def _list_deaths(self, *, is_waiting: bool) -> list[Death]:
        # The verdict on the run judges the crashes of nodes that were started again, because a fault may excuse them.
        deaths = self.cluster.inner.lives.list_lasting_deaths()
        if not is_waiting:
            return deaths
        return [death for death in deaths if death.node not in self.may_exit and self._is_watched(death.node)]

    def _is_watched(self, node: str) -> bool:
        """Whether a node's end fails a step that waits."""
        was_restarted = bool(self.cluster.inner.node_processes[node].restarts)
        return was_restarted or (self.cluster.is_judged and is_cluster_intact(self.cluster))

    def _give_up(self, what: str, details: Sequence[str] = ()) -> NoReturn:
        self._require_alive()
        obstacle = self._explain_obstacle(f"timed out after {self.patience_s:g} s waiting for {what}")
        raise NotSetUp("\n".join([obstacle, *details]))

    def _describe_search(self, condition: str, where: Where, after: Message | int | None) -> list[str]:
        """Return the lines that say where ``expect`` has searched, and what the nodes sent instead."""
        start_ns = self.step_ns if after is None else after.time_ns if isinstance(after, Message) else after
        window = f"the last {(self.now() - start_ns) / 1e9:.1f} s" if start_ns else "the whole recording"
        if after is None and start_ns:
            window += ", since the last only, allow_all, release or elect"
        lines = [f"searched {window}"]
        if earlier := self.peek(condition, where):
            lines.append(f"an earlier match, which after=0 would allow: {earlier[-1]}")

        last = self._log.list_last_on_links(condition, _SHOWN_MESSAGES)
        lines.append("the last messages on its links:" if last else "no message was sent on its links")
        return [*lines, *(f"  {message}" for message in last)]

    def _explain_obstacle(self, obstacle: str) -> str:
        """Return the row of a test that was not set up: raftmon's own failure, or the obstacle and what may help."""
        counters = read_counters(self.monitor)
        if failed := counters.messages.undeliverable + counters.messages.failed:
            reason = f" ({errors[-1]})" if (errors := counters.messages.errors) else ""
            return f"raftmon could not deliver {counted(failed, 'held or copied message')}{reason}"

        if corrections := self._log.list_corrections():  # misread messages would suggest wrong traits
            return "\n".join([obstacle, *corrections])
        since_ns = self.now() - round(self.patience_s * 1e9)
        if starvation := describe_starvation(counters, since_ns, self.now()):  # and so would late ones
            return f"{obstacle}\n{starvation}"
        messages = self.peek(ANY)
        hints = suggest_traits(messages, self.traits, self.cluster.inner.restarted(), self.step_ns)
        return "\n".join([obstacle, *hints])

    def _add_rule(self, call: str, condition: str, action: str) -> str:
        """Add a rule on the group's messages, which is named after a call. An empty condition matches all."""
        parts = [ANY, condition and f"({condition})", self.group and f'group has "{self.group}"']
        return self.monitor.add(f'"{self._rule_names.take(call)}": {" and ".join(filter(None, parts))} {action}')

    def _replace_gate(self, allowed: tuple[str, ...]) -> None:
        # While both gates exist, only what both allow passes.
        self.has_recovered = False
        previous = self._gate
        forbidden = " and ".join(f"not ({condition})" for condition in allowed)
        self._gate = self._add_rule(self._gate_call or "allow_all", forbidden, "drop optional")
        self._allowed = allowed
        if previous is not None:
            self.monitor.remove(previous)


def _with_evidence(text: str, evidence: tuple[Message | None, ...]) -> str:
    return "\n".join([text, *(str(message) for message in evidence if message is not None)])
