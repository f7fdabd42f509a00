"""Queries of ``messages.sqlite``: filtered messages, and the statistics of ``raftmon messages --stats``."""

from __future__ import annotations

import heapq
import sqlite3
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from operator import itemgetter
from typing import Any, NamedTuple

import orjson

from raftmon.monitor.raft.database.where import SqlCondition, parse_where
from raftmon.monitor.raft.fields import RECORDED_FIELDS
from raftmon.monitor.raft.message import CONDITIONAL, LEADER_KINDS, WRITE, MessageHead
from raftmon.monitor.raft.treatment import Fate, RuleEffect, parse_treatment
from raftmon.setup.errors import InputError
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.numeric_order import sort_numerically

_MAX_UNANSWERED = 10_000
_ALL = SqlCondition("1", {})
_ARRIVAL = f"arrival, late_ns, CASE action WHEN '{RuleEffect.DELAY_PACKET}' THEN verdict END"
MESSAGE_COLUMNS = ", ".join(f"{field.sql} AS {field.stored_name}" for field in RECORDED_FIELDS)
_HEAD_COLUMNS = {field.name: field.stored_name for field in RECORDED_FIELDS if hasattr(MessageHead, field.name)}
MESSAGE_TABLES = "messages m LEFT JOIN channels c ON c.id = m.channel"  # an interrupted recorder may lack channels
_FORGED_AS_MESSAGES = "(SELECT {} FROM forged) m, (SELECT {}) c".format(
    ", ".join(f"{field.forged} AS {field.stored_name}" for field in RECORDED_FIELDS if field.definition),
    ", ".join(f"{field.forged} AS {field.sql.removeprefix('c.')}" for field in RECORDED_FIELDS if not field.definition),
)
_parse_message_filter = lru_cache(maxsize=256)(parse_where)  # a test that waits for a message repeats its filter


@dataclass(frozen=True, slots=True)
class Filter:
    """Selects messages; None matches any. Times are in ns on the recording's clock. To follow a run: ``after_id``."""

    where: str | None = None
    kinds: tuple[str, ...] = ()
    source: str | None = None
    target: str | None = None
    term: int | None = None
    since_ns: int | None = None
    until_ns: int | None = None
    after_id: int = 0
    ids: tuple[int, ...] | None = None

    def condition(self, start_ns: int) -> SqlCondition:
        """Return the filter as one SQL condition. Raises InputError if ``where`` is invalid."""
        parts = ["m.id > :after_id"]
        parameters: dict[str, Any] = {"after_id": self.after_id, "start_ns": start_ns}
        if self.kinds:
            names = [f"kind{number}" for number in range(len(self.kinds))]
            parts.append(f"m.kind IN ({', '.join(':' + name for name in names)})")
            parameters.update(zip(names, self.kinds, strict=True))
        if self.ids is not None:
            parts.append("m.id IN (SELECT value FROM json_each(:ids))")
            parameters["ids"] = orjson.dumps(self.ids).decode()

        for name, column, operator in (
            ("source", "m.source", "="),
            ("target", "m.target", "="),
            ("term", "m.term", "="),
            ("since_ns", "m.time_ns", ">="),
            ("until_ns", "m.time_ns", "<="),
        ):
            value = getattr(self, name)
            if value is not None:
                parts.append(f"{column} {operator} :{name}")
                parameters[name] = value

        if self.where is not None:
            condition = _parse_message_filter(self.where)
            parts.append(f"({condition.sql})")
            parameters.update(condition.parameters)
        return SqlCondition(" AND ".join(parts), parameters)

    def condition_on_ids(self, start_ns: int) -> SqlCondition:
        """Return the filter as a condition for queries of the table ``messages`` alone."""
        if self == Filter():
            return _ALL
        condition = self.condition(start_ns)
        ids = f"SELECT m.id FROM {MESSAGE_TABLES} WHERE {condition.sql}"
        return SqlCondition(f"+id IN ({ids})", condition.parameters)


def list_violations_by_time(connection: sqlite3.Connection) -> list[sqlite3.Row]:
    """Return the violations by ``complete_ns``, the time of their latest message. That need not be listed last."""
    query = """
        SELECT *, coalesce((SELECT max(json_extract(value, '$.time_ns')) FROM json_each(witnesses)), time_ns)
            AS complete_ns
        FROM violations ORDER BY complete_ns, id
    """
    return connection.execute(query).fetchall()


def read_meta(connection: sqlite3.Connection) -> dict[str, Any]:
    """Return facts about the recording: ``clock``, ``wall_offset_ns``, and ``counters`` if it is finished."""
    return {row["key"]: orjson.loads(row["value"]) for row in connection.execute("SELECT key, value FROM meta")}


def first_time(connection: sqlite3.Connection) -> int:
    """Return the time of the first message in ns, 0 if there is none. Raises InputError if it is not a number."""
    first = connection.execute("SELECT MIN(time_ns) FROM messages").fetchone()[0]
    if not isinstance(first, int | None):
        raise InputError("this record holds a time that raftmon did not write; decode its capture again")
    return first or 0


def list_busiest_groups(wire: sqlite3.Connection, limit: int) -> list[str]:
    """Return the Raft groups with the most appends of entries, the busiest first."""
    query = "SELECT grp FROM messages WHERE kind = 'MsgApp' AND entries > 0 GROUP BY grp ORDER BY count(*) DESC LIMIT ?"
    return [str(group) for (group,) in wire.execute(query, (limit,))]


def busiest_group(wire: sqlite3.Connection) -> str:
    """Return the Raft group that the clients' writes go through: the one with the most appends.

    For a sharded server, whose groups may be equally busy, the recorder names one.
    """
    if named := wire.execute("SELECT value FROM meta WHERE key = 'busiest_group'").fetchone():
        return str(orjson.loads(named[0]))
    return next(iter(list_busiest_groups(wire, limit=1)), "")


def is_sharded(wire: sqlite3.Connection) -> bool:
    """Whether the clients' keys are divided among the Raft groups. Some groups of nats and Kafka serve other ends."""
    return wire.execute("SELECT 1 FROM meta WHERE key = 'busiest_group'").fetchone() is not None


def find_highest_term(wire: sqlite3.Connection) -> int:
    """Return the highest term that a node of the busiest group has sent as its own, or 0."""
    query = "SELECT max(CAST(value AS INTEGER)) FROM changes WHERE grp = ? AND what = 'term'"
    return int(wire.execute(query, (busiest_group(wire),)).fetchone()[0] or 0)


def select_messages(
    connection: sqlite3.Connection, wanted: Filter, zero_ns: int | None = None, columns: str = MESSAGE_COLUMNS
) -> Iterator[sqlite3.Row]:
    """Yield the selected messages that nodes sent, in the order in which they were seen.

    The field ``time`` counts from ``zero_ns`` on the recording's clock (default: from the first message).
    """
    condition = wanted.condition(first_time(connection) if zero_ns is None else zero_ns)
    sql = f"SELECT {columns} FROM {MESSAGE_TABLES} WHERE {condition.sql} ORDER BY m.id"
    # "yield from" would close the cursor at the generator's end, which raises if Ctrl-C has closed the database first.
    for row in connection.execute(sql, condition.parameters):  # noqa: UP028
        yield row


def select_forged(connection: sqlite3.Connection, wanted: Filter, zero_ns: int | None = None) -> list[sqlite3.Row]:
    """Return the selected forged messages, in the form of ``select_messages``. Their ids count down from -1."""
    condition = replace(wanted, after_id=-sys.maxsize).condition(first_time(connection) if zero_ns is None else zero_ns)
    sql = f"SELECT {MESSAGE_COLUMNS} FROM {_FORGED_AS_MESSAGES} WHERE {condition.sql} ORDER BY m.id DESC"
    return connection.execute(sql, condition.parameters).fetchall()


def merge_by_time(messages: Iterable[sqlite3.Row], forged: Sequence[sqlite3.Row]) -> Iterator[sqlite3.Row]:
    """Return the nodes' messages in their order, with the forged ones between them."""
    if not forged:
        return iter(messages)
    time_of = itemgetter("time_ns")
    return iter(heapq.merge(messages, sorted(forged, key=time_of), key=time_of))


def parse_head(row: sqlite3.Row) -> MessageHead:
    """Return a row of ``select_messages`` as the header that a rule has seen, without its entries' operations."""
    head = MessageHead(carrier=row["channel"], **{name: row[column] for name, column in _HEAD_COLUMNS.items()})
    head.reject = bool(head.reject)
    return head


def _state(row: sqlite3.Row) -> dict[str, Any]:
    return {"term": row["term"], "role": row["role"], "commit": row["commit_index"], "match": row["match_index"]}


def cluster_now(connection: sqlite3.Connection) -> dict[str, dict[str, Any]]:
    """Return the last known state of the cluster: for each group its ``leader`` and the state of its ``nodes``.

    It is derived from the recorded messages, not from the nodes. In a live run it is at most half a second old.
    """
    groups: dict[str, dict[str, Any]] = {}
    for row in connection.execute(
        "SELECT s.* FROM states s JOIN (SELECT grp, node, MAX(rowid) AS last FROM states GROUP BY grp, node) newest "
        "ON s.rowid = newest.last ORDER BY s.rowid"
    ):
        group = groups.setdefault(row["grp"], {"leader": None, "nodes": {}})
        group["leader"] = row["leader"]
        group["nodes"][row["node"]] = _state(row)
    return groups


class GroupLeader(NamedTuple):
    """A Raft group, its last known ``leader`` with its ``term``, its ``nodes``, and the names of all ``groups``."""

    group: str
    leader: str | None
    term: int
    nodes: dict[str, dict[str, Any]]
    groups: list[str]


def find_group_leader(connection: sqlite3.Connection, group: str = "") -> GroupLeader:
    """Return the leader of the named group, or else of the busiest. This is what "the leader" means."""
    groups = cluster_now(connection)
    if not group:
        group = busiest_group(connection) if len(groups) > 1 else next(iter(groups), "")
    state = groups.get(group, {"leader": None, "nodes": {}})
    term = int(state["nodes"].get(state["leader"], {}).get("term", 0))
    return GroupLeader(group, state["leader"], term, state["nodes"], sort_numerically(groups))


def has_leader_message(connection: sqlite3.Connection) -> bool:
    """Whether any node has sent a message that only a leader sends."""
    kinds = sorted(LEADER_KINDS)
    query = f"SELECT 1 FROM messages WHERE kind IN ({', '.join('?' * len(kinds))}) AND term > 0 LIMIT 1"
    return connection.execute(query, kinds).fetchone() is not None


def leader_heard(connection: sqlite3.Connection, group: str, leader: str, term: int, after_ns: int) -> bool:
    """Whether ``leader`` sent a leader's message of ``term`` after that time (ns, recording's clock)."""
    kinds = sorted(LEADER_KINDS)
    row = connection.execute(
        f"SELECT 1 FROM messages WHERE kind IN ({', '.join('?' * len(kinds))}) AND time_ns > ? AND source = ? "
        "AND term = ? AND grp = ? LIMIT 1",
        (*kinds, after_ns, leader, term, group),
    ).fetchone()
    return row is not None


def statistics(
    connection: sqlite3.Connection, zero_ns: int | None = None, selected: SqlCondition = _ALL
) -> dict[str, Any]:
    """Return the results of ``--stats``, with times in ms and rates per second (docs/reference/formats.md).

    Each ``at_s`` counts from ``zero_ns`` on the recording's clock (default: from the first message). Only the messages
    that are ``selected`` (``Filter.condition_on_ids``) are counted and timed. Their responses need not be selected.
    """
    meta = read_meta(connection)
    counters = meta.get("counters", {})
    span = f"SELECT MIN(time_ns), MAX(time_ns), COUNT(*), SUM(size) FROM messages WHERE {selected.sql}"
    first_ns, last_ns, count, size = connection.execute(span, selected.parameters).fetchone()
    kinds = f"SELECT kind, COUNT(*) FROM messages WHERE {selected.sql} GROUP BY 1 ORDER BY 1"
    seconds = ((last_ns or 0) - (first_ns or 0)) / 1e9
    start_ns = first_time(connection) if zero_ns is None else zero_ns

    return {
        "kinds": dict(map(tuple, connection.execute(kinds, selected.parameters))),
        "messages": count,
        "bytes": size or 0,
        "seconds": round(seconds, 6),
        "per_second": round(count / seconds, 3) if seconds else None,
        "puts": _count_puts(connection, meta.get("effects", {}), selected),
        "unparsed_bytes": counters.get("unparsed_bytes", 0),
        "counters": counters,
        "finished": bool(meta.get("finished")),
        "links": _count_by_link(connection, seconds, selected),
        "heartbeat_interval_ms": _heartbeat_intervals(connection, selected),
        "append_round_trip_ms": _append_round_trips(connection, selected),
        "heartbeat_round_trip_ms": _heartbeat_round_trips(connection, selected),
        "nodes": _list_state_changes(connection, start_ns),
        "violations": _list_violations(connection),
        "invariants": meta.get("invariants", {}),
        "conformance": meta.get("conformance", {}),
    }


def _count_puts(connection: sqlite3.Connection, effects: Mapping[str, str], selected: SqlCondition) -> int:
    """Return the number of distinct puts in the log. ``effects`` are those of operations, by name.

    Entries with one index may put a key several times. A conditional operation without a value is a delete.
    """
    writing = {"put", "txn_put", *(name for name, effect in effects.items() if effect == WRITE)}
    conditional = {name for name, effect in effects.items() if effect == CONDITIONAL} - writing
    query = f"""
        SELECT COUNT(*) FROM (
            SELECT DISTINCT COALESCE(request_id, log_index), key, value
            FROM {"distinct_entries" if selected is _ALL else "entries"}
            WHERE log_index > 0 AND message IN (SELECT id FROM messages WHERE entries > 0 AND {selected.sql}) AND (
                operation IN (SELECT value FROM json_each(:writing))
                OR value_size > 0 AND operation IN (SELECT value FROM json_each(:conditional))
            )
        )
    """
    names = {"writing": orjson.dumps(list(writing)).decode(), "conditional": orjson.dumps(list(conditional)).decode()}
    return int(connection.execute(query, selected.parameters | names).fetchone()[0])


def _count_by_link(connection: sqlite3.Connection, seconds: float, selected: SqlCondition) -> list[dict[str, Any]]:
    """Return the number, bytes and rate of messages for each sender, receiver and kind."""
    rows = connection.execute(
        'SELECT source AS "from", target AS "to", kind, COUNT(*) AS messages, SUM(size) AS bytes FROM messages '
        f"WHERE {selected.sql} GROUP BY 1, 2, 3",
        selected.parameters,
    )
    counts = {(row["from"], row["to"], row["kind"]): dict(row) for row in rows}
    for count in counts.values():
        count["per_second"] = round(count["messages"] / seconds, 3) if seconds else None
    return [counts[key] for key in sort_numerically(counts)]


def summary_of(values: list[float]) -> dict[str, Any] | None:
    """Return the count, median, 99th percentile and maximum of the values, or None if there are none."""
    if not values:
        return None
    ordered = sorted(values)
    return {
        "count": len(ordered),
        "p50": round(ordered[len(ordered) // 2], 3),
        "p99": round(ordered[min(len(ordered) - 1, int(len(ordered) * 0.99))], 3),
        "max": round(ordered[-1], 3),
    }


def _name_link(source: str | None, target: str | None) -> str:
    """Return a link's name, with a question mark for a node that the traffic does not identify."""
    return f"{source or '?'}->{target or '?'}"


def _summarise_by_link(times_ms: Iterable[tuple[str, float]]) -> dict[str, Any]:
    """Return the summary of the times of each link."""
    times_by_link = group_pairs(times_ms)
    return {link: summary_of(values) for link, values in sort_numerically(times_by_link.items())}


def _heartbeat_intervals(connection: sqlite3.Connection, selected: SqlCondition) -> dict[str, Any]:
    """Return the ms between a leader's heartbeats to a follower in a term, per link, except those of reads."""
    rows = connection.execute(
        "SELECT source, target, time_ns - LAG(time_ns) OVER (PARTITION BY source, target, term, grp ORDER BY id), "
        f"{selected.sql} FROM messages WHERE kind = 'MsgHeartbeat' AND context IS NULL",
        selected.parameters,
    )
    return _summarise_by_link(
        (_name_link(source, target), gap_ns / 1e6)
        for source, target, gap_ns, is_selected in rows
        if is_selected and gap_ns is not None
    )


def _find_delay_ms(fate: str | None, late_ns: int | None, verdict: str | None) -> float | None:
    """Return how long after it was recorded a message arrived, by its ``_ARRIVAL``. None if it is not known to have."""
    if fate is not None:
        return (late_ns or 0) / 1e6 if fate == Fate.LATE else None
    return parse_treatment(verdict).delay_ms if verdict else 0.0


def _append_round_trips(connection: sqlite3.Connection, selected: SqlCondition) -> dict[str, Any]:
    """Return the time from an append with entries to the first response that covers its last entry, per link, in ms.

    Appends on a closed stream are left out: their responses, if any, come after a restart or a partition.
    """
    # (leader, follower, group) -> the channel, and the last index and time of each unanswered append
    waiting: dict[tuple[Any, ...], tuple[int, list[tuple[int, int]]]] = {}
    times: list[tuple[str, float]] = []
    for time_ns, kind, source, target, index, last_index, group, channel, *arrival in connection.execute(
        f"SELECT time_ns, kind, source, target, log_index, last_index, grp, channel, {_ARRIVAL} FROM messages WHERE "
        f"(kind = 'MsgApp' AND entries > 0 AND {selected.sql}) OR (kind = 'MsgAppResp' AND reject = 0) "
        "OR kind = 'MsgSnap' ORDER BY id",
        selected.parameters,
    ):
        if kind == "MsgSnap":  # earlier appends are not needed any more
            waiting.pop((source, target, group), None)
        elif kind == "MsgApp":
            append_channel, unanswered = waiting.get((source, target, group), (channel, []))
            if append_channel != channel:
                unanswered = []
            if len(unanswered) < _MAX_UNANSWERED:
                unanswered.append((last_index, time_ns))
            waiting[source, target, group] = (channel, unanswered)
        elif (target, source, group) in waiting and (delay_ms := _find_delay_ms(*arrival)) is not None:  # a response
            append_channel, unanswered = waiting[target, source, group]
            still_open = []
            for sent_index, sent_ns in unanswered:
                if sent_index <= index:
                    times.append((_name_link(target, source), (time_ns - sent_ns) / 1e6 + delay_ms))
                else:
                    still_open.append((sent_index, sent_ns))
            waiting[target, source, group] = (append_channel, still_open)
    return _summarise_by_link(times)


def _heartbeat_round_trips(connection: sqlite3.Connection, selected: SqlCondition) -> dict[str, Any]:
    """Return the time from the oldest unanswered heartbeat to the response with its context, per link, in ms."""
    sent_ns: dict[tuple[Any, ...], int] = {}  # by (leader, follower, context, group)
    times: list[tuple[str, float]] = []
    for time_ns, kind, source, target, context, group, *arrival in connection.execute(
        f"SELECT time_ns, kind, source, target, context, grp, {_ARRIVAL} FROM messages "
        f"WHERE (kind = 'MsgHeartbeat' AND {selected.sql}) OR kind = 'MsgHeartbeatResp' ORDER BY id",
        selected.parameters,
    ):
        if kind == "MsgHeartbeat":
            sent_ns.setdefault((source, target, context, group), time_ns)
        elif (delay_ms := _find_delay_ms(*arrival)) is not None:
            start_ns = sent_ns.pop((target, source, context, group), None)
            if start_ns is not None:
                times.append((_name_link(target, source), (time_ns - start_ns) / 1e6 + delay_ms))
    return _summarise_by_link(times)


def _list_state_changes(connection: sqlite3.Connection, start_ns: int) -> dict[str, list[dict[str, Any]]]:
    """Return how each node's term, role, commit and match index changed, by node, and group if there are several."""
    timelines: dict[str, list[dict[str, Any]]] = defaultdict(list)
    last_states: dict[str, dict[str, Any]] = {}
    for row in connection.execute("SELECT * FROM states ORDER BY time_ns"):
        name = f"{row['node']} {row['grp']}".strip()
        state = _state(row)
        if state != last_states.get(name):
            last_states[name] = state
            timelines[name].append({"at_s": round((row["time_ns"] - start_ns) / 1e9, 6), **state})
    return dict(timelines)


def _list_violations(connection: sqlite3.Connection) -> list[dict[str, Any]]:
    rows = connection.execute('SELECT invariant, grp AS "group", sentence, witnesses FROM violations ORDER BY id')
    return [{**row, "witnesses": orjson.loads(row["witnesses"])} for row in map(dict, rows)]
