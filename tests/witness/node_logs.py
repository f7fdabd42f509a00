"""The nodes' own account of a run, which raftmon never reads."""

from __future__ import annotations

import json
from dataclasses import fields
from pathlib import Path
from typing import Any, NamedTuple

from tests.witness.messages import Content, Entry, Header, Route, Sighting


class StreamEnd(NamedTuple):
    """The reader of a stream has given up."""

    time_ns: int
    route: Route
    error: str


def read_lines(path: Path) -> list[dict[str, Any]]:
    """Return the complete lines of a file of JSON lines."""
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]]


def _is_placeholder(header: Header) -> bool:
    """Whether this is what raftmon leaves in the place of a removed message, and what Raft ignores."""
    return header.kind in ("MsgBeat", "MsgHup") or (header.kind == "MsgSnap" and header.term == 1)


class NodeLogs:
    """All lists are in the order of time. ``end_ns`` is when the first node wrote its last line."""

    def __init__(self, folder: Path) -> None:
        self.sent: list[Sighting] = []
        self.received: list[Sighting] = []
        self.stream_ends: list[StreamEnd] = []
        self.stalls: list[tuple[int, int]] = []

        logs = {path.stem: read_lines(path) for path in folder.glob("*.jsonl")}
        self._names = {lines[0]["id"]: node for node, lines in logs.items()}
        self.end_ns = min(lines[-1]["time_ns"] for lines in logs.values())
        merged = [(node, line) for node, lines in logs.items() for line in lines]
        for node, line in sorted(merged, key=lambda item: item[1]["time_ns"]):
            self._add(node, line)
        self.stalls.sort()

    def _add(self, node: str, line: dict[str, Any]) -> None:
        time_ns = line["time_ns"]
        peer = self._names.get(line.get("peer"), "")  # the sender of a stream that the node reads
        match line["event"]:
            case "stall":
                self.stalls.append((line["since_ns"], time_ns))
            case "send":
                route = Route.of(node, self._names[line["to"]], line["channel"], line["connection"])
                self.sent.append(Sighting(time_ns, node, route, self._read_content(line)))
            case "receive":
                route = Route.of(peer, node, line["channel"], line["connection"])
                content = self._read_content(line)
                if not _is_placeholder(content.header):
                    self.received.append(Sighting(time_ns, node, route, content))
            case "end":
                route = Route.of(peer, node, line["channel"], line["connection"])
                self.stream_ends.append(StreamEnd(time_ns, route, line["error"]))

    def _read_content(self, line: dict[str, Any]) -> Content:
        entries = tuple(
            Entry(entry["index"], entry["term"], entry["checksum"], ()).with_puts(tuple(map(tuple, entry["puts"])))
            for entry in line["entries"]
        )
        values = {field.name: line[field.name] for field in fields(Header)} | {"entries": len(entries)}
        return Content(self._names.get(line["from"], "?"), Header(**values), entries)

    def measure_running_ns(self, start_ns: int, stop_ns: int) -> int:
        """Return the time from one moment to another, without that in which a node was paused or starved."""
        running_ns = stop_ns - start_ns
        reached_ns = start_ns
        for since_ns, until_ns in self.stalls:
            overlap_ns = min(until_ns, stop_ns) - max(since_ns, reached_ns)
            if overlap_ns > 0:
                running_ns -= overlap_ns
                reached_ns = until_ns
        return running_ns
