"""``raftmon run --client PROGRAM``: the clients are programs of the user, and their traffic is the history.

Each instance runs on its own client host, and needs no adapter. Faults come as planned. Programs with a
``client_timeout_s`` have to end by themselves. Others are services, which are stopped after the run's duration.
"""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Callable
from dataclasses import fields
from functools import partial

from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.driver.analysis.results.results import RunFacts
from raftmon.driver.run.applications.commands import parse_command, path_with_tools
from raftmon.driver.run.applications.instance import InstanceSpec
from raftmon.driver.run.applications.users import find_user
from raftmon.driver.run.client_traffic import capture_clients, read_connection_waits, write_traffic_history
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.early_end import EarlyEnd
from raftmon.driver.run.cluster.health import await_recovery, note_processes
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.worker import HEAL_S, FaultWorkers
from raftmon.driver.run.interruption import OutOfTime, get_interruption
from raftmon.driver.run.plan import RunPlan
from raftmon.driver.storage.applications import EventKind
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.errors import InputError
from raftmon.setup.util.events import WorkloadBegan

_REACTION_S = 2.0
_STOP_AND_VERDICT_S = 8.0  # before a signal's deadline; a program may take 5 s to stop
_POLL_S = 0.1


class OwnProgram:
    """Runs the user's programs on the live cluster instead of clients. Raises InputError if that is impossible."""

    def __init__(self, config: RunConfig) -> None:
        self._path = path_with_tools(config.server)
        self._commands = [parse_command(command, "--client", self._path) for command in config.instance_commands]
        self._user = find_user(config.client_user, "--client-user")
        self._facts = RunFacts(requires_acts=True)

        declared = hooks(system(config.system, config.adapter_options()))
        if not declared.nodes_needed:
            raise InputError(f"--client needs a cluster, and {config.system} has no nodes")
        if declared.clients_use_tls:
            raise InputError("--client is checked by its traffic, which TLS would hide: give --system-option tls=peers")

    def __call__(self, cluster: Cluster, plan: RunPlan) -> Callable[[RunFolder, RunFacts], None]:
        """Run the programs and the faults while the clients' traffic is captured.

        Return the function that makes the history from the capture, to be called once the cluster is down.
        """
        facts = self._facts
        workers = FaultWorkers(cluster, plan.faults, plan.config.seed, self._say)
        timeout_s = plan.config.client_timeout_s
        has_timed_out = False
        with capture_clients(cluster.folder, cluster.topology):
            facts.began_ns = time.monotonic_ns()
            cluster.log.record(WorkloadBegan(begin_ns=facts.began_ns))
            try:
                self._spawn(cluster)
                workers.begin(facts.began_ns)
                has_timed_out = self._watch(cluster, timeout_s or plan.config.duration_s) and timeout_s is not None
            finally:
                self._heal(workers, awaits_reactions=timeout_s is None)  # such programs are services, which still run
                cluster.applications.stop(timed_out=has_timed_out)
                facts.ended_ns = time.monotonic_ns()
                cluster.revive()

        facts.faults = [record.to_json() for record in workers.records]
        if not (facts.interrupted or facts.out_of_space):
            await_recovery(cluster, facts, plan.config.op_timeout_s, self._say)
        facts.deaths += cluster.deaths()
        note_processes(cluster, facts)
        return partial(self._finish, plan, cluster.endpoints)

    def _spawn(self, cluster: Cluster) -> None:
        """Start each program on its own client host. A single one gets stdin, and its output has no prefix."""
        self._say(f"RAFTMON_ENDPOINTS={','.join(cluster.endpoints)}")
        is_alone = len(self._commands) == 1
        for host, argv in zip(cluster.topology.clients, self._commands, strict=False):
            self._say(f"starting {argv[0]} on {host.name}")
            echo = _print_line if is_alone else partial(self._say, prefix=f"{host.name}| ")
            env = {"PATH": self._path}
            cluster.spawn(InstanceSpec(host.name, argv, env, echo=echo, inherits_stdin=is_alone, user=self._user))

    def _watch(self, cluster: Cluster, limit_s: float) -> bool:
        """Wait until all instances have ended by themselves, or the work has. Return whether ``limit_s`` ended it."""
        early_end = EarlyEnd(cluster, self._facts, limit_s, self._say)
        deadline = time.monotonic() + limit_s
        running = list(cluster.applications)
        while running and time.monotonic() < deadline:
            time.sleep(_POLL_S)
            if early_end.is_due(has_signal=get_interruption().came):
                return False
            cluster.check_alive()
            for node in cluster.start_requested():
                self._say(f"{node} started on request")
            for death in cluster.deaths():
                self._say(death)
                self._facts.deaths.append(death)

            for instance in list(running):
                end = instance.end
                # A fault that has killed an instance will start it again.
                if end is not None and end.kind is not EventKind.KILLED:
                    self._say(f"{instance.name} {end.text}")
                    running.remove(instance)
        return bool(running)

    def _heal(self, workers: FaultWorkers, *, awaits_reactions: bool) -> None:
        try:
            with get_interruption().reserving(_STOP_AND_VERDICT_S):
                workers.end(HEAL_S)
                if awaits_reactions:
                    _await_reactions(workers)
        except OutOfTime:
            self._facts.interrupted = True

    def _finish(self, plan: RunPlan, endpoints: list[str], folder: RunFolder, facts: RunFacts) -> None:
        """Complete the run's facts, and create its history."""
        for fact in fields(facts):
            setattr(facts, fact.name, getattr(self._facts, fact.name))
        write_traffic_history(folder, plan.topology, self._say)
        facts.connection_waits = read_connection_waits(folder, plan.topology, endpoints)

    def _say(self, text: str, prefix: str = "") -> None:
        seconds = (time.monotonic_ns() - (self._facts.began_ns or 0)) / 1e9
        _print_line(f"{seconds:7.1f}s  {prefix}{text}")


def _await_reactions(workers: FaultWorkers) -> None:
    """Let services run for a while after the last heal. A deposed holder does its harm only when it is back."""
    healed_ns = max((record.stop_ns or 0 for record in workers.records), default=0)
    time.sleep(max(0.0, _REACTION_S - (time.monotonic_ns() - healed_ns) / 1e9))


def _print_line(text: str) -> None:
    with contextlib.suppress(OSError):  # the instance's log has the line even if the terminal is gone
        sys.stderr.write(f"{text}\n")
        sys.stderr.flush()
