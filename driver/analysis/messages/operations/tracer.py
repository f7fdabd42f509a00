"""Makes the trace of an operation, from its call to its response."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from raftmon.driver.analysis.messages.operations.calls import ClientCall
from raftmon.driver.analysis.messages.operations.log_path import LogPath, list_transaction_writes
from raftmon.driver.analysis.messages.operations.lookup import MessageLookup
from raftmon.driver.analysis.messages.operations.read_path import ReadPath
from raftmon.driver.analysis.messages.operations.record import OperationTrace, WaitStage
from raftmon.driver.storage.recording import Recording

_READS = ("read", "read-at", "list", "get")
_SILENCE_NS = 300_000_000  # several heartbeats
_LOGGING_NS = 100_000_000  # a client may notice the end of a node before the run logs it
_OF_LEADER = """
    m.time_ns <= ?1 AND +m.kind IN ('MsgApp', 'MsgHeartbeat') AND ?2 IN (m.source, m.target) ORDER BY m.time_ns DESC
"""


class OperationTracer:
    """Traces a run's operations. With ``to_all_nodes``, an entry is followed until every node has committed it."""

    def __init__(self, recording: Recording, *, to_all_nodes: bool = False) -> None:
        self._lookup = MessageLookup(recording)
        self._log_path = LogPath(self._lookup, to_all_nodes=to_all_nodes)
        self._log = recording.log
        self._faults = [fault for fault in recording.faults if fault.has_acted]

    @cached_property
    def _read_path(self) -> ReadPath:
        return ReadPath(self._lookup)

    def trace(self, call: ClientCall) -> OperationTrace:
        """Return the trace of an operation."""
        trace = OperationTrace(call)
        has_messages = (_is_read(call) and self._read_path.follow(trace)) or self._log_path.follow(trace)
        by_id = {step.message["id"]: step for step in trace.steps}
        trace.steps = [by_id[ident] for ident in sorted(by_id)]
        if not has_messages:
            trace.remarks.append("No recorded message can be attributed to this operation.")
            if _is_read(call) and call.is_answered:
                trace.remarks.append("A read is traced only if it uses etcd's read index, or an entry names its key.")
        elif call.function == "txn":
            trace.remarks.append("If the client sent several requests for it, the first part has the earlier ones.")
        if not call.is_answered or call.wait_ns > _SILENCE_NS:
            trace.remarks += self._describe_obstacles(trace)
        trace.remarks += self._describe_faults(call)

        if call.is_answered:
            stage = WaitStage.RESPONSE if trace.parts else WaitStage.WAITING
            trace.add_part(stage, call.end_ns, f"{call.client} has the response")
        else:
            until = "the history ends" if call.outcome is None else f"{call.client} has an error or gives up"
            trace.add_part(WaitStage.WAITING, call.end_ns, until)
        return trace

    def _describe_obstacles(self, trace: OperationTrace) -> Iterator[str]:
        """Yield what is known about the nodes and links that a slow or failed operation depended on."""
        call = trace.call
        nodes = {call.node, *(step.message["target"] for step in trace.steps)}
        is_down = any(halt.node == call.node and halt.contains(call.call_ns) for halt in self._log.downtimes)
        if not is_down and (contact := self._find_lost_leader(call)):
            leader, heard_ns = contact
            nodes.add(leader)
            heard = self._lookup.format_time(heard_ns)
            yield f"Before the call, {call.node} last heard from a leader ({leader}) at {heard}."

        for halt in self._log.halts:
            if halt.node in nodes and halt.overlaps(call.call_ns, call.end_ns + _LOGGING_NS):
                yield f"At {self._lookup.format_time(halt.start_ns)}, {halt.node} {halt.predicate}."
        if sent := next((step.message for step in trace.steps if step.message["source"] == call.node), None):
            is_late = sent["time_ns"] - call.call_ns > _SILENCE_NS
            if is_late and (wait_ns := self._lookup.find_wait_ns(sent["first_packet"])):
                since = self._lookup.format_time(sent["time_ns"] - wait_ns)
                yield f"TCP held back what {call.node} wrote to {sent['target']} after {since}, behind lost packets."

    def _describe_faults(self, call: ClientCall) -> Iterator[str]:
        halts = {f"{each.node} {each.predicate}" for each in self._log.halts}
        for fault in self._faults:
            if fault.overlaps(call.call_ns, call.end_ns) and not fault.is_setup and fault.did not in halts:
                yield f"In force: {fault.quote}."

    def _find_lost_leader(self, call: ClientCall) -> tuple[str, int] | None:
        """Return the last leader of the call's node and when it was last heard, if that was long before."""
        for message in self._lookup.select(_OF_LEADER, call.call_ns, call.node):
            if message["source"] == call.node:
                return None
            heard_ns = self._lookup.arrivals.find_time_ns(message)
            if heard_ns is not None and heard_ns <= call.call_ns:
                return (message["source"], heard_ns) if call.call_ns - heard_ns > _SILENCE_NS else None
        return None


def _is_read(call: ClientCall) -> bool:
    if call.function == "txn":
        return not any(list_transaction_writes(call.value))
    return call.function in _READS
