"""A run: one cluster, the clients that work on it, the faults that hit it, and the folder that records all of it.

``raftmon run``, a test, a scenario and a trial of a search all do the same: start a cluster, let clients work, inject
faults, let the cluster recover, read its data, and ask for a verdict. They differ only in who decides what comes next:
a schedule, or a user's function. The obvious design gives each of them its own short sequence of these steps. But each
step has details on which the verdict depends, such as how long a final read may take behind a slow link, or which
facts are noted. With four copies of these details, a bug that one of them finds is missed by the others.

So the steps exist once, as the methods of ``Run``, and a caller only chooses their order:

    with Run.create(spec, folder) as run:
        with run.working(load), run.scheduling(faults):
            run.wait(10)
        run.settle()
    results = run.verdict()

No step judges anything. The steps write the run's folder, and note in ``facts`` what only the live cluster can tell.
The verdict is made from these records alone, so it can be made again at any time.
"""

from __future__ import annotations

import contextlib
import copy
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from random import Random
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from raftmon.adapters.capabilities import Leader
from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST, hooks
from raftmon.driver.run import final_reads
from raftmon.driver.run.clients.fleet import ClientFleet
from raftmon.driver.run.clients.launcher import HostLauncher
from raftmon.driver.run.cluster import health
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.lives import Death
from raftmon.driver.run.cluster.members import REMOVED
from raftmon.driver.run.cluster.restored_keys import clear_workload_keys
from raftmon.driver.run.cluster.user_rules import OVERDUE_S
from raftmon.driver.run.config_file import write_config
from raftmon.driver.run.faults.injector import FaultInjector
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.faults.worker import HEAL_S, FaultWorkers
from raftmon.driver.run.final_check import check_voters
from raftmon.driver.run.interruption import OutOfTime, get_interruption
from raftmon.driver.run.progress import STOPPING, STOPPING_AND_DECODING, WORKING, Progress
from raftmon.driver.run.spec import ClusterSpec, LoadSpec
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.final_check import Duty, FinalCheck
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import LeaderAt, Results, RunFacts
from raftmon.driver.storage.results_writer import save_facts
from raftmon.driver.storage.run_folder import STORES, RunFolder
from raftmon.driver.workloads.registry import workload
from raftmon.setup.disks.disk import DiskBehaviour
from raftmon.setup.util import events
from raftmon.setup.util.eventlog import open_event_log
from raftmon.setup.util.waiting import until

if TYPE_CHECKING:
    from raftmon.driver.histories.history import History

LEAD_S = 0.1
"""From the order to begin a timed load until second 0: long enough for every client host to hear of it."""
LEADER_S = 20.0
"""How long a cluster may take to have a leader, before the work and after the heal."""
_UNTIL_STOPPED_S = 24 * 3600.0
_FLUSH_S = 10.0
"""How long clients may take to complete the history after an exception, beyond their last operation."""
_RESPONSE_S = 2.0
_HURRIED_RESPONSE_S = 1.0
"""The timeout before a signal's deadline. A call that is under way cannot be cut short."""
_CHECK_ALIVE_S = 0.2


class Run:
    """A context manager. Inside it, the cluster runs. It must be entered in the sandbox if the system has nodes.

    ``injector`` injects a fault at once, and ``scheduling`` at its time. Both put its record into ``facts``.
    ``load`` is the last one that clients worked on. ``response_s`` is how long a node may take to say that it serves.
    ``healers`` end the faults that a caller has injected without a planned end.
    Tests that share a cluster share its run. Each trial of a search is a further run on it (``create_trial``).
    """

    def __init__(self, cluster: Cluster, folder: RunFolder | None = None, progress: Progress | None = None) -> None:
        self.cluster = cluster
        self.folder = folder or cluster.folder
        self.progress = progress or Progress()
        self.log = open_event_log(self.folder.events, "driver")
        self.injector = FaultInjector(cluster)
        self.facts = RunFacts(faults=self.injector.records)
        self.load: LoadSpec | None = None
        self.response_s = _RESPONSE_S
        self.healers: list[Callable[[], None]] = []
        self._final_reads_ns: list[int] = []  # when each round of them ended
        self._launcher = HostLauncher(self.folder.path, cluster.launch)
        self._fleet: ClientFleet | None = None
        self._is_connected = False
        self._begin_ns: int | None = None  # of the timed load that is working
        self._ready_ns = time.monotonic_ns()
        self._shown_deaths: set[Death] = set()

    @classmethod
    def create(
        cls,
        spec: ClusterSpec,
        folder: RunFolder,
        *,
        settings: Mapping[str, Any] | None = None,
        about: Mapping[str, Any] | None = None,
        progress: Progress | None = None,
        cluster_class: type[Cluster] = Cluster,
        **arguments: Any,
    ) -> Self:
        """Return a run that has saved its config.json, and starts when it is entered. Raises InputError.

        ``write_config`` explains ``settings`` and ``about``. Further ``arguments`` are those of the cluster.
        """
        progress = progress or Progress()
        cluster = cluster_class(spec, folder, say=progress.event, **arguments)
        write_config(folder, spec, cluster.adapter, settings or {}, about or {})
        return cls(cluster, folder, progress)

    def create_trial(self, folder: RunFolder, settings: Mapping[str, Any]) -> Run:
        """Return a further run on this running cluster, with its own history and facts. It need not be entered."""
        write_config(folder, self.cluster.spec, self.cluster.adapter, settings, {})
        self.cluster.file_watch.share_with_clients(folder.path)
        return Run(self.cluster, folder)

    def __enter__(self) -> Self:
        """Start the network, the monitor and the nodes, and wait until the nodes serve."""
        self.progress.phase("starting the cluster")
        try:
            self.cluster.__enter__()
        except BaseException:
            self._close_clients()
            self._launcher.close()
            raise
        self._ready_ns = time.monotonic_ns()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Take everything down. The recording is complete only now that the monitor has ended."""
        try:
            if error is None:
                self.progress.phase(STOPPING_AND_DECODING if self.folder.messages.exists() else STOPPING)
        finally:
            try:
                self.cluster.__exit__(kind, error, trace)
            finally:
                self._close_clients()
                self._launcher.close()
        if error is None:
            self.log.record(events.ClusterDown())

    # The clients.

    def prepare(self, load: LoadSpec) -> None:
        """Make ``connect`` a part of the cluster's start. Call this before the run is entered.

        The client hosts then start while the nodes do, and rules that block their first requests are lifted meanwhile.
        """
        self._fleet = ClientFleet(self.cluster.spec, load, self.folder.path, self._launcher)
        self.cluster.meanwhile = self._fleet.start
        self.cluster.start_guard.is_extended = True

    def expect_clients(self) -> None:
        """Make the processes of the client hosts early, for a load that is not known yet. Call this before entering."""
        hosts = [host.name for host in self.cluster.topology.clients]
        self.cluster.before_threads = partial(self._launcher.fork_idle, hosts)

    def note_first_leader(self) -> None:
        """Wait for a leader before the work, and note it and whether a quorum serves."""
        with self._guarding("there is no leader", LEADER_S / 2):
            self.facts.leader_before = self._await_leader(LEADER_S)
        self.facts.health_before = health.quorum_answers(self.cluster, self.response_s)

    def connect(self, load: LoadSpec) -> ClientFleet:
        """Return the client hosts once each client has had a response from its node. Raises RaftmonError."""
        if self._fleet is not None and self._is_connected:
            return self._fleet

        cluster = self.cluster
        if cluster.restore_count and cluster.start_guard.is_extended:
            cluster.start_guard.suspend_rules()  # the workload's keys are about to be deleted from the backup's data
        clear_workload_keys(cluster, load.workload, load.parameters)

        self.progress.phase("connecting clients")
        try:
            if self._fleet is None:
                self._fleet = ClientFleet(cluster.spec, load, self.folder.path, self._launcher)
                self._fleet.start()
            with self._guarding("the clients have no response", OVERDUE_S / 2):
                self._fleet.wait_connected(check=cluster.check_alive)
        except BaseException:
            self._close_clients()
            raise
        cluster.start_guard.restore()
        cluster.start_guard.is_extended = False
        self._is_connected = True

        self._note_refusals(load, self._fleet.refusals())
        for node, reason in self._fleet.refusals().items():
            self.log.record(events.NodeRefusesClients(node=node, said=reason))
            self.progress.event(f"{node} refuses clients while others serve them: {reason[:200]}")
        for sentence in self._fleet.left_out():
            self.log.record(events.WorkloadReduced(sentence=sentence))
            self.progress.event(sentence)
        return self._fleet

    def _note_refusals(self, load: LoadSpec, refusals: Mapping[str, str]) -> None:
        """Note whether all nodes are meant to serve clients. A refusal after a fault may be a failure instead."""
        cluster = self.cluster
        if refusals and not (self.facts.faults or cluster.restarted() or cluster.holds.dead or cluster.holds.paused):
            cluster.has_refusing_nodes = True
        elif not refusals and load.awaits_response and load.pin is None and load.clients >= len(cluster.topology.nodes):
            cluster.has_refusing_nodes = False

    @contextlib.contextmanager
    def working(self, load: LoadSpec) -> Iterator[ClientFleet]:
        """Let clients work during a block. At its end, they finish the operations that are in flight.

        A load with a duration is the whole work of its run, so it begins at second 0, and is awaited. Any other load
        is a part of a longer program, and is stopped at the block's end.
        """
        fleet = self.connect(load)
        self.load = load
        self.response_s = max(self.response_s, load.op_timeout_s)
        try:
            if load.duration_s is None:
                fleet.begin(time.monotonic_ns(), _UNTIL_STOPPED_S)
            else:
                fleet.begin(self.begin_work(LEAD_S), load.duration_s)
            yield fleet
            if load.duration_s is None:
                fleet.stop()
            self.facts.clients = fleet.join()
        except BaseException as error:
            # Killed clients would leave their last writes out of the history, and reads of them would be anomalies.
            is_abandoned = isinstance(error, KeyboardInterrupt) and not get_interruption().is_deferred
            if not (is_abandoned or isinstance(error, OutOfTime)):
                self.facts.clients = fleet.end_within(load.op_timeout_s + _FLUSH_S)
            raise
        finally:
            self._close_clients()
            if load.duration_s is not None:
                self.facts.ended_ns = self.facts.ended_ns or time.monotonic_ns()
                self.log.record(events.WorkloadEnded(end_ns=self.facts.ended_ns))

    def begin_work(self, in_s: float = 0.0) -> int:
        """Set the run's second 0, from which faults and rules count their times, and return it (CLOCK_MONOTONIC)."""
        begin_ns = self._begin_ns = self.facts.began_ns = time.monotonic_ns() + round(in_s * 1e9)
        self.progress.began(begin_ns)
        self.progress.phase(WORKING)
        self.log.record(events.WorkloadBegan(begin_ns=begin_ns))
        return begin_ns

    def end_work(self) -> int:
        """Note that the work ends now, and return that time. What follows counts as recovery, and not as an outage."""
        facts = self.facts
        facts.began_ns = facts.began_ns or self._ready_ns
        facts.ended_ns = max(facts.began_ns, time.monotonic_ns())
        return facts.ended_ns

    def _guarding(self, missing: str, overdue_s: float) -> contextlib.AbstractContextManager[None]:
        """Lift the user's rules if they block a step that ``prepare`` has made a part of the start."""
        guard = self.cluster.start_guard
        return guard.watching(missing, overdue_s) if guard.is_extended else contextlib.nullcontext()

    def _close_clients(self) -> None:
        fleet, self._fleet, self._is_connected = self._fleet, None, False
        if fleet is not None:
            fleet.close()

    # The faults.

    @contextlib.contextmanager
    def scheduling(
        self, faults: Sequence[PlannedFault], seed: str | None = None, *, hurry: bool = False
    ) -> Iterator[list[FaultRecord]]:
        """Inject each fault at its time during a block, and heal all at its end. The block gets their records.

        The times count from second 0 if ``begin_work`` has set it, and else from now. In a ``hurry``, the end does not
        wait to measure how long the cluster needs to recover.
        """
        workers = FaultWorkers(self.cluster, faults, seed or self.cluster.spec.seed, self.progress.event)
        workers.begin(self._begin_ns or time.monotonic_ns())
        self.facts.faults += workers.records
        try:
            yield workers.records
        finally:
            self.progress.phase("healing" if faults else "stopping clients")
            workers.end(HEAL_S, hurry=hurry)

    def wait(self, seconds: float) -> None:
        """Let time pass, counted as in ``scheduling``. Raises RaftmonError as soon as the monitor has died."""
        end_ns = (self._begin_ns or time.monotonic_ns()) + round(seconds * 1e9)
        while (left_ns := end_ns - time.monotonic_ns()) > 0:
            self.cluster.check_alive()
            time.sleep(min(_CHECK_ALIVE_S, left_ns / 1e9))

    # The end.

    def settle(self, *, owes_data: Callable[[], bool] = lambda: False) -> None:
        """End all that is still in force, and record the evidence that every voter works, and the data of each.

        If the cluster still ``owes_data`` that the final reads have seen, a later restart makes them be repeated.
        """
        self.lift_rules("for the recovery and the final reads")
        self.heal()
        if self.cluster.topology.nodes:
            self.progress.phase("final reads")
            self.check_voters()
            if self.facts.leader_before is not None and self.facts.leader_after is None:
                self.note_last_leader(LEADER_S if self.facts.health_after else 0.0)
        if self.load is not None and self._lacks_final_reads(self.load, owes_data=owes_data):
            self.read_back(self.load)  # a lost write shows only if it is read
        self.compare_stores()

    def heal(self) -> None:
        """Heal the faults, resume paused nodes, and restart the killed ones that must come back. Topologies stay."""
        for heal in self.healers:
            heal()
        cluster = self.cluster
        for node in cluster.node_processes if cluster.spec.disks else ():
            cluster.disk(node).behave(DiskBehaviour())
        cluster.release_holds(keep_dead=self._list_lost_nodes())

    def _list_lost_nodes(self) -> set[str]:
        """Return the killed nodes that stay down: they are gone, no members, or do not promise to survive that."""
        cluster = self.cluster
        dead = set(cluster.holds.dead)
        voters = cluster.list_voting_members()
        is_majority_dead = 2 * len(dead.intersection(voters)) > len(voters)
        survives = hooks(cluster.adapter).survives
        if CRASH not in survives or (is_majority_dead and CRASH_OF_MOST not in survives):
            return dead

        # Only the other nodes know whom a test has removed with the system's own tools.
        members = {node for node in dead - cluster.gone if cluster.member_roles.get(node) != REMOVED}
        return dead - {node for node in members if REMOVED not in cluster.list_reported_roles(node)}

    def _lacks_final_reads(self, load: LoadSpec, *, owes_data: Callable[[], bool]) -> bool:
        """Whether the final reads are still to be made, were hindered by a fault, or came before a restart."""
        reads, check = self.facts.final_reads, self.facts.final_check
        if not reads.wanted:
            return True
        if check is not None and check.waiver:
            return False
        is_outdated = max(self.cluster.restarted().values(), default=0) > self._final_reads_ns[-1]
        if is_outdated and owes_data():
            calls = final_reads.list_final_calls(workload(load.workload, load.parameters), self.folder.history)
            if all(call.f == "read" for call in calls):  # the final calls of a queue have emptied it
                return True
        return bool(reads.error)

    def lift_rules(self, purpose: str) -> None:
        """Take the user's rules out of force, and revive the nodes that they killed or paused."""
        self.facts.lifted_rules = self.cluster.lift_user_rules(purpose)

    def note_last_leader(self, timeout_s: float) -> None:
        """Wait for a leader after the work, and note it."""
        leader = self.facts.leader_after = self._await_leader(timeout_s)
        # The nodes' roles are logged only during the work, so a new leader is logged here.
        if leader is not None and leader != self.facts.leader_before:
            self.log.record(events.Status(node=leader.leader, term=leader.term, role="leader"))

    def check_voters(self) -> FinalCheck:
        """Make the final check, and note and return its record. No fault or rule may be in force."""
        check = check_voters(self.cluster, _hurry(self.response_s), self.progress.event)
        self.note_final_check(check)
        return check

    def note_final_check(self, check: FinalCheck | None) -> None:
        """Note the record of a final check. None forgets one that later faults have outdated."""
        facts = self.facts
        facts.final_check = check
        facts.health_after = None if check is None else check.has_quorum
        facts.not_serving = {}
        if check is not None:
            silent = [node for node, voter in check.voters.items() if Duty.SERVE in voter.unmet]
            facts.not_serving = dict.fromkeys(silent, check.waited_s)

    def read_back(self, load: LoadSpec, most_s: float = final_reads.MAX_S) -> None:
        """Make the final reads of a load's workload through every voter. They are added to the history."""
        topology = self.cluster.topology
        self.facts.final_reads = final_reads.read_back(
            self.cluster,
            workload(load.workload, load.parameters),
            _hurry(topology.allow_for_latency(load.op_timeout_s)),
            self.folder,
            random=Random(f"{load.seed} last reads"),
            say=self.progress.event,
            most_s=topology.allow_for_latency(most_s, round_trips=30),
            repetition=len(self._final_reads_ns),
        )
        self._final_reads_ns.append(time.monotonic_ns())

    def compare_stores(self, timeout_s: float | None = None) -> None:
        """Record the hash of each voter's data, in place of earlier ones."""
        self.note_processes()  # a signal's deadline may cut the rest short
        (self.folder.path / STORES).unlink(missing_ok=True)
        check = self.facts.final_check
        absent = {*check.absent, *set(check.non_voters).difference(self.cluster.alive())} if check else set()
        final_reads.ask_stores(self.cluster, _hurry(timeout_s or self.response_s), self.folder, without=absent)
        self.note_processes()  # computing its hash may end a node

    def note_processes(self) -> None:
        """Note which nodes run, and which programs have ended without being asked to."""
        self.note_deaths()
        self.facts.running = list(self.cluster.alive())
        self.facts.exits = self.cluster.list_exits()

    def note_deaths(self) -> None:
        """Show and note each node that has ended by itself since the last call."""
        for death in self.cluster.lives.list_deaths():
            if death not in self._shown_deaths:
                self._shown_deaths.add(death)
                self.facts.deaths.append(death.describe())
                self.progress.event(death.describe())

    def _await_leader(self, timeout_s: float) -> LeaderAt | None:
        """Return the leader. None if the system cannot report it, or if there is none in time."""
        if self.cluster.capability(Leader) is None or not self.cluster.topology.nodes:
            return None
        seen = until(self.cluster.find_leader, timeout_s)
        return None if seen is None else LeaderAt(seen.node, seen.term, seen.group)

    # The verdict.

    def open_recording(self) -> Recording:
        """Return what has been recorded so far, for checks while the cluster runs. It has a copy of the facts."""
        recording = Recording.so_far(self.folder, copy.copy(self.facts), self.cluster.read_counters())
        if self.folder is not self.cluster.folder:  # all trials share the cluster's events and messages
            recording.log = Recording(self.cluster.folder).log
            recording.database = self.cluster.folder.messages
        return recording

    def save_facts(self) -> None:
        """Save the facts, so that ``raftmon check`` can judge the run whatever happens from now on."""
        save_facts(self.folder, self.facts)

    def verdict(self, history: History | None = None) -> Results:
        """Return the results of all checks on what was recorded. Raises InputError if that cannot be read.

        A caller that has read the complete ``history`` passes it, so that it is not read again.
        """
        from raftmon.driver.analysis.verdict.judge import judge  # the checkers would delay the start of every run

        self.save_facts()
        recording = Recording(self.folder)
        if history is not None:
            recording.history = history
        return judge(recording)


def _hurry(timeout_s: float) -> float:
    """Return a timeout, or a shorter one if a signal has set a deadline for this process."""
    return timeout_s if get_interruption().deadline_s is None else min(timeout_s, _HURRIED_RESPONSE_S)
