"""Print every election, new leader, membership change, snapshot, fault and client outage, one per line. Lines marked
wire come from decoded messages, status from what nodes reported. Seconds count from the clients' first operation; in a
capture, from its first message (docs/messages.md).

raftmon timeline
raftmon timeline --logs --node n3
raftmon timeline --ops --since 16 --until 17
raftmon timeline -v capture.pcap.gz
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator

from raftmon.driver.analysis.timeline import build_timeline
from raftmon.driver.analysis.timeline_row import TimelineRow
from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.cli.message_source import (
    add_message_source,
    list_nodes,
    open_recording,
    print_omissions,
    print_zero,
    read_selected_nodes,
)
from raftmon.driver.cli.pager import paged
from raftmon.driver.cli.timeline_rows import TimelineView, print_rows
from raftmon.driver.histories.outages import OUTAGE_MS
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import InputError


@command(__doc__)
def parser(options: CommandParser) -> None:
    add_message_source(options, selects="only this node's events, with the faults and the cluster's outages")
    options.add("--logs", "also print the nodes' own log lines, on the run's clock")
    options.add("--ops", "also print the clients' operations, each with its number for messages --trace op:N")
    options.add("--since S", "start at this second; may be negative", duration_in("s"))
    options.add("--until S", "stop at this second", duration_in("s"))
    options.add(
        "--outage-ms MS",
        "shortest interval without an answer that is an outage (default: 500)",
        duration_in("ms"),
        default=OUTAGE_MS,
    )
    options.add(
        "-v --verbose",
        "also print the rows that repeat a fault, each node's change of term and role, each status, and all leases and "
        "snapshots; with --logs, every line as the node wrote it",
    )


@paged()
def main(arguments: argparse.Namespace) -> int:
    """Print the timeline of a run or a capture."""
    with open_recording(arguments, needs_messages=False) as recording:
        nodes = read_selected_nodes(arguments, recording)
        events = build_timeline(recording, arguments.outage_ms, verbose=arguments.verbose, warn=_warn)
        zero_ns = recording.zero_ns
        since_ns, until_ns = (_read_bound(arguments, name, zero_ns) for name in ("since", "until"))
        view = TimelineView(nodes=nodes, since_ns=since_ns, until_ns=until_ns, verbose=arguments.verbose)

        rows = list(view.select(events, list_nodes(recording) if nodes else ()))
        if arguments.logs:
            from raftmon.driver.cli.timeline_logs import list_log_rows

            rows += list_log_rows(recording, view, _warn)
        if arguments.ops:
            rows += _list_operations(recording, view)
        print_omissions("timeline", recording)

    if rows:
        print_zero("timeline", recording)
        print_rows(rows, zero_ns)
    else:
        print("nothing to show: " + ("no event matches" if events else "no message was decoded"))
    return 0


def _read_bound(arguments: argparse.Namespace, name: str, zero_ns: int) -> int | None:
    seconds: float | None = getattr(arguments, name)
    if seconds is None:
        return None
    return zero_ns + round(seconds * 1e9)


def _list_operations(recording: Recording, view: TimelineView) -> Iterator[TimelineRow]:
    """Yield a row at the call of each operation."""
    from raftmon.driver.analysis.messages.operations.calls import read_calls

    if not recording.folder.history.exists():
        raise InputError("--ops needs a run with a history: name a run's folder")
    for call in read_calls(recording):
        if view.includes(call.call_ns) and (not view.nodes or call.node in view.nodes or call.client in view.nodes):
            through = f" through {call.node}" if call.node else ""
            text = f"{call.describe_request()}{through}, {call.wait_ns / 1e6:,.1f} ms, {call.describe_outcome()}"
            yield TimelineRow(call.call_ns, f"op:{call.index}", text)


def _warn(text: str) -> None:
    print(f"raftmon timeline: {text}", file=sys.stderr)
