"""Reproduce a known bug on an affected version and on a control version, and report the results. Exit status: 0
shown on the affected version and not on the control, 1 otherwise, 2 where it could not be set up.

raftmon reproduce --list
raftmon reproduce etcd-18667
raftmon reproduce etcd-18089 --repeat 5 --json
raftmon reproduce ./mine.py
raftmon reproduce --all --system etcd
raftmon reproduce --all --repeat 5 --resume
"""

from __future__ import annotations

import argparse
import shlex
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import psutil

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import NeutralConsole, machine, print_json, say
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.escaping import neutral
from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.loader import AFFECTED, CONTROL, AttemptOutcome, Loaded, load_scenario, scenarios
from raftmon.driver.scenarios.runner import (
    Attempt,
    Reproduced,
    Side,
    attempts,
    call_to_resume,
    left_s,
    made_by,
    new_call,
    not_set_up,
    play_all,
    play_once,
    recorded,
    to_reproduce,
)
from raftmon.driver.scenarios.tables import described, listed, page, results, time_taken
from raftmon.driver.search.api.report import check_scenario_report, report_scenario
from raftmon.driver.storage.run_folder import RunFolder, check_store
from raftmon.setup.errors import EXIT_INVALID, InputError, RaftmonError

_PIPED_WIDTH = 1000  # one line per scenario, for grep
_AT_ONCE = 4
"""Default limit of concurrent attempts. More have not been tested. They wait for elections more than they compute."""


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add("names", "scenarios, by name or from a file", nargs="*", metavar="NAME|FILE.py")
    made.add("--list", "list every scenario")
    made.add("--all", "every scenario")
    made.add("--system NAME", "with --list and --all: of this system only")
    made.add("--resume", "continue the same command after an interruption; its earlier attempts count")
    made.add("--affected SPEC", "another version to show it on (etcd@3.5.1)")
    made.add("--control SPEC", "another version to compare with; none leaves it out")
    made.add("--only", "attempts on one version only", choices=(AFFECTED, CONTROL))
    made.add("--recorded", "run nothing: count the attempts that are in the store (with --all)")
    made.add(
        "--markdown FILE",
        "also write the table of results as Markdown; rows of other scenarios that are in the file stay",
        Path,
    )
    made.add(
        "--report FILE.md",
        "also write a report for the project's issue tracker, with a script that needs the server and its official "
        "client alone, and was run; for one scenario that is a program over the API",
        Path,
    )
    made.share("json", repeat=1, jobs=min((psutil.cpu_count() or 1) + 1, _AT_ONCE), seed=1)
    made.add_start_timeout(default=None)  # a scenario may say it itself
    made.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Run the selected scenarios, print their results, and return the worst exit status."""
    if arguments.list:
        chosen = [one for one in scenarios().values() if arguments.system in (None, one.scenario.system)]
        if sys.stdout.isatty():
            print("\n".join(map(neutral, described(chosen))))
        else:
            NeutralConsole(highlight=False, width=_PIPED_WIDTH).print(listed(chosen))
        return 0
    chosen = _chosen(arguments)
    if arguments.start_timeout is not None:
        start_s = arguments.start_timeout
        chosen = [replace(one, scenario=replace(one.scenario, start_timeout_s=start_s)) for one in chosen]
    for name in ("repeat", "jobs"):
        if getattr(arguments, name) < 1:
            raise InputError(f"--{name} is {getattr(arguments, name)}: give 1 or more")
    check_store(arguments.store)
    if arguments.report is not None:
        if len(chosen) != 1:
            raise InputError(f"--report is about one scenario, not {len(chosen)}")
        check_scenario_report(chosen[0])
    if arguments.recorded:
        found = recorded(arguments.store, chosen)
    else:
        with until_full(arguments.store):
            found = _played(arguments, chosen)
    if arguments.markdown is not None:
        there = arguments.markdown.read_text(errors="replace") if arguments.markdown.exists() else ""
        arguments.markdown.write_text(page(found, machine(), there))
    if arguments.report is not None:
        say(f"running the script of {arguments.report}")
        ran = report_scenario(arguments.report, *found[0])
        say(f"the report is in {arguments.report}{'' if ran.shows else f': its script {ran.outcome}'}")
    if arguments.json:
        rows = [result.to_json() for _, result in found]
        print_json(rows[0] if len(rows) == 1 else rows)
    else:
        console = NeutralConsole(highlight=False)
        console.print(results(found))
        console.print(time_taken(found))
        if len(found) == 1 and (run := found[0][1].affected.folders.get(AttemptOutcome.SHOWN)):
            print(f"the cause, with the evidence: raftmon explain {shlex.quote(run)}")
    statuses = [result.exit_status for _, result in found]
    return EXIT_INVALID if EXIT_INVALID in statuses else max(statuses, default=0)


def _played(arguments: argparse.Namespace, chosen: list[Loaded]) -> list[tuple[Loaded, Reproduced]]:
    """Play what is missing, and say on stderr what comes of each attempt and how long the rest may take."""
    found = [(loaded, to_reproduce(loaded, arguments.affected, arguments.control)) for loaded in chosen]
    wanted = attempts(found, arguments.repeat, arguments.seed, arguments.only)
    call = (call_to_resume(arguments.store, found) if arguments.resume else None) or new_call(found)
    telling = _Telling(found, len(wanted), arguments.jobs)
    done = made_by(call, arguments.store) if arguments.resume else {}
    for one in wanted:
        if (outcome := done.get((*one.of, one.seed))) is not None:
            telling.count(one, outcome)
    missing = [one for one in wanted if (*one.of, one.seed) not in done]
    telling.begin(missing)

    def play(one: Attempt) -> dict[str, Any]:
        began_s = time.time()
        try:
            return play_once(one, arguments.store, call)
        except RaftmonError as error:
            if len(chosen) == 1:
                raise
            return not_set_up(f"{type(error).__name__}: {error}", began_s)  # the others are played all the same

    try:
        for one, outcome in play_all(missing, arguments.jobs, play, say):
            telling.ended(one, outcome)
    except KeyboardInterrupt:
        raise KeyboardInterrupt("the same command with --resume goes on with it") from None
    for _, result in found:  # the control may have started or ended later
        if (run := result.affected.folders.get(AttemptOutcome.SHOWN)) and (folder := RunFolder(Path(run))).is_run:
            folder.make_latest()
    return found


class _Telling:
    """Counts what ends, and says it: a line an attempt, and what was seen the first time."""

    def __init__(self, found: list[tuple[Loaded, Reproduced]], total: int, jobs: int) -> None:
        self._found = {loaded.scenario.name: (loaded.scenario, one) for loaded, one in found}
        self._total, self._jobs, self._number = total, jobs, 0
        self._left: list[Attempt] = []
        self._spent_s: dict[tuple[str, str], list[float]] = {}

    def begin(self, missing: list[Attempt]) -> None:
        self._left = list(missing)
        for scenario, one in self._found.values():
            needs = [f"needs: {scenario.needs}"] if scenario.needs else []
            say("\n  ".join([f"{scenario.name}: {scenario.title}", *scenario.sources, *needs]))
            if one.control is None:
                known = scenario.control or scenario.control_options
                say(f"  no control: {scenario.why_no_control or ('left out' if known else 'none is known')}")
        there = f", {self._number} of them there already" if self._number else ""
        say(f"{counted(self._total, 'attempt')}{there}, {min(self._jobs, max(len(missing), 1))} at a time")

    def count(self, one: Attempt, outcome: dict[str, Any]) -> Side:
        _, into = self._found[one.of[0]]
        side = into.affected if one.side == AFFECTED else into.control
        assert side is not None, "an attempt on the control has one"
        side.add(outcome)
        self._number += 1
        self._spent_s.setdefault(one.of, []).append(outcome["ended_s"] - outcome["began_s"])
        return side

    def ended(self, one: Attempt, outcome: dict[str, Any]) -> None:
        side, (scenario, _) = self.count(one, outcome), self._found[one.of[0]]
        self._left.remove(one)
        left = left_s(self._left, self._spent_s, self._jobs) if self._left else None
        rest = f"; about {max(1, round(left / 60))} min left" if left is not None and left > 45 else ""
        where = f"{self._number} of {self._total}: {scenario.name} on {side.label}"
        say(f"{where}: {outcome['outcome']} ({outcome['seconds']:.1f} s){rest}")
        shown = outcome["outcome"] == AttemptOutcome.SHOWN
        if outcome["sentence"] and (not shown or side.shown == 1):
            lines = [outcome["sentence"]]
            if shown and scenario.promise:
                lines.append(f"promised: {scenario.promise} {scenario.promise_source}".strip())
            lines += [f"blame: {blame}" for blame in dict.fromkeys(outcome.get("blame", []))]
            say("\n".join(f"    {line}" for line in [*lines, *([f"run: {outcome['run']}"] if outcome["run"] else [])]))


def _chosen(arguments: argparse.Namespace) -> list[Loaded]:
    if arguments.all:
        return [one for one in scenarios().values() if arguments.system in (None, one.scenario.system)]
    if not arguments.names:
        raise InputError("name a scenario, a .py file, or --all (raftmon reproduce --list has them)")
    return [load_scenario(name) for name in arguments.names]
