"""Applies the oracle of progress to a running cluster."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.testing.fixtures.message_log import Message, MessageLog, Transfer
from raftmon.driver.testing.outcomes import BadVerdict, Ending, Stuck
from raftmon.driver.testing.progress.elections import MAX_ROUNDS
from raftmon.driver.testing.progress.oracle import find_stall
from raftmon.driver.testing.progress.period import FailedWrite, QuorumPeriod
from raftmon.monitor.raft.variant import Variant
from raftmon.setup.process.limits import start_limit_s

_CHECK_EVERY_S = 2.0
_STATUS_S = 1.0
_MAX_TRANSFERS = 3


class NoProgress(BadVerdict):
    """A connected majority made no progress in time, and its messages do not prove that it is stuck."""

    def __init__(self, missing: str) -> None:
        super().__init__(Ending.UNKNOWN, f"{missing}, and no messages prove a cause")


class ProgressWatch:
    """Watches a period from now on, in which ``nodes`` are a majority that nothing disturbs.

    The period ends unjudged when a node stops or starts, or the rules change, or if ``is_disturbed_since`` its start.
    ``patience_s`` is long enough for the oracle to reach its bounds.
    """

    def __init__(
        self,
        cluster: Cluster,
        log: MessageLog,
        nodes: Collection[str],
        leaving: Collection[str] = (),
        is_disturbed_since: Callable[[int], bool] = lambda _since_ns: False,
    ) -> None:
        codec = spoken_codec(cluster.adapter, cluster.codecs)
        traits = traits_of(cluster.adapter)
        self.period = QuorumPeriod(
            nodes=frozenset(nodes),
            leaving=frozenset(leaving),
            began_ns=time.monotonic_ns(),
            most_voters=len(cluster.topology.nodes) + len(cluster.topology.spares),
            traits=traits,
            variant=(codec and codec.variant) or Variant(),
        )
        rounds_s = MAX_ROUNDS * traits.election_timeout_s[1]
        self.patience_s = max(start_limit_s(cluster.spec.start_timeout_s), rounds_s)
        self._cluster = cluster
        self._log = log
        self._is_disturbed_since = is_disturbed_since
        self._conditions = self._read_conditions()
        self._next_check_s = time.monotonic() + _CHECK_EVERY_S
        self._ended_ns: int | None = None
        self._was_intact = False
        self.receiving: set[str] = set()  # the nodes that were receiving a snapshot at the last check

    def postpone(self, seconds: float) -> None:
        """Let ``poll`` check nothing for this time."""
        self._next_check_s = time.monotonic() + seconds

    def end(self) -> None:
        """End the period. A later ``check`` considers only the messages up to this moment."""
        self._was_intact = self._is_intact()
        self._ended_ns = time.monotonic_ns()

    def add_failed_write(self, write: FailedWrite) -> None:
        """Record that a node got a write and did not acknowledge it."""
        self.period = replace(self.period, failed_writes=(*self.period.failed_writes, write))

    def poll(self, group: str | None = None) -> None:
        """Call ``check`` from time to time during a wait, and learn which nodes are responsive."""
        if time.monotonic() < self._next_check_s:
            return
        known_ns = self.period.responsive_ns
        answering = [node for node, status in self._cluster.statuses(_STATUS_S).items() if status is not None]
        responsive_ns = {node: known_ns.get(node, time.monotonic_ns()) for node in answering}
        self.period = replace(self.period, responsive_ns=responsive_ns)
        self.check(group)

    def check(self, group: str | None = None) -> None:
        """Raise Stuck if the messages so far prove it for a Raft group. Default: any whose majority is connected."""
        began_s = time.monotonic()
        groups: dict[str, list[Message]] = {}
        for message in self._log.list_all():
            if self._ended_ns is not None and message.time_ns > self._ended_ns:
                break
            groups.setdefault(message.group, []).append(message)

        self.receiving.clear()
        for name, recording in groups.items():
            members = {node for message in recording for node in (message.source, message.target)}
            nodes = (self.period.nodes & members) - (self.period.leaving - set(self._cluster.alive()))
            if name != group and (group is not None or 2 * len(nodes) <= len(members)):
                continue
            self._note_transfers(recording)
            stall = find_stall(recording, replace(self.period, nodes=nodes))
            if stall is not None and self._is_intact():
                raise Stuck(f"group {name}: {stall}" if name and len(groups) > 1 else str(stall), stall.cause)
        # On a busy machine, the checks must not slow down the test, which would then produce more messages to check.
        self.postpone(max(_CHECK_EVERY_S, 3 * (time.monotonic() - began_s)))

    def _note_transfers(self, recording: Sequence[Message]) -> None:
        """Learn until when each node was receiving its last snapshot: its connection was open, without a response.

        A transfer of any length is legal. If a leader starts over again and again, no transfer is excused.
        """
        until_ns = dict(self.period.receiving_until_ns)
        snapshots = [message for message in recording if message.kind == "MsgSnap" and message.delivered]
        for node in self.period.nodes:
            own = [snapshot for snapshot in snapshots if snapshot.target == node]
            transfer = self._log.find_transfer(own[-1]) if own else None
            if transfer is None or sum(snapshot.time_ns >= self.period.began_ns for snapshot in own) > _MAX_TRANSFERS:
                continue
            if transfer.answered_ns is not None:
                until_ns[node] = max(transfer.answered_ns, until_ns.get(node, 0))
            elif self._is_open(own[-1], transfer):
                until_ns[node] = time.monotonic_ns()
                self.receiving.add(node)
        self.period = replace(self.period, receiving_until_ns=until_ns)

    def _is_open(self, snapshot: Message, transfer: Transfer) -> bool:
        processes = self._cluster.node_processes
        sender_ports = transfer.source_port, transfer.target_port
        is_sending = processes[snapshot.source].is_connected(*sender_ports)
        return is_sending and processes[snapshot.target].is_connected(*reversed(sender_ports))

    def _is_intact(self) -> bool:
        """Whether the period still lasts, and its messages were understood."""
        if self._ended_ns is not None:
            return self._was_intact and not self._log.list_doubts()
        is_unchanged = self._read_conditions() == self._conditions
        return is_unchanged and not self._is_disturbed_since(self.period.began_ns) and not self._log.list_doubts()

    def _read_conditions(self) -> tuple[object, ...]:
        cluster = self._cluster
        staying = self.period.nodes - self.period.leaving
        running = {node for node in cluster.alive() if node in staying and not cluster.stopped(node)}
        started_ns = {
            node: since_ns for node, since_ns in cluster.restarted().items() if node not in self.period.leaving
        }
        rules = [] if cluster.monitor is None else [rule["name"] for rule in cluster.monitor.rules()]
        return running, started_ns, rules
