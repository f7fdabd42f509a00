"""What the traces of reads and of writes both look up in a run's messages."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from functools import cached_property

from raftmon.driver.analysis.messages.arrivals import Arrivals, find_arrival
from raftmon.driver.analysis.messages.backlog import read_all_waits_ns
from raftmon.driver.analysis.messages.operations.calls import ClientCall
from raftmon.driver.analysis.messages.operations.record import Hop
from raftmon.driver.analysis.messages.trace import list_members
from raftmon.driver.analysis.messages.voters import RecordedVoters
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.query import MESSAGE_COLUMNS
from raftmon.monitor.raft.treatment import Fate

_ACKNOWLEDGEMENT_NS = 40_000_000  # the arrival of a late message is dated by an ACK, which Linux may delay this long


class MessageLookup:
    """A run's messages, with their arrivals and the voters of each group."""

    def __init__(self, recording: Recording) -> None:
        self.recording = recording
        self.connection = recording.messages
        self.arrivals = Arrivals(recording.messages, recording.capture, recording.log)
        self.members = list_members(recording.messages)
        self._zero_ns = recording.zero_ns

    def select(self, condition: str, *parameters: object) -> sqlite3.Cursor:
        """Return the messages ``m`` that meet a condition in SQL."""
        query = f"SELECT {MESSAGE_COLUMNS} FROM messages m CROSS JOIN channels c ON c.id = m.channel WHERE {condition}"
        return self.connection.execute(query, parameters)

    def read(self, ident: int) -> sqlite3.Row:
        """Return the message with this id."""
        message: sqlite3.Row = self.select("m.id = ?", ident).fetchone()
        return message

    def find_hop(self, message: sqlite3.Row | None, call: ClientCall) -> Hop | None:
        """Return a message with its arrival, if it arrived while the client waited."""
        if message is None or message["time_ns"] > call.end_ns:
            return None
        arrived_ns = self.arrivals.find_time_ns(message)
        if arrived_ns is None:
            return None
        wait_ns = self.find_wait_ns(message["first_packet"])
        if arrived_ns <= call.end_ns:
            return Hop(message, arrived_ns, wait_ns)
        if call.is_answered and message["arrival"] == Fate.LATE and arrived_ns - call.end_ns <= _ACKNOWLEDGEMENT_NS:
            return Hop(message, call.end_ns, wait_ns)
        return None

    def find_wait_ns(self, packet: int) -> int:
        """Return for how long the bytes of a packet can have waited in their sender, behind lost packets or a cut."""
        return self._waits_ns.get(packet, 0)

    def find_written_ns(self, message: sqlite3.Row) -> int:
        """Return the earliest time at which a message can have been written."""
        return int(message["time_ns"]) - self.find_wait_ns(message["first_packet"])

    @cached_property
    def _waits_ns(self) -> dict[int, int]:
        return read_all_waits_ns(self.connection, self.recording.capture, self.recording.log)

    def find_majority(self, request: sqlite3.Row, responses: Iterable[Hop]) -> Hop | None:
        """Return the response that gave the sender of ``request`` a majority. There is at most one per follower."""
        voters = self._voters.select(self.members.get(request["grp"], ()), request["grp"], request["time_ns"])
        needed = len(voters) // 2 + 1 - (request["source"] in voters)
        counted = sorted((hop for hop in responses if hop.message["source"] in voters), key=lambda hop: hop.arrived_ns)
        return counted[needed - 1] if 0 < needed <= len(counted) else None

    def format_time(self, time_ns: int) -> str:
        """Return a time as all commands count it."""
        return f"{(time_ns - self._zero_ns) / 1e9:.3f} s"

    def describe_arrival(self, message: sqlite3.Row, call: ClientCall) -> str:
        """Return what became of a message, such as ``was lost on its way to n2``."""
        target = message["target"]
        arrived_ns = self.arrivals.find_time_ns(message)
        if arrived_ns is not None:
            when = "at" if arrived_ns <= call.end_ns else "too late, at"
            return f"reached {target} {when} {self.format_time(arrived_ns)}"
        arrival = find_arrival(message)
        is_lost = arrival is not None and arrival.fate is Fate.LOST
        return f"was lost on its way to {target}" if is_lost else f"is not known to have reached {target}"

    @cached_property
    def _voters(self) -> RecordedVoters:
        return RecordedVoters(self.connection)
