"""The responses that the check of a TOML file has recorded, and what is known about their requests."""

from __future__ import annotations

import enum
import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raftmon.adapters.clients.leader_search import PROBE_VALUE
from raftmon.adapters.described import patterns
from raftmon.adapters.described.client import ClientProtocol
from raftmon.adapters.described.samples import select_usual
from raftmon.adapters.described.transports import ServerResponse
from raftmon.adapters.file_check import ResponseRow
from raftmon.setup.util.marked_values import find_marked, mark_value

_SHOWN_CHARACTERS = 160


class Question(enum.StrEnum):
    """The kind of a request."""

    PUT = "put"
    OVERWRITE = "put of another value"
    REPEAT = "put of the same value"
    GET = "get"
    GET_MISSING = "get of a missing key"
    CAS = "cas"
    CAS_MISMATCH = "cas that expects another value"

    @property
    def operation(self) -> str:
        """The key of its template."""
        return self.split()[0]

    @property
    def number(self) -> int:
        """The value that it writes, and that a cas expects."""
        return PROBE_VALUE + 1 if self in (Question.OVERWRITE, Question.REPEAT, Question.CAS_MISMATCH) else PROBE_VALUE


class Meaning(enum.StrEnum):
    """How a file classifies a response."""

    ACKNOWLEDGED = "acknowledged"
    NO_ERROR = "no error"  # of a cas
    VALUE = "a value"
    NOT_LEADER = "not_leader"
    MISSING = "missing"
    MISMATCH = "mismatch"
    FAILED = "failed"
    UNMATCHED = "matches no pattern"
    SILENT = "no response"


@dataclass(slots=True)
class Probe:
    """One request and its response. ``time_s`` is on the monotonic clock.

    ``has_value`` is whether the key was known to have a value when the request was sent.
    """

    node: str
    request: Question
    key: str
    meaning: Meaning
    response: ServerResponse
    time_s: float
    has_value: bool = False

    def classify(self, protocol: ClientProtocol) -> Meaning:
        """Return what the response means to a ``DescribedClient`` with this protocol."""
        response = self.response
        operation = self.request.operation
        if self.meaning is Meaning.SILENT:
            return Meaning.SILENT
        if protocol.is_refusal(response):
            return Meaning.NOT_LEADER

        if operation == "get":
            if protocol.is_success(response) and find_marked(response.text.encode()):
                return Meaning.VALUE
            if protocol.is_missing(response):
                return Meaning.MISSING
        elif operation == "cas" and protocol.refuses_cas(response, mark_value(self.key, self.request.number)):
            return Meaning.MISMATCH
        elif protocol.is_acknowledgement(response):
            return Meaning.ACKNOWLEDGED if operation == "put" else Meaning.NO_ERROR
        return Meaning.FAILED if protocol.matches("failed", response) else Meaning.UNMATCHED

    def resembles(self, others: Sequence[Probe]) -> bool:
        """Whether the response has the form of the others."""
        return patterns.resembles(self.response.text, list_texts(others))

    def read_status(self, name: str) -> str:
        """Return the value of the field that states the outcome, or an empty text."""
        return patterns.read_status(name, self.response.text)

    def to_row(self) -> ResponseRow:
        """Return its row in a table."""
        short = self.response.text.replace(mark_value(self.key, PROBE_VALUE), "<value>")[:_SHOWN_CHARACTERS]
        text = "".join(each if each.isprintable() else " " for each in short)
        return ResponseRow(self.node, self.request, self.meaning, text.strip())


def list_texts(probes: Sequence[Probe]) -> list[str]:
    """Return the texts of the responses."""
    return [probe.response.text for probe in probes]


class ProbeLog:
    """All ``probes`` so far. ``stored_keys`` are those of the writes that are in an entry, or that a read returned."""

    def __init__(self) -> None:
        self.probes: list[Probe] = []
        self.stored_keys: set[str] = set()

    def select(self, request: Question, *meanings: Meaning) -> list[Probe]:
        """Return the probes of one kind that have one of these meanings."""
        return [probe for probe in self.probes if probe.request is request and probe.meaning in meanings]

    def list_stored(self) -> list[Probe]:
        """Return the acknowledged writes that were stored."""
        return [probe for probe in self.select(Question.PUT, Meaning.ACKNOWLEDGED) if probe.key in self.stored_keys]

    def list_lost(self) -> list[Probe]:
        """Return the other acknowledged writes."""
        return [probe for probe in self.select(Question.PUT, Meaning.ACKNOWLEDGED) if probe.key not in self.stored_keys]

    def list_values(self) -> list[Probe]:
        """Return the reads that returned a value."""
        return [probe for probe in self.probes if probe.meaning is Meaning.VALUE]

    def list_swaps(self) -> list[Probe]:
        """Return the compare-and-sets that expected the right value, and succeeded."""
        return [probe for probe in self.list_served_writes() if probe.request is Question.CAS]

    def _list_writes_by_kind(self) -> list[list[Probe]]:
        """Return the writes that had to succeed, and got no error. Each kind may have its own status."""
        swaps = [probe for probe in self.select(Question.CAS, Meaning.NO_ERROR) if probe.has_value]
        overwrites = (self.select(kind, Meaning.ACKNOWLEDGED) for kind in (Question.OVERWRITE, Question.REPEAT))
        return [self.list_stored(), swaps, *overwrites]

    def list_served_writes(self) -> list[Probe]:
        """Return those writes, without the ones whose status shows that they failed."""
        kinds = self._list_writes_by_kind()
        name = self.find_status_name(list(itertools.chain(*kinds)))
        best = patterns.find_best_status(name, list_texts(self.list_stored()))

        served = []
        for writes in kinds:
            usual = select_usual(writes, lambda probe: probe.read_status(name))
            served += [probe for probe in writes if probe.read_status(name) == best or probe in usual]
        return served

    def list_successes(self) -> list[Probe]:
        """Return the writes, reads and compare-and-sets that have certainly succeeded."""
        return [*self.list_served_writes(), *self.list_values()]

    def list_absent(self) -> list[Probe]:
        """Return the reads of missing keys between two reads of a value on the same node.

        Once the file understands one of them, the others are failures.
        """
        between = [
            probe
            for earlier, probe, later in zip(self.probes, self.probes[1:], self.probes[2:], strict=False)
            if probe.request is Question.GET_MISSING
            and probe.meaning not in (Meaning.NOT_LEADER, Meaning.SILENT)
            and all((other.node, other.meaning) == (probe.node, Meaning.VALUE) for other in (earlier, later))
        ]
        return [probe for probe in between if probe.meaning is Meaning.MISSING] or between

    def select_by_status(self, probes: Sequence[Probe]) -> list[Probe]:
        """Return the responses to one kind of request that have its usual status."""
        name = self.find_status_name(probes)
        return select_usual(probes, lambda probe: probe.read_status(name))

    def select_by_form(self, probes: Sequence[Probe]) -> list[Probe]:
        """Return the responses to one kind of request that have its usual status and words."""
        name = self.find_status_name(probes)
        return select_usual(probes, lambda probe: (probe.read_status(name), patterns.read_form(probe.response.text)))

    def has_mixed_statuses(self) -> bool:
        """Whether the writes, the missing keys or the mismatches had several statuses. One may be a failure."""
        writes = list(itertools.chain(*self._list_writes_by_kind()))
        for probes in (writes, self.list_absent(), self.select(Question.CAS_MISMATCH, Meaning.MISMATCH)):
            name = self.find_status_name(probes)
            if len({probe.read_status(name) for probe in probes}) > 1:
                return True
        return False

    def find_streak(self, node: str, requests: Sequence[Question], holds: Callable[[Probe], bool]) -> list[Probe]:
        """Return a node's latest probes of these requests, as far back as a condition holds."""
        own = (probe for probe in reversed(self.probes) if probe.node == node and probe.request in requests)
        return list(itertools.takewhile(holds, own))[::-1]

    def find_status_name(self, others: Sequence[Probe]) -> str:
        """Return the field that states the outcome of a write, or an empty text. The ``others`` were no successes."""
        return patterns.find_status_name(list_texts(self.list_stored()), list_texts(others))

    def match_other_status(self, name: str, served: Sequence[Probe] = ()) -> str:
        """Return a pattern for every value of this field, except those of successful writes and of ``served``."""
        return patterns.match_other_values(name, list_texts([*self.list_served_writes(), *served]))
