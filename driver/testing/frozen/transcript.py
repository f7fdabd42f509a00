"""Writes the journal of a frozen cluster as a transcript."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from raftmon.driver.analysis.logs.grid import LogGrid, NodeLog
from raftmon.driver.analysis.sequences.transcript import TranscriptOptions, TranscriptWriter, describe_fate
from raftmon.driver.testing.fixtures.recorded_messages import Message
from raftmon.driver.testing.frozen.journal import HeldMessage, Journal, Outcome, Step
from raftmon.driver.testing.stepping.stepped_network import is_idle_heartbeat

_MEMBER_ID = re.compile(r"(?:^|(?<=/members/))[0-9a-f]{12,16}(?=/|$)")


class Transcript:
    """Begins at the end of the journal, where ``leader`` leads ``term``, and all logs end at ``index``."""

    def __init__(self, journal: Journal, leader: str, term: int, index: int) -> None:
        self._journal = journal
        self._leader = leader
        self._term = term
        self._index = index
        self._first_step = len(journal.steps)
        self._first_shown_step: int | None = None

    def clear(self) -> None:
        """Leave out all steps so far."""
        self._first_shown_step = len(self._journal.steps)

    def format(self, member_names: Mapping[str, str]) -> str:
        """Return a line for each note, and for each message at the moment at which its fate was decided."""
        writer = _JournalWriter(self._journal, self._index, member_names)
        lines = [writer.write_start(self._leader, self._term, self._index)]
        for step in self._journal.steps[self._first_step : self._first_shown_step]:
            lines += writer.write_step(step)
        if self._first_shown_step is not None:  # the writer has learned the roles from the earlier steps
            lines = [line for step in self._journal.steps[self._first_shown_step :] for line in writer.write_step(step)]
        return "".join(f"{line}\n" for line in [*lines, *writer.write_in_flight()])

    def draw_logs(self, grid: LogGrid) -> list[str]:
        """Return the lines of a grid with the transcript's terms and indexes, without the entries of the start."""
        return repr(LogGrid(map(self._renumber, grid.values()))).splitlines()

    def _renumber(self, log: NodeLog) -> NodeLog:
        names = ("commit", "snapshot", "last_index", "possible_index")
        indexes: dict[str, Any] = {name: max(0, getattr(log, name) - self._index) for name in names}
        terms = {max(1, first - self._index): max(0, term - self._term + 1) for first, term in log.spans}
        return log._replace(term=max(0, log.term - self._term + 1), spans=tuple(terms.items()), **indexes)


class _JournalWriter(TranscriptWriter):
    def __init__(self, journal: Journal, first_index: int, member_names: Mapping[str, str]) -> None:
        super().__init__({}, TranscriptOptions())
        self._journal = journal
        self._first_index = first_index
        self._member_names = member_names

    def write_step(self, step: Step) -> Iterator[str]:
        yield from map(self.write_note, step.notes)
        for held, outcome in step.handled:
            if outcome not in (Outcome.HIDDEN, Outcome.LOST):
                yield from self._write(self._journal.messages[held.id], outcome)
        for message in self._journal.list_released(step):
            yield from self._write(message, "released")
        for message in self._journal.list_ruled(step):
            if not step.is_hidden or message.kind in step.shown_kinds:
                yield from self._write(message, describe_fate(message.fields))
        yield from map(self.write_note, step.answers)
        yield from map(self.write_note, step.lives)
        yield from self._write_unchosen([held for held, outcome in step.handled if outcome is Outcome.LOST])
        yield from step.picture

    def write_in_flight(self) -> Iterator[str]:
        return self._write_unchosen(self._journal.in_flight)

    def _write_unchosen(self, messages: Iterable[HeldMessage]) -> Iterator[str]:
        """Yield the lines of messages on which the test has not acted. Its idle heartbeats are left out."""
        for held in messages:
            if not is_idle_heartbeat(held.taken):
                yield from self._write(self._journal.messages[held.id], held.outcome)

    def _write(self, message: Message, fate: str) -> Iterator[str]:
        # The entries of the cluster's start differ from run to run, and a new member gets them too.
        operations = [each for each in message.fields["operations"] if not 0 < (each["index"] or 0) < self._first_index]
        fields = {**message.fields, "operations": list(map(self._name_member, operations)), "group": ""}
        yield from self.write_roles(fields)
        yield self.write_message(fields, fate)

    def _name_member(self, operation: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return an operation without the random id of a member. One that has never started has no name."""
        key = operation["key"] or ""
        if operation["op"] == "put" or not _MEMBER_ID.search(key):
            return operation
        named = _MEMBER_ID.sub(lambda found: self._member_names.get(found[0], "?"), key)
        return {**operation, "key": named, "member": named, "value": None}
