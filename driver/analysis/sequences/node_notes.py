"""What happened to the nodes, for the views that show it between the messages."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from raftmon.driver.analysis.account.record import RaftAccount, Role
from raftmon.setup.util.run_log import RunLog


class NodeNote(NamedTuple):
    """A sentence about a node, such as ``n1`` and ``was killed``."""

    time_ns: int
    node: str
    predicate: str
    ends_process: bool = False


def list_halt_notes(log: RunLog) -> list[NodeNote]:
    """Return the kills, pauses and returns of the nodes, in the order of time."""
    notes = [NodeNote(each.start_ns, each.node, each.predicate, ends_process=True) for each in log.downtimes]
    ends = {(note.node, note.time_ns) for note in notes}
    notes += [NodeNote(each.stop_ns, each.node, "was restarted") for each in log.downtimes if each.stop_ns]
    for pause in log.pauses:
        notes.append(NodeNote(pause.start_ns, pause.node, pause.predicate))
        if pause.stop_ns and (pause.node, pause.stop_ns) not in ends:
            notes.append(NodeNote(pause.stop_ns, pause.node, "was resumed"))
    return sorted(notes)


def list_leader_notes(raft: RaftAccount) -> Iterator[NodeNote]:
    """Yield when each leader of the busiest group had begun, and when it had stepped down."""
    for change in raft.roles:
        if change.group == raft.group and change.role is Role.LEADER:
            yield NodeNote(change.latest_ns, change.node, f"leads term {change.term}")
        elif change.group == raft.group and change.ends is not None and change.role is Role.FOLLOWER:
            yield NodeNote(change.latest_ns, change.node, "no longer leads")


def interleave(
    messages: Iterable[Mapping[str, Any]], notes: Iterable[NodeNote]
) -> Iterator[Mapping[str, Any] | NodeNote]:
    """Yield both in the order of time. A note precedes a message of the same time, which may be its evidence."""

    def get_time_ns(item: Mapping[str, Any] | NodeNote) -> int:
        return item.time_ns if isinstance(item, NodeNote) else int(item["time_ns"])

    sources: list[Iterable[Mapping[str, Any] | NodeNote]] = [notes, messages]
    yield from heapq.merge(*sources, key=get_time_ns)
