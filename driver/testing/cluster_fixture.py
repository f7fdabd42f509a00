"""The fixture ``cluster``: controls and inspects a running cluster in a test."""

from __future__ import annotations

import contextlib
import functools
import itertools
import shlex
import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from signal import SIGKILL, SIGTERM
from typing import Any

from raftmon.adapters.base import Client, open_client
from raftmon.adapters.capabilities import Backups
from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import find_stop_grace_s
from raftmon.driver.analysis.anomalies.known_bugs import KnownBug
from raftmon.driver.analysis.applications.verdict import check_holders
from raftmon.driver.analysis.logs.grid import LogGrid
from raftmon.driver.checkers.base import Result
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.run.applications.commands import parse_command, path_with_tools
from raftmon.driver.run.applications.instance import Application, InstanceSpec
from raftmon.driver.run.applications.users import find_user
from raftmon.driver.run.cluster.group_choice import choose_group
from raftmon.driver.run.cluster.health import nodes_answering
from raftmon.driver.run.faults.base import (
    ActedReceipt,
    Effect,
    Receipt,
    Unavailable,
    has_instant_receipt,
    of_rules,
    receipt_of,
)
from raftmon.driver.run.faults.disks import PowerCut
from raftmon.driver.run.faults.grudges import between
from raftmon.driver.run.faults.injector import Injection
from raftmon.driver.run.faults.registry import fault_kind, make_fault
from raftmon.driver.run.faults.schedule import fault_and_options
from raftmon.driver.run.faults.steps import CutStep
from raftmon.driver.run.run import Run
from raftmon.driver.storage.fault_record import FaultOwner, FaultRecord
from raftmon.driver.storage.private_data import note_program
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import KnownBugRow, Liberties
from raftmon.driver.testing.blocks import ActiveFault, block
from raftmon.driver.testing.callers import Place, find_caller
from raftmon.driver.testing.client_host import find_client_host, keep_on_host, on_host, on_router, stays_on_router
from raftmon.driver.testing.grpc_tunnel import tunnel_grpc
from raftmon.driver.testing.hosts import Names, flatten, resolve_host, resolve_hosts
from raftmon.driver.testing.members_fixture import TestMembers
from raftmon.driver.testing.observed_cluster import FrozenMode, ObservedCluster
from raftmon.driver.testing.outcomes import LeaderHidden, note
from raftmon.driver.testing.plain_writes import PlainWrites
from raftmon.driver.testing.recorded_client import FIRST_PROCESS, RecordedClient
from raftmon.driver.testing.recorded_messages import Message, read_live_logs, select_by_filter
from raftmon.driver.testing.run_warnings import Notice, RunWarnings
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.shipped_files import locate
from raftmon.setup.topology import Link
from raftmon.setup.util.mechanisms import Peers, check_peers
from raftmon.setup.util.waiting import NotInTime, eventually

FROZEN_TIMEOUT_S = 600.0  # a client's own clock keeps running while the nodes' clocks stand


@dataclass(slots=True)
class Activity:
    """What tests did with a cluster, as far as the verdict depends on it.

    ``workload`` names the checkers of the history, and ``liberties`` go into the run's facts. From ``program_since_ns``
    on, a program or library of the test could reach the nodes. ``has_outside_backup`` is whether the nodes got data
    that the test has not written. ``ending_bug`` has cut the last test short. The checks ``required_checks`` count
    even with ``judge=False``.
    """

    workload: str = ""
    liberties: Liberties = field(default_factory=Liberties)
    plain_writes: PlainWrites = field(default_factory=PlainWrites)
    program_since_ns: int | None = None
    has_outside_backup: bool = False
    known_bugs: dict[str, KnownBugRow] = field(default_factory=dict)  # that the server has shown, by name
    warnings: RunWarnings = field(default_factory=RunWarnings)
    ending_bug: KnownBug | None = None
    required_checks: set[str] = field(default_factory=set)

    def note_program(self) -> None:
        """Note that from now on, requests may come from a client whose calls raftmon does not see."""
        self.program_since_ns = self.program_since_ns or time.monotonic_ns()


@stays_on_router(but=("client", "connect", "recorded"))
class TestCluster:
    """The fixture ``cluster``: a running cluster. If a test sets ``spent``, a shared cluster is replaced after it.

    Wherever a method takes a node, it also takes a role: ``leader``, ``follower``, ``followers``, or a random choice
    (``one``, ``minority``, ``majority``, ``all-but-one``), or ``all``. Any other name raises InputError.
    ``kill``, ``stop``, ``pause``, ``cut`` and ``isolate`` act at once. In a ``with``, they are undone at its end,
    unless another fault still keeps the node dead or paused. ``start`` and ``resume`` end all such faults of a node.
    """

    __test__ = False  # so that pytest does not collect it as a test class

    def __init__(self, run: Run, client_timeout_s: float = 5.0) -> None:
        self.run = run
        self.inner = cluster = run.cluster
        self._injector = run.injector
        run.healers.append(self.heal)
        self.activity = Activity(has_outside_backup=bool(cluster.restore_count))
        cluster.begin_clock(time.monotonic_ns())
        cluster.own_client_hosts.clear()
        self.spent = False
        self.thorough = False  # whether the test's marker has ``thorough=True``
        self.is_judged = True  # False if the marker has ``judge=False``
        self.worked = False  # whether clients have run a workload
        self._timeout_s = client_timeout_s
        self.members = TestMembers(self)
        self._random: Random | None = None
        self._clients: dict[tuple[str | None, str], Client] = {}  # by client host and node
        self._former_clients: list[Client] = []  # the test may still hold these
        self._down_as: dict[str, list[str]] = {}  # the nodes that were killed or stopped by their role
        self._paused_as: dict[str, list[str]] = {}
        self._cut_numbers = itertools.count(1)
        self._cuts: dict[str, tuple[Injection, Place | None]] = {}
        self._faults_in_force: list[Injection] = []
        self._events: EventWriter | None = None
        self._processes = itertools.count(FIRST_PROCESS)
        self._backups_ns: dict[Path, int] = {}  # when each was taken
        self._recorded: list[RecordedClient] = []

    @property
    def _frozen(self) -> FrozenMode | None:
        return self.inner.frozen if isinstance(self.inner, ObservedCluster) else None

    def _record_arrivals(self) -> None:
        if self._frozen is not None:
            self._frozen.record_arrivals()

    def _require_time(self, call: str, instead: str) -> None:
        if self._frozen is not None:
            raise InputError(f"{call} needs running time, and this test is frozen: {instead}")

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes' names."""
        return self.inner.topology.node_names()

    @property
    def folder(self) -> str:
        """The run's folder."""
        return str(self.inner.folder.path)

    @property
    def client_hosts(self) -> tuple[str, ...]:
        """The client hosts' names."""
        return tuple(host.name for host in self.inner.topology.clients)

    @property
    def endpoints(self) -> list[str]:
        """The nodes' addresses for clients, as ``ADDRESS:PORT``, in the order of ``nodes``."""
        self.activity.note_program()
        note_program(self.inner.folder)
        return self.inner.endpoints

    @property
    def has_initial_rules(self) -> bool:
        """Whether the cluster was started with rules, from the command line or the marker."""
        return bool(self.inner.spec.rules or self.inner.spec.scripts)

    def seed_choices(self, seed: object) -> None:
        """Draw the following random choices from this seed. The plugin does that before each test."""
        self._random = Random(str(seed))

    def make_random(self) -> Random:
        """Return a generator for one random choice. Without ``seed_choices``, as in a scenario, all are the same."""
        return Random(0 if self._random is None else self._random.getrandbits(64))

    @block("cluster.on", routed=False)
    def on(self, host: str) -> Iterator[None]:
        """Open this thread's connections on a client host during a ``with`` block, where rules and faults reach them.

        That holds for any library, and for threads and processes that are started in the block. A connection, a gRPC
        channel and a client from ``client``, ``connect`` or ``recorded`` stay where they were created. On a node,
        the thread reaches what that node serves on 127.0.0.1.

        gRPC connects through a proxy in the test's process, so TCP options such as ``TCP_USER_TIMEOUT`` have no effect.
        """
        host = resolve_host(self, "cluster.on", host, clients=True)
        self.activity.note_program()
        note_program(self.inner.folder)
        with on_router():
            tunnel_grpc()
        with on_host(host):
            yield

    def spawn(
        self,
        host: str,
        argv: str | Sequence[str | Path],
        *,
        env: Mapping[str, str] | None = None,
        check: bool = True,
        user: str | int | None = None,
    ) -> Application:
        """Start your program on a client host, with additional variables ``env``. It is stopped when the test ends.

        The server's own tools, such as ``etcdctl``, are on its PATH. A program that fails makes the test fail, unless
        ``check`` is false. If it refuses to run as root, give a ``user``, such as ``nobody``. Raises InputError if
        the host, the program or the user does not exist.
        """
        host = resolve_host(self, "cluster.spawn", host, nodes=False, clients=True)
        env = {"PATH": path_with_tools(self.inner.spec.system_options.get("server")), **(env or {})}
        words = parse_command(argv, "cluster.spawn", env["PATH"])
        self.activity.note_program()
        application = self.inner.spawn(InstanceSpec(host, words, env, check, user=find_user(user, "cluster.spawn")))
        self.spent = True  # the verdict on the program belongs to this test
        return application

    def holder(self, lock: str | None = None, *, other_than: str = "", timeout_s: float = 60.0) -> str:
        """Wait until a host, except ``other_than``, reports that it holds this lock or any lock. Return the host."""
        if other_than != "":
            other_than = resolve_host(self, "cluster.holder", other_than, nodes=False, clients=True)

        def find() -> str | None:
            host = self.inner.applications.find_holder(lock)
            return None if host == other_than else host

        return eventually(find, f"{'another' if other_than else 'a'} holder of {lock or 'a lock'}", timeout_s)

    def check_holders(self) -> Result:
        """Check that no two programs have held the same lock at once, so far.

        A conflict fails the test at its end in any case. A test that expects one needs ``judge=False``.
        """
        return check_holders(Recording(self.inner.folder).applications)

    def _find_applications(self, host: str) -> list[Application]:
        applications = self.inner.applications.on_host(host)
        if not applications:
            raise InputError(f"no program was started on {host}: call cluster.spawn first")
        return applications

    def client(self, node: str) -> Client:
        """Return a client of that node for the test's own thread. Each call returns the same client.

        The history lacks its reads. It gets the writes of those keys that a recorded client uses, too.
        """
        node = resolve_host(self, "cluster.client", node)
        key = (find_client_host(), node)
        if key not in self._clients:
            self._clients[key] = self.connect(node)
        return self._clients[key]

    def recorded(self, node: str, timeout_s: float | None = None) -> RecordedClient:
        """Return a new client of that node. All its operations are recorded in the history, and checked."""
        node = resolve_host(self, "cluster.recorded", node)
        if self._events is None:
            self._events = EventWriter(self.inner.folder.history, FIRST_PROCESS)
        inner = self._connect(node, timeout_s)
        self._recorded.append(RecordedClient(inner, node, self._events, self._processes))
        return self._recorded[-1]

    def connect(self, node: str, timeout_s: float | None = None) -> Client:
        """Return a new client of that node, which the caller closes. It is as plain as that of ``client``."""
        node = resolve_host(self, "cluster.connect", node)
        client = self._connect(node, timeout_s)
        if not self.activity.plain_writes.watch(client, node):
            self.activity.note_program()
        return client

    def _connect(self, node: str, timeout_s: float | None) -> Client:
        timeout_s = self._timeout_s if timeout_s is None else timeout_s
        if self._frozen is not None:
            timeout_s = FROZEN_TIMEOUT_S
        topology = self.inner.topology
        client = open_client(self.inner.adapter, topology.host(node), timeout_s, topology)
        if (host := find_client_host()) is not None:
            keep_on_host(client, host)
        self.inner.own_client_hosts.add(host)
        if self._frozen is not None:
            self._frozen.adopt_client(client, node)
        return client

    def _retire_clients(self) -> None:
        """Let ``client`` connect anew. Those that the test still holds stay open."""
        self._former_clients += self._clients.values()
        self._clients.clear()

    def leader(self, timeout_s: float = 30.0, *, group: str | int | None = None) -> str:
        """Return the leader of a Raft group, by default of the busiest. If there is none, wait for it.

        If neither the adapter nor the messages can name a leader, the test is not applicable.
        """
        self._require_visible_leader()
        return eventually(lambda: self.find_leader(group=group), "a leader", timeout_s)

    def _require_visible_leader(self) -> None:
        # If messages are read and none is a leader's, the servers may have failed to elect one.
        if self.inner.hides_leader() and not self.has_read_message():
            raise LeaderHidden("neither the adapter nor a codec reports a leader")

    def find_leader(self, *, group: str | int | None = None) -> str | None:
        """Return the leader without waiting. None if there is none, or if the system does not tell."""
        with choose_group(group):
            return self.inner.leader()

    def find_busiest_group(self) -> str:
        """Return the default group of ``leader``. Empty if there is only one group, or if the adapter chooses it."""
        return self.inner.find_busiest_group()

    def has_read_message(self) -> bool:
        """Whether any message between the nodes has been decoded."""
        return self.inner.has_read_message()

    def term(self, *, timeout_s: float = 30.0) -> int:
        """Return the leader's term, or 0 if the system has no terms. If there is no leader, wait for it."""
        self._require_visible_leader()
        return eventually(self.inner.find_leader, "a leader", timeout_s).term

    def messages(self, where: str | None = None, *, kind: str | Sequence[str] = ()) -> list[Message]:
        """Return the messages so far, oldest first, as ``raftmon messages --where WHERE --kind KIND`` selects them.

        Raises InputError for an invalid filter, and NotSetUp if no message at all was decoded.
        """
        if not isinstance(where, str | None):
            raise InputError(f"cluster.messages: {where!r} is not a filter: give a text, such as 'n1->n2 MsgVote'")
        self._record_arrivals()
        try:
            return select_by_filter(self.inner.folder.path, where, [kind] if isinstance(kind, str) else kind)
        except InputError as error:
            raise InputError(f"cluster.messages: {error}") from None

    def logs_at(self, seconds: float | None = None, group: str | None = None) -> LogGrid:
        """Return what the messages prove about each node's Raft log: now, or at a time such as a message's ``at_s``."""
        self._record_arrivals()
        return read_live_logs(self.inner.folder.path, seconds, group)

    def query(self, sql: str, *values: object) -> list[Any]:
        """Return the rows of a query on the messages so far (docs/reference/formats.md). ``values`` fill ``?``."""
        folder = self.inner.folder.path
        self._record_arrivals()
        caught_up(folder)
        with open_messages(folder) as recording:
            try:
                return recording.execute(sql, values).fetchall()
            except sqlite3.Error as error:
                raise InputError(
                    f"cluster.query: {error}: {locate('docs/reference/formats.md')} has the tables"
                ) from None

    def followers(self) -> list[str]:
        """Return the running nodes except the leader, in order."""
        leader = self.leader()
        return [node for node in self.inner.alive() if node != leader]

    def others(self, node: Names) -> list[str]:
        """Return all nodes except this one, in order."""
        hosts = resolve_hosts(self, "cluster.others", node, clients=True)
        return [other for other in self.nodes if other not in hosts]

    def log(self, node: str) -> str:
        """Return what a node's server, or the programs on a client host, have printed in all their starts.

        etcd prints only warnings and errors, unless the marker has ``log_level="info"``.
        """
        host = resolve_host(self, "cluster.log", node, clients=True)
        if host in self.client_hosts:
            return "".join(application.output() for application in self._find_applications(host))
        self._require_started("cluster.log", [host])

        victims = [*self._down_as.get(node, ()), *self._paused_as.get(node, ())] if isinstance(node, str) else []
        if victims and host not in victims:
            self._warn(
                f"cluster.log({node!r}) is the log of {host}, and not of {', '.join(victims)}, which the test "
                f"killed, stopped or paused as {node!r}: give the node's name"
            )
        return self.inner.node_processes[host].output()

    def move_leader(self, to: str, timeout_s: float = 30.0) -> str:
        """Make a node the leader, by a transfer or else by an election that only it can win. Return its name."""
        self._require_time("cluster.move_leader", "call raft.elect")
        node = resolve_host(self, "cluster.move_leader", to)
        if node not in self.inner.alive():
            raise InputError(f"cluster.move_leader: {node} is not running: start it first")
        self.inner.hand_over(node, timeout_s)
        return node

    def acts(self) -> list[str]:
        """Return a description of each effect of rules on nodes (``kill``, ``pause``) since the last call."""
        return self.inner.acts()

    def kill(self, *nodes: Names, signal: int | str = SIGKILL, peers: Peers | None = None) -> ActiveFault:
        """Kill nodes, or the programs on client hosts, with SIGKILL. The test's own clients of a node are closed.

        The other nodes see closed connections (``resets``). With ``peers="silence"``, the host seems to have failed.
        With SIGTERM as the ``signal``, this is ``stop``.
        """
        if peers is not None:
            check_peers("cluster.kill", peers)
        if peers == "silence":
            self._require_time("a silent kill", "leave peers out")
        if signal in (SIGTERM, "SIGTERM", "TERM"):
            return self.stop(*nodes)
        if signal not in (SIGKILL, "SIGKILL", "KILL"):
            raise InputError(f"cluster.kill: the signal is {signal!r}: give SIGKILL or SIGTERM, or call cluster.pause")
        return self._end("cluster.kill", "killed", nodes, functools.partial(self._kill_host, peers=peers))

    def stop(self, *nodes: Names, grace_s: float | None = None) -> ActiveFault:
        """End nodes in turn with SIGTERM, as an operator does, or the programs on client hosts.

        A node that still runs after ``grace_s`` is killed, by default after 30 s and two election timeouts. That fails
        the test if it had a quorum and at least 30 s.
        """
        self._require_time("cluster.stop", "call raft.kill")
        if grace_s is None:
            grace_s = find_stop_grace_s(self.inner.adapter)
        return self._end("cluster.stop", "stopped", nodes, functools.partial(self._stop_host, grace_s=grace_s))

    def _end(self, call: str, verb: str, names: Sequence[Names], end_host: Callable[[str], None]) -> ActiveFault:
        hosts = self._resolve_victims(call, names, self._down_as)
        self._require_started(call, hosts)
        running = self._select_running(call, hosts)
        for host in hosts:
            end_host(host)
            for key in [key for key in self._clients if key[1] == host]:
                self._clients.pop(key).close()

        def start_again() -> None:
            down = [host for host in running if not self._is_running(host)]
            for host in self._resolve_former_victims(call, [down], self._down_as):
                if host in self.client_hosts:
                    self.start(host)
                else:
                    self._injector.revive(host)

        return ActiveFault(Effect(f"{verb} {', '.join(hosts)}", tuple(hosts)), start_again)

    def _resolve_victims(self, call: str, names: Sequence[Names], by_role: dict[str, list[str]]) -> list[str]:
        """Return the hosts of a fault. Note those that a role has selected, because they are about to lose it."""
        if not names:
            self._report_unmet(f"{call} had no effect, because it was given no node")
        resolved = [(name, resolve_hosts(self, call, name, clients=True)) for name in flatten(names)]
        for name, hosts in resolved:
            if isinstance(name, str) and name not in hosts:
                by_role.setdefault(name, []).extend(hosts)
        return list(dict.fromkeys(host for _, hosts in resolved for host in hosts))

    def _resolve_former_victims(self, call: str, names: Sequence[Names], by_role: dict[str, list[str]]) -> list[str]:
        """Return the hosts whose fault ends, and forget their former roles."""
        hosts = resolve_hosts(self, call, names, clients=True, roles={**by_role, "all": list(self.nodes)})
        for role in list(by_role):
            by_role[role] = [host for host in by_role[role] if host not in hosts]
            if not by_role[role]:
                del by_role[role]
        return hosts

    def _require_started(self, call: str, hosts: Iterable[str]) -> None:
        for host in hosts:
            if host not in self.client_hosts and host not in self.inner.node_processes:
                step = "cluster.start" if host in self.inner.unstarted_members else "cluster.members.add"
                raise InputError(f"{call}: {host} is a spare host without a node: call {step} first")

    def _is_running(self, host: str) -> bool:
        return host in self.inner.alive() or any(program.alive for program in self.inner.applications.on_host(host))

    def _select_running(self, call: str, hosts: Sequence[str]) -> list[str]:
        """Return those of a fault's hosts on which a node or a program runs. Report it if there are none."""
        running = [host for host in hosts if self._is_running(host)]
        if hosts and not running:
            self._report_unmet(f"{call} had no effect, because nothing was running on {', '.join(hosts)}")
        return running

    def _report_unmet(self, sentence: str) -> None:
        self.activity.warnings.add(Notice(sentence, find_caller(), is_unmet=True))

    def _warn(self, sentence: str) -> None:
        self.activity.warnings.add(Notice(sentence, find_caller()))

    def _kill_host(self, host: str, peers: Peers | None) -> None:
        if host in self.client_hosts:
            self._kill_applications(host)
        else:
            self._injector.inject("kill", host, host=None if peers is None else peers == "silence")

    def _stop_host(self, host: str, grace_s: float) -> None:
        if host in self.client_hosts:
            for application in self._find_applications(host):
                application.stop()
            return

        was_running = self._is_running(host)
        self._injector.inject("stop", host, grace_s=grace_s)
        if was_running and self.inner.node_processes[host].exit_codes[-1] == -SIGKILL:
            warning = f"{host} did not end within {grace_s:g} s of SIGTERM, so it was killed"
            self._warn(warning)
            note(f"warning: {warning}")

    def _kill_applications(self, host: str) -> None:
        ended = [application for application in self._find_applications(host) if not application.alive]
        with contextlib.suppress(Unavailable):  # all have ended
            self._injector.inject("kill-client", host)
        for application in ended:
            application.kill()  # its descendants may still run

    def start(self, *nodes: Names, flags: str | Sequence[str] = ()) -> None:
        """Start dead nodes with their existing data, or restart the programs that have exited on client hosts.

        A role means the nodes that were killed or stopped in that role. ``flags`` are added for this start only.
        After ``members.add(node, start=False)``, the node gets an empty disk, even if it was a member before.
        """
        hosts = self._resolve_former_victims("cluster.start", nodes, self._down_as)
        self._require_started("cluster.start", set(hosts).difference(self.inner.unstarted_members))
        for host in hosts:
            if flags:
                self._start_with(host, shlex.split(flags) if isinstance(flags, str) else flags)
            elif host in self.client_hosts:
                for application in self._find_applications(host):
                    application.start()
            else:
                self.inner.start(host)

    def _start_with(self, node: str, flags: Sequence[str]) -> None:
        if node in self.client_hosts or self._is_running(node):
            raise InputError(f"cluster.start: flags are only for a node that is down, which {node} is not")
        self.spent = True
        if any(flag.lstrip("-").removesuffix("=true") in hooks(self.inner.adapter).forcing_flags for flag in flags):
            liberties = self.activity.liberties
            liberties.forced_ns = liberties.forced_ns or time.monotonic_ns()
        self.inner.start_once_with(node, flags)

    def restart(self, *nodes: Names, graceful: bool = False, peers: Peers | None = None) -> None:
        """Kill all these nodes as ``kill`` does, or ``stop`` them if ``graceful``. Then start them."""
        if peers is not None:
            check_peers("cluster.restart", peers)
        hosts = self._resolve_victims("cluster.restart", nodes, {})
        end = self.stop if graceful else functools.partial(self.kill, peers=peers)
        end(host for host in hosts if host in self.client_hosts or self._is_running(host))
        self.start(hosts)

    def backup(self, node: str = "leader", timeout_s: float = 60.0) -> Path:
        """Save a backup of a running node's data in the run's folder, and return its path."""
        adapter = self._require_backups("cluster.backup")
        host = self.inner.topology.host(resolve_host(self, "cluster.backup", node))
        path = self.inner.folder.node(host.name) / f"backup-{len(self._backups_ns) + 1}.db"
        self._backups_ns[path] = time.monotonic_ns()
        with path.open("wb") as file:
            adapter.save_backup(host, file, timeout_s)
        return path

    def restore(self, backup: str | Path, flags: str | Sequence[str] = ()) -> None:
        """End all nodes, start them as a new cluster from a backup, and wait until they serve.

        ``flags`` are those of the tool that restores, such as ``--bump-revision=1000 --mark-compacted`` for etcd.
        If the restore undoes recorded writes, the checks of the history do not count.
        """
        self._require_time("cluster.restore", "leave frozen=True out")
        self._require_backups("cluster.restore")
        path = Path(backup).expanduser().absolute()
        self.spent = True
        while self._clients:
            self._clients.popitem()[1].close()
        self.inner.restore(path, shlex.split(flags) if isinstance(flags, str) else flags)
        self._down_as.clear()
        self.activity.liberties.undone_periods_ns.append((self._backups_ns.get(path, 0), time.monotonic_ns()))
        self.activity.has_outside_backup |= path not in self._backups_ns
        self.inner.wait_ready(nodes=self.inner.topology.nodes)
        self.inner.inspect_restored()

    def _require_backups(self, call: str) -> Backups:
        if not isinstance(self.inner.adapter, Backups):
            raise InputError(f"{call}: the adapter of {self.inner.adapter.name} lacks the capability Backups")
        return self.inner.adapter

    def pause(self, *nodes: Names) -> ActiveFault:
        """Stop nodes, or the programs on client hosts, with SIGSTOP until ``resume``."""
        self._require_time("cluster.pause", "deliver nothing to the node, and do not let it tick")
        hosts = self._resolve_victims("cluster.pause", nodes, self._paused_as)
        newly_paused = [host for host in hosts if not self.inner.holds.is_paused_by_step(host)]
        for host in hosts:
            self._injector.begin("pause", host)
        if hosts and not any(self._is_running(host) or self.inner.stopped(host) for host in hosts):
            self._report_unmet(f"cluster.pause had no effect, because nothing was running on {', '.join(hosts)}")

        def release() -> None:
            for host in self._resolve_former_victims("cluster.pause", [newly_paused], self._paused_as):
                self._injector.heal("pause", host)

        return ActiveFault(Effect(f"paused {', '.join(hosts)}", tuple(hosts)), release)

    def resume(self, *nodes: Names) -> None:
        """Continue nodes or client hosts with SIGCONT. A role means the nodes that were paused in that role."""
        for host in self._resolve_former_victims("cluster.resume", nodes, self._paused_as):
            if self._injector.heal("pause", host) is None or host in self.inner.holds.paused:
                self.inner.resume(host)  # a fault or a rule has paused it

    def cut(self, left: Names, right: Names, how: str = "drop") -> ActiveFault:
        """Cut every link between two sides until ``heal``. Here, ``follower`` means all followers."""
        sides = []
        for side in (left, right):
            plural = ["followers" if name == "follower" else name for name in flatten(side)]
            sides.append(resolve_hosts(self, "cluster.cut", plural, clients=True))
        return self._cut("cluster.cut", between(*sides), how, [*sides[0], *sides[1]])

    def isolate(self, node: Names, how: str = "drop") -> ActiveFault:
        """Cut a node, a client host, or a group of them, from all other nodes until ``heal``.

        A group with both nodes and client hosts is a site, and is also cut from all other client hosts.
        """
        hosts = resolve_hosts(self, "cluster.isolate", node, clients=True)
        nodes = {*self.nodes, *self.inner.node_processes}  # with the spares that have joined
        is_site = not nodes.isdisjoint(hosts) and any(host in self.client_hosts for host in hosts)
        others = {*nodes, *self.client_hosts} if is_site else nodes
        return self._cut("cluster.isolate", between(hosts, others - set(hosts)), how, hosts)

    def _cut(self, call: str, links: Iterable[Link], how: str, hosts: Sequence[str]) -> ActiveFault:
        self._require_time(call, "drop single messages, with raft.drop or raft.only")
        links = frozenset(link for link in links if link.source != link.target)
        if not links:
            raise InputError(f"{call} would cut no link, because it leaves no host on one of the sides")

        name = f"cut-{next(self._cut_numbers)}"
        step = CutStep("cut", name, links=links, how=how, hosts=hosts)
        cut = self._injector.prepare(step, FaultRecord(name, owner=FaultOwner.TEST))
        effect = cut.start(Random(0))
        self._cuts[name] = cut, find_caller()
        return ActiveFault(effect, functools.partial(self._heal_cut, name))

    def heal(self) -> None:
        """Restore all links that ``cut`` and ``isolate`` cut."""
        for name in list(self._cuts):
            self._heal_cut(name)

    def _heal_cut(self, name: str) -> None:
        if name in self._cuts:
            cut, place = self._cuts.pop(name)
            receipt = receipt_of(cut.fault, self.inner)
            cut.heal(receipt)
            self._check_cut(cut, receipt, place)

    def _check_cut(self, cut: Injection, receipt: Receipt, place: Place | None) -> None:
        assert cut.effect is not None
        self.activity.warnings.check_fault(cut.effect.sentence, cut.effect, receipt, place, self.inner.topology)

    @block("cluster.fault")
    def fault(self, name: str, seed: int | None = None, **options: object) -> Iterator[Effect]:
        """Run any fault of the catalogue during a ``with`` block, which gets its effect.

        ``name`` may include options, as in ``--fault``: ``upgrade(node=n1,to=etcd@3.6.4)``. Its random choices come
        from the test's seed, and differ from call to call. With a ``seed``, they are always the same.
        """
        if not isinstance(name, str):
            raise InputError(f"cluster.fault: {name!r} is not a fault's name (`raftmon list faults` has them)")
        self._require_time("cluster.fault", "use raft.drop, raft.kill and raft.restart")
        place = find_caller()
        name, written = fault_and_options(name, functools.partial(fault_kind, nodes=self.nodes))
        texts = {**written, **{option: str(value) for option, value in options.items()}}
        fault = make_fault(name, texts, self.nodes)
        kind = fault_kind(name, self.nodes)
        if reason := kind.unavailable(name, fault, self.inner):
            raise RaftmonError(f"the fault {name} cannot be done here: {reason}")
        if kind.asks_for_leader(texts):
            self._require_visible_leader()

        record = FaultRecord(name, owner=FaultOwner.TEST, options=texts, hard=kind.hard)
        injection = self._injector.prepare(fault, record)
        self._faults_in_force.append(injection)
        try:
            yield injection.start(self.make_random() if seed is None else Random(seed))
        finally:
            self._faults_in_force.remove(injection)
            self._heal_fault(injection, place)

    def _heal_fault(self, injection: Injection, place: Place | None) -> None:
        """Heal a fault, and log its receipt. Only a receipt that the test has requested counts for the verdict."""
        fault, effect, receipt = injection.fault, injection.effect, injection.receipt
        if receipt is None and effect is not None and has_instant_receipt(fault):
            receipt = receipt_of(fault, self.inner)

        # Other inconclusive receipts only mean that a fault gives no evidence.
        if receipt and effect and (effect.links or receipt.met_nothing or receipt.verdict == "mismatch"):
            self.activity.warnings.check_fault(injection.record.name, effect, receipt, place, self.inner.topology)

        if effect and isinstance(fault, PowerCut):  # some adapters' clients notice a reset only by a failed request
            for key in [key for key in self._clients if key[1] in effect.nodes]:
                self._former_clients.append(self._clients.pop(key))

        injection.heal(receipt)

    @property
    def fault_count(self) -> int:
        """The number of ``fault`` blocks and cuts that are active."""
        return len(self._faults_in_force) + len(self._cuts)

    def receipt(self) -> Receipt:
        """Return the evidence that the fault of the innermost ``fault`` block has acted, and save it with the run."""
        if not self._faults_in_force:
            raise RaftmonError("no fault is in force: call cluster.receipt() inside `with cluster.fault(...)`")
        return self._faults_in_force[-1].take_receipt()

    def answering(self, timeout_s: float = 1.0) -> list[str]:
        """Return the nodes that serve requests now, in order."""
        return nodes_answering(self.inner, timeout_s)

    def wait_healthy(self, timeout_s: float = 60.0) -> None:
        """Wait until every node serves requests. A node that has ended by itself ends the wait, with its error."""

        def is_healthy() -> bool:
            for death in self.inner.lives.list_lasting_deaths():
                if death.program in self.nodes:
                    raise NotInTime(f"not every node serves requests, because {death.describe_with_log()}")
            return len(self.answering()) == len(self.nodes)

        eventually(is_healthy, "every node serving requests", timeout_s)

    def close(self) -> None:
        """Close the test's own clients, and check the effect of the cuts that are still in force."""
        with contextlib.suppress(RaftmonError):  # the monitor has died
            for name, (cut, place) in list(self._cuts.items()):
                self._check_cut(cut, ActedReceipt(*of_rules(self.inner, name)), place)
        for client in (*self._clients.values(), *self._former_clients, *self._recorded):
            client.close()
        if self._events is not None:
            self._events.close()
