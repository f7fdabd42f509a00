"""List the Raft messages between nodes. --where takes the filters of rules: links, kinds, and comparisons with
= != < <= > >= ~ (contains) !~ in (…) between … and …, joined by and, or, not and parentheses (docs/filters.md).

raftmon messages --where 'kind = "MsgVote" and term > 3'
raftmon messages --rule 'n1->n2 MsgApp key = k1 drop every 5'
raftmon messages --trace k1=23
raftmon messages --lost --format mermaid
raftmon messages capture.pcap.gz --stats --format json
"""

from __future__ import annotations

import argparse
import csv
import dataclasses
import sqlite3
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

import orjson

from raftmon.driver.analysis.messages.arrivals import Arrivals, Fate
from raftmon.driver.analysis.messages.formatting import format_detail, format_operations
from raftmon.driver.analysis.messages.lag import measure_lag
from raftmon.driver.analysis.messages.mermaid import format_diagram
from raftmon.driver.analysis.messages.reader import MessageReader
from raftmon.driver.analysis.messages.source import MessageSource
from raftmon.driver.analysis.messages.trace import WriteTrace
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json
from raftmon.driver.cli.message_source import add_message_source, message_source, print_zero
from raftmon.driver.cli.message_statistics import print_statistics
from raftmon.driver.cli.message_trace import find_write, print_outcome, read_operation
from raftmon.driver.cli.rule_preview import RulePreview
from raftmon.monitor.raft.database.query import Filter, read_meta, select_messages, statistics
from raftmon.monitor.raft.database.where import FIELDS
from raftmon.monitor.raft.message import kinds_asked
from raftmon.setup.errors import InputError

_DIAGRAM_MESSAGES = 200  # more are not readable, and come near the size of text that Mermaid accepts


def _print_table(messages: Iterable[dict[str, Any]], arguments: argparse.Namespace) -> None:
    print(f"{'seconds':>12} {'packet':>8}  {'kind':<17} {'from':>6} -> {'to':<6} {'term':>5} {'index':>8}", end=" ")
    print(f"{'commit':>8} entries, what they do")
    for message in messages:
        link = f"{message['from'] or '?':>6} -> {message['to'] or '?':<6}"
        print(
            f"{message['at_s']:>12.6f} {message['packets'][1]:>8}  {message['kind']:<17} {link} "
            f"{message['term']:>5} {message['index']:>8} {message['commit']:>8} "
            f"{message['entries'] or '':<3} {format_detail(message, complete=arguments.verbose)}".rstrip()
        )


def _print_json(messages: Iterable[dict[str, Any]], arguments: argparse.Namespace) -> None:
    if arguments.follow:
        for message in messages:
            print(orjson.dumps(message).decode(), flush=True)
        return
    print("[", end="")
    for number, message in enumerate(messages):
        print(("," if number else "") + "\n" + orjson.dumps(message).decode(), end="")
    print("\n]")


def _print_csv(messages: Iterable[dict[str, Any]], _arguments: argparse.Namespace) -> None:
    columns = (
        "id",
        "at_s",
        "kind",
        "from",
        "to",
        "term",
        "log_term",
        "index",
        "commit",
        "entries",
        "operations",
        "reject",
        "reject_hint",
        "context",
        "group",
        "channel",
        "first_packet",
        "last_packet",
        "size",
        "verdict",
        "delivered",
        "arrival",
        "late_ms",
        "description",
    )
    writer = csv.writer(sys.stdout)
    writer.writerow(columns)
    for message in messages:
        operations = ";".join(f"{item['op']} {item['key'] or ''}".strip() for item in message["operations"])
        first, last = message["packets"]
        flat = message | {"operations": operations, "first_packet": first, "last_packet": last}
        flat["description"] = format_detail(message, complete=True)
        writer.writerow([flat[column] for column in columns])


def _print_mermaid(messages: Iterable[dict[str, Any]], arguments: argparse.Namespace) -> None:
    remaining = iter(messages)
    shown = list(islice(remaining, _DIAGRAM_MESSAGES if arguments.limit is None else None))
    print("\n".join(format_diagram(shown)))
    if next(remaining, None) is not None:
        _print_note(f"the diagram ends after {len(shown)} messages; select fewer with --where, or give --limit")


def _print_note(text: str) -> None:
    print(f"raftmon messages: {text}", file=sys.stderr)


_PRINTERS = {"table": _print_table, "json": _print_json, "csv": _print_csv, "mermaid": _print_mermaid}
_AROUND_NS = 5_000_000
_POLL_S = 0.2


@command(__doc__)
def parser(options: CommandParser) -> None:
    add_message_source(options)
    options.add(
        "--where EXPR",
        f"only messages that match this expression of {', '.join(FIELDS)}; op, key, value and request match any entry",
    )
    options.add("--kind KIND", "only this kind, such as MsgVote or RequestVote (may be repeated)", many=True)
    options.add("--from NODE", "only messages of this node", dest="sender")
    options.add("--to NODE", "only messages to this node")
    options.add("--term N", "only messages of this term", int)
    options.add(
        "--since S",
        "from so many seconds after the clients' first operation on (of a capture: after its first message)",
        float,
    )
    options.add("--until S", "up to so many seconds after it; negative is before it", float)
    options.add("--around OP", "while this operation of the history was going on", int)
    options.add("--lost", "only messages that were dropped and that TCP did not deliver later")
    options.add(
        "--trace WRITE",
        "follow one write from its proposal to its commit on each node: KEY, KEY=VALUE, index:N of the log, or op:N of "
        "the history; the first one within --since, --until and --term",
    )
    options.add(
        "--rule RULE", "dry run: only messages on which this rule would act, with its action; repeatable", many=True
    )
    options.add("--rules FILE.py", "dry run of your rules in Python; repeatable", many=True)
    options.add("--rule-option K=V", "sets context.options[K] in your rules files; repeatable", many=True)
    options.add("-v --verbose", "print all operations of a message, not only the first three")
    options.add("--limit N", "at most so many", int)
    options.add("--follow", "keep printing new messages of a live run")
    options.add("--stats", "counts, rates, round trips, each follower's lag, elections and node states")
    options.add("--format", "mermaid is a sequence diagram", choices=tuple(_PRINTERS), default="table")


def _check_node_names(connection: sqlite3.Connection, *names: str | None) -> None:
    """Raise InputError for a node that a finished recording does not have."""
    if not any(names) or not read_meta(connection).get("finished"):
        return
    query = "SELECT source AS name FROM channels UNION SELECT target FROM channels ORDER BY 1"
    known = [row["name"] for row in connection.execute(query) if row["name"] is not None]
    for name in names:
        if name is not None and known and name not in known:
            raise InputError(f"unknown node {name!r} in this record (available: {', '.join(known)})")


def main(arguments: argparse.Namespace) -> int:
    """Print the messages, their statistics, or the trace of a write."""
    _check_options(arguments)
    with message_source(arguments) as source:
        if arguments.stats:
            _print_statistics(source, arguments)
            return 0

        _check_node_names(source.connection, arguments.sender, arguments.to)
        wanted = _make_filter(arguments, source, source.zero_ns)
        wanted.condition(source.zero_ns)  # what is wrong with it is said before the first line
        if arguments.lost and read_meta(source.connection).get("capture"):
            raise InputError("--lost needs the monitor's own recording: name a run's folder, without --port")

        arrivals = Arrivals(source.connection, None if arguments.follow else source.capture)
        reader = MessageReader(source.connection, source.zero_ns, arrivals)
        if arguments.trace is not None:
            _print_trace(source, reader, wanted, arguments)
        else:
            preview = RulePreview(arguments, source) if _is_dry_run(arguments) else None
            print_zero("messages", source)
            _PRINTERS[arguments.format](_read_messages(source, reader, wanted, arguments, preview), arguments)
            if preview is not None:
                preview.print_summary()
    return 0


def _is_dry_run(arguments: argparse.Namespace) -> bool:
    return bool(arguments.rule or arguments.rules or arguments.rule_option)


def _check_options(arguments: argparse.Namespace) -> None:
    """Raise InputError for options that exclude each other, and warn of those that have no effect."""
    filters = {
        "--where": arguments.where is not None,
        "--kind": bool(arguments.kind),
        "--from": arguments.sender is not None,
        "--to": arguments.to is not None,
        "--limit": arguments.limit is not None,
        "--lost": arguments.lost,
        "--follow": arguments.follow,
    }
    given = [option for option, is_given in filters.items() if is_given]
    bounds = [f"--{name}" for name in ("term", "since", "until", "around") if getattr(arguments, name) is not None]

    for name in ("stats", "trace", "follow"):
        if _is_dry_run(arguments) and getattr(arguments, name):
            raise InputError(
                f"--rule and --rules list what rules would do to the recorded messages: leave out --{name}"
            )
    if arguments.trace is not None and (given or arguments.stats):
        raise InputError(f"--trace selects its messages itself: leave out {', '.join(given) or '--stats'}")
    if arguments.follow and (arguments.lost or arguments.format == "mermaid"):
        raise InputError("--lost and --format mermaid need all messages at once: leave out --follow")
    if arguments.stats and arguments.format not in ("table", "json"):
        raise InputError(f"--stats has no {arguments.format} form: give --format table or json")
    if arguments.stats and (given or bounds):
        _print_note(f"--stats covers the complete recording, and ignores {', '.join(given + bounds)}")


def _print_statistics(source: MessageSource, arguments: argparse.Namespace) -> None:
    results = statistics(source.connection, source.began_ns) | {
        "lag": measure_lag(source.connection, source.zero_ns),
        "systems": [name for (name,) in source.connection.execute("SELECT DISTINCT system FROM channels ORDER BY 1")],
        "zero_ns": source.zero_ns,
        "zero": source.zero,
    }
    if arguments.format == "json":
        print_json(results)
    else:
        print_statistics(results)


def _print_trace(source: MessageSource, reader: MessageReader, wanted: Filter, arguments: argparse.Namespace) -> None:
    write = find_write(source, arguments.trace, wanted)
    trace = WriteTrace(source.connection, write, reader.arrivals)

    print_zero("messages", source)
    messages = [reader.read(step.message) | {"step": step.meaning} for step in trace.steps]
    _PRINTERS[arguments.format](messages, arguments)
    if arguments.format == "table":
        operations = reader.read_operations(write.message, write.position)
        print_outcome(trace, format_operations(operations, complete=True))


def _make_filter(arguments: argparse.Namespace, source: MessageSource, start_ns: int) -> Filter:
    since_ns = None if arguments.since is None else start_ns + int(arguments.since * 1e9)
    until_ns = None if arguments.until is None else start_ns + int(arguments.until * 1e9)
    if arguments.around is not None:
        operation, end_ns = read_operation(source, arguments.around, "--around")
        since_ns = max(operation.call_ns - _AROUND_NS, since_ns or 0)
        until_ns = min(end_ns + _AROUND_NS, until_ns if until_ns is not None else end_ns + _AROUND_NS)
    kinds = kinds_asked(arguments.kind)
    return Filter(arguments.where, kinds, arguments.sender, arguments.to, arguments.term, since_ns, until_ns)


def _read_messages(
    source: MessageSource,
    reader: MessageReader,
    wanted: Filter,
    arguments: argparse.Namespace,
    preview: RulePreview | None,
) -> Iterator[dict[str, Any]]:
    """Yield the selected messages as objects. If there are none, say so."""
    rows = _select_rows(source, wanted, follow=arguments.follow)
    if preview is not None:
        rows = (row for row in rows if preview.get_actions(row["id"]))
    if arguments.lost:
        rows = _keep_lost(rows, reader.arrivals)
    if arguments.limit is not None and arguments.limit >= 0:
        rows = islice(rows, arguments.limit)

    is_empty = True
    for row in rows:
        is_empty = False
        message = reader.read(row)
        if preview is not None:
            message["would"] = preview.get_actions(row["id"])
        yield message
    if is_empty:
        _print_note("no message of this record is like that")


def _select_rows(source: MessageSource, wanted: Filter, *, follow: bool) -> Iterator[sqlite3.Row]:
    """Yield the rows that match. With ``follow``, wait for new ones until the recording is finished."""
    while True:
        finished = bool(read_meta(source.connection).get("finished"))
        last_id = wanted.after_id
        for row in select_messages(source.connection, wanted, zero_ns=source.zero_ns or None):
            last_id = row["id"]
            yield row
        if finished or not follow:
            return

        sys.stdout.flush()
        wanted = dataclasses.replace(wanted, after_id=last_id)
        time.sleep(_POLL_S)


def _keep_lost(rows: Iterable[sqlite3.Row], arrivals: Arrivals) -> Iterator[sqlite3.Row]:
    """Yield the rows of lost messages, then print how many others were held up."""
    fates: Counter[Fate] = Counter()
    for row in rows:
        if arrival := arrivals.find(row):
            fates[arrival.fate] += 1
            if arrival.fate is Fate.LOST:
                yield row

    sys.stdout.flush()
    _print_note(f"{fates[Fate.LOST]:,} lost, {fates[Fate.LATE]:,} delivered later by TCP")
    if fates[Fate.UNKNOWN]:
        _print_note(
            f"the recording does not show whether {fates[Fate.UNKNOWN]:,} more arrived: a message rule acted on them "
            "or their connection, or the run's packets are incomplete"
        )
