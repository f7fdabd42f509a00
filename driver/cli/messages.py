"""List the Raft messages between nodes. --where takes the filters of rules: links, kinds, and comparisons with
= != < <= > >= ~ (contains) !~ in (…) between … and …, joined by and, or, not and parentheses
(docs/reference/filters.md).

raftmon messages --where 'kind = "MsgVote" and term > 3'
raftmon messages --rule 'n1->n2 MsgApp key = k1 drop every 5'
raftmon messages --trace k1=23
raftmon messages --trace op:slowest
raftmon messages --logs-at 4.2
raftmon messages --format transcript
raftmon messages --lost --format mermaid
raftmon messages capture.pcap.gz --stats --format json
"""

from __future__ import annotations

import argparse
import contextlib
import csv
import math
import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

import orjson

from raftmon.driver.analysis.messages.formatting import CSV_COLUMNS, format_operations, format_row
from raftmon.driver.analysis.messages.query import MessageQuery, PreviewConfig
from raftmon.driver.analysis.messages.selection import (
    compute_statistics,
    has_final_listing,
    list_messages,
    trace_operation,
    trace_write,
)
from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.cli.message_source import (
    add_message_source,
    open_recording,
    print_omissions,
    print_zero,
    read_selected_nodes,
)
from raftmon.driver.cli.message_table import print_table
from raftmon.driver.cli.message_trace import print_latency, print_outcome
from raftmon.driver.cli.output import keep_lines_whole
from raftmon.driver.cli.pager import paged
from raftmon.driver.cli.standard_input import is_stream
from raftmon.driver.storage.recording import Recording
from raftmon.driver.wrapping import print_wrapped, terminal_columns
from raftmon.monitor.raft.database.contents import find_time_span_ns
from raftmon.monitor.raft.database.where import FIELDS, parse_where
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import uncollected

if TYPE_CHECKING:
    from raftmon.driver.analysis.sequences.node_notes import NodeNote

_PIPED_WIDTH = 80
_DIAGRAM_MESSAGES = 200  # more are not readable, and come near the size of text that Mermaid accepts


def _print_table(messages: Iterable[dict[str, Any]], _recording: Recording, arguments: argparse.Namespace) -> None:
    is_capture = arguments.source is not None and (is_stream(arguments.source) or Path(arguments.source).is_file())
    print_table(messages, verbose=arguments.verbose, is_live=arguments.follow, is_capture=is_capture)


def _print_json(messages: Iterable[dict[str, Any]], _recording: Recording, arguments: argparse.Namespace) -> None:
    if arguments.follow:
        for message in messages:
            print(orjson.dumps(message).decode(), flush=True)
        return
    print("[", end="")
    for number, message in enumerate(messages):
        print(("," if number else "") + "\n" + orjson.dumps(message).decode(), end="")
    print("\n]")


def _print_csv(messages: Iterable[dict[str, Any]], _recording: Recording, _arguments: argparse.Namespace) -> None:
    writer = csv.writer(sys.stdout)
    writer.writerow(CSV_COLUMNS)
    writer.writerows(map(format_row, messages))


def _print_mermaid(messages: Iterable[dict[str, Any]], recording: Recording, arguments: argparse.Namespace) -> None:
    from raftmon.driver.analysis.account.reading import recall_raft
    from raftmon.driver.analysis.sequences.mermaid import format_diagram
    from raftmon.driver.analysis.sequences.node_notes import list_halt_notes, list_leader_notes

    remaining = iter(messages)
    shown = list(islice(remaining, _DIAGRAM_MESSAGES if arguments.limit is None else None))
    groups = {message["group"] for message in shown if message["id"] > 0}
    leaders = list_leader_notes(recall_raft(recording).select_group(*groups)) if len(groups) == 1 else ()
    notes = sorted([*list_halt_notes(recording.log), *leaders])
    print("\n".join(format_diagram(shown, _select_notes(notes, recording, arguments))))
    if next(remaining, None) is not None:
        _print_note(f"the diagram ends after {len(shown)} messages; select fewer with --where, or give --limit")


def _print_transcript(messages: Iterable[dict[str, Any]], recording: Recording, arguments: argparse.Namespace) -> None:
    from raftmon.driver.analysis.sequences.node_notes import list_halt_notes
    from raftmon.driver.analysis.sequences.transcript import TranscriptOptions, format_transcript

    shown = list(messages)
    notes = _select_notes(list_halt_notes(recording.log), recording, arguments)
    if shown and len(shown) == arguments.limit:
        notes = [note for note in notes if note.time_ns <= shown[-1]["time_ns"]]
    keeps = arguments.verbose
    options = TranscriptOptions(keeps_names=keeps, keeps_numbers=keeps)
    for line in format_transcript(shown, notes, options):
        print_wrapped(line, indent=4)


def _select_notes(notes: Iterable[NodeNote], recording: Recording, arguments: argparse.Namespace) -> list[NodeNote]:
    since_s = -math.inf if arguments.since is None else arguments.since
    until_s = math.inf if arguments.until is None else arguments.until
    return [note for note in notes if since_s <= (note.time_ns - recording.zero_ns) / 1e9 <= until_s]


def _print_note(text: str) -> None:
    sys.stdout.flush()  # the note follows the messages, also if both go into one pipe
    print(f"raftmon messages: {text}", file=sys.stderr)


_PRINTERS = {
    "table": _print_table,
    "json": _print_json,
    "csv": _print_csv,
    "mermaid": _print_mermaid,
    "transcript": _print_transcript,
}


def _parse_moment(text: str) -> float:
    return math.inf if text == "end" else duration_in("s")(text)


@command(__doc__)
def parser(options: CommandParser) -> None:
    add_message_source(options, selects="only messages from or to this node")
    options.add(
        "--where EXPR",
        f"only messages that match this expression of {', '.join(FIELDS)}; op, key, value and request match any entry",
    )
    options.add("--kind KIND", "only this kind, such as MsgVote or RequestVote (may be repeated)", many=True)
    options.add("--from NODE", "only messages from this node", dest="sender")
    options.add("--to NODE", "only messages to this node")
    options.add("--term N", "only messages of this term", int)
    options.add(
        "--since S",
        "start this many seconds after the clients' first operation (in a capture: after the first message)",
        duration_in("s"),
    )
    options.add("--until S", "stop at this time, counted like --since; may be negative", duration_in("s"))
    options.add("--around OP", "only messages sent during the operation with this number (timeline --ops)", int)
    options.add("--lost", "only messages that were dropped and that TCP did not deliver later")
    options.add(
        "--trace WHAT",
        "follow one operation from its call to its response, and split its latency: op:N (see timeline --ops), "
        "op:slowest, or op:slowest-read and so on. Or follow the first such write to its commit on each node: KEY, "
        "KEY=VALUE, or index:N of the log. --since, --until and (for a write) --term and --where limit "
        "the choice, as in --trace index:10 --where 'group = 2'",
    )
    options.add(
        "--logs-at S",
        "draw each node's log at this time, counted like --since, or at the `end`: a column for each index, and the "
        "entry's term in each cell. --where 'group = NAME' chooses the Raft group",
        _parse_moment,
    )
    options.add(
        "--rule RULE", "dry run: only messages on which this rule would act, with its action; repeatable", many=True
    )
    options.add("--rules FILE.py", "dry run of your rules in Python; repeatable", many=True)
    options.add("--rule-option K=V", "sets context.options[K] in your rules files; repeatable", many=True)
    options.add(
        "-v --verbose",
        "print all columns and all operations of a message; with --stats, all details; in a transcript, the real "
        "names, terms and indexes",
    )
    options.add(
        "--limit N",
        "print at most this many. A capture is decoded only as far as they and their nodes' names need",
        int,
    )
    options.add("--follow", "keep printing new messages of a live run")
    options.add(
        "--stats", "count the selected messages; their round trips, lag, losses and elections; Raft's properties"
    )
    options.add_format(
        tuple(_PRINTERS), "mermaid is a sequence diagram, and transcript a text for diff, from second 0 or --since on"
    )


def main(arguments: argparse.Namespace) -> int:
    """Print the messages, their statistics, or a trace."""
    _check_options(arguments)
    if arguments.format != "table":
        keep_lines_whole()
    pager = contextlib.nullcontext() if arguments.follow else paged(stop_on_quit=True)
    with pager, open_recording(arguments, is_enough=_find_early_end(arguments)) as recording:
        if arguments.stats:
            _print_statistics(recording, arguments)
        elif arguments.logs_at is not None:
            _print_logs(recording, arguments)
        elif arguments.trace is not None:
            _print_trace(recording, arguments)
        else:
            _print_messages(recording, arguments)
    return 0


def _find_early_end(arguments: argparse.Namespace) -> Callable[[Recording], bool] | None:
    """Return a test of whether the rest of a capture need not be decoded. None unless a plain listing has a limit."""
    needs_all = arguments.stats or arguments.lost or arguments.around is not None or _is_dry_run(arguments)
    if needs_all or arguments.limit is None or arguments.limit < 0 or arguments.format not in ("table", "json", "csv"):
        return None
    query = _restrict_to_nodes(_make_query(arguments), arguments.selected_nodes)
    return partial(has_final_listing, query=query)


def _is_dry_run(arguments: argparse.Namespace) -> bool:
    return bool(arguments.rule or arguments.rules or arguments.rule_option)


def _check_options(arguments: argparse.Namespace) -> None:
    """Raise InputError for options that exclude each other, and warn of those that have no effect."""
    filters = {
        "--where": arguments.where is not None,
        "--kind": bool(arguments.kind),
        "--node": bool(arguments.selected_nodes),
        "--from": arguments.sender is not None,
        "--to": arguments.to is not None,
        "--limit": arguments.limit is not None,
        "--lost": arguments.lost,
        "--follow": arguments.follow,
    }
    given = [option for option, is_given in filters.items() if is_given]

    for name in ("stats", "trace", "follow"):
        if _is_dry_run(arguments) and getattr(arguments, name):
            raise InputError(
                f"--rule and --rules list what rules would do to the recorded messages: leave out --{name}"
            )
    if arguments.logs_at is not None:
        _check_log_options(arguments, given)
    if "--where" in given and arguments.trace is not None and not arguments.trace.startswith("op:"):
        given.remove("--where")  # it chooses among the writes
    if arguments.trace is not None and (given or arguments.stats):
        raise InputError(f"--trace selects its messages itself: leave out {', '.join(given) or '--stats'}")
    if arguments.follow and (arguments.lost or arguments.format == "mermaid"):
        raise InputError("--lost and --format mermaid need all messages at once: leave out --follow")
    if arguments.format == "transcript" and (arguments.follow or arguments.trace is not None):
        raise InputError("--format transcript orders a whole selection of messages: leave out --follow and --trace")
    if arguments.stats and arguments.format not in ("table", "json"):
        raise InputError(f"--stats has no {arguments.format} form: give --format table or json")
    if arguments.stats and (ignored := [option for option in given if option in ("--limit", "--lost", "--follow")]):
        _print_note(f"--stats ignores {', '.join(ignored)}")


def _check_log_options(arguments: argparse.Namespace, filters: Sequence[str]) -> None:
    others = [option for option in filters if option not in ("--where", "--node")]
    others += [f"--{name}" for name in ("since", "until", "term", "around") if getattr(arguments, name) is not None]
    others += [f"--{name}" for name in ("stats", "trace", "rule", "rules") if getattr(arguments, name)]
    if others:
        raise InputError(f"--logs-at reads all messages up to its time: leave out {', '.join(others)}")
    if arguments.format not in ("table", "json"):
        raise InputError(f"--logs-at has no {arguments.format} form: give --format table or json")


def _print_logs(recording: Recording, arguments: argparse.Namespace) -> None:
    from raftmon.driver.analysis.logs.grid import LogGrid, describe_grid, format_grid
    from raftmon.driver.analysis.logs.reading import read_logs

    group = None
    if arguments.where is not None:
        first = next(list_messages(recording, MessageQuery(where=arguments.where), _print_note).messages, None)
        if first is None:
            raise InputError("--where selects no message, and so no group: give it as in --where 'group = 2'")
        group = first["group"]

    print_omissions("messages", recording)
    grid = read_logs(recording, None if arguments.logs_at == math.inf else arguments.logs_at, group)
    if nodes := read_selected_nodes(arguments, recording):
        grid = LogGrid(log for log in grid.values() if log.node in nodes)
    if arguments.format == "json":
        from raftmon.driver.cli.console import print_json

        print_json(describe_grid(grid))
    elif grid:
        print(format_grid(grid, terminal_columns() or _PIPED_WIDTH))
    else:
        _print_note("no message shows a log by then: give a later time")

    if (span_ns := find_time_span_ns(recording.messages)) is not None:
        last_s = round((span_ns[1] - recording.zero_ns) / 1e9, 6)
        if last_s < arguments.logs_at < math.inf:
            _print_note(f"the messages end at {last_s:.3f} s, so the logs may have changed by {arguments.logs_at:g} s")


def _print_statistics(recording: Recording, arguments: argparse.Namespace) -> None:
    from raftmon.driver.analysis.account.statistics import add_account

    query = _restrict_to_nodes(_make_query(arguments), read_selected_nodes(arguments, recording))
    results, extent = compute_statistics(recording, query, _print_note)
    add_account(results, recording, extent)
    if arguments.format == "json":
        from raftmon.driver.cli.console import print_json

        print_json(results)
    else:
        from raftmon.driver.cli.message_statistics import print_statistics

        print_statistics(results, verbose=arguments.verbose)


def _print_trace(recording: Recording, arguments: argparse.Namespace) -> None:
    print_omissions("messages", recording)  # they may be why the write is not found
    if operation := trace_operation(recording, arguments.trace, _make_query(arguments), _print_note):
        trace, messages = operation
        print_zero("messages", recording)
        _PRINTERS[arguments.format](messages, recording, arguments)
        if arguments.format == "table":
            print_latency(trace)
        return

    try:
        traced = trace_write(recording, arguments.trace, _make_query(arguments), _print_note)
    except InputError as error:
        if not arguments.trace.startswith("op:"):
            raise
        advice = "give op:slowest or op:N; `raftmon timeline --ops` lists the numbers and the outcomes"
        raise InputError(f"--trace {arguments.trace} is neither an operation nor a written key: {advice}") from error
    print_zero("messages", recording)
    _PRINTERS[arguments.format](traced.messages, recording, arguments)
    if arguments.format == "table":
        print_outcome(traced.trace, format_operations(traced.operations, complete=True))


def _print_messages(recording: Recording, arguments: argparse.Namespace) -> None:
    if arguments.format == "transcript" and arguments.since is None and recording.began_ns is not None:
        arguments.since = 0  # no two clusters start alike
    query = _restrict_to_nodes(_make_query(arguments), read_selected_nodes(arguments, recording))
    listing = list_messages(recording, query, _print_note, before_wait=sys.stdout.flush)
    print_zero("messages", recording)
    if not arguments.follow:
        print_omissions("messages", recording)
    if arguments.format == "csv" and listing.csv_lines is not None:
        csv.writer(sys.stdout).writerow(CSV_COLUMNS)
        with uncollected():
            sys.stdout.writelines(listing.csv_lines)
    else:
        _PRINTERS[arguments.format](listing.messages, recording, arguments)
    if arguments.follow:  # a recording has its counters when it ends
        print_omissions("messages", recording)
    for line in listing.rule_summary:
        _print_note(line)


def _restrict_to_nodes(query: MessageQuery, nodes: Sequence[str]) -> MessageQuery:
    if not nodes:
        return query
    ends = " or ".join(f'{end} = "{node}"' for node in nodes for end in ("from", "to"))
    if query.where is None:
        return replace(query, where=ends)
    parse_where(query.where)  # an error quotes the expression as the user wrote it
    return replace(query, where=f"({query.where}) and ({ends})")


def _make_query(arguments: argparse.Namespace) -> MessageQuery:
    preview = PreviewConfig(
        rules=arguments.rule, rule_files=arguments.rules, rule_options=arguments.rule_option, codecs=arguments.codec
    )
    return MessageQuery(
        where=arguments.where,
        kinds=arguments.kind,
        sender=arguments.sender,
        receiver=arguments.to,
        term=arguments.term,
        since_s=arguments.since,
        until_s=arguments.until,
        around=arguments.around,
        lost=arguments.lost,
        limit=arguments.limit,
        follow=arguments.follow,
        preview=preview if _is_dry_run(arguments) else None,
    )
