"""The responses that the check of a TOML file has recorded, and what is known about their requests."""

from __future__ import annotations

import enum
import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raftmon.adapters.clients.leader_search import PROBE_VALUE
from raftmon.adapters.described import patterns
from raftmon.adapters.described.client import ClientProtocol
from raftmon.adapters.described.transports import ServerResponse
from raftmon.adapters.file_check import ResponseRow
from raftmon.setup.util.marked_values import find_marked, mark_value

_SHOWN_CHARACTERS = 160


class Question(enum.StrEnum):
    """The kind of a request."""

    PUT = "put"
    OVERWRITE = "put of another value"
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
        return PROBE_VALUE + 1 if self in (Question.OVERWRITE, Question.CAS_MISMATCH) else PROBE_VALUE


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
        """Return the compare-and-sets that expected the right value, and got no error."""
        return [probe for probe in self.select(Question.CAS, Meaning.NO_ERROR) if probe.has_value]

    def list_successes(self) -> list[Probe]:
        """Return the first writes, reads and compare-and-sets that have certainly succeeded."""
        return [*self.list_stored(), *self.list_values(), *self.list_swaps()]

    def list_absent(self) -> list[Probe]:
        """Return the reads of missing keys that directly follow a node's read of a value, and that were served."""
        return [
            later
            for earlier, later in itertools.pairwise(self.probes)
            if earlier.meaning is Meaning.VALUE
            and (earlier.node, Question.GET_MISSING) == (later.node, later.request)
            and later.meaning not in (Meaning.NOT_LEADER, Meaning.SILENT)
        ]

    def find_streak(self, node: str, requests: Sequence[Question], holds: Callable[[Probe], bool]) -> list[Probe]:
        """Return a node's latest probes of these requests, as far back as a condition holds."""
        own = (probe for probe in reversed(self.probes) if probe.node == node and probe.request in requests)
        return list(itertools.takewhile(holds, own))[::-1]

    def find_status_name(self, others: Sequence[Probe]) -> str:
        """Return the field that states the outcome of a write, or an empty text. The ``others`` were no successes."""
        return patterns.find_status_name(list_texts(self.list_stored()), list_texts(others))

    def match_other_status(self, name: str, served: Sequence[Probe] = ()) -> str:
        """Return a pattern for every value of this field, except those of successful writes and of ``served``."""
        overwrites = self.select(Question.OVERWRITE, Meaning.ACKNOWLEDGED)
        return patterns.match_other_values(
            name, list_texts([*self.list_stored(), *self.list_swaps(), *overwrites, *served])
        )
