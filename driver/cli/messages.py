"""List the Raft messages between nodes. --where compares fields with = != < <= > >= ~ (contains) !~ in (…) between
… and …, joined by and, or, not and parentheses.

raftmon messages --where 'kind = "MsgVote" and term > 3'
raftmon messages --around 120
raftmon messages capture.pcap.gz --stats --format json
"""

from __future__ import annotations

import argparse
import csv
import dataclasses
import sqlite3
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any

import orjson

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json
from raftmon.driver.cli.message_source import MessageSource, add_message_source, message_source, print_zero, timed_lines
from raftmon.monitor.raft.database.query import Filter, read_meta, select_messages, statistics
from raftmon.monitor.raft.database.store import text_of
from raftmon.monitor.raft.database.where import FIELDS
from raftmon.monitor.raft.message import kinds_asked
from raftmon.setup.errors import InputError

_SHOWN_STATES = 8
_SHOWN_VALUE = 32


def print_statistics(found: dict[str, Any]) -> None:
    """Print what ``raftmon.monitor.raft.database.query.statistics`` found."""
    counters = found["counters"]
    rate = f", {found['per_second']:,.0f}/s" if found["per_second"] else ""
    print(f"{found['messages']:,} messages, {found['bytes']:,} B in {found['seconds']:.3f} s{rate}")
    if found["puts"]:  # not every codec reads what entries write
        print(f"{found['puts']:,} different puts in the log")
    print(
        f"unparsed {found['unparsed_bytes']:,} B, skipped before a join {counters.get('skipped_bytes', 0):,} B, "
        f"holes {counters.get('hole_bytes', 0):,} B"
    )
    if not found["finished"]:
        print("the record is still being written, or its run broke off")
    print("\nby link and kind")
    for link in found["links"]:
        per_second = "" if link["per_second"] is None else f"{link['per_second']:>10,.1f}/s"
        print(
            f"  {link['from'] or '?':>8} -> {link['to'] or '?':<8} {link['kind']:<18} {link['messages']:>9,} "
            f"{link['bytes']:>12,} B {per_second}"
        )
    for title, key in (
        ("heartbeat interval", "heartbeat_interval_ms"),
        ("append round trip", "append_round_trip_ms"),
        ("heartbeat round trip", "heartbeat_round_trip_ms"),
    ):
        print(f"\n{title} (ms)")
        for link, numbers in found[key].items():
            if numbers:
                spread = "  ".join(f"{name} {numbers[name]:>9.3f}" for name in ("p50", "p99", "max"))
                print(f"  {link:<18} {spread}  ({numbers['count']:,})")
    print("\nelections")
    for election in found["elections"]:
        took = (
            "no winner" if election["took_ms"] is None else f"{election['winner']} leads after {election['took_ms']} ms"
        )
        silent = f" for {election['silent_ms']:.0f} ms" if election["silent_ms"] is not None else ""
        group = f" of {election['group']}" if election["group"] else ""
        print(
            f"  {election['at_s']:>10.3f} s  term {election['term']}{group}: {election['candidate']} stands "
            f"({election['cause']}{silent}), votes of {', '.join(election['votes']) or 'no node'}; {took}"
        )
    print("\nnodes (term, role, commit, match over time)")
    for node, states in found["nodes"].items():
        print(f"  {node}")
        step = max(1, len(states) // _SHOWN_STATES)
        shown = states[::step]
        if shown[-1] is not states[-1]:
            shown.append(states[-1])
        for state in shown:
            place = f"commit {state['commit']:<9} match {state['match']}"
            print(f"    {state['at_s']:>10.3f} s  term {state['term']:<4} {state['role']:<10} {place}")
    _print_invariants(found)


def _print_invariants(found: dict[str, Any]) -> None:
    conformance = found["conformance"]
    for title, rows in (("invariants", found["invariants"]), ("conformance of nodes", conformance.get("rules", {}))):
        print(f"\n{title}")
        for name, result in rows.items():
            state = f"BROKEN {result['broken']} times" if result["broken"] else "holds"
            print(f"  {name:<22} {state}, checked {result['checked']:,} times; not visible: {result['not_visible']}")
    if conformance.get("complete") is False:
        why = (conformance.get("not_asked") or {}).get("why", "bytes of the record are missing")
        print(f"  {why}: rules that rest on what was not seen were not asked from then on")
    for system, words in conformance.get("deviations", {}).items():
        print(f"  {system} differs by design: {words}")
    for violation in found["violations"]:
        print(f"\n  {violation['invariant']}: {violation['sentence']}")
        for witness in violation["witnesses"]:
            print(f"    packet {witness['first_packet']}..{witness['last_packet']}: {witness['sentence']}")


def _readable(context: str) -> str:
    """A message's context, given in hex: text where it is that (``CampaignTransfer``), a counter of raft 3.7 (8 bytes,
    little-endian, of which the upper are 0) as a number, else its bytes as rules take them.
    """
    data = bytes.fromhex(context)
    text = data.decode("ascii", "replace")
    if text.isprintable() and text.isascii():
        return text
    if len(data) == 8 and data[5:] == bytes(3):
        return str(int.from_bytes(data, "little"))
    return f"0x{context[:32]}"


def _detail(message: dict[str, Any]) -> str:
    parts = []
    if message["operations"]:
        shown = []
        for item in message["operations"][:3]:
            value = item["value"] or ""
            value = f" = {value if len(value) <= _SHOWN_VALUE else value[:_SHOWN_VALUE] + '…'}" if value else ""
            shown.append(f"{item['op']} {item['key'] or ''}{value}".strip())
        more = len(message["operations"]) - len(shown)
        parts.append("; ".join(shown) + (f"; {more} more" if more else ""))
    if message["kind"] in ("MsgVote", "MsgPreVote"):
        parts.append(f"last log term {message['log_term']}")
    elif message["kind"] in ("MsgVoteResp", "MsgPreVoteResp"):
        parts.append("refused" if message["reject"] else "granted")
    elif message["reject"]:
        parts.append(f"rejected, hint {message['reject_hint']}")
    if message["snapshot_index"]:
        parts.append(f"snapshot {message['snapshot_index']}")
    if message["context"]:
        parts.append("context " + _readable(message["context"]))
    if message["group"]:
        parts.append(message["group"])
    if message["verdict"]:
        parts.append(f"[{message['verdict']}]")
    return ", ".join(parts)


def _print_table(messages: Iterable[dict[str, Any]], _follow: bool) -> None:
    print(f"{'seconds':>12} {'packet':>8}  {'kind':<17} {'from':>6} -> {'to':<6} {'term':>5} {'index':>8}", end=" ")
    print(f"{'commit':>8} entries, what they do")
    for message in messages:
        link = f"{message['from'] or '?':>6} -> {message['to'] or '?':<6}"
        print(
            f"{message['at_s']:>12.6f} {message['packets'][1]:>8}  {message['kind']:<17} {link} "
            f"{message['term']:>5} {message['index']:>8} {message['commit']:>8} "
            f"{message['entries'] or '':<3} {_detail(message)}".rstrip()
        )


def _print_json(messages: Iterable[dict[str, Any]], follow: bool) -> None:
    if follow:
        for message in messages:
            print(orjson.dumps(message).decode(), flush=True)
        return
    print("[", end="")
    for number, message in enumerate(messages):
        print(("," if number else "") + "\n" + orjson.dumps(message).decode(), end="")
    print("\n]")


def _print_csv(messages: Iterable[dict[str, Any]], _follow: bool) -> None:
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
    )
    writer = csv.writer(sys.stdout)
    writer.writerow(columns)
    for message in messages:
        operations = ";".join(f"{item['op']} {item['key'] or ''}".strip() for item in message["operations"])
        first, last = message["packets"]
        flat = message | {"operations": operations, "first_packet": first, "last_packet": last}
        writer.writerow([flat[column] for column in columns])


_AROUND_NS = 5_000_000
_POLL_S = 0.2


@command(__doc__)
def parser(made: CommandParser) -> None:
    add_message_source(made)
    made.add(
        "--where EXPR",
        f"only messages that match this expression of {', '.join(FIELDS)}; op, key, value and request match any entry",
    )
    made.add("--kind KIND", "only this kind, such as MsgVote or RequestVote (may be repeated)", many=True)
    made.add("--from NODE", "only messages of this node", dest="sender")
    made.add("--to NODE", "only messages to this node")
    made.add("--term N", "only messages of this term", int)
    made.add(
        "--since S",
        "from so many seconds after the clients' first operation on (of a capture: after its first message)",
        float,
    )
    made.add("--until S", "up to so many seconds after it; negative is before it", float)
    made.add("--around OP", "while this operation of the history was going on", int)
    made.add("--limit N", "at most so many", int)
    made.add("--follow", "keep printing new messages of a live run")
    made.add("--stats", "counts, rates, round trips, elections and node states")
    made.add("--format", "", choices=("table", "json", "csv"), default="table")


def _known_nodes(connection: sqlite3.Connection, *names: str | None) -> None:
    """Refuse a node that the record does not know; one that is not finished may come to know it."""
    if not any(names) or not read_meta(connection).get("finished"):
        return
    sides = "SELECT source AS name FROM channels UNION SELECT target FROM channels ORDER BY 1"
    known = [row["name"] for row in connection.execute(sides) if row["name"] is not None]
    for name in names:
        if name is not None and known and name not in known:
            raise InputError(f"unknown node {name!r} in this record (available: {', '.join(known)})")


def main(arguments: argparse.Namespace) -> int:
    """Print them."""
    with message_source(arguments) as source:
        if arguments.stats:
            found = statistics(source.connection, source.began_ns)
            found |= {"zero_ns": source.zero_ns, "zero": source.zero}
            if arguments.format == "json":
                print_json(found)
            elif arguments.format == "csv":
                raise InputError("--stats has no csv form: give --format table or json")
            else:
                print_statistics(found)
            return 0
        _known_nodes(source.connection, arguments.sender, arguments.to)
        start_ns = source.zero_ns
        wanted = _filter(arguments, source, start_ns)
        wanted.condition(start_ns)  # what is wrong with it is said before the first line
        print_zero("messages", source)
        print_all = {"table": _print_table, "json": _print_json, "csv": _print_csv}[arguments.format]
        print_all(_described(source, wanted, arguments, start_ns), arguments.follow)
    return 0


def _filter(arguments: argparse.Namespace, source: MessageSource, start_ns: int) -> Filter:
    since_ns = None if arguments.since is None else start_ns + int(arguments.since * 1e9)
    until_ns = None if arguments.until is None else start_ns + int(arguments.until * 1e9)
    if arguments.around is not None:
        offset_ns = source.run_offset_ns
        begin_ns, end_ns = (time_ns + offset_ns for time_ns in _operation_times(source, arguments.around))
        since_ns = max(begin_ns - _AROUND_NS, since_ns or 0)
        until_ns = min(end_ns + _AROUND_NS, until_ns if until_ns is not None else end_ns + _AROUND_NS)
    kinds = kinds_asked(arguments.kind)
    return Filter(arguments.where, kinds, arguments.sender, arguments.to, arguments.term, since_ns, until_ns)


def _operation_times(source: MessageSource, index: int) -> tuple[int, int]:
    history = source.folder / "history.jsonl" if source.folder is not None else None
    if history is None or not history.exists():
        raise InputError("--around needs a run with a history: name a run's folder")
    process = begin_ns = None
    last_ns = 0
    for event in timed_lines(history):
        last_ns = event["time_ns"]
        if event.get("index") == index:
            if event.get("type") != "invoke":
                raise InputError(f"event {index} of {history} is no invocation: name the index of one")
            process, begin_ns = event.get("process"), event["time_ns"]
        elif begin_ns is not None and event.get("process") == process and event.get("type") != "invoke":
            return begin_ns, int(event["time_ns"])
    if begin_ns is None:
        raise InputError(f"there is no operation {index} in {history}")
    return begin_ns, last_ns


def _described(
    source: MessageSource, wanted: Filter, arguments: argparse.Namespace, start_ns: int
) -> Iterator[dict[str, Any]]:
    """Yield the messages as objects, with --follow until the record is finished. If there are none, say so."""
    count = 0
    while True:
        finished = bool(read_meta(source.connection).get("finished"))
        last = wanted.after_id
        left = None if arguments.limit is None else arguments.limit - count
        for row in select_messages(source.connection, wanted, left, start_ns or None):
            start_ns = start_ns or row["time_ns"]
            yield _object(source.connection, row, start_ns)
            last = row["id"]
            count += 1
        if not arguments.follow or finished or (arguments.limit is not None and count >= arguments.limit):
            break
        sys.stdout.flush()
        wanted = dataclasses.replace(wanted, after_id=last)
        time.sleep(_POLL_S)
    if not count:
        print("raftmon messages: no message of this record is like that", file=sys.stderr)


_OWN = "id"  # the place of a value that is made of several columns, or changed
_FIELDS = {
    "id": "id",
    "time_ns": "time_ns",
    "at_s": _OWN,
    "zero_ns": _OWN,
    "kind": "kind",
    "from": "source",
    "to": "target",
    "term": "term",
    "log_term": "log_term",
    "index": "log_index",
    "commit": "commit_index",
    "entries": "entries",
    "operations": _OWN,
    "reject": _OWN,
    "reject_hint": "reject_hint",
    "context": _OWN,
    "snapshot_index": "snapshot_index",
    "group": "grp",
    "channel": "channel",
    "system": "system",
    "packets": _OWN,
    "size": "size",
    "verdict": "verdict",
    "delivered": _OWN,
}
"""The fields of a message in their order, and the columns of ``messages.sqlite``."""


def _object(connection: sqlite3.Connection, row: sqlite3.Row, start_ns: int) -> dict[str, Any]:
    operations, context = [], row["context"]
    if not isinstance(context, bytes | None):
        raise InputError(f"message {row['id']} has a context that raftmon did not write; decode its capture again")
    if row["entries"]:
        operations = [
            {
                "index": entry["log_index"],
                "term": entry["term"],
                "op": entry["operation"],
                "key": entry["key"],
                "value": text_of(entry["value"]) if entry["key"] is not None and entry["value"] else None,
            }
            for entry in connection.execute(
                "SELECT log_index, term, operation, key, value FROM entries WHERE message = ? ORDER BY position, part",
                (row["id"],),
            )
        ]
    return {name: row[column] for name, column in _FIELDS.items()} | {
        "at_s": round((row["time_ns"] - start_ns) / 1e9, 6),
        "zero_ns": start_ns,
        "operations": operations,
        "reject": bool(row["reject"]),
        "context": context.hex() if context else None,
        "packets": [row["first_packet"], row["last_packet"]],
        "delivered": None if row["delivered"] is None else bool(row["delivered"]),
    }
