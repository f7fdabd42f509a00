"""A quiet cluster with one node of interest: the steps of which events and roles consist."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from typing import TypeVar

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.cluster.health import has_lasting_rules
from raftmon.driver.run.final_check import FinalChecker
from raftmon.driver.testing.bounds.catch_up import CatchUp
from raftmon.driver.testing.clients.writers import UniqueWrite, Writers
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.recorded_messages import await_recorder
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken, Stuck
from raftmon.driver.testing.server_features.features import (
    await_result,
    lacks_message_rules,
    pad_past_kept_entries,
    scale_limit_s,
)
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import until

T = TypeVar("T")

REQUEST_S = 2.0
_HAND_OVER_S = 60.0
_ELECTION_TIMEOUTS = 1.5
_COMPACTION_S = 0.25
"""How long a server may take to notice that a snapshot is due. No message shows that it has compacted its log."""
_SNAPSHOTS = "SELECT source, target FROM messages WHERE kind = 'MsgSnap' AND (? OR delivered IS NOT 0) AND time_ns > ?"
_REPEATED_SNAPSHOTS = """
    SELECT source, target, snapshot_index, count(*) FROM messages WHERE kind = 'MsgSnap' AND delivered AND time_ns > ?
    GROUP BY source, target, snapshot_index HAVING snapshot_index AND count(*) >= ?
"""
_LOOP_SNAPSHOTS = 100
_LOOP_AFTER_S = 10.0
SNAPSHOT_LOOP = "snapshot loop"
"""The symptom of a ``KnownBug``."""


class Scene:
    """The cluster around ``node``. Only its steps write, so a node misses no more entries than a step intends.

    ``occasion`` begins the message of a failure. ``faults`` heals what a failed test leaves in force.
    """

    def __init__(self, cluster: TestCluster, writers: Writers, faults: contextlib.ExitStack) -> None:
        self.cluster = cluster
        self.inner = cluster.inner
        self.adapter = cluster.inner.adapter
        self.traits = traits_of(self.adapter)
        self.has_messages = not lacks_message_rules(self.adapter, self.inner.spec.codecs)
        self.faults = faults
        self.node = ""
        self.occasion = "before any event"
        self.catch_ups: list[CatchUp] = []
        self._writers = writers

    @property
    def peers(self) -> list[str]:
        """The first nodes, except ``node``."""
        return self.cluster.others(self.node)

    def require(self, ask: Callable[[], T | None], missing: str) -> T:
        """Return the first true result of ``ask``. Raises RuleBroken with ``missing`` if there is none in time."""
        return await_result(self.cluster, ask, missing, RuleBroken)

    def find_leader(self, but: str = "") -> str:
        """Wait for a leader other than ``but``."""
        return self.require(lambda: self._peek_leader(but), "no leader was elected")

    def _peek_leader(self, but: str) -> str | None:
        leader = self.inner.leader()
        return None if leader == but else leader

    def find_follower(self) -> str:
        """Return one of the ``peers`` that does not lead."""
        leader = self.find_leader()
        return self.cluster.make_random().choice([peer for peer in self.peers if peer != leader])

    def hand_over(self, node: str) -> None:
        """Make a node the leader. Raises RuleBroken if the system promises that, and else NotSetUp."""
        if self.traits.timeout_now:
            self.require(lambda: self._try_hand_over(node), f"{node} did not take over the leadership")
            return
        try:
            self.inner.hand_over(node, scale_limit_s(self.cluster, _HAND_OVER_S))
        except RaftmonError as error:
            raise NotSetUp(str(error)) from error

    def _try_hand_over(self, node: str) -> bool:
        self.inner.hand_over(node, REQUEST_S)
        return True

    # Writes.

    def write(self, count: int = 1, but: str = "") -> None:
        """Have so many writes acknowledged by a leader other than ``but``."""
        remaining = count

        def write_remaining() -> bool:
            nonlocal remaining
            leader = self._peek_leader(but)
            while leader and remaining and self._writers.write_once(leader).outcome is Outcome.OK:
                remaining -= 1
            return not remaining

        self.require(write_remaining, "no leader acknowledged a write" + (f" without {but}" if but else ""))

    def begin_write(self) -> None:
        """Begin a write through ``node``, which an event may catch halfway."""
        if self.node in self.inner.alive():
            self._writers.begin_write(self.node)

    def try_write(self) -> None:
        """Ask each leader for a write, until one is acknowledged or the time for an election is over."""
        writes: dict[str, UniqueWrite] = {}

        def is_acknowledged() -> bool:
            if any(write.outcome is Outcome.OK for write in writes.values()):
                return True
            if (leader := self.inner.leader()) and (leader not in writes or writes[leader].outcome is not None):
                writes[leader] = self._writers.begin_write(leader)
            return False

        until(is_acknowledged, _ELECTION_TIMEOUTS * self.traits.election_timeout_s[1], poll_s=0.1)

    def await_recovery(self) -> None:
        """Wait until every voter serves, and has a new write. Raises RuleBroken if one does not."""
        checker = FinalChecker(self.inner, REQUEST_S)
        began_ns = time.monotonic_ns()

        def has_recovered() -> bool:
            if not checker.advance():
                self._require_no_snapshot_loop(began_ns)
                raise RaftmonError(checker.conclude().write_error or f"{', '.join(checker.list_late())} stayed behind")
            return not checker.conclude().absent

        self.catch_ups.append(CatchUp(self.cluster, self.inner.list_voting_members()))
        with self.catch_ups[-1].measuring():
            self.require(has_recovered, "not every voter served and got a new write")

    # Snapshots.

    def compact_past(self, absentee: str) -> None:
        """Have the other nodes compact entries that a node which is cut off lacks."""
        pad_past_kept_entries(self.cluster, self.find_leader(but=absentee))
        self.write(self.traits.snapshot_writes or 0, but=absentee)
        time.sleep(_COMPACTION_S)

    def list_snapshots(self, since_ns: int, *, with_lost: bool = False) -> list[tuple[str, str]]:
        """Return the sender and the receiver of each snapshot since a time."""
        if not self.has_messages:
            return []
        if not await_recorder(self.inner.folder.path):
            raise NotSetUp("the recorder is too far behind")
        return [(source, target) for source, target in self.cluster.query(_SNAPSHOTS, with_lost, since_ns)]

    def _require_no_snapshot_loop(self, since_ns: int) -> None:
        """Raise Stuck if a node gets one snapshot again and again. Waiting for the time limit would fill the disk."""
        if not self.has_messages or time.monotonic_ns() - since_ns < _LOOP_AFTER_S * 1e9:
            return
        if has_lasting_rules(self.inner):  # they may be the cause
            return
        for source, target, index, count in self.cluster.query(_REPEATED_SNAPSHOTS, since_ns, _LOOP_SNAPSHOTS):
            raise Stuck(f"{source} delivered its snapshot at index {index} to {target} {count:,} times", SNAPSHOT_LOOP)

    def keeps_log(self, node: str) -> bool:
        """Whether a node may put off its next compaction, because its process has sent a snapshot."""
        if not self.traits.defers_compaction:
            return False
        snapshots = self.list_snapshots(self.inner.restarted().get(node, 0), with_lost=True)
        return any(source == node for source, _ in snapshots)
