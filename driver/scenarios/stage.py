"""The argument of a scenario's ``play``: the cluster, its monitor, recorded clients, client hosts and checkers."""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Learners, Members, Native
from raftmon.driver.analysis.anomalies.evidence import RECOVERY
from raftmon.driver.analysis.results.statistics import outages
from raftmon.driver.analysis.verdict.checks import Kind, list_checks, run_checks
from raftmon.driver.analysis.verdict.experiment import describe_failure, describe_unmet_fault
from raftmon.driver.analysis.verdict.history import choose_checkers
from raftmon.driver.analysis.verdict.invariants import new_violations
from raftmon.driver.checkers.base import ASSUMPTIONS_NAME, Checker, Result, Valid, combine
from raftmon.driver.checkers.registry import checker_kinds
from raftmon.driver.histories.readers.recorded import read_recorded
from raftmon.driver.run.faults.base import Effect, Unavailable
from raftmon.driver.run.faults.membership import MemberChanges
from raftmon.driver.run.faults.registry import plan_schedule
from raftmon.driver.run.faults.schedule import with_whole_paths
from raftmon.driver.run.run import Run
from raftmon.driver.run.spec import LoadSpec
from raftmon.driver.scenarios.scenario import CouldNotSetUp, Scenario
from raftmon.driver.storage.config import update_settings
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.rule_owners import is_user_rule
from raftmon.driver.testing.clients.clients_fixture import TestClients
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.monitor_fixture import TestMonitor
from raftmon.driver.testing.fixtures.recorded_client import RecordedClient
from raftmon.driver.testing.judging import complete_facts, is_fault_in_force, settle_test
from raftmon.driver.testing.reporting.run_warnings import Notice
from raftmon.monitor.control.client import read_counters
from raftmon.monitor.raft.database.query import find_highest_term
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.binaries.servers import ServerMissing
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.names import by_name
from raftmon.setup.plugins.registry import whole_path
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.util.waiting import MISTAKES, NotInTime, attempt, eventually, until

if TYPE_CHECKING:
    from raftmon.adapters.etcd.api import EtcdApi

T = TypeVar("T")

_READ_S = 5.0
_LOOK_AGAIN_S = 0.1
_NOT_RETRIED = (*MISTAKES, CouldNotSetUp, ServerMissing)
"""Exceptions that are raised immediately, because waiting does not help."""


class Stage:
    """The cluster of one attempt. ``cluster``, ``monitor`` and ``clients`` are the fixtures of a test.

    ``on_control`` is whether the attempt is the scenario's control. A step that does not succeed in time raises
    CouldNotSetUp.
    """

    def __init__(self, scenario: Scenario, run: Run, folder: Path | None = None, *, on_control: bool = False) -> None:
        self.scenario = scenario
        self._run = run
        self.inner = run.cluster  # the driver's own object, which the three below wrap for the authors of scenarios
        self.on_control = on_control
        self.cluster = TestCluster(run)
        self.monitor = TestMonitor(self.cluster)
        self.clients = TestClients(self.cluster)
        self._scenario_folder = folder
        self._last_output_by_node: dict[str, str] = {}
        self._last_check: Callable[[], str | None] | None = None  # a ``broken`` with the recovery that found nothing

        self._cleanup = contextlib.ExitStack()
        self._cleanup.callback(self.cluster.close)
        self._cleanup.callback(self.monitor.close)

    def close(self) -> None:
        """Close every client."""
        self._cleanup.close()

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes' names."""
        return self.cluster.nodes

    def client(self, node: str, timeout_s: float = 5.0) -> RecordedClient:
        """Return a new client of a node. The history records its operations."""
        return self.cluster.recorded(node, timeout_s)

    def etcd(self, node: str, timeout_s: float = 5.0) -> EtcdApi:
        """Return a client for etcd's own API at a node, with the cluster's TLS and the option ``user``."""
        if not self.inner.adapter.name.startswith("etcd"):
            raise RaftmonError(f"{self.inner.adapter.name} has no etcd API: use stage.client")

        self.cluster.activity.note_program()
        api_class = by_name("raftmon.adapters.etcd.api:EtcdApi")
        find_endpoint = by_name("raftmon.adapters.etcd.endpoint:find_endpoint")
        client: EtcdApi = api_class(find_endpoint(self.inner.adapter, self.inner.topology.host(node)), timeout_s)
        self._cleanup.callback(client.close)
        return client

    def beside_server(self, program: str) -> str:
        """Return the path of a program next to the server, such as etcdctl. Raises CouldNotSetUp if it is missing."""
        topology = self.inner.topology
        folder = self.inner.folder.path
        server = Path(self.inner.adapter.command(topology.nodes[0], topology, folder).argv[0])
        path = shutil.which(program, path=str(server.parent))
        if path is None:
            raise CouldNotSetUp(f"there is no {program} beside {server}")
        return path

    def judge(self, workload: str | None = None) -> list[Result]:
        """Check the history so far, and return the results of the workload's checkers."""
        recording = self._record_workload(workload)
        return run_checks(recording, choose_checkers(recording, trusted=True), only=[Kind.HISTORY]).results

    def _record_workload(self, workload: str | None) -> Recording:
        """Return the recording so far. It names the workload, so that ``raftmon check`` uses the same checkers."""
        self.cluster.activity.workload = workload or self.scenario.workload
        update_settings(self.inner.folder, workload=self.cluster.activity.workload)
        return Recording.so_far(self.inner.folder, RunFacts())

    def violation(self, invariant: str | None = None) -> str | None:
        """Return a description of the first message that violated this property of Raft (default: any), or None."""
        violations = new_violations(self.inner.folder.path)()
        return next((str(violation) for violation in violations if invariant in (None, violation.rule)), None)

    def ask_wire(self, query: str, *values: object) -> Any:
        """Return the first value of an SQL query on the messages (docs/reference/formats.md), or None."""
        caught_up(self.inner.folder.path)  # waits for the recorder, which stores messages with a delay
        with open_messages(self.inner.folder.path) as database:
            row = database.execute(query, values).fetchone()
        return row[0] if row is not None else None

    def delivered(self) -> int:
        """Return how many messages raftmon itself has delivered so far: held, delayed, repeated and forged ones.

        Only etcd, and other systems that accept a message on a separate connection, are counted
        (docs/reference/raft.md).
        """
        return read_counters(self.monitor).messages.sent

    def term(self) -> int:
        """Return the newest term of the recorded messages, or 0."""
        caught_up(self.inner.folder.path)
        with open_messages(self.inner.folder.path) as database:
            return find_highest_term(database)

    def outage_ms(self, from_ns: int, to_ns: int) -> float:
        """Return the longest time without a response to any client, between two times (CLOCK_MONOTONIC).

        It is 0 if that is less than 500 ms. Working clients are included once their ``with`` block has ended.
        """
        gaps = outages(read_recorded(self.inner.folder.path), from_ns, to_ns)
        return max((gap["ms"] for gap in gaps), default=0.0)

    def until_wire(self, ask: Callable[[], T | None], timeout_s: float = 3.0) -> T | None:
        """See ``within``. The default time suffices for ``ask_wire``, since messages are recorded with a delay."""
        return self.within(ask, timeout_s)

    def within(self, ask: Callable[[], T | None], timeout_s: float) -> T | None:
        """Return the first true result of ``ask`` within a time, or None. Exceptions are treated as by ``until``."""
        return until(lambda: attempt(ask, _NOT_RETRIED)[0], timeout_s) or None

    def anomaly(self, workload: str | None = None) -> str | None:
        """Return the message of the first checker whose result is *invalid*, or None."""
        return next((result.sentence for result in self.judge(workload) if result.valid is Valid.NO), None)

    def work_under(
        self, faults: str, seconds: float, workload: str | None = None, seed: str | None = None, **options: Any
    ) -> list[str]:
        """Run clients for ``seconds`` under faults (as for ``--fault``). Return a sentence for each fault.

        ``options`` go to ``clients.working``: ``clients``, ``rate``, ``pin``, ``fail_over``, ``op_timeout_s`` and
        the workload's parameters. Paths of fault and workload files are relative to the scenario's folder.
        """
        workload = whole_path(workload or self.scenario.workload, self._scenario_folder)
        faults = with_whole_paths(faults, self._scenario_folder)
        run = self._run
        seed = seed or self.inner.spec.seed
        planned = plan_schedule(faults, self.nodes, seconds, seed)
        with self.clients.working(workload, **{"at_least": 0, **options}), run.scheduling(planned, seed) as records:
            run.wait(seconds)
        for fault in records:
            if sentence := describe_failure(fault) if fault.error else describe_unmet_fault(fault):
                self.cluster.activity.warnings.add(Notice(sentence, is_unmet=True))
        return [record.did for record in records if record.did is not None]

    def read_back(self, workload: str | None = None) -> None:
        """Read the workload's data through every node, as the last phase of a run does: its keys, or its queues."""
        name = whole_path(workload or self.scenario.workload, self._scenario_folder)
        self._run.read_back(LoadSpec(name, op_timeout_s=_READ_S))

    def broken(self, *checkers: str, workload: str | None = None) -> str | None:
        """Return the message of the first of these checks of a run (default: all) that is *invalid*, or None.

        If no fault or rule is in force, ``recovery`` makes the final check. If you name it, your rules are lifted
        meanwhile. If it finds nothing, it is repeated when ``play`` has returned and all is healed, and can still show
        the bug. Raises InputError for an unknown name.
        """
        self.inner.folder.history.touch()  # there may have been no operation
        _require_known(checkers, choose_checkers(self._record_workload(workload), trusted=True))
        has_recovery = RECOVERY in checkers or not checkers

        run = self._run
        run.end_work()
        run.note_final_check(None)
        lifted = self.inner.lift_user_rules("for the recovery") if RECOVERY in checkers else []
        if has_recovery and not self._is_hindered():
            run.check_voters()
        run.compare_stores()
        if lifted:
            self.inner.restore_user_rules()

        check = partial(self._find_broken, checkers, workload)
        finding = check()
        self._last_check = check if has_recovery and finding is None else None
        return finding

    def settle(self) -> str | None:
        """End as every run does, after ``play`` has shown no bug. Return what its last ``broken`` finds then.

        Raises CouldNotSetUp if a user's scenario has left a cluster that may not work, because "not shown" would hide
        that. raftmon's own scenarios each ask about one bug, and their runs keep that verdict.
        """
        settle_test(self.cluster)
        if self._last_check is not None and (finding := self._last_check()):
            return finding

        check = self._run.facts.final_check
        has_failed = check is not None and bool(check.write_error or check.list_failed())
        if self._last_check is not None or (has_failed and self._scenario_folder is not None):
            recording = self._run.open_recording()
            recording.facts.test_actions = self.cluster.activity.test_actions
            for result in run_checks(recording, (), only=[RECOVERY]).results:
                raise CouldNotSetUp(result.sentence)
        return None

    def _is_hindered(self) -> bool:
        counters = read_counters(self.monitor)
        has_rules = any(is_user_rule(counters, rule["name"]) for rule in self.monitor.rules())
        return has_rules or is_fault_in_force(self.cluster)

    def _find_broken(self, checkers: Sequence[str], workload: str | None) -> str | None:
        folder = self.inner.folder
        of_history = choose_checkers(self._record_workload(workload), trusted=True)
        caught_up(folder.path)
        recording = self._run.open_recording()
        complete_facts(folder, recording.facts)

        results = run_checks(recording, of_history, only=checkers and (ASSUMPTIONS_NAME, *checkers)).results
        if combine(results) is not Valid.NO:  # a broken assumption voids the findings
            return None
        return next(result.sentence for result in results if result.valid is Valid.NO)

    def leader(self, timeout_s: float = 30.0) -> str:
        """Wait for a leader, and return its name."""
        return self.cluster.leader(timeout_s)

    def until(self, ask: Callable[[], Any], what: str, timeout_s: float = 30.0) -> Any:
        """Return the first true result of ``ask``. After the timeout, raises CouldNotSetUp, which names ``what``.

        An exception from ``ask``, such as a client error, counts as *not yet*. Programming mistakes such as a NameError
        are raised.
        """
        last_error: Exception | None = None

        def try_once() -> Any:
            nonlocal last_error
            answer, last_error = attempt(ask, _NOT_RETRIED)
            return answer

        try:
            return eventually(try_once, what, timeout_s)
        except NotInTime as error:
            why = f" ({with_place(last_error)})" if last_error is not None else ""
            raise CouldNotSetUp(f"{error}{why}") from error

    def write(self, node: str, key: str, value: Any, timeout_s: float = 30.0) -> None:
        """Write through a node until an attempt is acknowledged. Raises CouldNotSetUp after ``timeout_s``."""
        client = self.client(node)

        def try_write() -> bool:
            client.write(key, value)
            return True

        self.until(try_write, f"a write through {node}", timeout_s)

    def read(self, node: str, key: str, timeout_s: float = 30.0) -> Any:
        """Return the key's value, read through a node. Raises CouldNotSetUp if no attempt succeeds within the time."""
        client = self.client(node)

        # The list is true even if the value is None or 0.
        (value,) = self.until(lambda: [client.read(key)], f"a read through {node}", timeout_s)
        return value

    def nobody_answers(self, seconds: float = 60.0, key: str = "x") -> str | None:
        """Return None as soon as a node answers a read. If none does within ``seconds``, return their last errors.

        Use it for bugs that make a cluster unavailable, after all faults have ended. The history records the reads.
        """
        clients = {node: self.client(node, 2.0) for node in self.nodes}
        last_errors = dict.fromkeys(self.nodes, "nothing")

        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            for node, client in clients.items():
                try:
                    client.read(key)
                except (Definite, Indefinite) as error:
                    last_errors[node] = str(error)
                else:
                    return None
            time.sleep(0.2)

        reasons = "; ".join(f"{node} says: {message}" for node, message in last_errors.items())
        return f"no node answered a read for {seconds:g} s; {reasons}"

    def wait(self, seconds: float) -> None:
        """Sleep. Use it only if the bug depends on a duration, and ``until`` otherwise."""
        time.sleep(seconds)

    @contextlib.contextmanager
    def paused(self, *nodes: str) -> Iterator[None]:
        """Stop nodes (SIGSTOP) for the length of a ``with`` block."""
        with self.cluster.pause(*nodes):
            yield

    def address(self, node: str) -> str:
        """Return the IP address at which clients reach a node."""
        self.cluster.activity.note_program()
        return self.inner.topology.host(node).address

    def peer_address(self, node: str) -> str:
        """Return the IP address at which the other nodes reach a node, through the monitor."""
        return self.inner.topology.host(node).presented

    def native(self, node: str, timeout_s: float = 5.0) -> Any:
        """Return a new official client of a node, which records no history. Raises CouldNotSetUp if there is none.

        - etcd: etcdctl with parsed output, as in ``ctl("member", "list")["members"]`` or ``ctl("txn", input="…")``
        - nats: nats-py's client without ``await``
        - Kafka: confluent-kafka's clients, from ``.admin()``, ``.producer()`` and ``.consumer(group)``
        - ZooKeeper, Galera, Redis, RabbitMQ: a connected client of kazoo, PyMySQL, redis-py and py-amqp
        - hashicorp-raft, pysyncobj: a client of raftmon's own server, as in ``.ask({"op": "status"})``
        - your own system: what the adapter's method ``native`` returns
        """
        adapter = self.inner.adapter
        if not isinstance(adapter, Native):
            raise CouldNotSetUp(
                f"the adapter {adapter.name} has no native client: use stage.client, or connect to stage.address"
            )

        self.cluster.activity.note_program()
        client = adapter.native(self.inner.topology.host(node), timeout_s)
        close = getattr(client, "close", None)
        if callable(close):
            # Close it with the stage. ``attempt`` ignores errors, because the node may be dead by then.
            self._cleanup.callback(attempt, close, mistakes=())
        return client

    def start(self, node: str, *, server: str | None = None, flags: Sequence[str] = (), empty: bool = False) -> None:
        """Start a node, or restart it (SIGTERM). Returns as soon as its process runs.

        ``server`` is another version (``etcd@3.6.4``) or a path, which the node keeps from then on; ``flags`` are added
        to the command line of this start. If ``empty``, the node loses its data and joins the others.
        """
        self._last_output_by_node.pop(node, None)
        members = sorted({node, *self._known_members()}) if empty else ()
        self.inner.start_as(node, server, flags, members)

    def why_down(self, node: str, timeout_s: float = 40.0) -> str | None:
        """Return None as soon as a node serves clients. Otherwise return its last output, or a timeout message."""
        deadline = time.monotonic() + timeout_s
        while True:
            if (last_output := self.ended(node)) is not None:
                return last_output
            with contextlib.suppress(Exception):  # it cannot answer yet
                if self.inner.serves(node, 1.0):
                    return None
            if time.monotonic() > deadline:
                return f"{node} does not serve after {timeout_s:g} s"
            time.sleep(_LOOK_AGAIN_S)

    def ended(self, node: str) -> str | None:
        """Return the last output of a node that ended by itself and is down, else None."""
        for name, death in self.inner.take_deaths():
            self._last_output_by_node.setdefault(name, death)
        return None if node in self.inner.alive() else self._last_output_by_node.get(node)

    def hand_over(self, node: str, timeout_s: float = 30.0) -> None:
        """Make a node the leader, by a transfer or by preventing the election of others. Raises CouldNotSetUp."""
        try:
            self.inner.hand_over(node, timeout_s)
        except (NotInTime, InputError) as error:  # InputError: no rule can act on this system's votes
            raise CouldNotSetUp(f"{node} cannot be made the leader: {error}") from error

    def leads(self, node: str) -> bool:
        """Whether a node itself says that it is the leader, which a leader that is cut off may do for a while."""
        status = self.inner.statuses(1.0).get(node)
        return status is not None and status.leads

    def fault(self, text: str) -> contextlib.AbstractContextManager[Effect]:
        """Return a fault for the length of a ``with`` block, such as ``power-cut(node=all)``."""
        return self.cluster.fault(with_whole_paths(text, self._scenario_folder))

    def members(self) -> dict[str, str]:
        """Return ``voter`` or ``learner`` for each member of the cluster, by its node, as the leader knows them."""
        return self._member_changes("list").roles()

    def add(self, node: str, *, learner: bool = False, start: bool = True) -> None:
        """Add a node to the cluster, and start it with an empty disk.

        The node was removed before, or is one of the scenario's ``spares`` (n4 in a cluster of three). A ``learner``
        has no vote until it is promoted. If ``start`` is false, the node becomes a member but does not run.
        """
        members = self._member_changes("add", learners=learner)
        self._last_output_by_node.pop(node, None)
        with _translate_refusal():
            members.add(node, learner=learner, start=start)

    def promote(self, node: str, timeout_s: float = 40.0) -> None:
        """Give a learner a vote, as soon as the system allows it."""
        with _translate_refusal():
            self._member_changes("promote", learners=True).promote(node, timeout_s)

    def remove(self, node: str) -> None:
        """Remove a node from the cluster, and kill it."""
        with _translate_refusal():
            self._member_changes("remove").remove(node)

    def _member_changes(self, what: str, *, learners: bool = False) -> MemberChanges:
        """Return the helper that changes members. Raises CouldNotSetUp if the adapter cannot do ``what``."""
        subject = "learners" if learners else "members"
        required = (Members, Learners) if learners else (Members,)
        for capability in required:
            if self.inner.capability(capability) is None:
                name = self.inner.adapter.name
                raise CouldNotSetUp(f"the adapter {name} cannot {what} {subject} (capability {capability.__name__})")
        return MemberChanges(self.inner)

    def _known_members(self) -> Sequence[str]:
        """Return the members that are nodes of this cluster; all its nodes if the system does not report them."""
        if self.inner.capability(Members) is not None:
            with contextlib.suppress(Unavailable, RaftmonError):
                known = {host.name for host in self.inner.topology.hosts()}
                return [name for name in self.members() if name in known]
        return self.cluster.nodes


def _require_known(names: Sequence[str], of_history: Sequence[Checker]) -> None:
    """Raise InputError unless each name is that of a check. A misspelt one could never be broken."""
    of_runs = [check.name for check in list_checks(of_history) if check.kind is not Kind.RUN]
    for name in names:
        if name not in of_runs and name not in checker_kinds():
            raise InputError(f"stage.broken: unknown check {name!r} (available: {', '.join(of_runs)})")


@contextlib.contextmanager
def _translate_refusal() -> Iterator[None]:
    """Turn a refusal of the system into CouldNotSetUp."""
    try:
        yield
    except Unavailable as error:
        raise CouldNotSetUp(str(error)) from error
