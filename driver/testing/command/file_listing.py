"""The first part of ``raftmon test adapter`` for a TOML file: how the responses and the messages were understood."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from raftmon.adapters.base import open_client
from raftmon.adapters.capabilities import OneNode
from raftmon.adapters.file_check import KEY_PREFIX, FileReport, format_rows
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.monitor.raft.database.contents import list_systems
from raftmon.monitor.raft.database.query import cluster_now, read_meta
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.inferences import GROUPS, MessageType, list_corrections, list_message_types
from raftmon.setup.shipped_files import locate
from raftmon.setup.topology import Host
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.waiting import attempt, until

_WRITE_S = 1.0
_ELECTION_TIMEOUTS = 4
_MIN_WAIT_S = 5.0
_MISSED_WRITES = 4
_BETWEEN_WRITES_S = 0.3


def provoke_messages(cluster: Cluster) -> None:
    """Pause the leader until another node leads. That shows the messages of an election, and some refusals.

    The paused node then responds to several appends at once, which shows whether its responses can be told apart.
    """
    leader = until(cluster.leader, _MIN_WAIT_S)
    others = [node for node in cluster.topology.nodes if node.name != leader]
    if not leader or len(others) < 2:
        return

    def write(node: Host) -> bool:
        client = open_client(cluster.adapter, node, _WRITE_S, cluster.topology)
        with contextlib.closing(client):
            if isinstance(client, OneNode):
                client.stay_at_node()
            return attempt(lambda: client.write(f"{KEY_PREFIX}leader", 0))[1] is None

    wait_s = max(_MIN_WAIT_S, _ELECTION_TIMEOUTS * traits_of(cluster.adapter).election_timeout_s[1])
    cluster.pause(leader)
    try:
        until(lambda: any(map(write, others)) and cluster.leader() not in (leader, None), wait_s)
        for _ in range(_MISSED_WRITES):
            any(map(write, others))
            time.sleep(_BETWEEN_WRITES_S)
    finally:
        cluster.resume(leader)
    for _ in others:
        until(lambda: any(map(write, others)), wait_s)


@dataclass(frozen=True, slots=True)
class Listing:
    """How a server was understood: the ``report`` on its responses, and the metadata of its recording.

    ``kinds`` are those of the recorded messages, and ``codecs`` have read them. ``groups`` are the named Raft groups.
    """

    report: FileReport
    meta: Mapping[str, Any]
    kinds: list[str]
    codecs: list[str]
    groups: Sequence[str] = ()

    def format_lines(self) -> Iterator[str]:
        """Yield the lines that show the responses and the types of messages."""
        if self.report.rows:
            yield "Responses, and what the file makes of them:"
        yield from format_rows(self.report.rows)
        if self.report.other_status:
            yield "  a write with another status: failed, unless you set that key"
            yield f"    {self.report.other_status}"

        yield "Messages, and how they were read:"
        yield from describe_types(self.meta)
        if not self.kinds:
            yield "  none was read"
        elif not any(each.kind for each in list_message_types(self.meta)):
            yield f"  {', '.join(self.kinds)}, by the codec {', '.join(self.codecs)}"
        if clues := self.meta.get("inferred", {}).get(GROUPS):
            yield f"Raft groups, told apart {' and '.join(clues)}:"
            yield f"  {', '.join(self.groups)}"

    def list_warnings(self) -> list[str]:
        """Return a sentence for each response or message that was not understood."""
        warnings = [self.report.warning] if self.report.warning else []
        if not self.kinds:
            warnings.append(
                f"no message was read, so no property can be checked ({locate('docs/reference/raft-by-names.md')})"
            )
        for doubt in self.meta.get("doubts", ()):
            warnings.append(f"{doubt['reason']}, so {len(doubt['rules'])} properties of Raft are not checked")
        return warnings

    def to_json(self) -> dict[str, object]:
        """Return its fields of ``raftmon test adapter --json``."""
        return {
            "responses": [row._asdict() for row in self.report.rows],
            "codecs": self.codecs,
            "groups": [group for group in self.groups if group],
            "message_types": [asdict(each) for each in list_message_types(self.meta)],
            "warnings": self.list_warnings(),
            "corrections": list_corrections(self.meta),
        }


def read_listing(cluster: Cluster) -> Listing:
    """Return the listing of a cluster that has stopped."""
    with open_messages(cluster.folder.path) as record:
        kinds = [kind for (kind,) in record.execute("SELECT DISTINCT kind FROM messages ORDER BY kind")]
        groups = sort_numerically(cluster_now(record))
        return Listing(cluster.file_watch.report, read_meta(record), kinds, list_systems(record), groups)


def describe_types(meta: Mapping[str, Any]) -> Iterator[str]:
    """Yield lines for each type of message in a recording's metadata: its kind, and its fields."""
    types = sorted(list_message_types(meta), key=lambda each: (not each.kind, each.kind, each.name))
    for each in types:
        yield f"  {each.name}: {_describe_kind(each)}"
        if fields := [
            name if name.lower() == role.lower() else f"{name} as {role}" for role, name in each.fields.items()
        ]:
            yield f"      {', '.join(fields)}"
        if each.unused:
            yield f"      not used: {', '.join(each.unused)}"


def _describe_kind(seen: MessageType) -> str:
    if not seen.kind:
        return "NOT READ, and it has a term" if seen.has_term else "not read"
    return f"{seen.kind}, always {seen.outcome}" if seen.outcome else seen.kind
