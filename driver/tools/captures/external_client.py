"""``raftmon run --client PROGRAM``: the clients are programs of the user, and their traffic is the history.

Each instance runs on its own client host, and needs no adapter. Faults come as planned. Programs with a
``client_timeout_s`` have to end by themselves. Others are services, which are stopped after the run's duration.
"""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Sequence
from functools import partial

from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.driver.run.applications.commands import parse_command, path_with_tools
from raftmon.driver.run.applications.instance import InstanceSpec
from raftmon.driver.run.applications.users import find_user
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.interruption import OutOfTime, get_interruption
from raftmon.driver.run.plan import RunPlan
from raftmon.driver.run.progress import Progress
from raftmon.driver.run.run import Run
from raftmon.driver.run.runner import fit_faults, watch
from raftmon.driver.storage.applications import EventKind
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.tools.captures.client_traffic import capture_clients, read_connection_waits, write_traffic_history
from raftmon.setup.errors import InputError

_REACTION_S = 2.0
_STOP_AND_VERDICT_S = 8.0  # before a signal's deadline; a program may take 5 s to stop
_POLL_S = 0.1


class OwnProgram:
    """Runs the user's programs on the live cluster instead of clients. Raises InputError if that is impossible."""

    def __init__(self, config: RunConfig) -> None:
        self._path = path_with_tools(config.server)
        self._commands = [parse_command(command, "--client", self._path) for command in config.instance_commands]
        self._user = find_user(config.client_user, "--client-user")

        declared = hooks(system(config.system, config.adapter_options()))
        if not declared.nodes_needed:
            raise InputError(f"--client needs a cluster, and {config.system} has no nodes")
        if declared.clients_use_tls:
            raise InputError("--client is checked by its traffic, which TLS would hide: give --system-option tls=peers")

    def __call__(self, run: Run, plan: RunPlan) -> None:
        """Run the programs and the faults while the clients' traffic is captured, and make the history from it."""
        screen = run.progress
        with run:
            faults = fit_faults(run, plan)
            screen.phase("the cluster is ready")
            get_interruption().defer()
            run.progress = lines = _Lines()  # the screen would redraw rows between the programs' output
            with capture_clients(run.folder, plan.topology):
                self._work(run, plan.config, faults, lines)
            if not (run.facts.interrupted or run.facts.out_of_space):
                run.settle()
            run.note_processes()

        run.progress = screen
        write_traffic_history(run.folder, plan.topology, lines.event)
        run.facts.connection_waits = read_connection_waits(run.folder, plan.topology, run.cluster.endpoints)

    def _work(self, run: Run, config: RunConfig, faults: Sequence[PlannedFault], lines: _Lines) -> None:
        """Run the programs under the faults. Then heal the faults, and stop the programs."""
        are_services = config.client_timeout_s is None
        has_timed_out = False
        run.begin_work()
        try:
            self._spawn(run.cluster, lines)
            with get_interruption().reserving(_STOP_AND_VERDICT_S):
                with run.scheduling(faults) as records:
                    still_run = _await_instances(run, config.client_timeout_s or config.duration_s)
                    has_timed_out = still_run and not are_services
                if are_services:
                    _await_reactions(records)
        except OutOfTime:
            run.facts.interrupted = True
        finally:
            run.cluster.applications.stop(timed_out=has_timed_out)
            run.end_work()
            run.cluster.revive()

    def _spawn(self, cluster: Cluster, lines: _Lines) -> None:
        """Start each program on its own client host. A single one gets stdin, and its output has no prefix."""
        lines.event(f"RAFTMON_ENDPOINTS={','.join(cluster.endpoints)}")
        is_alone = len(self._commands) == 1
        for host, argv in zip(cluster.topology.clients, self._commands, strict=False):
            lines.event(f"starting {argv[0]} on {host.name}")
            echo = _print_line if is_alone else partial(lines.event, prefix=f"{host.name}| ")
            env = {"PATH": self._path}
            cluster.spawn(InstanceSpec(host.name, argv, env, echo=echo, inherits_stdin=is_alone, user=self._user))


class _Lines(Progress):
    """Prints a run's events to standard error, where the programs' output is too."""

    _begin_ns = 0

    def began(self, begin_ns: int) -> None:
        self._begin_ns = begin_ns

    def event(self, text: str, prefix: str = "") -> None:
        _print_line(f"{(time.monotonic_ns() - self._begin_ns) / 1e9:7.1f}s  {prefix}{text}")


def _await_instances(run: Run, limit_s: float) -> bool:
    """Wait until all instances have ended by themselves, or the work has. Return whether ``limit_s`` ended it."""
    running = list(run.cluster.applications)

    def drop_ended() -> None:
        for instance in list(running):
            end = instance.end
            # A fault that has killed an instance will start it again.
            if end is not None and end.kind is not EventKind.KILLED:
                run.progress.event(f"{instance.name} {end.text}")
                running.remove(instance)

    for _ in watch(run, limit_s, _POLL_S):
        drop_ended()
        if not running:
            return False
    if run.facts.ended_ns is not None:  # the work has ended early
        return False
    drop_ended()
    return bool(running)


def _await_reactions(faults: Sequence[FaultRecord]) -> None:
    """Let services run for a while after the last heal. A deposed holder does its harm only when it is back."""
    healed_ns = max((fault.stop_ns or 0 for fault in faults), default=0)
    time.sleep(max(0.0, _REACTION_S - (time.monotonic_ns() - healed_ns) / 1e9))


def _print_line(text: str) -> None:
    with contextlib.suppress(OSError):  # the instance's log has the line even if the terminal is gone
        sys.stderr.write(f"{text}\n")
        sys.stderr.flush()
