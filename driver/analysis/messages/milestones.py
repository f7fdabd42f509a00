"""Finds the rare entries and messages of a recording: changes of members, snapshots, compactions, ends of leases."""

from __future__ import annotations

import math
import re
import sqlite3
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cache
from typing import NamedTuple

from raftmon.driver.analysis.messages.snapshots import format_snapshot, measure_snapshot
from raftmon.monitor.raft.database.contents import read_member_names
from raftmon.monitor.raft.entry_detail import parse_detail
from raftmon.monitor.raft.treatment import RuleEffect
from raftmon.monitor.raft.voters import ALL_MEMBERS

_SHOWN_KEYS = 3
# The plus signs make SQLite walk backwards from the message, instead of sorting all appends.
_PREVIOUS_APPEND = (
    "SELECT commit_index FROM messages WHERE +kind = 'MsgApp' AND +grp = ? AND id < ? ORDER BY id DESC LIMIT 1"
)
_LAST_ACKNOWLEDGED = """
    SELECT log_index FROM messages
    WHERE +kind = 'MsgAppResp' AND NOT reject AND log_index AND +grp = ? AND +source = ? AND id < ?
    ORDER BY id DESC LIMIT 1
"""
_MEMBER_CHANGES = {
    "add_node": "make {} a voter",
    "add_learner": "add {} as a learner",
    "remove_node": "remove {}",
    "update_node": "update the address of {}",
}


class Milestone(NamedTuple):
    """A timeline event. ``topic`` is ``members``, ``transfers``, ``snapshots``, ``compactions`` or ``leases``."""

    time_ns: int
    topic: str
    text: str


class LeaseSpan(NamedTuple):
    """A lease from the first entry that attached a key until its revocation. ``stop_ns`` is None without one."""

    start_ns: int
    stop_ns: int | None
    text: str
    name: str = ""
    key: str = ""


def select_new_entries(connection: sqlite3.Connection, operation: str) -> list[sqlite3.Row]:
    """Return the entries with this operation, each with the first append that carried it.

    Entries that a member only catches up on are left out.
    """
    return _split_entries(connection, operation)[0]


def _split_entries(connection: sqlite3.Connection, operation: str) -> tuple[list[sqlite3.Row], list[sqlite3.Row]]:
    """Return the entries with this operation that were new at their first recorded append, and the older entries."""
    query = """
        SELECT MIN(m.id) AS message, m.time_ns, m.source, m.target, m.grp, m.last_packet, m.commit_index,
            e.log_index, e.key, e.detail, e.term = m.term AS is_of_this_term
        FROM entries e JOIN messages m ON m.id = e.message
        WHERE e.operation = ? AND m.kind = 'MsgApp' GROUP BY m.grp, e.log_index, e.term, e.part ORDER BY 1
    """

    @cache
    def find_previous_commit(group: str, message: int) -> float:
        previous = connection.execute(_PREVIOUS_APPEND, (group, message)).fetchone()
        return math.inf if previous is None else int(previous["commit_index"])

    new: list[sqlite3.Row] = []
    old: list[sqlite3.Row] = []
    for entry in connection.execute(query, (operation,)):
        commit = entry["commit_index"]
        if commit >= entry["log_index"] and entry["is_of_this_term"]:
            # A sole voter commits an entry before it sends it, so only the previous append shows whether it is new.
            commit = find_previous_commit(entry["grp"], entry["message"])
        (new if commit < entry["log_index"] else old).append(entry)
    return new, old


def find_milestones(connection: sqlite3.Connection, hosts: Mapping[str, str] | None = None) -> Iterator[Milestone]:
    """Yield the milestones of a recording, ordered by topic. ``hosts`` has the names of nodes by their addresses."""
    yield from _find_member_changes(connection, hosts or {})

    for message in connection.execute("SELECT * FROM messages WHERE kind = 'MsgTimeoutNow' ORDER BY id"):
        text = f"{message['source']} begins a leadership transfer to {message['target']} (MsgTimeoutNow)"
        is_dropped = message["action"] in (RuleEffect.DROP, RuleEffect.DROP_PACKET)
        yield _make_milestone(message, "transfers", text + (", which a rule drops" if is_dropped else ""))

    for message in connection.execute("SELECT * FROM messages WHERE kind = 'MsgSnap' AND snapshot_index ORDER BY id"):
        snapshot = format_snapshot(message["snapshot_index"], measure_snapshot(connection, message))
        text = f"{message['source']} sends {message['target']} {snapshot}"
        for (entry,) in connection.execute(_LAST_ACKNOWLEDGED, (message["grp"], message["target"], message["id"])):
            text += f"; {message['target']} last acknowledged entry {entry}"
        yield _make_milestone(message, "snapshots", text)

    for entry in select_new_entries(connection, "compaction"):
        yield _describe_entry(entry, "compactions", f"compact up to {entry['detail']}")

    yield from _find_ended_leases(connection)


def _find_member_changes(connection: sqlite3.Connection, hosts: Mapping[str, str]) -> Iterator[Milestone]:
    """Yield the changes of members. A sole member's first addition shows only when the new member catches up."""
    names = read_member_names(connection)
    new, old = _split_entries(connection, "conf_change")

    def describe(entry: sqlite3.Row) -> str:
        if roles := _read_roles(entry, hosts):
            earlier = [row for row in (*old, *new) if row["grp"] == entry["grp"] and row["message"] < entry["message"]]
            previous = max(earlier, key=lambda row: row["log_index"], default=None)
            return _compare_roles(_read_roles(previous, hosts) if previous else {}, roles)
        return _MEMBER_CHANGES.get(entry["detail"], "change the members").format(names.get(entry["key"], entry["key"]))

    for entry in old:
        if entry["is_of_this_term"] and names.get(entry["key"], entry["key"]) == entry["target"]:
            text = f"{entry['source']} sends entry {entry['log_index']}, committed earlier: {describe(entry)}"
            yield _make_milestone(entry, "members", text)
    for entry in new:
        yield _describe_entry(entry, "members", describe(entry))


def _read_roles(entry: sqlite3.Row, hosts: Mapping[str, str]) -> dict[str, str]:
    """Return ``voter`` or ``learner`` for each node, if the entry lists all members."""
    _, _, members = (entry["detail"] or "").partition(ALL_MEMBERS)
    roles = {}
    for role, address in re.findall(r"(\w+) ([^,]+)", members):
        roles[hosts.get(address) or hosts.get(address.rpartition(":")[0], address)] = role
    return roles


def _compare_roles(before: Mapping[str, str], after: Mapping[str, str]) -> str:
    """Return the change between two lists of members. If they differ in more, the recording lacks an entry."""
    changes = [f"remove {node}" for node in before if node not in after]
    changes += [f"make {node} a {role}" for node, role in after.items() if before.get(node) != role]
    if len(changes) == 1:
        return changes[0]
    return "set the members to " + ", ".join(f"{node} ({role})" for node, role in after.items())


def _find_ended_leases(connection: sqlite3.Connection) -> Iterator[Milestone]:
    """Yield each revocation of a lease, with its time to live and the keys that were attached to it."""
    revocations = select_new_entries(connection, "lease_revoke")
    if not revocations:
        return

    time_to_live: dict[str, str] = {}
    keys: dict[str, set[str]] = defaultdict(set)
    query = "SELECT DISTINCT operation, key, detail FROM distinct_entries WHERE log_index AND detail LIKE '%lease %'"
    for operation, key, detail in connection.execute(query):
        parsed = parse_detail(detail)
        lease = parsed.lease  # such as "lease 7b", which is also the detail of its revocation
        if not lease:
            continue
        if operation == "lease_grant":
            time_to_live[lease] = f"requested {parsed.ttl}"
        elif key:
            keys[lease].add(key)

    for entry in revocations:
        parts = [f"revoke {entry['detail']}"]
        if entry["detail"] in time_to_live:
            parts.append(time_to_live[entry["detail"]])
        if attached := sorted(keys[entry["detail"]]):
            more = f" and {len(attached) - _SHOWN_KEYS:,} more" if len(attached) > _SHOWN_KEYS else ""
            parts.append(f"used for {', '.join(attached[:_SHOWN_KEYS])}{more}")
        yield _describe_entry(entry, "leases", ", ".join(parts))


def find_leases(connection: sqlite3.Connection) -> list[LeaseSpan]:
    """Return the leases that entries attach keys to, in the order of time."""
    revoked_ns: dict[str, int] = {}
    for entry in select_new_entries(connection, "lease_revoke"):
        revoked_ns.setdefault(entry["detail"], entry["time_ns"])

    query = """
        SELECT MIN(m.time_ns), e.operation, e.key, e.detail FROM distinct_entries e JOIN messages m ON m.id = message
        WHERE e.log_index > 0 AND e.detail LIKE '%lease %' GROUP BY 2, 3, 4 ORDER BY 1
    """
    time_to_live: dict[str, str] = {}
    leases: dict[str, LeaseSpan] = {}
    for time_ns, operation, key, detail in connection.execute(query):
        parsed = parse_detail(detail)
        lease = parsed.lease  # such as "lease 7b", which is also the detail of its revocation
        if not lease:
            continue
        if operation == "lease_grant":
            time_to_live[lease] = f"requested {parsed.ttl}"
        elif key and lease not in leases:
            parts = (lease, time_to_live.get(lease), f"for {key}")
            leases[lease] = LeaseSpan(
                time_ns, revoked_ns.get(lease), text=", ".join(filter(None, parts)), name=lease, key=key
            )
    return list(leases.values())


def _describe_entry(entry: sqlite3.Row, topic: str, content: str) -> Milestone:
    return _make_milestone(entry, topic, f"{entry['source']} appends entry {entry['log_index']}: {content}")


def _make_milestone(row: sqlite3.Row, topic: str, text: str) -> Milestone:
    group = f" ({row['grp']})" if row["grp"] else ""
    return Milestone(row["time_ns"], topic, f"{text}{group}  [packet {row['last_packet']}]")
