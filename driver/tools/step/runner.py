"""Plans a session of the debugger, and runs it on a started cluster."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec

from raftmon.adapters.registry import with_server
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.registry import plan_schedule
from raftmon.driver.run.faults.schedule import PlannedFault, check_triggers
from raftmon.driver.run.run import Run
from raftmon.driver.run.runner import prompting
from raftmon.driver.run.seeds import draw_seed
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.stepping.executor import ScheduleExecutor
from raftmon.driver.testing.stepping.stepped_network import take_network
from raftmon.driver.testing.stepping.steps import parse_steps
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.messages.replay import steps_of
from raftmon.driver.tools.search.messages.scenario_file import write_history
from raftmon.driver.tools.step.console import Console, PageConsole, Terminal
from raftmon.driver.tools.step.faults import SessionFaults, check_faults, convert_times, own_time, remove_pauses
from raftmon.driver.tools.step.interpreter import carry_out
from raftmon.driver.tools.step.saved_test import REGISTER
from raftmon.driver.tools.step.session import FAULT, StepSession
from raftmon.driver.tools.step.target import DebugTarget
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.process.clocks import why_not_clocks
from raftmon.setup.process.freezer.freezer import Freezer
from raftmon.setup.topology import Topology

SYSTEMS = ("etcd", "nats", "pysyncobj", "zookeeper", "ovsdb", "dqlite", "hashicorp-raft", "maelstrom")
_DURATION_S = 60.0
"""The length of the run that is assumed for faults without a time, or with a percentage."""
_DATA_GROUPS = {"nats": "S-"}
"""The prefix of the Raft groups that hold data, if a system has others too."""
_MAX_STEPS = 100_000
_PROCESSES_PER_SCHEDULE = 1000  # in the history


@dataclass(frozen=True, slots=True)
class DebugConfig:
    """The options of a session. A scenario ``file`` gives steps, the system, and defaults for the rest of ``subject``.

    ``breaks`` are the triggers at which the cluster stops. ``faults`` is a text as for ``--fault``.
    """

    subject: Subject
    file: str | None = None
    nodes: int = 3
    breaks: tuple[str, ...] = ()
    faults: str = "none"


@dataclass(frozen=True, slots=True)
class DebugPlan:
    """A checked configuration. ``server`` is the server's name for saved scenarios."""

    run: RunConfig
    server: str
    breaks: tuple[str, ...]
    steps: list[str]
    faults: list[PlannedFault]


def plan_session(config: DebugConfig) -> DebugPlan:
    """Check the options before anything starts. Raises InputError, or RaftmonError if clocks cannot be stopped."""
    if (reason := why_not_clocks()) is not None:
        raise RaftmonError(f"time cannot stand still here: {reason}")

    RunConfig(nodes=config.nodes)  # raises InputError for a wrong number
    nodes = Topology.star(config.nodes).node_names()
    for trigger in config.breaks:
        if trigger != FAULT:
            parse_trigger(trigger, nodes)

    seed = str(draw_seed())
    faults = _plan_faults(config, nodes, seed)
    subject, steps = _read_subject_and_steps(config)
    if subject.system not in SYSTEMS and not is_file(subject.system):
        origin = f"{config.file} is for {subject.system}" if config.file else f"--system {subject.system}"
        raise InputError(f"{origin}: raftmon step debugs {', '.join(SYSTEMS)}, and adapters of your own (FILE.py)")

    server_path = with_server(subject.system, subject.server, {}).get("server")
    run = RunConfig(
        system=subject.system,
        server=server_path,
        clients=1,
        faults=config.faults,
        duration_s=_DURATION_S,
        seed=seed,
        name=f"step-{Path(subject.system).stem}",
        options=dict(subject.options),
        nodes=config.nodes,
        codecs=subject.codecs,
        peers=subject.peers,
    )
    default_server = "" if is_file(subject.system) else Path(server_path or subject.system).name
    return DebugPlan(run, subject.server or default_server, config.breaks, steps, faults)


def _plan_faults(config: DebugConfig, nodes: tuple[str, ...], seed: str) -> list[PlannedFault]:
    """Parse ``--fault`` into a schedule. Raises InputError for faults that the debugger does not support."""
    faults = plan_schedule(config.faults, nodes, _DURATION_S, seed)
    check_triggers(faults, nodes)
    check_faults(faults, nodes)

    if FAULT in config.breaks and not faults:
        raise InputError("--break fault: there is none to stop at; say which with --fault")
    return faults


def _read_subject_and_steps(config: DebugConfig) -> tuple[Subject, list[str]]:
    """Return the system and the steps of the scenario file, if there is one. The user's options override the file's."""
    if config.file is None:
        return config.subject, []

    from_file, steps = steps_of(config.file)
    subject = Subject(
        system=from_file.system,
        server=config.subject.server or from_file.server,
        options={**from_file.options, **config.subject.options},
        codecs=config.subject.codecs or from_file.codecs,
        peers=from_file.peers,
    )
    return subject, steps


def run_session(plan: DebugPlan, console: Console, run: Run) -> None:
    """Let the user step through a run's cluster. Afterwards, remove the pauses from the run's records."""
    cluster = run.cluster
    nodes = cluster.topology.node_names()
    groups = _DATA_GROUPS.get(cluster.adapter.name, "")

    def pids_of(names: Iterable[str]) -> list[int]:
        return [pid for name in names for pid in cluster.processes(name)]

    # The freezer stops nodes and clients between steps. Its callbacks read ``client_pids`` and ``faults`` only later.
    client_pids: list[int] = []
    freezer = Freezer(lambda: [*pids_of(nodes), *client_pids], lambda: pids_of(faults.paused))

    with prompting(run), contextlib.ExitStack() as stack:
        freezer.prepare()
        stack.enter_context(_open_console(console, cluster.folder))
        network = stack.enter_context(contextlib.closing(take_network(cluster, groups)))
        if network.clients is not None:
            client_pids.append(network.clients)
        executor = stack.enter_context(contextlib.closing(ScheduleExecutor(network, REGISTER)))
        history = stack.enter_context(contextlib.closing(EventWriter(cluster.folder.history)))
        stack.callback(freezer.thaw)

        world = DebugTarget(cluster, freezer, plan.server, groups)
        session = StepSession(network, freezer, world, console, carry_out, parse_steps(plan.steps, nodes))
        session.breaks += plan.breaks
        faults = SessionFaults(cluster, plan.faults, cluster.spec.seed, session.living_leader)
        session.faults = faults if plan.faults else None
        _run_schedules(session, executor, history)

    # Rewrite the times of the run's records and faults as if the cluster had never been stopped.
    facts = run.facts
    remove_pauses(run.folder.path, freezer.pauses)
    # The facts get no end, so that a time without operations does not count as an outage.
    facts.began_ns = session.began_ns
    facts.requires_acts = False  # the user may leave at any time
    to_own_time = own_time(freezer.pauses)
    facts.faults = msgspec.convert(convert_times(msgspec.to_builtins(faults.records), to_own_time), list[FaultRecord])


@contextlib.contextmanager
def _open_console(console: Console, folder: RunFolder) -> Iterator[None]:
    """Prepare a console, and its handling of Ctrl-C, for the length of a ``with`` block."""
    with contextlib.ExitStack() as stack:
        if isinstance(console, PageConsole):
            console.open(folder.path)
            stack.callback(console.close)
        elif isinstance(console, Terminal):
            console.open()
        else:  # without a terminal, Ctrl-C ends the session
            signal.signal(signal.SIGINT, signal.getsignal(signal.SIGTERM))
        yield


def _run_schedules(session: StepSession, executor: ScheduleExecutor, history: EventWriter) -> None:
    """Run schedules until the user leaves. Each command ``back`` begins a new one."""
    first_process = 0
    while not session.over:
        try:
            result = executor.play(session, _MAX_STEPS)
        except SystemExit:  # after SIGTERM or a closed terminal, the operations so far are still checked
            session.over = True
            result = executor.played

        write_history(history, result, first_process)
        first_process += _PROCESSES_PER_SCHEDULE
        if result.wrong is not None:
            session.console.say(f"what clients saw cannot be: {result.wrong}")
