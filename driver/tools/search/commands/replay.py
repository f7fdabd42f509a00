"""Run a recorded run's plan again and list what differed. If messages are decoded live, each fault waits for the
message that came before it in the recording. Otherwise, and with --by-time, faults begin at their recorded times. The
order of the messages is not enforced. The steps of a schedule that raftmon search found (FILE.py) run ten times.

Exit status: the new run's (0 valid, 1 invalid, 2 unknown).

raftmon replay latest
raftmon replay store/etcd-register/20261125T101010.000000Z --by-time --json
"""

from __future__ import annotations

import argparse

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.storage.run_folder import check_store, find_run
from raftmon.driver.tools.search.faults.replay import replay_run
from raftmon.driver.tools.search.messages.replay import steps_again
from raftmon.setup.errors import EXIT_INVALID


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add_run_argument("run", metavar="RUN|FILE.py")
    options.add("--by-time", "faults at their recorded times, even if messages are decoded live")
    options.share("json")
    options.add_trust()
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Run it again, and compare."""
    if str(arguments.run).endswith(".py"):
        return _replay_scenario_file(arguments)

    folder = find_run(arguments.run, arguments.store)
    replay = replay_run(folder, arguments.store, say, by_time=arguments.by_time, trusted=arguments.trust)

    row = replay.row
    if arguments.json:
        output = {"path": row.path, "verdict": row.verdict, "how": replay.how}
        print_json({**output, "schedule": replay.schedule, "differences": replay.differences})
    else:
        label = "" if row.verdict in ("valid", "invalid", "unknown") else f"{row.verdict}: "  # their sentences say it
        print(f"{label}{row.sentence}\n  run  {row.path}")
        print(f"{len(replay.differences)} differences:" if replay.differences else "nothing that is compared differed")
        for sentence in replay.differences:
            print(f"  {sentence}")
    assert row.exit_status is not None
    return row.exit_status


def _replay_scenario_file(arguments: argparse.Namespace) -> int:
    """Repeat the steps of a scenario file. Print how often they failed, and how often they had the same effects."""
    check_store(arguments.store)
    replay = steps_again(arguments.run, arguments.store, say)
    if arguments.json:
        print_json(replay.to_json())
    else:
        seen = f"{replay.shown} of {replay.of} times {replay.sentence}" if replay.shown else "nothing wrong was seen"
        print(f"{replay.subject.name}: {seen}")
        print(f"{replay.same} of {replay.of} times every step led to the same")
        if replay.differs is not None:
            print(f"  {replay.differs}")
    return EXIT_INVALID if replay.shown else 0
