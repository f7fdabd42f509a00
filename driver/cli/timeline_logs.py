"""``raftmon timeline --logs``: shortens the nodes' log entries, so that they do not bury the other events."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence

from raftmon.driver.analysis.messages.formatting import shorten
from raftmon.driver.analysis.timeline_row import TimelineRow
from raftmon.driver.cli.timeline_rows import TimelineView
from raftmon.driver.quantities import counted, enumerate_nodes, format_duration
from raftmon.driver.storage.node_logs import LogEntry, NodeLogs
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import read_member_names
from raftmon.setup.errors import InputError
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.run_log import RunLog

_SHOWN_CHARACTERS = 200
_SHOWN_FURTHER_LINES = 2
_SHORTEST_SERIES = 3
_SERIES_GAP_NS = 3_000_000_000
_MEMBER_ID = re.compile(r"\b[0-9a-f]{12,16}\b")
_COUNTER = re.compile(r"\d+\.\d+(?=[mµn]?s\b)|(?<!term[ =])\b\d{3,}")  # durations, ports and indexes


def list_log_rows(recording: Recording, view: TimelineView, note: Callable[[str], None]) -> list[TimelineRow]:
    """Return the rows of the nodes' logs. ``note`` gets what they lack. Raises InputError if there are no logs."""
    if not recording.has_folder:
        raise InputError("--logs needs the nodes' logs, which only a run has: name a run's folder")
    problems: dict[tuple[str, str], list[str]] = defaultdict(list)
    logs = NodeLogs(recording, lambda path, problem: problems[path.name, problem].append(path.parent.name))
    if not logs.nodes:
        raise InputError(f"{recording.folder.path} has no files nodes/NODE/*.log: leave out --logs")

    entries = [entry for node in view.nodes or logs.nodes for entry in logs.read(node)]
    for (file, problem), nodes in problems.items():
        note(f"{file} of {enumerate_nodes(nodes)}: {problem}")
    if not entries:
        note("the nodes have logged nothing")
    elif _has_only_etcd_warnings(recording, entries):
        note("etcd logged only warnings and errors. For its elections, run with --system-option log_level=info")

    entries = [entry for entry in entries if view.includes(entry.moment.time_ns)]
    if (
        not view.verbose
        and view.since_ns is None
        and view.includes(recording.zero_ns)
        and recording.began_ns is not None
    ):
        later = [entry for entry in entries if entry.moment.time_ns >= recording.zero_ns]
        if len(later) < len(entries):
            note(f"-v adds {counted(len(entries) - len(later), 'log line')} from before second 0")
        entries = later
    if not all(entry.moment.is_exact for entry in entries):
        note(f"~ marks a log line whose time is not exact ({locate('docs/messages.md')})")

    names = read_member_names(recording.messages)
    rows = []
    for series in ([entry] for entry in entries) if view.verbose else _find_series(entries, recording.log):
        first = series[0]
        text = "\n  ".join([first.line.text, *first.further]) if view.verbose else _abridge(series, names)
        program = f"{first.program}: " if first.program else ""
        time_ns = first.moment.time_ns
        rows.append(TimelineRow(time_ns, f"{first.node} log", program + text, first.moment.is_exact))
    return rows


def _has_only_etcd_warnings(recording: Recording, entries: Sequence[LogEntry]) -> bool:
    is_etcd = recording.settings.system.startswith("etcd")
    return is_etcd and not any(entry.line.message.startswith("info") for entry in entries)


def _find_series(entries: Sequence[LogEntry], log: RunLog) -> Iterator[list[LogEntry]]:
    """Yield each entry alone, or with those that soon repeat its message about the same members. A fault ends that."""
    faults_ns = [fault.start_ns for fault in log.faults]
    newest: dict[tuple[object, ...], list[LogEntry]] = {}
    memberships = []
    for entry in entries:
        line = entry.line
        place = (entry.node, entry.program, bisect_right(faults_ns, entry.moment.time_ns))
        topic = (*place, _COUNTER.sub("", line.message), *_MEMBER_ID.findall(line.fields))
        if topic not in newest or entry.moment.time_ns - newest[topic][-1].moment.time_ns > _SERIES_GAP_NS:
            newest[topic] = []
        newest[topic].append(entry)
        memberships.append((entry, newest[topic]))
    for entry, series in memberships:
        if len(series) < _SHORTEST_SERIES:
            yield [entry]
        elif entry is series[0]:
            yield series


def _abridge(series: Sequence[LogEntry], names: Mapping[str, str]) -> str:
    """Return the beginning of the first entry, with the names of members for their IDs, and count the rest."""
    first, *repetitions = series
    head = f"{first.line.message} ({first.line.fields})" if first.line.fields else first.line.message
    lines = []
    for text in (head, *first.further[:_SHOWN_FURTHER_LINES]):
        named = _MEMBER_ID.sub(lambda member: names.get(member[0], member[0]), text)
        lines.append(shorten(" ".join(named.split()), _SHOWN_CHARACTERS))
    if omitted := first.further[_SHOWN_FURTHER_LINES:]:
        lines[-1] += f" [and {counted(len(omitted), 'more line')}]"
    if repetitions:
        span_ms = (repetitions[-1].moment.time_ns - first.moment.time_ns) / 1e6
        lines[0] += f" [{len(series):,} such lines in {format_duration(span_ms)}]"
    return "\n  ".join(lines)
