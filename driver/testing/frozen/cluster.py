"""The steps of a frozen cluster. Each returns when all nodes have finished their reaction to it."""

from __future__ import annotations

import contextlib
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence

import psutil

from raftmon.driver.analysis.sequences.node_notes import NodeNote
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.members import REMOVED
from raftmon.driver.testing.fixtures.recorded_messages import LiveMessages
from raftmon.driver.testing.frozen.clocks import ExactClocks, NodeClocks, PausedClocks
from raftmon.driver.testing.frozen.idleness import IdlenessWatcher
from raftmon.driver.testing.frozen.journal import HeldMessage, Journal, Outcome, Step
from raftmon.driver.testing.frozen.transfers import LargeTransfers
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.stepping.stepped_cluster import SteppedCluster
from raftmon.driver.testing.stepping.stepped_network import SteppedNetwork, is_idle_heartbeat, take_network
from raftmon.monitor.raft.database.contents import read_member_names
from raftmon.monitor.raft.database.query import Filter
from raftmon.monitor.raft.database.reading import want_at_once
from raftmon.setup.errors import InputError
from raftmon.setup.process.clocks import why_not_clocks
from raftmon.setup.util.waiting import until

MAX_DELIVERIES = 10_000
_PATIENCE_S = 60.0
_POLL_S = 0.002


class FrozenCluster(SteppedCluster):
    """Holds the clocks of a cluster, and the messages of one Raft group. Raises InputError if that is impossible.

    The thread that has created it takes the steps. Any thread may call ``add_note``, ``change_node`` and
    ``record_arrivals``.
    """

    network: SteppedNetwork

    def __init__(self, cluster: Cluster, group: str) -> None:
        if reason := why_not_clocks():
            raise InputError(reason)
        self._cluster = cluster
        self._group = group
        self._thread = threading.get_ident()
        self._notes: deque[tuple[bool, NodeNote]] = deque()
        self._changing = threading.RLock()
        self._lives = self._list_lives()
        self.member_names: dict[str, str] = {}  # by hexadecimal id
        self._transfers = LargeTransfers(cluster)
        self._last_id = 0
        self._recorded_traffic: bytes | None = None

        with contextlib.ExitStack() as stack:
            want_at_once(cluster.folder.path, is_wanted=True)
            stack.callback(want_at_once, cluster.folder.path, is_wanted=False)
            self._recording = LiveMessages(cluster.folder.path)
            stack.callback(self._recording.database.close)

            self.network = stack.enter_context(contextlib.closing(take_network(cluster, group)))
            if self.network.why_not is not None:
                raise InputError(self.network.why_not)
            self._clocks: NodeClocks = (ExactClocks if self.network.needs_no_time else PausedClocks)(cluster)
            stack.callback(self._clocks.release)

            self._idleness = IdlenessWatcher(self._list_disk_users, self._clocks.list_unpaused)
            super().__init__(self.network, self._idleness, _list_descendants)
            stack.callback(super().close)
            self.journal = Journal(keep_order=not self.network.outlives_sender)
            self._stack = stack.pop_all()

    def close(self) -> None:
        """Let time run again, and deliver the messages in flight."""
        self._stack.close()

    @property
    def is_own_thread(self) -> bool:
        """Whether the caller is the thread that takes the steps."""
        return threading.get_ident() == self._thread

    @contextlib.contextmanager
    def step(self, nodes: Collection[str] = (), *, is_tick: bool = False) -> Iterator[Step]:
        """Yield a new step for an act on some nodes (default: any), and wait for its consequences. Raises NotSetUp."""
        step = self.journal.begin_step(time.monotonic_ns())
        yield step

        sent = []
        with self._clocks.running(nodes or self._lives):
            while True:
                sent += self.settle(list, _PATIENCE_S)
                self._require_idle(self.is_idle)
                if self._transfers.may_be_unfinished():
                    continue
                with self._changing:  # a thread that kills or starts a node also sleeps at times
                    if not self._note_lives(step):
                        break
        self.journal.add_sent(sent)
        if not (is_tick or self.network.needs_no_time):  # such a node's timer may fire during any step
            self.hide([held for held in step.sent if is_idle_heartbeat(held.taken)])
        self._lose_undeliverable()
        for is_cause, note in sorted(self._notes.popleft() for _ in range(len(self._notes))):
            (step.notes if is_cause else step.answers).append(note)

    def _require_idle(self, is_idle: bool) -> None:
        if not is_idle:
            raise NotSetUp(f"{self._idleness.name_busy()} was still working {_PATIENCE_S:g} s after a step")

    def observe(self) -> Step:
        """Take a step without an act, for what other threads and rules have done."""
        with self.step() as step:
            return step

    def add_note(self, node: str, predicate: str, *, is_cause: bool = False) -> None:
        """Add a sentence to the current step: before its messages if it ``is_cause``, and else after them."""
        self._notes.append((is_cause, NodeNote(0, node, predicate)))

    def deliver(self, messages: Sequence[HeldMessage], outcome: Outcome = Outcome.DELIVERED) -> list[HeldMessage]:
        """Deliver messages or their copies, each in a step of its own. Return those that have arrived."""
        arrived = []
        for held in messages:
            if held.outcome is Outcome.LOST:  # an earlier one has ended its receiver
                continue
            with self.step([held.taken.target]):
                self.journal.handle(held, outcome)
                self.network.give(held.taken)
            arrived.append(held)
        return arrived

    def stabilize(self, select: Callable[[], Sequence[HeldMessage]] | None = None) -> list[HeldMessage]:
        """Deliver what ``select`` returns (default: all) until it returns nothing, and return that. Raises NotSetUp."""
        delivered: list[HeldMessage] = []
        while ready := select() if select else list(self.journal.in_flight):
            if len(delivered) >= MAX_DELIVERIES:
                raise NotSetUp(f"the nodes still answer each other after {len(delivered):,} messages")
            delivered += self.deliver(ready)
        return delivered

    def drop(self, messages: Sequence[HeldMessage]) -> None:
        """Discard messages. Their sender may notice, if each is a call."""
        with self.step({held.taken.source for held in messages}):
            self._discard(messages, Outcome.DROPPED)

    @contextlib.contextmanager
    def release_messages(self) -> Iterator[None]:
        """See ``FrozenMode``. It is a step if a rule holds any."""
        monitor = self._cluster.monitor
        assert monitor is not None
        if not self.is_own_thread or not (held := monitor.held()):
            yield
            return

        self.catch_up()
        with self.step() as step:
            yield
            messages = self.journal.find_released(held, monitor.held())
            can_pass = self.network.can_pass
            step.released += [each.id for each in messages if can_pass(each.source, each.target, self._lives)]

    def hide(self, messages: Sequence[HeldMessage]) -> None:
        """Discard messages of the last step, and leave them out of the transcript."""
        self._discard(messages, Outcome.HIDDEN)

    def tick(self, nodes: Collection[str]) -> Step:
        """Move the clocks of some nodes ahead by one interval between heartbeats."""
        with self.step(nodes, is_tick=True) as step:
            self._clocks.advance(nodes, round(self.network.tick_s * 1e9))
        return step

    def note(self, node: str, predicate: str) -> None:
        """Add a sentence about the act that follows."""
        self.journal.begin_step(time.monotonic_ns()).notes.append(NodeNote(0, node, predicate))

    @contextlib.contextmanager
    def change_node(self, node: str) -> Iterator[None]:
        """See ``FrozenMode``."""
        with self.step() if self.is_own_thread else contextlib.nullcontext(), self._changing:
            yield
            if node in self._cluster.alive():
                self._clocks.adopt(node)
            if self.is_own_thread:
                self._note_lives(self.journal.steps[-1])

    def _list_disk_users(self) -> list[int]:
        """Return the nodes' processes if their disks are simulated. A node sleeps while such a disk works."""
        nodes = self._cluster.alive() if self._cluster.spec.disks else ()
        return [pid for node in nodes for pid in self._cluster.processes(node)]

    def _list_lives(self) -> dict[str, int | None]:
        return {node: self._cluster.node_processes[node].pid for node in self._cluster.alive()}

    def _note_lives(self, step: Step) -> bool:
        """Note the nodes that have ended or started since the last call. Return whether there are any."""
        before, self._lives = self._lives, self._list_lives()
        if before == self._lives:
            return False
        for node, pid in before.items():
            if self._lives.get(node) != pid:
                step.lives.append(NodeNote(0, node, self._describe_end(node), ends_process=True))
        step.lives += [NodeNote(0, node, "was started") for node, pid in self._lives.items() if before.get(node) != pid]
        self.watch_processes()
        return True

    def _describe_end(self, node: str) -> str:
        # A removed member may exit by itself, in a race with the kill by ``members.remove``.
        is_removed = self._cluster.member_roles.get(node) == REMOVED
        is_killed = node in self._cluster.holds.dead or self._cluster.lives.is_killed_by_rule(node)
        return "was killed" if is_killed and not is_removed else "has exited"

    def _lose_undeliverable(self) -> None:
        def is_lost(held: HeldMessage) -> bool:
            return not self.network.can_pass(held.taken.source, held.taken.target, self._lives)

        # Whether a message to a dead node reaches the wire depends on when its sender notices the broken connection.
        self.hide([held for held in self.journal.steps[-1].sent if held in self.journal.in_flight and is_lost(held)])
        self._discard(list(filter(is_lost, self.journal.in_flight)), Outcome.LOST)

    def _discard(self, messages: Sequence[HeldMessage], outcome: Outcome) -> None:
        for held in messages:
            self.journal.handle(held, outcome)
        self.network.lose([held.taken.message for held in messages])

    def catch_up(self) -> None:
        """Bring the journal's ``messages`` up to date. Raises NotSetUp if the recording lacks a held one."""
        is_current = self._recorded_traffic == self._idleness.traffic and self.journal.is_recorded
        if not is_current and not until(self._read_recording, _PATIENCE_S, _POLL_S):
            raise NotSetUp("the recorder is too far behind")
        self._recorded_traffic = self._idleness.traffic

    def _read_recording(self) -> bool:
        assert self._cluster.monitor is not None
        self._cluster.monitor.lose(0)  # no message has this number, but any request passes the packets to the recorder
        self._idleness.reached(_PATIENCE_S)
        self.journal.add_sent(self.network.new())  # what a node sent just before it was stopped
        messages = sorted(self._recording.select(Filter(after_id=self._last_id)), key=lambda message: message.id)
        self._last_id = max([self._last_id, *(message.id for message in messages)])
        self.journal.add_recorded(message for message in messages if message.id > 0 and message.group == self._group)
        self.member_names = dict(read_member_names(self._recording.database))
        return self.journal.is_recorded

    def record_arrivals(self) -> None:
        """See ``FrozenMode``. On the test's own thread, also wait until the recorder has stored them. Raises NotSetUp.

        Questions call this, and steps do not: an inserted message has arrived only with an acknowledgement, which its
        receiver may delay by 40 ms.
        """
        assert self._cluster.monitor is not None
        if self.is_own_thread:
            self.catch_up()  # first, so that the transcript does not depend on the test's questions
        if not until(self._cluster.monitor.record_deliveries, _PATIENCE_S, _POLL_S):
            raise NotSetUp("the monitor does not stop delivering messages")
        if self.is_own_thread:
            self._require_idle(self._idleness.reached(_PATIENCE_S))

    def select(self, condition: str, messages: Sequence[HeldMessage]) -> list[HeldMessage]:
        """Return those of the messages that match a filter. Raises InputError."""
        if not condition:
            return list(messages)
        self.catch_up()
        if any(held.has_arrived for held in messages):  # as a copy
            self.record_arrivals()
        after_id = min((held.id for held in messages), default=self._last_id) - 1
        ids = {message.id for message in self._recording.select(Filter(condition, after_id=after_id))}
        return [held for held in messages if held.id in ids]


def _list_descendants() -> list[int]:
    """Return the nodes, the monitor, the recorder and the disks. A test has a process of its own."""
    return [child.pid for child in psutil.Process().children(recursive=True)]
