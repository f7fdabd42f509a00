"""Builds the data of the report's time axis: operations, faults, leaders, rates and messages, as one JSON value.

Times are seconds from the clients' first operation. If there is too much data for one page, it is thinned, and
``notes`` reports how much is shown. Rates and quantiles include all data. Missing or damaged data is left out.
"""

from __future__ import annotations

import contextlib
import math
import os
import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from raftmon.driver.analysis.applications.timeline import build_application_story
from raftmon.driver.checkers.availability.rule_windows import by_one_clock, rule_windows
from raftmon.driver.histories.history import NEVER, OUTCOME_OK, OUTCOMES, Columns, Meta
from raftmon.driver.histories.outages import find_answered
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.histories.readers.jsonl import read_jsonl
from raftmon.driver.histories.readers.pairing import pair
from raftmon.driver.storage.run_folder import NODE_ENDS, RunFolder, json_object, json_objects
from raftmon.driver.storage.stored_results import StoredResults
from raftmon.monitor.raft.database.query import busiest_group
from raftmon.monitor.raft.database.store import open_store
from raftmon.setup.errors import RaftmonError

MAX_MESSAGES = 16_000  # arrows on the page
_MAX_STATES = 4_000
_MAX_ELECTIONS = 500
_MAX_INDEXES = 300_000
_RARE = 2_000  # kinds with fewer messages are shown completely
_BINS = 300
_MAX_LIVE = 200_000  # the newest messages of a run that goes on
_MAX_PER_MOMENT = 600  # messages around a fault or an election
_BEFORE_MOMENT_NS = 30_000_000
_AFTER_MOMENT_NS = 300_000_000
_MAX_ENTRY_LABELS = 8_000
_COLUMNS = (
    "id, time_ns, kind, source, target, term, log_index, log_term, commit_index, entries, first_index, last_index, "
    "reject, last_packet, verdict, delivered, size, action"
)
"""The fields of each message in the story, in this order."""


def text_of(value: Any) -> str:
    """Return texts unchanged, bytes decoded as UTF-8, and anything else as JSON."""
    if isinstance(value, str):
        return value
    if isinstance(value, bytes):
        return value.decode("utf-8", "replace")
    return orjson.dumps(value, default=str, option=orjson.OPT_NON_STR_KEYS).decode()


def message_story(
    path: Path, began_ns: int, moments: list[float], notes: list[str], *, live: bool = False
) -> dict[str, Any]:
    """Return ``messages``, ``rates``, ``states``, ``elections`` and ``indexes``.

    ``indexes`` maps (key, value) of a write to its log index. Messages around ``moments`` (in s) are kept when others
    are thinned. If the run is ``live``, only its newest messages count. The result is empty if nothing was decoded, or
    if the file cannot be read.
    """
    if not path.is_file():
        return {}
    try:
        with contextlib.closing(open_store(path)) as record:
            record.row_factory = None
            if live:  # the views take the place of the tables
                first = (record.execute("SELECT max(id) FROM messages").fetchone()[0] or 0) - _MAX_LIVE
                for table, number in (("messages", "id"), ("entries", "message")):
                    record.execute(f"CREATE TEMP VIEW {table} AS SELECT * FROM main.{table} WHERE {number} > {first}")
            elections = _read_elections(record, began_ns)
            around = sorted([*moments, *(row["start"] for row in elections)])
            return {
                "elections": elections,
                "states": _read_states(record, began_ns, notes),
                "messages": _read_messages(record, began_ns, around, notes),
                "rates": _count_message_rates(record, began_ns),
                "indexes": _read_log_indexes(record),
            }
    except (sqlite3.Error, RaftmonError) as error:
        notes.append(f"messages.sqlite cannot be read: {error}")
        return {}


def _read_elections(record: sqlite3.Connection, began_ns: int) -> list[dict[str, Any]]:
    query = (
        "SELECT term, candidate, start_ns, cause, silent_ms, end_ns, winner, votes FROM elections "
        f"ORDER BY start_ns LIMIT {_MAX_ELECTIONS}"
    )
    elections = []
    for term, candidate, start_ns, cause, silent_ms, end_ns, winner, votes in record.execute(query):
        silence = f" after {silent_ms:.0f} ms of silence" if silent_ms is not None else ""
        text = f"{cause}{silence}; votes of {', '.join(orjson.loads(votes)) or 'nobody'}"
        start = _to_seconds(start_ns, began_ns)
        stop = _to_seconds(end_ns, began_ns)
        elections.append(
            {"term": term, "candidate": candidate, "start": start, "stop": stop, "winner": winner, "text": text}
        )
    return elections


def _read_states(record: sqlite3.Connection, began_ns: int, notes: list[str]) -> list[list[Any]]:
    """Return (time, node, term, role, commit, match, leader) per change. Only changes of term or role are not thinned.

    If there are several Raft groups, the states are those of the group that the clients' writes go through.
    """
    role_changes: list[list[Any]] = []
    index_changes: list[list[Any]] = []
    last: dict[str, tuple[Any, ...]] = {}
    query = (
        "SELECT time_ns, node, term, role, commit_index, match_index, leader FROM states WHERE grp = ? ORDER BY time_ns"
    )
    for time_ns, node, *values in record.execute(query, (busiest_group(record),)):
        before = last.get(node)
        if before == tuple(values):
            continue
        row = [round((time_ns - began_ns) / 1e9, 4), node, *values]
        last[node] = tuple(values)
        # The first two values are the term and the role.
        if before is None or before[:2] != last[node][:2]:
            role_changes.append(row)
        else:
            index_changes.append(row)

    step = _thinning_step(len(index_changes), _MAX_STATES)
    if step > 1:
        notes.append(f"match and commit are drawn at every {step}th change; terms and roles at each (up to 4,000)")
    return sorted(role_changes[:_MAX_STATES] + index_changes[::step], key=lambda row: row[0])


def _thinning_step(count: int, limit: int) -> int:
    """Return the smallest k for which every k-th of ``count`` items makes at most ``limit``."""
    return max(1, math.ceil(count / max(limit, 1)))


def _read_messages(record: sqlite3.Connection, began_ns: int, around: list[float], notes: list[str]) -> dict[str, Any]:
    """Return the messages to draw as arrows. Of too many, those near the times ``around`` (in s) are preferred."""
    kinds = dict(record.execute("SELECT kind, COUNT(*) FROM messages GROUP BY kind"))
    total = sum(kinds.values())
    if total <= MAX_MESSAGES:
        chosen = None
    else:
        rare_kinds = [kind for kind, count in kinds.items() if count <= _RARE]
        chosen = _choose_messages(record, began_ns, around, rare_kinds, total)
        notes.append(
            f"{len(chosen):,} of {total:,} messages are drawn: rare kinds, undelivered ones and those around faults "
            "and elections first, then every k-th; rates count all of them (raftmon messages lists each)"
        )

    names: dict[str, int] = {}
    rows = []
    with_entries = set()
    columns = _COLUMNS.split(", ")
    for number, time_ns, *values in record.execute(f"SELECT {_COLUMNS} FROM messages ORDER BY id"):
        if chosen is None or number in chosen:
            message: dict[str, Any] = dict(zip(columns, (number, _to_seconds(time_ns, began_ns), *values), strict=True))
            # To keep the page small, texts become positions in ``names``.
            for column in ("kind", "source", "target", "verdict", "action"):
                message[column] = names.setdefault(message[column] or "", len(names))
            rows.append(list(message.values()))
            if message["entries"]:
                with_entries.add(number)
    return {"rows": rows, "names": list(names), "count": total, "entries": _label_first_entries(record, with_entries)}


def _label_first_entries(record: sqlite3.Connection, message_ids: set[int]) -> dict[int, str]:
    """Return a label such as ``put k1 = 5`` for the first operation of each of these messages."""
    entries: dict[int, str] = {}
    query = "SELECT message, operation, key, value FROM entries WHERE position = 0 AND part = 0 ORDER BY message"
    for number, operation, key, value in record.execute(query):
        if number in message_ids and len(entries) < _MAX_ENTRY_LABELS:
            text = "" if value is None else f" = {text_of(value)[:32]}"
            entries[number] = f"{operation} {text_of(key or '')[:32]}{text}"
    return entries


def _choose_messages(
    record: sqlite3.Connection, began_ns: int, around: list[float], rare: list[str], total: int
) -> set[int]:
    """Return the ids to draw: a third for notable messages, a third around events, and a sample of the others."""
    placeholders = ", ".join("?" * len(rare))
    query = (
        f"SELECT id FROM messages WHERE kind IN ({placeholders}) OR delivered = 0 OR reject = 1 OR action IS NOT NULL"
    )
    notable = [row[0] for row in record.execute(query, rare)]
    chosen = set(notable[:: _thinning_step(len(notable), MAX_MESSAGES // 3)])

    per_moment = min(_MAX_PER_MOMENT, (MAX_MESSAGES // 3) // max(len(around), 1))
    for moment in around:
        middle = int(moment * 1e9) + began_ns
        rows = record.execute(
            "SELECT id FROM messages WHERE time_ns BETWEEN ? AND ? ORDER BY id LIMIT ?",
            (middle - _BEFORE_MOMENT_NS, middle + _AFTER_MOMENT_NS, per_moment),
        )
        chosen.update(row[0] for row in rows)

    step = _thinning_step(total, MAX_MESSAGES - len(chosen))
    chosen.update(row[0] for row in record.execute("SELECT id FROM messages WHERE id % ? = 0", (step,)))
    return chosen


def _count_message_rates(record: sqlite3.Connection, began_ns: int) -> dict[str, Any]:
    """Return the number of all messages per bin, by kind and by link."""
    first, last = record.execute("SELECT MIN(time_ns), MAX(time_ns) FROM messages").fetchone()
    if first is None:
        return {}

    width = max((last - first) // _BINS + 1, 1)
    kinds: dict[str, list[int]] = {}
    links: dict[str, list[int]] = {}
    query = "SELECT (time_ns - ?) / ?, kind, source, target, COUNT(*) FROM messages GROUP BY 1, 2, 3, 4"
    for bin_number, kind, source, target, count in record.execute(query, (first, width)):
        for table, name in ((kinds, kind), (links, f"{source}->{target}")):
            bins = table.setdefault(name, [0] * _BINS)
            bins[min(bin_number, _BINS - 1)] += count
    return {"start": (first - began_ns) / 1e9, "bin": width / 1e9, "kinds": kinds, "links": links}


def _read_log_indexes(record: sqlite3.Connection) -> dict[tuple[str, str], int]:
    """Return the first log index at which each (key, value) was written."""
    indexes: dict[tuple[str, str], int] = {}
    query = "SELECT key, value, MIN(log_index) FROM entries WHERE key IS NOT NULL AND log_index > 0 GROUP BY 1, 2"
    for key, value, index in record.execute(f"{query} LIMIT {_MAX_INDEXES}"):
        if value is not None:
            indexes.setdefault((text_of(key), text_of(value)), index)
    return indexes


MAX_OPERATIONS = 12_000  # dots on the page
BINS = 400
_MAX_EVENTS = 2_000
_MAX_LIVE_BYTES = 32 << 20  # of the history of a run that goes on
_IN_ANOMALY = 3  # beside the codes of Columns.outcome
_TYPE_ERRORS = (TypeError, ValueError, KeyError, AttributeError)
"""What values of another type raise."""


def build_story(folder: Path, results: StoredResults, *, live: bool = False) -> dict[str, Any]:
    """Return the data of the time axis. ``results`` is the content of results.json, empty during a run.

    If the run is ``live``, only its newest operations and messages are read, so that it takes a bounded time. Results
    that raftmon did not write are left out.
    """
    try:
        return _assemble_story(folder, results, live=live)
    except _TYPE_ERRORS:
        return _assemble_story(folder, {}, live=live)


def _assemble_story(folder: Path, results: StoredResults, *, live: bool) -> dict[str, Any]:
    """Read the run's history, events and messages, and combine them into the data of the report's time axis."""
    results = by_one_clock(results)
    began_ns = results.get("began_ns")
    columns = None
    notes = list[str]()
    if not isinstance(began_ns, int):
        began_ns = RunFolder(folder).zero_ns()
    with contextlib.suppress(RaftmonError, OSError):
        path = folder / "history.jsonl"
        columns = _read_newest(path) if live else read_history(path).columns

    events = []
    with contextlib.suppress(OSError):
        lines = (folder / "events.jsonl").read_bytes().splitlines()
        events = list(events_of(lines[-_MAX_EVENTS:], began_ns))
    faults = _collect_faults(folder, results, events, began_ns)

    moments = [time for fault in faults for time in (fault["start"], fault["stop"]) if time is not None]
    outages = [(outage["start_s"], outage["ms"] / 1e3) for outage in results.get("outages") or []]
    story: dict[str, Any] = {"faults": faults}
    story["outages"] = [{"start": start, "stop": start + lasted} for start, lasted in outages]
    # "said" has what the nodes reported about themselves.
    story["said"] = [event for event in events if event["event"] == "status"]
    story["events"] = [event for event in events if event["event"] != "status"]

    story |= message_story(folder / "messages.sqlite", began_ns, moments, notes, live=live)
    if story.get("states"):
        story["states"] = _add_downtimes(story["states"], events)
    log_indexes = story.pop("indexes", {})
    if columns is not None and len(columns):
        story["operations"] = _build_operation_dots(
            columns, began_ns, _find_anomalous_indexes(results), notes, log_indexes
        )
        story["service"] = _bin_operations(columns, began_ns)
    if not live:
        story |= build_application_story(folder, began_ns, notes)
    story["notes"] = notes
    story["end"] = _find_axis_end(story)
    return story


def _collect_faults(
    folder: Path, results: StoredResults, events: list[dict[str, Any]], began_ns: int
) -> list[dict[str, Any]]:
    """Return a bar for each fault in the results or the events, and for each rule that was active for a time."""
    faults = _build_fault_bars(results.get("faults") or (), began_ns)
    known = {fault["name"] for fault in faults}  # a session's results already have what was done to nodes
    faults += [fault for fault in faults_of(events) if fault["name"] not in known]
    with contextlib.suppress(*_TYPE_ERRORS):
        windows = results.get("rule_windows")
        timed_rules = rule_windows(json_object(folder / "monitor.json")) if windows is None else windows
        faults += _build_fault_bars(timed_rules, began_ns)
    return faults


def _read_newest(path: Path) -> Columns:
    """Return the operations at the end of a history that grows."""
    with path.open("rb") as file:
        if file.seek(0, os.SEEK_END) > _MAX_LIVE_BYTES:
            file.seek(-_MAX_LIVE_BYTES, os.SEEK_END)
            file.readline()  # skip the partial line
        else:
            file.seek(0)
        events = read_jsonl(file)
        events.own = True  # raftmon wrote this history
        return pair(events, Meta()).columns


def _add_downtimes(states: list[list[Any]], events: Iterable[dict[str, Any]]) -> list[list[Any]]:
    """Return the states, with ``down`` from a node's end to its next start, which messages do not show.

    After a restart, a state that equals the last one of the node's earlier life is ignored until a different one
    follows.
    """
    role_after = {**dict.fromkeys(NODE_ENDS, "down"), "node started": "follower"}
    process_events = [
        [event["t"], event["node"], None, role_after[event["event"]]]
        for event in events
        if event["event"] in role_after
    ]
    # Of rows with one time, the shorter ones, which are process events, come first.
    rows = sorted([*process_events, *states], key=lambda row: (row[0], len(row)))

    last_states: dict[str, list[Any]] = {}
    before_restart: dict[str, tuple[Any, Any]] = {}  # term and role
    merged = []
    for at_s, node, term, role, *progress in rows:
        if term is None:  # a process event changes only the role
            if node not in last_states:
                continue
            term, last_role, *progress = last_states[node]
            before_restart.setdefault(node, (term, last_role))
        elif before_restart.get(node) == (term, role):
            continue
        else:
            before_restart.pop(node, None)
        last_states[node] = [term, role, *progress]
        merged.append([at_s, node, term, role, *progress])
    return merged


def _to_seconds(time_ns: int | None, began_ns: int) -> float | None:
    return None if time_ns is None else round((time_ns - began_ns) / 1e9, 6)


def _build_fault_bars(rows: Iterable[Mapping[str, Any]], began_ns: int) -> list[dict[str, Any]]:
    """Return a bar for each started fault of results.json, with times in seconds since ``began_ns``."""
    faults = []
    for fault in rows:
        if fault.get("start_ns") is not None:
            shown = fault.get("receipt") or {}
            receipt = ": ".join(shown[name] for name in ("verdict", "sentence") if shown.get(name))
            start, stop = (_to_seconds(fault.get(name), began_ns) for name in ("start_ns", "stop_ns"))
            did = fault.get("did") or fault.get("error") or ""
            faults.append({"name": fault["name"], "start": start, "stop": stop, "did": did, "receipt": receipt})
    return faults


def faults_of(events: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the faults of a run that has no results yet, from rows of ``events_of``."""
    faults: list[dict[str, Any]] = []
    for event in events:
        name = event.get("fault")
        if event["event"] == "fault started" and name:
            faults.append({"name": name, "start": event["t"], "stop": None, "did": event["text"], "receipt": ""})
        elif event["event"] == "fault healed":
            begun = next((fault for fault in faults if fault["name"] == name and fault["stop"] is None), None)
            if begun is not None:
                begun["stop"] = event["t"]
    return faults


def events_of(lines: Iterable[bytes], began_ns: int) -> Iterator[dict[str, Any]]:
    """Yield rows from lines of events.jsonl: faults, kills, changes of rules with their authors, nodes' own status."""
    for event in json_objects(lines):
        if not isinstance(event.get("time_ns"), int):
            continue
        name = text_of(event.get("event", ""))
        row = {"t": _to_seconds(event["time_ns"], began_ns), "event": name, "node": text_of(event.get("node") or "")}
        if name == "status":
            row |= {"term": event.get("term"), "role": text_of(event.get("role") or "")}
        elif event.get("component") == "monitor" or "fault" in event or name.startswith(("node ", "workload ")):
            words = [event.get(key) for key in ("sentence", "author", "trigger", "rule", "what")]
            row["text"] = ", ".join(text_of(word) for word in words if word)
            row["fault"] = text_of(event.get("fault") or "")
            row["author"] = text_of(event.get("author") or "")
        else:
            continue
        yield row


def _find_anomalous_indexes(results: StoredResults) -> set[int]:
    """Return the indexes of the operations in checkers' counterexamples."""
    indexes = set()
    for result in (results.get("checkers") or {}).values():
        for operation in (result.get("counterexample") or {}).get("operations") or ():
            indexes.add(operation["index"] if isinstance(operation, dict) else operation)
    return {index for index in indexes if index is not None}


def _build_operation_dots(
    columns: Columns, began_ns: int, anomalies: set[int], notes: list[str], indexes: dict[tuple[str, str], int]
) -> dict[str, Any]:
    """Return the operations to draw: all that are part of an anomaly, and a sample that prefers unsuccessful ones.

    ``indexes`` has the log index of each written (key, value).
    """
    count = len(columns)
    codes = columns.outcome
    unsuccessful = np.flatnonzero(codes != OUTCOME_OK)
    unsuccessful = unsuccessful[:: _thinning_step(len(unsuccessful), MAX_OPERATIONS // 2)]
    successful = np.flatnonzero(codes == OUTCOME_OK)
    successful = successful[:: _thinning_step(len(successful), MAX_OPERATIONS - len(unsuccessful))]
    blamed = np.flatnonzero(np.isin(columns.index, list(anomalies)))
    rows = np.unique(np.concatenate([unsuccessful, successful, blamed]))
    if len(rows) < count:
        notes.append(
            f"{len(rows):,} of {count:,} operations are drawn: evenly thinned, anomalies all kept; "
            "throughput and quantiles count all of them"
        )

    texts: dict[str, int] = {}
    table = []
    blame = set(blamed.tolist())
    for row in rows.tolist():
        call_ns = int(columns.call_ns[row])
        return_ns = int(columns.return_ns[row])
        node, _ = columns.places[columns.place[row]]
        key = columns.keys.objects[columns.key[row]]
        value = columns.value[row]
        f = columns.f_names[columns.f[row]]
        written = value[-1] if isinstance(value, list | tuple) and value else value  # a cas has [expected, new]

        at_s = round((call_ns - began_ns) / 1e9, 5)
        latency_ms = None if return_ns == NEVER else round((return_ns - call_ns) / 1e6, 3)
        outcome = _IN_ANOMALY if row in blame else int(codes[row])
        process = int(columns.process[row])
        # To keep the page small, the node, the function and the key become positions in ``texts``.
        positions = [texts.setdefault(text, len(texts)) for text in (text_of(node or ""), f, text_of(key)[:60])]
        error = text_of(columns.rare.get(row, {}).get("error") or "")[:120]
        log_index = None if f == "read" else indexes.get((text_of(key), text_of(written)))
        table.append([at_s, latency_ms, outcome, process, *positions, text_of(value)[:60], error, log_index])
    return {"rows": table, "texts": list(texts), "count": count}


def _bin_operations(columns: Columns, began_ns: int) -> dict[str, Any]:
    """Return per bin the number of operations by outcome, that of the answered ones, and latencies of successes."""
    call_s = (columns.call_ns - began_ns) / 1e9
    codes = columns.outcome
    start = float(call_s.min())
    end = float(call_s.max()) + 1e-3
    edges = np.linspace(start, end, BINS + 1)
    counts = [np.histogram(call_s[codes == code], edges)[0].tolist() for code in range(len(OUTCOMES))]

    succeeded = (codes == OUTCOME_OK) & (columns.return_ns != NEVER)
    latency_ms = (columns.return_ns[succeeded] - columns.call_ns[succeeded]) / 1e6
    bin_number = np.minimum(np.searchsorted(edges, call_s[succeeded], side="right") - 1, BINS - 1)
    # Sort the latencies by their bin, and cut them where the next bin starts.
    order = np.argsort(bin_number, kind="stable")
    bin_starts = np.searchsorted(bin_number[order], np.arange(1, BINS))
    latencies_by_bin = np.split(latency_ms[order], bin_starts)

    service: dict[str, Any] = {"start": start, "bin": (end - start) / BINS, "counts": counts}
    service["answered"] = np.histogram(call_s[find_answered(columns)], edges)[0].tolist()
    for percentile in (50, 99):
        service[f"p{percentile}"] = [
            round(float(np.percentile(latencies, percentile)), 3) if len(latencies) else None
            for latencies in latencies_by_bin
        ]
    return service


def _find_axis_end(story: dict[str, Any]) -> float:
    """Return the time of the last thing that is drawn, in seconds, but at least 1."""
    times = [1.0]
    with contextlib.suppress(KeyError, IndexError):
        times.append(story["service"]["start"] + story["service"]["bin"] * BINS)
    if messages := story.get("messages", {}).get("rows"):
        _, last_message_s, *_ = messages[-1]
        times.append(last_message_s)
    times += [fault["stop"] or fault["start"] for fault in story["faults"]]
    times += [row["t"] for row in story["said"]]
    times += [bar["stop"] for bar in story.get("holders", ())]
    return max(times)
