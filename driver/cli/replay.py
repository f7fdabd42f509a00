"""Run a recorded run's plan again and list what differed. If messages are decoded live, each fault waits for the
message that came before it in the recording. Otherwise, and with --by-time, faults begin at their recorded times. The
order of the messages is not enforced. The steps of a schedule that raftmon search found (FILE.py) run ten times.

Exit status: that of the new run.

raftmon replay latest
raftmon replay store/etcd-register/20261125T101010.000000Z --by-time --json
"""

from __future__ import annotations

import argparse
import dataclasses
from pathlib import Path

from raftmon.driver.analysis.run_diff import differences
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import schedule_text
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import options_of, replayed
from raftmon.driver.search.faults.recorded import recorded_faults, with_nth_trigger
from raftmon.driver.search.messages.replay import steps_again
from raftmon.driver.storage.run_folder import RESULTS, RunFolder, check_store, find_run
from raftmon.driver.trials.oracle import SPARE_S
from raftmon.driver.trials.single_run import run_or_raise
from raftmon.setup.errors import EXIT_INVALID, InputError


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("run", "a run's folder or a part of its name (default: the newest)", nargs="?", metavar="RUN|FILE.py")
    options.add("--by-time", "faults at their recorded times, even if messages are decoded live")
    options.share("json")
    options.add_trust()
    options.add_store()


def by_messages(folder: RunFolder, config: RunConfig) -> RunConfig | None:
    """Return the configuration with faults that wait for messages. None if the system does not support that."""
    results = folder.load(RESULTS) or {}
    faults = []
    for fault, row in recorded_faults(config, results):
        waiting = (
            fault if fault.when is not None else with_nth_trigger(folder, fault, row, results.get("began_ns") or 0)
        )
        faults.append(fault if waiting is None else waiting)
    if not any(fault.when for fault in faults):
        return None
    changed = dataclasses.replace(config, faults=schedule_text(faults))
    try:
        make_plan(changed)
    except InputError:
        return None
    return changed


def main(arguments: argparse.Namespace) -> int:
    """Run it again, and compare."""
    if str(arguments.run).endswith(".py"):
        return _steps(arguments)
    folder = find_run(arguments.run, arguments.store)
    config = replayed(folder, trusted=arguments.trust)
    results = folder.load(RESULTS)
    if not isinstance(results, dict):
        raise InputError(f"{folder.path} has no results: only a run that ended can be replayed")
    check_store(arguments.store)
    timed = [fault for fault, _ in recorded_faults(config, results)]
    again = None if arguments.by_time else by_messages(folder, config)
    how = "by messages" if again is not None else "by time"
    again = again or (dataclasses.replace(config, faults=schedule_text(timed)) if timed else config)
    say(f"{how}: {again.faults}")
    row = run_or_raise(options_of(again), arguments.store, timeout_s=config.duration_s + SPARE_S)
    found = differences(folder, RunFolder(Path(row["path"])))
    if arguments.json:
        value = {"path": row["path"], "verdict": row["verdict"], "how": how}
        print_json({**value, "schedule": again.faults, "differences": found})
    else:
        print(f"{row['verdict']}: {row['sentence']}\n  run  {row['path']}")
        print("nothing that is compared differed" if not found else f"{len(found)} differences:")
        for sentence in found:
            print(f"  {sentence}")
    return int(row["exit_status"])


def _steps(arguments: argparse.Namespace) -> int:
    check_store(arguments.store)
    again = steps_again(arguments.run, arguments.store, say)
    if arguments.json:
        print_json(again.to_json())
    else:
        seen = f"{again.shown} of {again.of} times {again.sentence}" if again.shown else "nothing wrong was seen"
        print(f"{again.subject.name}: {seen}")
        print(f"{again.same} of {again.of} times every step led to the same")
        if again.differs is not None:
            print(f"  {again.differs}")
    return EXIT_INVALID if again.shown else 0
