r"""Debug a cluster of servers whose time stands still, clocks and leases included, while you look. You deliver, drop
and copy its messages one by one, or let it run until a message that you name. Commands come from the prompt, or line by
line from standard input.

raftmon step --break 'MsgVote from n2'
raftmon step found-etcd@3.5.16-1.py
printf 'write x 1 through n2\nstep 3\n' | raftmon step --server etcd@3.5.30
"""

from __future__ import annotations

import argparse
import os
import stat
import sys

from raftmon.adapters.options import system_option
from raftmon.driver.analysis.results.summary import box
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.live_run import carry_out
from raftmon.driver.run.faults.schedule import join_faults
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.step.console import Console, PageConsole, Script, Terminal
from raftmon.driver.tools.step.interpreter import commands_help
from raftmon.driver.tools.step.runner import SYSTEMS, DebugConfig, plan_session, run_session
from raftmon.setup.util.user_text import decode_blocks

_PATIENCE_S = 60.0
"""How long a session whose output is captured waits for a page."""


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add(
        "file", "a scenario to step through, written by raftmon search or by save", nargs="?", metavar="FILE.py"
    )
    options.add(
        "--system SYSTEM",
        f"{', '.join(SYSTEMS)}, or an adapter of your own, FILE.py or FILE.toml (default: etcd)",
        default="etcd",
    )
    options.add("--codec CODEC", "reads your own system's messages: a name or FILE.py", many=True)
    options.add("--server SPEC", "its server: etcd@3.5.16, or a path (default: the file's, or the system's own)")
    options.add(
        "--break MESSAGE",
        "make go stop at a matching message: 'MsgVote from n2', 'n1->n3 MsgApp' (may be given several times); fault "
        "stops at the start of a fault",
        dest="breaks",
        many=True,
    )
    options.add(
        "--fault SPEC",
        "faults as in raftmon run, by the cluster's own clock: 'kill-leader@2s..5s', 'cut@when(MsgVote)..3s'; "
        "repeatable",
        dest="faults",
        many=True,
    )
    options.add("--nodes N", "the size of the cluster", int, default=3)
    options.add(
        "--system-option K=V",
        "the adapter's own options, such as election_ms=10000 for slow steps",
        dest="options",
        many=True,
    )
    options.add("--serve", "give the commands in a browser, where the cluster is drawn")
    options.add_store()
    options.epilog = commands_help()


def main(arguments: argparse.Namespace) -> int:
    """Enter the sandbox, ask for commands until there are no more, judge what clients saw."""
    options = dict(map(system_option, arguments.options))
    config = DebugConfig(
        Subject(arguments.system, arguments.server, options, tuple(arguments.codec)),
        file=arguments.file,
        nodes=arguments.nodes,
        breaks=tuple(arguments.breaks),
        faults=join_faults(arguments.faults),
    )
    plan = plan_session(config)
    console = _choose_console(serve=arguments.serve)

    folder, results, output = carry_out(
        plan.run,
        arguments.store,
        lambda run, _run_plan: run_session(plan, console, run),
        serve=arguments.serve,
        in_memory=True,
    )
    output.print(box(results, str(folder.path)), crop=False)
    return results.valid.exit_status


def _choose_console(*, serve: bool) -> Console:
    """Return where the commands come from: a web page, the terminal, or the lines of standard input."""
    if not serve and sys.stdin.isatty():
        return Terminal()
    if not serve:
        return Script(line for text in decode_blocks(sys.stdin.buffer, "standard input") for line in text.split("\n"))

    # Another program that reads all output may wait for the end before it shows the page's address.
    outputs_are_pipes = all(stat.S_ISFIFO(os.fstat(descriptor).st_mode) for descriptor in (1, 2))
    is_captured = outputs_are_pipes and not sys.stdin.isatty()
    return PageConsole(patience_s=_PATIENCE_S if is_captured else None)
