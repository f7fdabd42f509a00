"""Faults under load. Each lasts until its consequence is seen, and no acknowledged write may be lost."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, TypeVar

from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import lacks_snapshots, traits_of
from raftmon.adapters.registry import has_registers
from raftmon.driver.analysis.results.rule_outcomes import describe_changed_data
from raftmon.driver.analysis.verdict.documented import has_stale_reads
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.quantities import counted, enumerated
from raftmon.driver.run.cluster.group_choice import choose_group
from raftmon.driver.run.cluster.health import allow_for_elections
from raftmon.driver.run.cluster.leadership import LeaderSeen, log_statuses
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.run.cluster.restored_keys import clear_workload_keys
from raftmon.driver.run.cluster.settling import await_settled
from raftmon.driver.run.cluster.user_rules import OVERDUE_S, RuleWatch
from raftmon.driver.run.faults.base import Effect, PlannedCluster, Unavailable
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.run.faults.schedule import fault_and_options
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording, list_faults
from raftmon.driver.testing.bounds.backoff import choose_long_cut_s
from raftmon.driver.testing.bounds.catch_up import CatchUp
from raftmon.driver.testing.clients.clients_fixture import TestClients
from raftmon.driver.testing.clients.writers import UniqueWrite, Writers
from raftmon.driver.testing.fixtures.blocks import block
from raftmon.driver.testing.fixtures.client_host import stays_on_router
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.consequences import (
    count_voters,
    cuts_links,
    possible_leaders,
    undisturbed_majority,
)
from raftmon.driver.testing.fixtures.hosts import resolve_hosts
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken, not_applicable, note, note_later
from raftmon.driver.testing.progress.under_load import LoadProgress
from raftmon.driver.testing.progress.watch import NoProgress
from raftmon.driver.testing.reporting.callers import find_caller
from raftmon.driver.testing.server_features.features import pad_past_kept_entries, scale_limit_s, use_features
from raftmon.driver.workloads.registry import omit_missing_cas
from raftmon.monitor.control.client import read_counters
from raftmon.setup.process.limits import start_limit_s
from raftmon.setup.util.waiting import NotInTime, mark_timeout, until

T = TypeVar("T")

_OPERATION_S = 2.0
_CLIENTS_PER_NODE = 2
_RATE = 30.0
"""Operations per second of the workload. It is low, so that several tests can share a CPU."""
_ENOUGH_WRITES = 10
_ASSUMED_WINDOW = 128
"""The appends in flight of a system that does not declare their limit."""
_HELD_TIMEOUTS = 2
"""If no election is due, a fault lasts this many of the system's longest election timeouts."""
_SHORTEST_HOLD_S = 2.0
_SIGNAL_NS = 500_000_000
"""On a busy machine, a node may work for this time after it was sent SIGSTOP."""
_STALE_READ_S = 1.0
"""A node that asks no quorum responds at once."""
_KEYS_OF_ALL_GROUPS = 6
_OWED_READ_S = 20.0
"""How long a node may fail reads while it acknowledges writes. The writes show that the machine is fast enough."""
_POLL_S = 0.2


class Hindered(NotSetUp, RuleBroken):
    """The system did not do what it should while the user's own rule hindered it, so the test is not set up."""


def attribute_failure(
    cluster: TestCluster, watch: RuleWatch, failure: str, error: type[Exception] = RuleBroken
) -> Exception:
    """Return ``error`` with this text, unless rules of the user have hindered the cluster during the ``watch``."""
    hindrance = cluster.inner.describe_hindrance(watch)
    if not hindrance:
        return error(failure)
    kind = Hindered if error is RuleBroken else error
    return kind(f"{failure}, but {hindrance}: end the rule earlier, or narrow it")


@contextlib.contextmanager
def unless_hindered(cluster: TestCluster) -> Iterator[None]:
    """Turn a RuleBroken of a block into NotSetUp if your own rules have hindered the cluster during the block."""
    watch = RuleWatch(cluster.inner.monitor)
    try:
        yield
    except RuleBroken as error:
        raise attribute_failure(cluster, watch, str(error)) from error


def has_operation(cluster: TestCluster, name: str) -> bool:
    """Whether the system's clients have a method, such as ``cas``."""
    if name in ("read", "write", "cas") and not has_registers(cluster.inner.spec.system):
        return False
    return hasattr(_find_client(cluster), name)


def _find_client(cluster: TestCluster) -> Any:
    """Return the class of the system's clients, or a closed client if the adapter does not name it."""
    client_class = hooks(cluster.inner.adapter).client_class()
    if client_class is not None:
        return client_class
    with contextlib.closing(cluster.connect(cluster.nodes[0])) as client:
        return client


def register_options(cluster: TestCluster) -> dict[str, Any]:
    """Return this system's options of the workload ``register``. Without registers, the test is not applicable."""
    if not has_operation(cluster, "write"):
        not_applicable("the system's clients have no write")
    return omit_missing_cas("register", (), _find_client(cluster))


def require_settled(cluster: TestCluster) -> None:
    """If reads are local, wait until all nodes have applied the acknowledged writes. Raises RuleBroken if not."""
    patience_s = allow_for_elections(cluster.inner, start_limit_s(cluster.inner.spec.start_timeout_s))
    watch = RuleWatch(cluster.inner.monitor)
    if lagging := await_settled(cluster.inner, patience_s):
        failure = f"{', '.join(lagging)} did not apply a new write within {patience_s:.0f} s"
        raise attribute_failure(cluster, watch, failure)


@block("under_load")
def under_load(cluster: TestCluster, clients: TestClients) -> Iterator[Load]:
    """Let clients work through every node during a block.

    After the block, its faults are healed, all nodes must serve again, and every acknowledged write must be there.
    While none of your rules is in force, a connected majority must make progress. Raises RuleBroken if not, and
    NotSetUp if one of your rules prevents it. A thorough test also uses and checks the server's watches and leases.
    """
    inner = cluster.inner
    client_count = _CLIENTS_PER_NODE * len(cluster.nodes)
    options = register_options(cluster)
    clear_workload_keys(inner, "register", {})  # its compaction would end the watchers
    with (
        log_statuses(inner.statuses, inner.log),
        contextlib.closing(Writers(inner, _OPERATION_S)) as writers,
        use_features(cluster) as traffic,
        contextlib.closing(Load(cluster, writers)) as load,
        choose_group(inner.find_busiest_group()),  # faults change which group is the busiest
    ):
        with clients.working(clients=client_count, rate=_RATE, op_timeout_s=_OPERATION_S, **options):
            for node in cluster.nodes:
                writers.add(node)
            load.await_writes()
            if traffic is not None:
                load.wait(traffic.has_begun, "the traffic of the server's features did not begin")

            yield load

            load.end_faults()
            load.await_recovery()
            writers.stop()
        load.check_progress()

        # The clients have stopped, so that a slow follower can catch up.
        require_settled(cluster)
        watch = RuleWatch(inner.monitor)
        try:
            lost = writers.find_lost(load.patience_s)
        except NotInTime as error:
            raise attribute_failure(cluster, watch, str(error), NotInTime) from error
        if traffic is not None and not lost:
            traffic.conclude()
        load.restore_rules()
        if lost:
            raise RuleBroken(writers.describe_lost(lost))
        load._judge_catch_ups()  # last, because a slow recovery is the least of these failures


@stays_on_router()
class Load:
    """Injects faults while clients work. ``writers`` are the clients whose writes are counted and read back."""

    def __init__(self, cluster: TestCluster, writers: Writers) -> None:
        inner = cluster.inner
        self.writers = writers
        self.patience_s = allow_for_elections(inner, start_limit_s(inner.spec.start_timeout_s))
        self._cluster = cluster
        self._needs_majority = hooks(inner.adapter).needs_majority
        self._hold_s = max(_SHORTEST_HOLD_S, _HELD_TIMEOUTS * traits_of(inner.adapter).election_timeout_s[1])
        # Rules that the test adds are its own business. Those that the cluster was started with may be lifted.
        self._may_lift = inner.spec.has_user_rules
        self._has_lifted = False
        self._unrecovered: FaultNote | None = None  # of the last fault, until the next recovery
        self._progress = LoadProgress(cluster)
        self._catch_ups: list[CatchUp] = []

    @cached_property
    def _planned(self) -> PlannedCluster:
        """The cluster as faults check it. Only one that has served shows whether its messages name a leader."""
        inner = self._cluster.inner
        codec = spoken_codec(inner.adapter, inner.codecs)
        return PlannedCluster(inner.topology, inner.adapter, codec, hides_leader=inner.hides_leader())

    def close(self) -> None:
        """Close the record of messages."""
        self._progress.close()

    def end_faults(self) -> None:
        """Heal what the test has left in force. From now on, any rule is lifted while it prevents the recovery."""
        self._cluster.run.heal()
        self._may_lift = True

    def check_progress(self) -> None:
        """Raise RuleBroken if a connected majority was stuck during one of the faults."""
        self._progress.check_ended()

    @property
    def has_leader(self) -> bool:
        """Whether the adapter or a codec reports a leader."""
        return not self._planned.leaderless

    def wait(self, condition: Callable[[], T | None], missing: str, error: type[Exception] = NotSetUp) -> T:
        """Return the first true result of ``condition``, or raise ``error`` with ``missing`` after ``patience_s``.

        RuleBroken is not raised while your own rules hinder the system. If the cluster was started with rules, they are
        lifted after 10 s, until the next fault. Otherwise the error is NotSetUp, and names your rules. The wait
        also ends when the progress check finds the cluster stuck (RuleBroken).
        """
        return self._wait(condition, missing, error, self.patience_s)

    def _wait(self, condition: Callable[[], T | None], missing: str, error: type[Exception], patience_s: float) -> T:
        inner = self._cluster.inner
        watch = RuleWatch(inner.monitor)
        began_s = time.monotonic()
        overdue_s = min(OVERDUE_S, patience_s / 2)
        is_named = False
        progress = self._progress.watch()

        while True:
            self._require_intact(missing, error, is_overdue=time.monotonic() > began_s + OVERDUE_S)
            if result := condition():
                return result
            if progress is not None:
                progress.poll()
            waited_s = time.monotonic() - began_s
            if waited_s > overdue_s and not is_named and (hindrance := inner.describe_hindrance(watch)):
                is_named = True
                if error is RuleBroken and self._may_lift:
                    self._lift_rules(f"because {missing} within {waited_s:.0f} s")
                    watch = RuleWatch(inner.monitor)
                    progress = self._progress.watch()
                    began_s = time.monotonic()
                    continue
                left_s = patience_s - waited_s
                inner.announce_wait(f"{missing} yet, and {hindrance}; waiting {left_s:.0f} s more")
            if waited_s >= patience_s:
                failure = attribute_failure(self._cluster, watch, f"{missing} within {patience_s:.0f} s", error)
                raise mark_timeout(failure, waited_s)
            time.sleep(_POLL_S)

    def _require_intact(self, missing: str, error: type[Exception], *, is_overdue: bool) -> None:
        """End a wait that may be in vain: a node has crashed, or the wait is long and a property of Raft is broken."""
        inner = self._cluster.inner
        inner.check_alive()
        if not isinstance(inner, ObservedCluster):
            return
        if crashes := inner.crashes():
            failure = f"{missing}, because {crashes[0].describe_with_log()}"
            if changes := describe_changed_data(read_counters(inner.monitor)):
                raise (Hindered if error is RuleBroken else error)(f"{failure} after {'; '.join(changes)}")
            if not crashes[0].has_crashed and crashes[0].node in inner.restarted():
                raise NotSetUp(failure)  # the verdict on the run knows whether faults have kept it from a majority
            raise error(failure)
        if is_overdue and inner.first_violation():
            # The verdict on the run decides whether the violation counts.
            raise NotSetUp(f"{missing} within {OVERDUE_S:.0f} s, and a property of Raft is broken")

    def _lift_rules(self, reason: str) -> None:
        self._has_lifted = True
        names = self._cluster.inner.lift_user_rules(reason)
        lifted = f"rule {', '.join(names)} lifted" if names else "nodes that rules had stopped were revived"
        note(f"{lifted}, {reason}")

    def restore_rules(self) -> None:
        """Restore the rules that a ``wait`` has lifted, if there are any."""
        if self._has_lifted:
            self._has_lifted = False
            self._cluster.inner.restore_user_rules()

    def await_writes(
        self, nodes: Collection[str] | None = None, count: int = _ENOUGH_WRITES, error: type[Exception] = NotSetUp
    ) -> None:
        """Wait until ``count`` new writes were acknowledged, through ``nodes`` or through any node."""
        if nodes is not None:
            nodes = resolve_hosts(self._cluster, "load.await_writes", nodes)
        since_ns = time.monotonic_ns()
        through = "" if nodes is None else f" through {', '.join(nodes)}"
        missing = f"fewer than {count:,} writes were acknowledged{through}"
        self.wait(lambda: len(self.writers.acknowledged_since(since_ns, nodes)) >= count, missing, error)

    def await_service(
        self, nodes: Collection[str] | None = None, count: int = _ENOUGH_WRITES, error: type[Exception] = NotSetUp
    ) -> None:
        """Do ``await_writes``, and then wait for a read through each node that has acknowledged one of these writes.

        Raises RuleBroken if a node goes on acknowledging writes, and answers no read.
        """
        if nodes is not None:
            nodes = resolve_hosts(self._cluster, "load.await_service", nodes)
        since_ns = time.monotonic_ns()
        self.await_writes(nodes, count, error)
        first_writes = {write.node: write for write in reversed(self.writers.acknowledged_since(since_ns, nodes))}
        # The clients of a node that is down may have turned to another node.
        for node in sorted(first_writes.keys() - self._list_halted()):
            self._await_read(first_writes[node], error)

    def _await_read(self, write: UniqueWrite, error: type[Exception]) -> None:
        node = write.node
        missing = f"{node} acknowledged writes, and answered no read"
        if halted := self._list_halted():
            missing = f"while {enumerated(halted)} did not run, {missing}"
        elif self._cluster.fault_count:
            missing = f"during the fault, {missing}"

        patience_s = min(self.patience_s, scale_limit_s(self._cluster, _OWED_READ_S))
        has_failed = False

        def is_answered() -> bool:
            nonlocal has_failed
            if has_failed:  # a node that serves nothing any more is another failure
                self.await_writes([node], error=error)
            has_failed = self.writers.read_once(write, node, _OPERATION_S).outcome is not Outcome.OK
            return not has_failed

        self._wait(is_answered, missing, RuleBroken, patience_s)

    def _list_halted(self) -> list[str]:
        inner = self._cluster.inner
        return [node for node in self._cluster.nodes if node not in inner.alive() or inner.stopped(node)]

    def await_compaction(self) -> None:
        """Wait for enough writes that a node which misses them needs a snapshot. See ``needs("snapshots")``."""
        adapter = self._cluster.inner.adapter
        writes = traits_of(adapter).snapshot_writes
        if writes is None:
            not_applicable(str(lacks_snapshots(adapter)))
        if traits_of(adapter).defers_compaction:
            with contextlib.suppress(NotSetUp):  # no message shows the snapshots
                self._replace_snapshot_sender()
        pad_past_kept_entries(self._cluster, self._cluster.leader())
        self.await_service(count=2 * writes)

    def _replace_snapshot_sender(self) -> None:
        """Move the leadership away from a node that has sent a snapshot, because it keeps its log for a while."""
        cluster = self._cluster
        snapshots = cluster.messages("MsgSnap")
        if cluster.leader() in {snapshot.source for snapshot in snapshots}:
            involved = {node for snapshot in snapshots for node in (snapshot.source, snapshot.target)}
            if successors := sorted(set(cluster.nodes) - involved - set(self._list_halted())):
                cluster.move_leader(successors[0])

    def await_recovery(self) -> None:
        """Wait until all nodes serve and writes are acknowledged. Raises RuleBroken if that does not happen."""
        nodes = list(self._cluster.nodes)
        catch_up = CatchUp(self._cluster, nodes)
        with catch_up.measuring():
            self.wait(lambda: self._cluster.answering(_OPERATION_S) == nodes, "not every node served again", RuleBroken)
            self.await_writes(error=RuleBroken)
        self._catch_ups.append(catch_up)
        if self._unrecovered is not None:
            self._unrecovered.after = self._cluster.inner.find_leader()
            self._unrecovered = None

    def _judge_catch_ups(self) -> None:
        for catch_up in self._catch_ups:
            catch_up.judge()

    def await_leader(self, among: Collection[str] | None = None) -> LeaderSeen:
        """Wait for a leader among these nodes, or among all. If none can be determined, the test is not applicable."""
        if self._planned.leaderless:
            not_applicable("neither the adapter nor a codec reports a leader")
        candidates = resolve_hosts(self._cluster, "load.await_leader", among or self._cluster.nodes)

        def find() -> LeaderSeen | None:
            leader = self._cluster.inner.find_leader()
            return leader if leader is not None and leader.node in candidates else None

        return self.wait(find, f"none of {', '.join(candidates)} became the leader")

    @block("load.fault")
    def fault(self, text: str) -> Iterator[Effect]:
        """Keep a fault active during a block. Raises NotSetUp unless its receipt confirms that it acted.

        That includes a fault that is impossible on this cluster. A shipped script is then not applicable.
        """
        kind_of = partial(fault_kind, nodes=self._cluster.nodes)
        name, options = fault_and_options(text, kind_of)
        if reason := kind_of(name).check(name, options, self._planned, None):
            if find_caller() is not None:
                raise NotSetUp(f"the fault {name} does not apply: {reason}")
            not_applicable(reason)

        self.restore_rules()
        self._unrecovered = None
        try:
            with self._cluster.fault(text) as effect:
                with self._progress.during(name, effect):
                    yield effect
                receipt = self._cluster.receipt()
        except Unavailable as error:
            raise NotSetUp(f"the fault {name} could not be injected: {error}") from None
        if receipt.verdict != "confirmed":
            raise NotSetUp(f"the fault {name} had no effect: {receipt.sentence}")

    def outlast(self, text: str, before_heal: Callable[[], object] = lambda: None) -> Effect:
        """Inject a fault, wait for its consequence, note what happened, and heal the fault.

        If a majority has lost its leader, the consequence is a new leader that acknowledges writes. Otherwise the fault
        lasts for several election timeouts. Raises NotSetUp if the consequence does not occur. The majority must answer
        reads too, as in ``await_service``.
        """
        inner = self._cluster.inner
        nodes = self._cluster.nodes
        old_leader = None if self._planned.leaderless else self.await_leader()

        with self.fault(text) as effect:
            record = self._cluster.run.facts.faults[-1]
            began_ns = time.monotonic_ns()
            time.sleep(_SIGNAL_NS / 1e9)
            dead = [node for node in nodes if node not in inner.alive()]
            paused = [node for node in nodes if inner.stopped(node)]
            is_partition = cuts_links(text.partition("(")[0])
            cut = effect.links if is_partition else frozenset()

            down = [*dead, *paused]
            voters = count_voters(inner.adapter, nodes)
            majority = undisturbed_majority(nodes, down, cut, voters)
            self._await_consequence(old_leader, majority, possible_leaders(nodes, down, cut), began_ns)

            row = FaultNote(
                state=_describe_state(dead, paused, is_partition=is_partition),
                length_ns=time.monotonic_ns() - began_ns,
                writes=len(self.writers.acknowledged_since(began_ns)),
                before=old_leader,
                during=inner.find_leader(),
            )
            note_later(row.describe)

            if 2 * (len(nodes) - len(down)) <= voters:
                self._require_no_writes(began_ns + _SIGNAL_NS, down)
            before_heal()
        row.length_ns = self._measure_ns(record) or row.length_ns
        self._unrecovered = row
        return effect

    def outlast_backoff(self) -> None:
        """Cut a follower off for longer than the server's timeouts, under many writes, and note what happened.

        The cut takes up to 30 s, and ends when TCP's next retransmission is furthest away. See ``needs("snapshots")``.
        """
        length_s = choose_long_cut_s(traits_of(self._cluster.inner.adapter))
        leader = self.await_leader()
        follower = self._cluster.others(leader.node)[-1]
        links = "+".join(f"{follower}<->{other}" for other in self._cluster.others(follower))
        with self.fault(f"cut(links={links})"), self._noting("cut", leader):
            began_s = time.monotonic()

            def is_over() -> bool:
                return time.monotonic() > began_s + length_s

            self._write_past_window(leader.node, is_over)  # on a busy machine, the cut's length matters more
            self.wait(is_over, "the cut did not end")
        self.patience_s += time.monotonic() - began_s  # TCP may take as long again

    def overflow_window(self) -> None:
        """Lose the appends to a follower until its leader's window is full and the log is compacted. Note the result.

        In a cut, the transport would report a failure first. See the trait ``window_appends``, and ``needs``.
        """
        leader = self.await_leader()
        follower = self._cluster.others(leader.node)[-1]
        with self.fault(f"lose-messages(kind=MsgApp,where={follower})"), self._noting("appends lost", leader):
            self._write_past_window(leader.node)

    def _write_past_window(self, leader: str, is_over: Callable[[], bool] = lambda: False) -> None:
        """Write one key after the other, until a full window of appends lies before the leader's compacted log."""
        traits = traits_of(self._cluster.inner.adapter)
        count = (traits.window_appends or _ASSUMED_WINDOW) + 2 * (traits.snapshot_writes or 0)
        began_ns = time.monotonic_ns()
        burst = self.writers.add(leader, pause_s=0)
        while len(self.writers.acknowledged_since(began_ns)) < count and not is_over():
            self.await_writes()
        burst.end()
        if not is_over():
            pad_past_kept_entries(self._cluster, leader)

    @contextlib.contextmanager
    def _noting(self, state: str, leader: LeaderSeen) -> Iterator[None]:
        """Note the length, the writes and the leaders of the fault that is in force during a block."""
        began_ns = time.monotonic_ns()
        yield
        self._unrecovered = FaultNote(
            state=state,
            length_ns=time.monotonic_ns() - began_ns,
            writes=len(self.writers.acknowledged_since(began_ns)),
            before=leader,
            during=self._cluster.inner.find_leader(),
        )
        note_later(self._unrecovered.describe)

    def _measure_ns(self, record: FaultRecord) -> int | None:
        """Return the length that the timeline and the report give a healed fault. None if it has no end."""
        inner = self._cluster.inner
        faults = list_faults([record], Recording(inner.folder).log, inner.read_counters())
        start_ns, stop_ns = next(fault.period for fault in faults if fault.id == record.id)
        return stop_ns and stop_ns - start_ns

    def _await_consequence(
        self, old_leader: LeaderSeen | None, majority: Collection[str], electable: Collection[str], began_ns: int
    ) -> None:
        if old_leader is not None and majority and old_leader.node not in majority:
            self._await_failover(majority)
            since_ns = time.monotonic_ns()
            self.await_service(majority)
            missed_writes = self.writers.acknowledged_since(since_ns, majority)
            for write in missed_writes[: 1 if old_leader.groups == 1 else _KEYS_OF_ALL_GROUPS]:
                self._read_through_deposed(old_leader.node, write)
        else:
            since_ns = began_ns
            time.sleep(max(0.0, self._hold_s - (time.monotonic_ns() - began_ns) / 1e9))
            if majority and (old_leader is not None or self._needs_majority):
                self.await_service(majority)
            elif old_leader is not None and electable and old_leader.node not in electable:
                # An election is possible, but Raft does not guarantee it.
                until(lambda: len(self.writers.acknowledged_since(began_ns)) >= _ENOUGH_WRITES, self._hold_s, _POLL_S)

        # A deposed leader can mislead its clients only if they still call it.
        running = set(self._cluster.nodes).difference(self._list_halted())
        self.wait(
            lambda: running <= {write.node for write in self.writers.begun_since(since_ns)},
            "not every running node received a write",
        )

    def _read_through_deposed(self, node: str, write: UniqueWrite) -> None:
        """Ask a former leader for a write that it has missed. Its other clients mostly wait for their own writes."""
        inner = self._cluster.inner
        would_accuse = has_stale_reads(inner.system) and not self._cluster.thorough  # of what the system documents
        if not would_accuse and node in inner.alive() and not inner.stopped(node):
            self.writers.read_once(write, node, _STALE_READ_S)

    def _await_failover(self, majority: Collection[str]) -> None:
        deadline_s = time.monotonic() + self.patience_s
        try:
            self.await_leader(majority)
        except NotSetUp as error:
            if self._needs_majority is False:
                not_applicable(f"{error}, and a system without majorities need not fail over")
            if self._progress.is_owed and time.monotonic() >= deadline_s:
                raise NoProgress(str(error)) from None
            raise

    def _require_no_writes(self, since_ns: int, down: Collection[str]) -> None:
        if self._needs_majority and (writes := self.writers.acknowledged_since(since_ns)):
            raise RuleBroken(
                f"a commit needs a majority, but {writes[0].node} acknowledged {counted(len(writes), 'write')} "
                f"while {', '.join(down)} did not run"
            )


def _describe_state(dead: Collection[str], paused: Collection[str], *, is_partition: bool) -> str:
    if is_partition:
        return "cut"
    if dead:
        return f"{' '.join(dead)} down"
    if paused:
        return f"{' '.join(paused)} paused"
    return "in force"


@dataclass(kw_only=True)
class FaultNote:
    """What a test's row says about a fault, with the leaders before it, during it, and after the recovery."""

    state: str
    length_ns: int
    writes: int
    before: LeaderSeen | None
    during: LeaderSeen | None
    after: LeaderSeen | None = None

    def describe(self) -> str:
        """Return a note such as ``n1 down 2.6 s, term 2 -> 3, 11 writes acknowledged meanwhile``."""
        before, during, last = self.before, self.during, self.after or self.during
        parts = [f"{self.state} {self.length_ns / 1e9:.1f} s"]
        is_deposed = during is not None and last is not None and bool(_describe_change(during, last))
        if before and not during:
            parts.append("no leader")
        if before and last:
            unchanged = f"{last.node} {'stays leader' if during and not is_deposed else 'leads again'}"
            parts.append(("" if during else "then ") + (_describe_change(before, last) or unchanged))
        parts.append(f"{counted(self.writes, 'write')} acknowledged meanwhile")
        if during and is_deposed:
            parts.append(f"{during.node} deposed after the heal")
        return ", ".join(parts)


def _describe_change(old: LeaderSeen, new: LeaderSeen) -> str:
    """Return how the leadership changed, or an empty text. A term of 0 is unknown."""
    if old.term and new.term and old.term != new.term:
        return f"term {old.term} -> {new.term}"
    return "" if old.node == new.node else f"leader {old.node} -> {new.node}"
