"""The trace of an operation: its messages, the parts of its latency, and where it ended."""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple, TypedDict

from raftmon.driver.analysis.messages.operations.calls import ClientCall
from raftmon.driver.analysis.messages.trace import TraceStep, WriteTrace


class WaitStage(StrEnum):
    """What an operation is waiting for."""

    QUEUE = "queue"
    RETRIES = "retries"
    REQUEST = "request"
    FORWARDING = "forwarding"
    REPLICATION = "replication"
    READ_INDEX = "read index"
    COMMIT = "commit"
    RESPONSE = "response"
    WAITING = "waiting"


class Hop(NamedTuple):
    """A message that reached its receiver at ``arrived_ns``."""

    message: sqlite3.Row
    arrived_ns: int
    wait_ns: int = 0  # for at most this long, TCP or a cut kept it in its sender

    @property
    def link_ns(self) -> int:
        """For how long it was delayed on its link. ``add_part`` limits this to the time since the previous event."""
        return int(self.arrived_ns - self.message["time_ns"]) + self.wait_ns


class LatencyPart(NamedTuple):
    """A part of the latency, which lasted ``until`` an event. For ``link_ns`` of it, messages were held up on links."""

    stage: WaitStage
    duration_ns: int
    link_ns: int
    until: str


class PartRow(TypedDict):
    """A ``LatencyPart`` as tables, JSON and pages show it."""

    part: str
    ms: float
    link_ms: float
    until: str


@dataclass(slots=True)
class OperationTrace:
    """The ``parts`` add up to the client's wait. ``remarks`` say where it ended, and what the recording leaves open.

    ``entry`` is the trace of its log entry, if it has one.
    """

    call: ClientCall
    steps: list[TraceStep] = field(default_factory=list)
    parts: list[LatencyPart] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    entry: WriteTrace | None = None

    def add_part(self, stage: WaitStage, end_ns: int, until: str, link_ns: int = 0) -> None:
        """Add the time from the end of the previous part to ``end_ns``, or to the end of the client's wait."""
        start_ns = self.call.call_ns + sum(part.duration_ns for part in self.parts)
        duration_ns = max(0, min(end_ns, self.call.end_ns) - start_ns)
        self.parts.append(LatencyPart(stage, duration_ns, min(link_ns, duration_ns), until))

    def explain_end(self, sentence: str) -> None:
        """Say how far the operation came, unless it was answered: then the recording only lacks its other messages."""
        if not self.call.is_answered:
            self.remarks.append(sentence)

    def list_parts(self) -> list[PartRow]:
        """Return the parts for display, in ms with three decimals. Their ends are rounded, so they still add up."""
        rows: list[PartRow] = []
        elapsed_ns = 0
        for part in self.parts:
            duration_us = round((elapsed_ns + part.duration_ns) / 1000) - round(elapsed_ns / 1000)
            elapsed_ns += part.duration_ns
            link_us = min(round(part.link_ns / 1000), duration_us)
            rows.append({"part": part.stage, "ms": duration_us / 1000, "link_ms": link_us / 1000, "until": part.until})
        return rows
