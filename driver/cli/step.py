r"""Debug a cluster of servers whose time stands still, clocks and leases included, while you look. You deliver, drop
and copy its messages one by one, or let it go on until a message that you name. Commands come from the prompt, or
one a line from standard input.

raftmon step --break 'MsgVote from n2'
raftmon step found-etcd@3.5.16-1.py
printf 'write x 1 through n2\nstep 3\n' | raftmon step --server etcd@3.5.30
"""

from __future__ import annotations

import argparse
import contextlib
import os
import secrets
import signal
import stat
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.options import system_option
from raftmon.adapters.registry import with_server
from raftmon.driver.analysis.results.results import RunFacts
from raftmon.driver.analysis.results.summary import box
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.live_run import carry_out as execute
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.registry import fault_kind, random_faults
from raftmon.driver.run.faults.schedule import PlannedFault, check_triggers, plan_faults
from raftmon.driver.search.debugger.commands import REGISTER, carry_out, commands_help
from raftmon.driver.search.debugger.console import Desk, PageDesk, Script, Terminal
from raftmon.driver.search.debugger.faults import OwnFaults, check_faults, leave_out, moved, own_time
from raftmon.driver.search.debugger.session import FAULT, StepSession
from raftmon.driver.search.debugger.target import LiveWorld, SteppedSystem
from raftmon.driver.search.messages.executor import Player
from raftmon.driver.search.messages.replay import steps_of
from raftmon.driver.search.messages.scenario_entry import write_played
from raftmon.driver.search.messages.steps import checked
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.names import by_name
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.process.clocks import why_not_clocks
from raftmon.setup.process.freezer.freezer import Freezer
from raftmon.setup.topology import Topology

_SYSTEMS = ("etcd", "nats", "pysyncobj", "zookeeper", "ovsdb", "dqlite", "hashicorp-raft", "maelstrom")
_PATIENCE_S = 60.0
"""How long a session whose output is captured waits for a page."""
_LENGTH_S = 60.0
"""What faults without a time, or with one in parts of the run, count on."""
_GROUPS = {"nats": "S-"}
"""How the names of the Raft groups begin that hold data, where a system has others."""
_OWN = {"etcd": "raftmon.adapters.etcd.stepped:SteppedEtcd"}
"""Systems that are stepped through in a way of their own."""
_MOST_STEPS = 100_000
_PROCESSES = 1000  # of one schedule in the history


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add("file", "a scenario of raftmon search, or of save: step walks its steps", nargs="?", metavar="FILE.py")
    made.add(
        "--system SYSTEM",
        f"{', '.join(_SYSTEMS)}, or an adapter of your own, FILE.py or FILE.toml (default: etcd)",
        default="etcd",
    )
    made.add("--codec CODEC", "reads your own system's messages: a name or FILE.py", many=True)
    made.add("--server SPEC", "its server: etcd@3.5.16, or a path (default: the file's, or the system's own)")
    made.add(
        "--break MESSAGE",
        "have go stop at such a message: 'MsgVote from n2', 'n1->n3 MsgApp' (may be given several times); fault: "
        "where one begins",
        dest="breaks",
        many=True,
    )
    made.add(
        "--fault SPEC",
        "faults as in raftmon run, by the cluster's own clock: 'kill-leader@2s..5s', 'cut@when(MsgVote)..3s'",
        dest="faults",
        default="none",
    )
    made.add("--nodes N", "the size of the cluster", int, default=3)
    made.add(
        "--system-option K=V",
        "the adapter's own options, such as election_ms=10000 for steps that take their time",
        dest="options",
        many=True,
    )
    made.add("--serve", "give the commands in a browser, where the cluster is drawn")
    made.add_store()
    made.epilog = commands_help()


def main(arguments: argparse.Namespace) -> int:
    """Enter the sandbox, ask for commands until there are no more, judge what clients saw."""
    if (why := why_not_clocks()) is not None:
        raise RaftmonError(f"time cannot stand still here: {why}")
    RunConfig(nodes=arguments.nodes)  # says what is wrong with the number
    nodes = Topology.star(arguments.nodes).node_names()
    for message in arguments.breaks:
        if message != FAULT:
            parse_trigger(message, nodes)  # before anything starts
    seed = secrets.token_hex(4)
    kind_of = partial(fault_kind, nodes=nodes)
    faults = plan_faults(arguments.faults, kind_of, _LENGTH_S, seed=seed, random_from=random_faults())
    check_triggers(faults, nodes)
    check_faults(faults, nodes)
    if FAULT in arguments.breaks and not faults:
        raise InputError("--break fault: there is none to stop at; say which with --fault")
    system, server, codecs = arguments.system, arguments.server, tuple(arguments.codec)
    steps: list[str] = []
    options: dict[str, Any] = dict(map(system_option, arguments.options))
    if arguments.file is not None:
        subject, steps = steps_of(arguments.file)
        system, options = subject.system, {**subject.options, **options}
        server, codecs = server or subject.server, codecs or subject.codecs
    if system not in _SYSTEMS and not is_file(system):
        whose = f"{arguments.file} is for {system}" if arguments.file else f"--system {system}"
        raise InputError(f"{whose}: raftmon step debugs {', '.join(_SYSTEMS)}, and adapters of your own (FILE.py)")
    path = with_server(system, server, {}).get("server")
    config = RunConfig(
        system=system,
        server=path,
        clients=1,
        faults=arguments.faults,
        duration_s=_LENGTH_S,
        seed=seed,
        name=f"step-{Path(system).stem}",
        options=options,
        nodes=arguments.nodes,
        codecs=codecs,
    )
    named = server or ("" if is_file(system) else Path(path or system).name)
    desk: Desk = Script(sys.stdin)
    if arguments.serve:
        # Another program that reads all output may wait for the end before it shows the page's address.
        captured = not sys.stdin.isatty() and all(stat.S_ISFIFO(os.fstat(number).st_mode) for number in (1, 2))
        desk = PageDesk(patience_s=_PATIENCE_S if captured else None)
    elif sys.stdin.isatty():
        desk = Terminal()
    debug = partial(_debug, desk=desk, server=named, breaks=arguments.breaks, steps=steps, planned=faults)
    folder, results, console = execute(
        config, arguments.store, lambda cluster, _plan: debug(cluster), serve=arguments.serve, in_memory=True
    )
    console.print(box(results, str(folder.path)))
    return results.valid.exit_status


def _debug(
    cluster: Cluster,
    desk: Desk,
    server: str,
    breaks: Sequence[str],
    steps: Sequence[str],
    planned: Sequence[PlannedFault],
) -> Callable[[RunFolder, RunFacts], None]:
    """Play one schedule after the other until the user leaves. Return the function that removes the pauses.

    ``server`` is as the user gave it. ``breaks`` are triggers that stop the cluster, and ``steps`` those of a file.
    """
    nodes = cluster.topology.node_names()
    groups = _GROUPS.get(cluster.adapter.name, "")

    def pids(of: Iterable[str]) -> list[int]:
        return [pid for node in of for pid in cluster.processes(node)]

    clients: list[int] = []
    freezer = Freezer(lambda: [*pids(nodes), *clients], lambda: pids(faults.paused))
    freezer.prepare()
    with contextlib.ExitStack() as stack:
        if isinstance(desk, PageDesk):
            desk.open(cluster.folder.path)
            stack.callback(desk.close)
        elif isinstance(desk, Terminal):
            desk.open()
        else:  # without a terminal, Ctrl-C is for the session
            signal.signal(signal.SIGINT, signal.getsignal(signal.SIGTERM))
        made = (
            by_name(_OWN[cluster.adapter.name])(cluster)
            if cluster.adapter.name in _OWN
            else SteppedSystem(cluster, groups)
        )
        network = stack.enter_context(contextlib.closing(made))
        if network.clients is not None:
            clients.append(network.clients)
        player = stack.enter_context(contextlib.closing(Player(network, REGISTER)))
        history = stack.enter_context(contextlib.closing(EventWriter(cluster.folder.history)))
        stack.callback(freezer.thaw)
        world = LiveWorld(cluster, freezer, server, groups)
        session = StepSession(network, freezer, world, desk, carry_out, checked(steps, nodes))
        session.breaks += breaks
        faults = OwnFaults(cluster, planned, cluster.options.seed, session.living_leader)
        session.faults = faults if planned else None
        number = 0
        while not session.over:
            try:
                played = player.play(session, _MOST_STEPS)
            except SystemExit:  # SIGTERM, or a terminal that was closed: what there is is judged
                session.over, played = True, player.played
            write_played(history, played, _PROCESSES * number)
            number += 1
            if played.wrong is not None:
                desk.say(f"what clients saw cannot be: {played.wrong}")

    def finish(folder: RunFolder, facts: RunFacts) -> None:
        of = own_time(freezer.pauses)
        leave_out(folder.path, freezer.pauses)
        facts.began_ns = session.began_ns  # no end: a client that was not asked is not without an answer
        facts.faults = [moved(record.to_json(), of) for record in faults.records]

    return finish
