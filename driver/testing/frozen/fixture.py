"""The fixture ``raft`` of a test with the marker ``cluster(frozen=True)``."""

from __future__ import annotations

import contextlib
import functools
import itertools
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, NoReturn, TypeVar, cast

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Leader
from raftmon.driver.analysis.account.record import Role
from raftmon.driver.analysis.logs.grid import LogGrid, NodeLog
from raftmon.driver.analysis.logs.reading import read_logs
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.fixtures.client_host import stays_on_router
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.hosts import takes_nodes
from raftmon.driver.testing.fixtures.monitor_fixture import TestMonitor
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.driver.testing.fixtures.recorded_messages import Message
from raftmon.driver.testing.frozen.calls import BlockingCalls, FrozenMembers
from raftmon.driver.testing.frozen.cluster import MAX_DELIVERIES, FrozenCluster
from raftmon.driver.testing.frozen.elections import Elections
from raftmon.driver.testing.frozen.journal import HeldMessage, Outcome
from raftmon.driver.testing.frozen.rules import find_timed_rules
from raftmon.driver.testing.frozen.transcript import Transcript
from raftmon.driver.testing.outcomes import NotSetUp, not_applicable
from raftmon.driver.testing.reporting.golden import compare_with_file, compare_with_text, name_release
from raftmon.driver.testing.steering.clients import NodeClient
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.network import ANY, Where
from raftmon.driver.testing.steering.pending import Pending, Proposal
from raftmon.setup.errors import InputError
from raftmon.setup.util import waiting

T = TypeVar("T")
Method = TypeVar("Method", bound=Callable[..., Any])
Selection = str | Message | Iterable[Message]

_FIRST_KEY = 1001  # the start uses a varying number of keys
_SHOWN_MESSAGES = 6
_SHOWN_LINES = 30


def _ordinary_unless_frozen(method: Method) -> Method:
    """Let a method give way to that of ``TestRaft`` while time runs, and on threads that take no steps."""

    @functools.wraps(method)
    def call(self: FrozenRaft, *arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        chosen = method if self._takes_steps else getattr(TestRaft, method.__name__)
        return chosen(self, *arguments, **keywords)

    return cast("Method", call)


def _needs_time(name: str, instead: str) -> Any:
    """Return a method of ``TestRaft`` that is refused while the cluster is frozen."""

    @functools.wraps(getattr(TestRaft, name))
    def refuse(_self: FrozenRaft, *_arguments: Any, **_keywords: Any) -> NoReturn:
        raise InputError(f"raft.{name} needs running time, and this test is frozen: {instead}")

    return _ordinary_unless_frozen(refuse)


@stays_on_router(but=("begin", "begin_read", "begin_write", "propose", "write", "read"))
class FrozenRaft(TestRaft):
    """The fixture ``raft`` with ``cluster(frozen=True)``. No timer fires and no message arrives until the test says so.

    At the beginning n1 leads, all logs are equal, and nothing is in flight. Each step returns when the nodes have
    finished their reaction. ``which`` is a filter, a message or a list of messages, and by default selects all.
    Time runs again at the end of the test, or at ``require_progress``.

    ``propose``, ``begin_write`` and ``begin`` deliver nothing. ``elect`` delivers only the votes. ``write``, ``read``,
    ``settle``, the requests of clients and the changes of ``members`` deliver everything. ``expect`` and ``until``
    deliver one message after the other until they are satisfied. A rule acts when a message is sent, and a message
    whose fate it decides is never in flight. Rules and faults that need running time raise InputError.
    """

    def __init__(self, cluster: TestCluster, monitor: TestMonitor, test: pytest.Item) -> None:
        super().__init__(cluster, monitor)
        self._test = test
        self._inner = cast(ObservedCluster, cluster.inner)
        self._cluster: FrozenCluster
        self._calls: BlockingCalls
        self._elections: Elections
        self._transcript: Transcript

    @property
    def is_frozen(self) -> bool:
        """Whether time stands still."""
        return self._inner.frozen is self

    @property
    def _takes_steps(self) -> bool:
        return self.is_frozen and self._calls.takes_steps

    def prepare(self) -> None:
        """Freeze the cluster, and let its first node win an election, so that every timer is in a known state."""
        super().prepare()
        self.until(self._has_finished_start, "the system's own first entries")
        self.cluster.spent = True  # the clocks stay behind
        try:
            self._cluster = FrozenCluster(self._inner, self.group)
        except InputError as error:
            not_applicable(f"this cluster cannot be frozen: {error}")
        self._calls = BlockingCalls(self._cluster)
        self._elections = Elections(self._cluster, self.traits, self.nodes, self.term)
        self._inner.frozen = self
        self.members = self.cluster.members = FrozenMembers(self.cluster, self._calls, self._inner.leaving)
        for (_host, node), client in self.cluster._clients.items():  # those of earlier fixtures
            self.adopt_client(client, node)
        self._cluster.observe()
        self.check_rules()

        self.monitor.switch_set_up(on=True)
        self._cluster.stabilize()
        first, *others = self._inner.alive()
        self._elections.elect(first, others)
        self._level_logs(first)
        self.monitor.switch_set_up(on=False)

        self._transcript = Transcript(self._cluster.journal, first, self.term, self.index)
        self._numbers = itertools.count(_FIRST_KEY)

    def _level_logs(self, leader: str) -> None:
        """Deliver everything, and a heartbeat, after which the leader repairs every log."""
        self._cluster.stabilize()
        self._cluster.tick([leader])
        self._cluster.stabilize()
        self.nodes = [leader, *(node for node in self._inner.alive() if node != leader)]
        self.term = self._elections.read_state(leader).term
        self.index = self._last_sent(leader)
        self.step_ns = self.now()

    def _thaw(self) -> None:
        if self.is_frozen:
            try:
                self._cluster.catch_up()  # for a later ``transcript``
            finally:
                self._inner.frozen = None
                self._calls.is_frozen = False
                self.cluster._retire_clients()  # they have the timeout of a frozen test
                self._cluster.close()

    def require_progress(self, gone: Collection[str] = ()) -> str:
        """Let time run again, deliver what is in flight, and do what ``TestRaft.require_progress`` does."""
        self._thaw()
        return super().require_progress(gone)

    def close(self) -> None:
        """Let time run again, for the checks at the end of the test."""
        try:
            self._thaw()
        finally:
            super().close()

    def _require_frozen(self, call: str) -> FrozenCluster:
        if not self.is_frozen:
            raise InputError(f"raft.{call} needs a frozen cluster, and time runs again since require_progress")
        if not self._calls.takes_steps:
            raise InputError(f"raft.{call} is a step, which only the test's own thread can take: leave raft.begin out")
        self._require_alive(is_waiting=True)
        return self._cluster

    def _require_running(self, call: str, nodes: Iterable[str]) -> None:
        for node in nodes:
            if node not in self._inner.alive():
                raise InputError(f"raft.{call}: {node} is not running: restart it first")

    # Time and elections.

    @takes_nodes("raft", "nodes")
    def tick(self, *nodes: str, count: int = 1) -> None:
        """Advance the clocks of these nodes (default: all) by ``count`` intervals between heartbeats.

        Nothing is delivered. A follower's timeout is random, so use ``campaign`` to let it expire.
        """
        cluster = self._require_frozen("tick")
        self._require_running("tick", nodes)
        _check_count("tick", count)
        nodes = nodes or tuple(self._inner.alive())
        for node in nodes:
            cluster.note(node, "ticks" if count == 1 else f"ticks {count} times")
        for _ in range(count):
            cluster.tick(nodes)

    @takes_nodes("raft", "node")
    def campaign(self, node: str) -> list[Message]:
        """Advance only this node's clock until its own timer starts an election. Return its requests for votes.

        Nothing is delivered. The other nodes keep their leases. A leader must first step down, and the heartbeats that
        it sends meanwhile are lost.
        """
        self._require_frozen("campaign")
        self._require_running("campaign", [node])
        if not self.traits.check_quorum and self._elections.read_state(node).role is Role.LEADER:
            not_applicable(f"{node} cannot campaign, because a leader of this system does not step down by itself")
        return self._elections.campaign(node)

    @takes_nodes("raft", "node")
    def transfer(self, node: str) -> list[Message]:
        """Make a node campaign at once, as ``stand`` of ``raftmon step`` does. Return its requests for votes.

        Forged messages raise its term by two. It needs no pre-votes, and the voters ignore their leases. Raises
        NotSetUp if it does not campaign.
        """
        cluster = self._require_frozen("transfer")
        self._require_running("transfer", [node])
        if not cluster.network.stands:
            not_applicable("in this system only a node's own timer starts an election")
        cluster.note(node, "is made to campaign")
        with cluster.step() as step:
            cluster.network.stand(node)
        cluster.catch_up()
        requests = [message for message in cluster.journal.list_sent(step) if message.kind == "MsgVote"]
        self.need(requests, f"{node} did not campaign: is it a voter, and has it applied all changes of the members?")
        return requests

    @_ordinary_unless_frozen
    @takes_nodes("raft", "node", "voters")
    def elect(self, node: str, *voters: str, also: Sequence[str] = ()) -> int:
        """Make a node the leader by the votes of ``voters`` (default: all), and return its term.

        Voters that hold a lease time out first, unheard. Only the votes are delivered, and then what ``also`` selects.
        The leader's first appends stay in flight.
        """
        self._require_running("elect", [node, *voters])
        if self._allowed != (ANY,):
            self.allow_all()
        self.step_ns = self.now()
        term = self._elections.elect(node, [other for other in voters or self._inner.alive() if other != node])
        if also:
            self.stabilize(only=" or ".join(f"({condition})" for condition in also))
        return term

    @_ordinary_unless_frozen
    def stand(self, *nodes: str) -> list[Message]:
        """Let these nodes ``campaign``, and drop their requests. Return one request of each."""
        campaigns = [self.campaign(node) for node in nodes]
        requests = {request.id for requests in campaigns for request in requests}
        self.drop([message for message in self.in_flight() if message.id in requests])
        return [requests[0] for requests in campaigns]

    @_ordinary_unless_frozen
    def settle(self) -> None:
        """Deliver everything, and a heartbeat of the leader. Set ``nodes``, ``term`` and ``index``."""
        self.allow_all()
        self.stabilize()
        leaders = [node for node, log in self.logs().items() if log.role == Role.LEADER]
        self.need(leaders, "no node leads: call raft.elect first")
        leader = max(leaders, key=lambda node: self._elections.read_state(node).term)
        self._cluster.note(leader, "ticks")
        self._level_logs(leader)

    # Messages.

    def in_flight(self, which: Selection = "") -> list[Message]:
        """Return the messages in flight, the oldest first. Those that were sent at once are ordered by their links."""
        return self._list_messages(self._select("in_flight", which))

    def deliver(self, which: Selection = "", *, count: int | None = None) -> list[Message]:
        """Deliver and return the selected messages in flight, or the first ``count``. Their responses stay in flight.

        As ``drop`` and ``duplicate``, it raises NotSetUp if a filter selects nothing.
        """
        return self._deliver(self._select_some("deliver", which, count))

    def drop(self, which: Selection = "", *, count: int | None = None) -> list[Message]:
        """Discard and return the selected messages in flight, or the first ``count``. ``drop()`` may find none."""
        is_clearing = which == "" and count is None
        selected = self._select("drop", which) if is_clearing else self._select_some("drop", which, count)
        self._cluster.drop(selected)
        return self._list_messages(selected)

    def duplicate(self, which: Selection = "", *, count: int | None = None) -> list[Message]:
        """Deliver copies of the selected messages, which stay in flight. A delivered ``Message`` arrives once more."""
        if reason := self.codec.refuses.get("duplicate"):
            not_applicable(f"duplicate is impossible with {self.codec.name}: {reason}")
        return self._deliver(self._select_some("duplicate", which, count), Outcome.COPIED)

    @takes_nodes("raft", "nodes")
    def stabilize(self, *nodes: str, only: str = "") -> list[Message]:
        """Deliver messages, the oldest first, until none is in flight to these nodes (default: all). Return them.

        With the filter ``only``, all other messages stay in flight. No time passes.
        """

        def select() -> list[HeldMessage]:
            return [held for held in self._select("stabilize", only) if not nodes or held.taken.target in nodes]

        return self._list_messages(self._cluster.stabilize(select))

    def _select(self, call: str, which: Selection) -> list[HeldMessage]:
        cluster = self._require_frozen(call)
        if isinstance(which, str):
            try:
                return cluster.select(which, cluster.journal.in_flight)
            except InputError as error:
                raise InputError(f"raft.{call}: {error}") from None

        cluster.catch_up()
        usable = (Outcome.IN_FLIGHT, Outcome.DELIVERED) if call == "duplicate" else (Outcome.IN_FLIGHT,)
        selected = []
        given: object = which
        for message in given if isinstance(given, Iterable) else [given]:
            if not isinstance(message, Message):
                raise InputError(f"raft.{call}: {message!r} is no message: give a filter, such as 'n1->n2 MsgApp'")
            held = cluster.journal.held.get(message.id)
            if held is not None and held.outcome in usable:
                selected.append(held)
            elif call != "in_flight":
                raise InputError(f"raft.{call}: {message} is not in flight")
        return selected

    def _select_some(self, call: str, which: Selection, count: int | None) -> list[HeldMessage]:
        if count is not None:
            _check_count(call, count)
        selected = self._select(call, which)
        if isinstance(which, str) and len(selected) < (count or 1):
            found = f"only {len(selected)} of {count} messages" if selected else "no message"
            raise NotSetUp(f"raft.{call} found {found}{f' for {which!r}' if which else ''}\n{self._describe_flight()}")
        return list(dict.fromkeys(selected))[:count]

    def _describe_flight(self) -> str:
        messages = self.in_flight()
        lines = ["in flight:" if messages else "nothing is in flight", *map("  {}".format, messages[:_SHOWN_MESSAGES])]
        if len(messages) > _SHOWN_MESSAGES:
            lines.append(f"  and {len(messages) - _SHOWN_MESSAGES} more")
        return "\n".join(lines)

    def _deliver(self, messages: Sequence[HeldMessage], outcome: Outcome = Outcome.DELIVERED) -> list[Message]:
        arrived = self._cluster.deliver(messages, outcome)
        self._require_alive(is_waiting=True)
        return self._list_messages(arrived)

    def _list_messages(self, messages: Sequence[HeldMessage]) -> list[Message]:
        if messages:
            self._cluster.catch_up()
        return list(map(self._cluster.journal.read_message, messages))

    # Waiting.

    def catch_up(self) -> None:
        """Wait until ``peek`` sees all that was sent so far."""
        if self._takes_steps:
            self._cluster.catch_up()
        else:
            self._await_arrivals()  # on this thread, ``peek`` waits for nothing

    def _await_arrivals(self) -> None:
        """Wait until the recording has all messages and arrivals so far."""
        self.record_arrivals()
        if not self._takes_steps:
            super().catch_up()

    @_ordinary_unless_frozen
    def peek(self, condition: str, where: Where = bool, *, after: Message | int | None = 0) -> list[Message]:
        """Return ``messages``. While time stands still, none is missing."""
        self.record_arrivals()
        return super().peek(condition, where, after=after)

    @_ordinary_unless_frozen
    def within(self, ask: Callable[[], T | None], timeout_s: float) -> T | None:
        """Deliver one message after the other until ``ask`` has a true result. None if no message is left before."""
        in_flight = self._cluster.journal.in_flight
        for _ in range(MAX_DELIVERIES):
            self.catch_up()
            result, _ = waiting.attempt(ask, (), (Definite, Indefinite))
            if result or not timeout_s or not in_flight:
                return result or None
            self._deliver(in_flight[:1])
        return None

    @_ordinary_unless_frozen
    def sent(
        self, condition: str, where: Where = bool, *, after: Message | int | None = None, within_s: float = 0.0
    ) -> Message | None:
        """Return the first such message of the current step, or None. ``within_s`` is refused."""
        if within_s:
            raise InputError("within_s needs running time, and this test is frozen: call raft.tick or raft.stabilize")
        return super().sent(condition, where, after=after)

    @_ordinary_unless_frozen
    def expect(self, condition: str, where: Where = bool, *, after: Message | int | None = None) -> Message:
        """Deliver one message after the other until such a message was sent, and return it. Raises NotSetUp."""
        message = super().sent(condition, where, after=after, within_s=self.patience_s)
        if message is None:
            self._give_up(f"a message {condition}", self._describe_search(condition, where, after)[1:])
        return message

    @_ordinary_unless_frozen
    def _give_up(self, what: str, details: Sequence[str] = ()) -> NoReturn:
        self._require_alive()
        raise NotSetUp("\n".join([f"nothing is left in flight, and the test still waits for {what}", *details]))

    get_ahead = _needs_time("get_ahead", "call raft.campaign, or just raft.elect")
    overtake = _needs_time("overtake", "call raft.campaign")
    await_term = _needs_time("await_term", "call raft.campaign")
    paused = _needs_time("paused", "deliver nothing to the nodes, and do not let them tick")
    follower_serves = _needs_time("follower_serves", "call raft.propose or raft.begin_read, and raft.stabilize")

    # Clients.

    def begin(self, call: Callable[[], Any]) -> Pending:
        """Begin a call, such as a membership change, and return when it waits. Its messages stay in flight."""
        return self._calls.begin(functools.partial(super().begin, call))

    @takes_nodes("raft", "node")
    def begin_read(self, node: str, key: str) -> Pending:
        """Begin a read through a node. Once it has ``succeeded``, its ``result`` is the value."""
        self._require_running("begin_read", [node])
        return self.begin(functools.partial(self.client(node).read, key))

    def begin_write(self, node: str, key: str | None = None, value: Any = 1) -> Proposal:
        """Begin a write through a node, by default of a new key."""
        return self._calls.begin(functools.partial(super().begin_write, node, key, value))

    @_ordinary_unless_frozen
    @takes_nodes("raft", "leader")
    def propose(self, leader: str, key: str | None = None, value: Any = 1) -> Proposal:
        """Begin a write at any node. Unless that sends an append with it, ``append`` and ``index`` raise NotSetUp."""
        self._require_running("propose", [leader])
        proposal = self.begin_write(leader, key, value)
        self.catch_up()
        journal = self._cluster.journal
        appends = [each for each in journal.list_sent(journal.steps[-1]) if each.kind == "MsgApp" and each.entries]
        if appends:
            proposal.append = appends[0]
            proposal.index = max(append.last_index for append in appends)
        return proposal

    @_ordinary_unless_frozen
    def _repeat(self, node: str, request: Callable[[NodeClient], T], what: str) -> T:
        """Send a request once. A repetition would meet the same state."""
        self._require_running("write or raft.read", [node])
        try:
            return request(self.client(node))
        except (Definite, Indefinite) as error:
            self._require_alive()
            raise NotSetUp(f"{what} failed: {error}") from error

    @_ordinary_unless_frozen
    def has_applied(self, node: str, key: str) -> bool:
        """Whether a node's own store has the key. Nothing is delivered."""
        return self._calls.run(functools.partial(super().has_applied, node, key), "has_applied", delivers=False)

    @_ordinary_unless_frozen
    def read_local(self, node: str, key: str) -> Any:
        """Return a key's value in a node's own store. Nothing is delivered."""
        return self._calls.run(functools.partial(super().read_local, node, key), "read_local", delivers=False)

    # Nodes.

    def kill(self, *nodes: str) -> None:
        """Kill nodes. The messages in flight to them are lost."""
        self.cluster.kill(*nodes)

    def restart(self, *nodes: str) -> None:
        """Start nodes again with their data. Those that still run are killed first."""
        self.cluster.restart(*nodes)

    @_ordinary_unless_frozen
    def wait_started(self, node: str) -> None:
        """Return at once, because a start is complete when its step ends."""

    @takes_nodes("raft", "node")
    def state(self, node: str) -> NodeLog:
        """Return a node's ``role``, ``term``, ``commit`` index and log, as far as the messages prove them."""
        logs = self.logs()
        self.need(node in logs, f"no message was sent to or by {node}")
        return logs[node]

    def logs(self) -> LogGrid:
        """Return the ``state`` of all nodes. ``print`` draws their logs."""
        self._await_arrivals()
        grid = read_logs(Recording.open(self._inner.folder.path), group=self.group)
        return LogGrid(map(self._correct_role, grid.values())) if self.is_frozen else grid

    def _correct_role(self, log: NodeLog) -> NodeLog:
        """Return a log with the role that the steps show. The recording would infer it from the passing of time."""
        state = self._elections.read_state(log.node)
        role = state.role if log.node in self._inner.alive() else Role.DOWN
        if role is Role.LEADER and self._has_stepped_down(log.node):
            role = Role.FOLLOWER
        return log._replace(role=role.value, term=state.term)

    def _has_stepped_down(self, node: str) -> bool:
        """Whether a node says that it does not lead. No message shows that a leader has missed its quorum."""
        if self._inner.capability(Leader) is None or not self.traits.check_quorum:
            return False
        question = self.begin(functools.partial(self._inner.ask_status, node, self.patience_s))
        return question.succeeded() and question.result is not None and not question.result.leads

    def transcript(self) -> str:
        """Return a line for each step, and for each message when it was delivered or dropped. It is the same each time.

        The term at the beginning is 1, and the last index 0. The messages that are still in flight come last.
        """
        if self.is_frozen:
            self.catch_up()
        return self._transcript.format(self._cluster.member_names)

    def format_last_steps(self) -> str:
        """Return the end of the transcript, for the report of a failure."""
        lines = self.transcript().splitlines()
        left_out = len(lines) - _SHOWN_LINES
        return "\n".join([f"… {left_out} more lines", *lines[left_out:]] if left_out > 1 else lines)

    def assert_transcript(self, expected: str | None = None) -> None:
        """Fail with a diff unless the transcript has the lines of ``expected``, or else those of the test's file.

        That is ``transcripts/MODULE/TEST.txt`` beside the test, and ``pytest --raftmon-rewrite`` writes it. A release
        that differs from the one that wrote it gets its own file, such as ``TEST@etcd-3.6.txt``.
        """
        __tracebackhide__ = True
        if expected is None:
            settings = Recording(self._inner.folder).settings
            compare_with_file(self.transcript(), self._test, name_release(settings.system, settings.server))
        else:
            compare_with_text(self.transcript(), expected)

    def clear_transcript(self) -> None:
        """Leave the steps so far out of the transcript, such as those that only set a situation up."""
        self._transcript.clear()

    def transcribe_logs(self) -> None:
        """Add the picture of ``logs`` to the transcript, with the transcript's terms and indexes."""
        cluster = self._require_frozen("transcribe_logs")
        picture = self._transcript.draw_logs(self.logs())
        cluster.journal.begin_step(self.now()).picture = picture

    # For the other fixtures: see ``FrozenMode``.

    def change_node(self, node: str) -> contextlib.AbstractContextManager[None]:
        """See ``FrozenMode``."""
        return self._cluster.change_node(node)

    def release_messages(self) -> contextlib.AbstractContextManager[None]:
        """See ``FrozenMode``."""
        return self._cluster.release_messages()

    def record_arrivals(self) -> None:
        """See ``FrozenMode``."""
        if self.is_frozen:
            self._cluster.record_arrivals()

    def adopt_client(self, client: object, node: str) -> None:
        """See ``FrozenMode``."""
        self._calls.adopt_client(client, node)

    def check_rules(self) -> None:
        """See ``FrozenMode``."""
        reasons = find_timed_rules(self.monitor, [host.name for host in self._inner.topology.hosts()])
        for name in reasons:
            with contextlib.suppress(InputError):  # it has left with another rule of the same file
                self.monitor.remove(name)
        if reasons:
            name, reason = next(iter(reasons.items()))
            advice = "use raft.deliver and raft.drop, or drop or hold single messages"
            raise InputError(f"the rule {name!r} {reason}, and this test is frozen: {advice}")


def _check_count(call: str, count: object) -> None:
    if isinstance(count, bool) or not isinstance(count, int) or count < 1:
        raise InputError(f"raft.{call} has count={count!r}: give a whole number, at least 1")
