"""Change the rules of a running monitor, or watch it. Several users may do so at once. A change is in force when
the command returns and is logged in the run's events.jsonl with its author.

raftmon ctl add 'n1->n2 delay 50ms'
raftmon ctl heal
raftmon ctl start n2          # after a rule has killed or paused it; heal does that too
raftmon ctl watch
raftmon ctl release r1        # the oldest message that rule r1 holds
raftmon ctl deliver 512 to n3 # message 512 of the recording once more
raftmon ctl words     # the conditions and actions of rules; needs no run
"""

from __future__ import annotations

import argparse
import contextlib
import getpass
import os
import sys
import time
from pathlib import Path
from typing import Any

import orjson

from raftmon.driver.analysis.results.rule_outcomes import find_rule_shortfalls
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.list_entries import print_entries
from raftmon.driver.quantities import counted
from raftmon.driver.storage.rule_faults import format_rule_count
from raftmon.driver.storage.run_folder import find_run, live_socket
from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.message_rules.triggers import split_waiting, triggers_help
from raftmon.monitor.rules.language import vocabulary_help
from raftmon.monitor.rules.language.doubts import describe_doubts
from raftmon.monitor.stored_counters import Counters, RuleCounts, parse_counters
from raftmon.setup.errors import InputError

_WITH_ARGUMENT = {
    "add": "a rule, as in 'n1->n2 drop 10%%'",
    "remove": "the name of a rule",
    "start": "the name of a node that a rule has killed or paused",
    "release": "the name of a rule that holds messages, and optionally a count",
    "deliver": "the id of a recorded message (raftmon messages), optionally followed by: to NODE",
}
_OPERATIONS = (
    "rules", "triggers", "held", "add", "remove", "release", "deliver", "heal", "stats", "pause", "resume", "watch",
    "start", "words",
)  # fmt: skip


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.share("json")
    options.add_run_choice()
    options.add("--socket PATH", "a monitor's control socket, instead of a run", Path)
    options.add("--author NAME", "the name in the run's log (default: your user name)")
    options.intermixed = True  # options may stand between the operation and what it is about
    options.add("operation", "what to do", choices=_OPERATIONS)
    options.add("argument", "what to add, remove, release, deliver or start", nargs="*", metavar="RULE|NAME|ID")


def _parse_operands(arguments: argparse.Namespace) -> tuple[Any, list[Any]]:
    """Return the operation's argument or None, and its further values. Raises InputError if they do not fit.

    ``release r1 3`` gives ``("r1", [3])``, and ``deliver 512 to n3`` gives ``("512", ["n3"])``.
    """
    operation = arguments.operation
    argument, *more = arguments.argument or [None]
    extra: list[Any] = []  # how many to release, or to which node to deliver
    if operation == "release" and len(more) == 1:
        extra = [_parse_number(more[0], "how many messages to release")]
    elif operation == "deliver" and len(more) == 2 and more[0] == "to":
        extra = more[1:]
    elif more:
        raise InputError(f"{operation} cannot take {' '.join(more)!r}; put a rule in quotes (raftmon ctl --help)")

    needs_argument = operation in _WITH_ARGUMENT
    if needs_argument and argument is None:
        raise InputError(f"{operation} needs {_WITH_ARGUMENT[operation].replace('%%', '%')}")
    if not needs_argument and argument is not None:
        raise InputError(f"{operation} takes none, not {argument!r}" if argument else f"{operation} takes none")
    return argument, extra


def main(arguments: argparse.Namespace) -> int:
    """Send one operation to the monitor of a live run, and print its result."""
    operation = arguments.operation
    argument, extra = _parse_operands(arguments)
    if operation == "words":
        print_entries(f"{vocabulary_help()}\n{triggers_help()}".splitlines())
        return 0

    path = arguments.socket or live_socket(find_run(arguments.run, arguments.store, may_guess=False))
    author = arguments.author or str(os.getuid())
    with contextlib.suppress(KeyError, OSError):  # a user id without a name
        author = arguments.author or getpass.getuser()

    with MonitorClient(path, author) as client:
        if operation == "watch":
            return _watch(client, arguments.json)
        if operation == "rules" and not arguments.json:
            print("\n".join(_describe_rules(client.rules(), read_counters(client))))
            return 0

        method = getattr(client, operation)  # each other operation is a method of the same name
        if operation == "deliver":
            argument = _parse_number(argument, "the id of a recorded message")
        result = method() if argument is None else method(argument, *extra)

    for warning in describe_doubts(argument):
        print(f"raftmon ctl: warning: {warning}", file=sys.stderr)
    if arguments.json:
        print(orjson.dumps(result).decode())
    else:
        for line in _format_result(operation, argument, result):
            print(line)
    return 0


def _parse_number(text: str, what: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise InputError(f"{what} is a number from 1, not {text!r}")
    return int(text)


def _describe_rules(rules: list[dict[str, Any]], counters: Counters) -> list[str]:
    """Return a line for each rule with its counts, and a warning for everything that a rule could not do."""
    lines = []
    for rule in rules:
        more = "".join(f", {key} {value}" for key, value in rule.items() if key not in ("name", "match", "action"))
        counts = counters.rules.get(rule["name"], RuleCounts(packets=0, hits=0, bytes=0, errors=0))
        matches = format_rule_count(counters, rule["name"], counts.packets)
        hits = f"matched {matches}, acted on {counts.hits:,} of them"
        lines.append(f"{rule['name']}: {rule.get('match', '')} {rule.get('action', '')}{more}  ({hits})")

    warnings = [f"warning: {shortfall.sentence}" for shortfall in find_rule_shortfalls(counters)]
    return [*(lines or ["no rules"]), *warnings]


def _format_result(operation: str, argument: str | None, result: Any) -> list[str]:
    """Return the lines that report the monitor's response to an operation."""
    if operation in ("held", "release"):
        form = "{rule}: {kind} {link} term {term} index {index}"
        return [form.format_map(message) for message in result] or ["no rule holds a message"]
    if operation == "triggers":
        lines = []
        for trigger in result:
            plural = "" if trigger["fired"] == 1 else "s"
            times = f", fired {trigger['fired']} time{plural}" if trigger["fired"] else ""
            lines.append(f"{trigger['name']}: {trigger['trigger']} ({trigger['state']}{times})")
        return lines or ["no trigger is waiting"]
    if operation == "stats":
        return _format_stats(parse_counters(result))
    if operation == "deliver":
        return [f"delivered again to {result['to']}: {result['text']}"]
    if operation == "heal":
        return [f"{counted(result, 'rule')} removed"]
    if operation == "add":
        has_trigger = split_waiting(argument or "")
        return [f"{result} {'waits' if has_trigger else 'is in force'}: {argument}"]
    return {
        "remove": [f"{argument} is gone"],
        "start": [f"{argument} is being started or resumed"],
        "pause": ["rules are paused until resume; every packet passes"],
        "resume": ["rules are active again"],
    }[operation]


def _format_stats(stats: Counters) -> list[str]:
    """Return the monitor's counters as lines: the totals, its timing, each used link, and each rule."""
    own_time = stats.own_time_us
    lateness = stats.hold_lateness_ms
    lines = [
        f"packets {stats.packets} ({stats.bytes} bytes), judged {stats.judged}, dropped {stats.dropped}, "
        f"delayed {stats.delayed}, modified {stats.modified}, held now {stats.held}",
        f"own time p50 {own_time.p50} us, p99 {own_time.p99} us, max {own_time.max} us; "
        f"hold lateness p99 {lateness.p99} ms; record lost {stats.recorder_lost_packets} packets"
        + ("; PAUSED" if stats.paused else ""),
    ]
    if load := stats.load:
        wait_ms = load.wait_ms
        lines.append(f"{load.busy:.0%} busy; wait in the queue p50 {wait_ms.p50} ms, p99 {wait_ms.p99} ms")
    lines += [f"  {link}: {count}" for link, count in stats.links.items() if count]
    lines += [
        f"  rule {name}: {rule.hits} of {rule.packets}" + (", removed" if rule.removed else "")
        for name, rule in stats.rules.items()
    ]
    return lines


def _watch(client: MonitorClient, as_json: bool) -> int:
    """Print a line for each update of the monitor's counters, with their increase since the previous one."""
    previous = Counters()
    for answer in client.watch():
        if as_json:
            print(orjson.dumps(answer).decode(), flush=True)
            continue

        stats = parse_counters(answer)
        in_force = sum(not counts.removed for counts in stats.rules.values())
        print(
            f"{time.strftime('%H:%M:%S')}  {stats.packets - previous.packets} packets, "
            f"{(stats.bytes - previous.bytes) / 1e6:.1f} MB, dropped {stats.dropped - previous.dropped}, "
            f"delayed {stats.delayed - previous.delayed}, held {stats.held}, "
            f"rules {in_force}, own time p99 {stats.own_time_us.p99} us",
            flush=True,
        )
        previous = stats
    return 0
