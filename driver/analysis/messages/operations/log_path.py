"""Follows an operation that goes through the log: its proposal, the replication of its entry, and the commit."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from functools import cache, cached_property
from operator import attrgetter
from typing import Any

import orjson

from raftmon.driver.analysis.anomalies.collect import find_logged_names, may_have_value, select_with_value
from raftmon.driver.analysis.messages.operations.calls import ClientCall, read_calls
from raftmon.driver.analysis.messages.operations.lookup import MessageLookup
from raftmon.driver.analysis.messages.operations.record import OperationTrace, WaitStage
from raftmon.driver.analysis.messages.trace import TraceStep, WriteTrace
from raftmon.driver.analysis.messages.writes import LoggedWrite, find_by_index
from raftmon.driver.histories.operation import NEVER, Outcome
from raftmon.monitor.raft.message import spell_as_recorded

_AFTERMATH_NS = 2_000_000  # for the followers that the client did not have to wait for
_WRITING_STEPS = ("append", "w", "put")
_LOGGED_WITHOUT_VALUE = {"read": ("range", "read", "get"), "delete": ("delete_range", "delete")}
_OF_KEY = """
    SELECT e.*, m.kind, m.source FROM messages m CROSS JOIN entries e ON e.message = m.id
    WHERE m.time_ns BETWEEN ?1 AND ?2 AND m.entries AND +m.kind IN ('MsgProp', 'MsgApp')
        AND (+e.key IN (SELECT value FROM json_each(?4)) OR (+e.key IS NULL AND instr(e.value, CAST(?3 AS BLOB))))
"""


class LogPath:
    """Traces the operations whose key and value are in an entry. With ``to_all_nodes``, also after their response."""

    def __init__(self, lookup: MessageLookup, *, to_all_nodes: bool) -> None:
        self._lookup = lookup
        self._to_all_nodes = to_all_nodes
        self._find_names = cache(lambda key: orjson.dumps(find_logged_names(lookup.connection, key)).decode())

    def follow(self, trace: OperationTrace) -> bool:
        """Add the steps and parts of the operation, and return whether any message carries it."""
        call = trace.call
        proposal, write = self._find_messages(call, call.end_ns)
        if write is None and call.value is not None and call.outcome is not Outcome.FAIL:
            # It may take effect after a timeout, and some systems respond before they replicate.
            proposal, write = self._find_late_messages(trace)
        if write is not None:
            trace.entry = self._trace_entry(write, call)
            trace.steps += trace.entry.steps
        if proposal is not None:
            trace.steps.insert(0, TraceStep(proposal, "forwards the proposal"))
        if not trace.steps:
            return False

        first = trace.steps[0].message
        if first["time_ns"] > call.end_ns:
            seen = self._lookup.format_time(first["time_ns"])
            trace.remarks.append(f"Its first message left {first['source']} only at {seen}.")
        elif proposal is not None:
            self._add_forwarding(trace, proposal)
        elif trace.entry is not None:
            written_ns = self._lookup.find_written_ns(first)
            trace.add_part(WaitStage.REQUEST, written_ns, f"{first['source']} sends entry {trace.entry.write.index}")
            self._add_replication(trace, trace.entry, first["source"])
        if not call.is_answered or trace.entry is None or trace.entry.committed_by is None:
            trace.remarks.append(self._describe_result(trace.entry))
        return True

    def _trace_entry(self, write: LoggedWrite, call: ClientCall) -> WriteTrace:
        lookup = self._lookup
        until_ns = NEVER if self._to_all_nodes else call.end_ns + _AFTERMATH_NS
        members = lookup.members[write.group]
        return WriteTrace(lookup.connection, write, lookup.arrivals, members=members, until_ns=until_ns)

    def _find_late_messages(self, trace: OperationTrace) -> tuple[sqlite3.Row | None, LoggedWrite | None]:
        """Search beyond the operation's end, until a later operation with the same arguments could be the origin."""
        call = trace.call
        if not any(
            value is None or may_have_value(self._lookup.connection, value) for _, value in _list_arguments(call)
        ):
            return None, None  # the search would read all later entries of its key in vain

        proposal, write = self._find_messages(call, NEVER)
        if proposal is not None and self._carries_request_id(proposal):
            seen_ns = proposal["time_ns"]
            retries = [retry for retry in self._list_retries(call) if retry.node == call.node]
        elif write is not None:
            seen_ns = write.time_ns
            retries = self._list_retries(call)
        else:
            return proposal, write

        if retries and max(retries[0].call_ns, call.end_ns) < seen_ns:
            trace.remarks.append(f"Later messages with its key and value may be those of op:{retries[0].index}.")
            return self._find_messages(call, max(retries[0].call_ns, call.end_ns))
        return proposal, write

    def _carries_request_id(self, message: sqlite3.Row) -> bool:
        query = "SELECT 1 FROM entries WHERE message = ? AND request_id IS NOT NULL"
        return self._lookup.connection.execute(query, (message["id"],)).fetchone() is not None

    def _list_retries(self, call: ClientCall) -> list[ClientCall]:
        """Return the later operations that write one of this one's keys and values, the earliest first."""
        same = [other for written in _list_arguments(call) for other in self._calls_by_write[repr(written)]]
        return sorted((other for other in same if other.call_ns > call.call_ns), key=attrgetter("call_ns"))

    @cached_property
    def _calls_by_write(self) -> dict[str, list[ClientCall]]:
        calls = defaultdict(list)
        for call in read_calls(self._lookup.recording):
            if call.value is not None:
                for written in _list_arguments(call):
                    calls[repr(written)].append(call)
        return calls

    def _find_messages(self, call: ClientCall, until_ns: int) -> tuple[sqlite3.Row | None, LoggedWrite | None]:
        """Return the proposal that the operation's node forwarded, and its entry."""
        for key, value in _list_arguments(call):
            names = self._find_names(spell_as_recorded(str(key)))
            parameters = (call.call_ns, until_ns, str(key), names)
            rows = self._lookup.connection.execute(_OF_KEY, parameters).fetchall()
            proposed = [row for row in rows if row["kind"] == "MsgProp" and call.node in (None, row["source"])]
            appended = [row for row in rows if row["kind"] == "MsgApp"]

            # Several operations may write the same value. The id of the request tells their entries apart.
            own = next(iter(_select_matching(proposed, call, key, value)), None)
            if own is not None and own["request_id"]:
                entries = [row for row in appended if row["request_id"] == own["request_id"]]
            else:
                forwarded = {row["request_id"] for row in rows if row["kind"] == "MsgProp"} - {None}
                appended = [row for row in appended if row["request_id"] not in forwarded]
                entries = _select_matching(appended, call, key, value)

            write = self._find_new_entry(entries)
            if own is not None:
                return self._lookup.read(own["message"]), write
            if write is not None:
                return None, write
        return None, None

    def _find_new_entry(self, rows: list[sqlite3.Row]) -> LoggedWrite | None:
        """Return the first of these entries that no earlier message has carried."""
        for row in rows:
            for write in find_by_index(self._lookup.connection, row["log_index"]):
                if write.message == row["message"]:
                    return replace(write, position=row["position"])
        return None

    def _add_forwarding(self, trace: OperationTrace, proposal: sqlite3.Row) -> None:
        node = proposal["source"]
        trace.add_part(WaitStage.REQUEST, self._lookup.find_written_ns(proposal), f"{node} forwards the proposal")
        hop = self._lookup.find_hop(proposal, trace.call)
        entry = trace.entry
        if entry is None or entry.write.time_ns > trace.call.end_ns:
            if hop is not None:
                trace.add_part(WaitStage.FORWARDING, hop.arrived_ns, f"it reaches {proposal['target']}", hop.link_ns)
            trace.explain_end(f"The proposal of {node} {self._lookup.describe_arrival(proposal, trace.call)}.")
            return

        append = self._lookup.read(entry.write.message)
        link_ns, arrived_ns = (0, 0) if hop is None else (hop.link_ns, hop.arrived_ns)
        written_ns = min(max(self._lookup.find_written_ns(append), arrived_ns), append["time_ns"])
        trace.add_part(WaitStage.FORWARDING, written_ns, f"{append['source']} sends entry {entry.write.index}", link_ns)
        self._add_replication(trace, entry, node)

    def _add_replication(self, trace: OperationTrace, entry: WriteTrace, node: str) -> None:
        """Add the parts from the entry's first append until ``node`` knows of its commit."""
        lookup = self._lookup
        call = trace.call
        append = lookup.read(entry.write.message)
        leader = append["source"]
        hops = (lookup.find_hop(progress.acknowledgement, call) for progress in entry.nodes.values())
        majority = lookup.find_majority(append, (hop for hop in hops if hop and hop.message["target"] == leader))

        commit = entry.committed_by
        commit_ns = NEVER if commit is None else commit["time_ns"]
        if majority is not None and majority.message["time_ns"] <= commit_ns:
            follower = majority.message["source"]
            outward = lookup.find_hop(entry.nodes[follower].append, call)
            link_ns = majority.link_ns + (0 if outward is None else outward.link_ns)
            until = f"{leader} has a majority, with {follower}"
            trace.add_part(WaitStage.REPLICATION, min(majority.arrived_ns, commit_ns), until, link_ns)
        elif commit is not None and commit_ns <= call.end_ns:
            trace.add_part(WaitStage.REPLICATION, commit_ns, f"{commit['source']} commits it in term {commit['term']}")
        else:
            trace.explain_end(f"No majority acknowledged entry {entry.write.index} to {leader} in time.")
            return

        announcement = entry.nodes[node].announcement if node in entry.nodes else None
        if commit is not None and commit["source"] == node and commit_ns <= call.end_ns:
            trace.add_part(WaitStage.COMMIT, commit_ns, f"{node} announces the commit")
        elif hop := lookup.find_hop(announcement, call):
            trace.add_part(WaitStage.COMMIT, hop.arrived_ns, f"{node} learns of the commit", hop.link_ns)
        else:
            trace.explain_end(f"No message shows that {node} knew of a commit in time.")

    def _describe_result(self, entry: WriteTrace | None) -> str:
        """Say what became of an operation's entry."""
        if entry is None:
            return "No leader sent an entry for it."
        for verb, message in (("committed", entry.committed_by), ("replaced", entry.replaced_by)):
            if message is not None:
                when = self._lookup.format_time(message["time_ns"])
                return f"Its entry was {verb} by {message['source']} at {when}."
        return "No recorded message announces its commit."


def _select_matching(rows: list[sqlite3.Row], call: ClientCall, key: Any, value: Any) -> list[sqlite3.Row]:
    if value is None:
        named = [row for row in rows if row["operation"] in _LOGGED_WITHOUT_VALUE.get(call.function, ())]
        if named or call.function != "read":
            return named
        return [row for row in rows if row["operation"] == "other" and row["key"] and row["value"] is None]
    return select_with_value(rows, key, value)


def _list_arguments(call: ClientCall) -> Iterator[tuple[Any, Any]]:
    """Yield the keys and values by which an operation can be recognized in an entry."""
    if call.key is None:
        yield from list_transaction_writes(call.value)
    elif call.function == "cas" and isinstance(call.value, list) and call.value:
        yield call.key, call.value[-1]
    elif isinstance(call.value, dict) and "value" in call.value:
        yield call.key, call.value["value"]
    else:
        yield call.key, call.value


def list_transaction_writes(value: Any) -> Iterator[tuple[Any, Any]]:
    """Yield the key and value of each step such as ``["put", key, value]``, in any branch of a transaction."""
    match value:
        case [verb, key, written] if verb in _WRITING_STEPS:
            yield key, written
        case list():
            for step in value:
                yield from list_transaction_writes(step)
        case dict():
            yield from list_transaction_writes(list(value.values()))
