"""Writes and reads through each node of a new cluster, to find mistakes in its file before the server is judged.

A write that is in no entry is a mistake of the file only if its response differs from the leader's. Otherwise the
server has lost it, and the run will show that.
"""

from __future__ import annotations

import contextlib
import enum
import itertools
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.leader_search import PROBE_KEY, PROBE_VALUE
from raftmon.adapters.described import patterns
from raftmon.adapters.described.client import ClientProtocol, DescribedClient
from raftmon.adapters.described.transports import Response
from raftmon.adapters.file_check import KEY_PREFIX, FileReport, LogView, ResponseRow, format_rows
from raftmon.setup.topology import Host
from raftmon.setup.util.marked_values import find_marked, mark_value

_WRITES_PER_ROUND = 2
_LEAST_REPEATS = 4
_LEAST_S = 2.0
"""How long a node must keep giving a response with a success status. Its writes may be on their way until then."""
_LEAST_ERROR_S = 8.0
"""How long a node must keep giving an error, or any response if no write is known to be stored. It may be starting."""
_MOST_IDLE_ROUNDS = 3
_SHOWN_CHARACTERS = 160
_PUT = "put"
_CAS = "cas"
_GET = "get"
_GET_MISSING = "get of a missing key"


class Meaning(enum.StrEnum):
    """How the file classifies a response."""

    ACKNOWLEDGED = "acknowledged"
    NO_ERROR = "no error"  # of a cas
    VALUE = "a value"
    NOT_LEADER = "not_leader"
    MISSING = "missing"
    FAILED = "failed"
    UNMATCHED = "matches no pattern"
    SILENT = "no response"


@dataclass(slots=True)
class Probe:
    """One request and its response. ``time_s`` is on the monotonic clock."""

    node: str
    request: str
    key: str
    meaning: Meaning
    response: Response
    time_s: float

    def to_row(self) -> ResponseRow:
        """Return its row in a table."""
        short = self.response.text.replace(mark_value(self.key, PROBE_VALUE), "<value>")[:_SHOWN_CHARACTERS]
        text = "".join(each if each.isprintable() else " " for each in short)
        return ResponseRow(self.node, self.request, self.meaning, text.strip())


def _list_texts(probes: Sequence[Probe]) -> list[str]:
    return [probe.response.text for probe in probes]


def _classify(protocol: ClientProtocol, request: str, response: Response) -> Meaning:
    """Return what a response means to a ``DescribedClient``."""
    if protocol.is_refusal(response):
        return Meaning.NOT_LEADER
    if protocol.is_success(response) and request == _PUT:
        return Meaning.ACKNOWLEDGED
    if protocol.is_success(response) and request == _CAS:
        return Meaning.NO_ERROR
    if protocol.is_success(response) and find_marked(response.text.encode()):
        return Meaning.VALUE
    if request != _PUT and protocol.matches("missing", response):
        return Meaning.MISSING
    return Meaning.FAILED if protocol.matches("failed", response) else Meaning.UNMATCHED


class Survey:
    """A ``FileChecker``. ``values`` are the keys of the file, and ``connect`` returns a client of a node."""

    def __init__(
        self,
        protocol: ClientProtocol,
        values: Mapping[str, object],
        connect: Callable[[Host], DescribedClient],
        read_log: Callable[[], LogView],
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._protocol = protocol
        self._values = values
        self._connect = connect
        self._read_log = read_log
        self._clock_s = clock_s
        self._numbers = itertools.count(1)
        self._probes: list[Probe] = []
        self._stored_keys: set[str] = set()  # of the writes that are in an entry, or that a read has returned
        self._overwrites: list[str] = []  # the responses that acknowledged a write to a key that had a value
        self._idle_rounds = 0

    def run_round(self, nodes: Sequence[Host], *, are_ready: bool) -> FileReport:
        """See ``FileChecker``."""
        pending_keys = [probe.key for probe in self._list_lost()][-_WRITES_PER_ROUND * len(nodes) :]
        with ThreadPoolExecutor(max(1, len(nodes))) as pool:
            latest = [
                probe for probes in pool.map(self._probe, nodes, itertools.repeat(pending_keys)) for probe in probes
            ]
        self._probes += latest
        log = self._read_log()
        self._stored_keys.update(log.keys)

        rows = [probe.to_row() for probe in {(probe.node, probe.request): probe for probe in latest}.values()]
        suspects = [self._find_false_acks(node.name) for node in nodes]
        suspects += (self._find_unmatched(node.name, log, are_ready=are_ready) for node in nodes)
        for streak in filter(None, suspects):
            least_s = _LEAST_S if streak[-1].response.succeeded and self._list_stored() else _LEAST_ERROR_S
            is_lasting = len(streak) >= _LEAST_REPEATS and streak[-1].time_s - streak[0].time_s >= least_s
            if is_lasting and not self._has_stalled(streak[0].time_s):
                return FileReport(rows, mistake=self._describe_mistake(streak, rows))

        self._idle_rounds += are_ready and bool(self._list_lost())
        is_settled = not any(suspects) and not self._awaits_leader()
        other_status = self._find_other_status(self._select(Meaning.NOT_LEADER))
        return FileReport(rows, warning=self._describe_missing(), is_settled=is_settled, other_status=other_status)

    def _awaits_leader(self) -> bool:
        """Whether an election seems to go on. All nodes refuse alike then, and there is nothing to compare."""
        if len(self._list_stored()) >= _WRITES_PER_ROUND:
            return False
        if self._list_lost():  # these may be refusals, or writes that the server loses
            return self._idle_rounds < _MOST_IDLE_ROUNDS
        return bool(self._select(Meaning.NOT_LEADER))

    def _probe(self, node: Host, pending_keys: Sequence[str]) -> list[Probe]:
        """Send one round's requests to a node, until one gets no response. Also look for writes of the last round."""
        probes: list[Probe] = []

        def send(request: str, key: str) -> Meaning:
            try:
                response = client.send_directly(_GET if request == _GET_MISSING else request, key)
            except (Definite, Indefinite) as error:
                probes.append(Probe(node.name, request, key, Meaning.SILENT, Response(False, str(error)), 0.0))
                raise
            meaning = _classify(self._protocol, request, response)
            probes.append(Probe(node.name, request, key, meaning, response, self._clock_s()))
            if meaning is Meaning.VALUE and key.encode() in dict(find_marked(response.text.encode())):
                self._stored_keys.add(key)
            return meaning

        with contextlib.closing(self._connect(node)) as client, contextlib.suppress(Definite, Indefinite):
            for key in pending_keys:
                send(_GET, key)
            del probes[:]
            for _ in range(_WRITES_PER_ROUND):
                key = f"{KEY_PREFIX}{next(self._numbers)}"
                is_acknowledged = send(_PUT, key) is Meaning.ACKNOWLEDGED
                if not is_acknowledged or send(_GET, key) is not Meaning.VALUE:
                    send(_GET, PROBE_KEY)  # the node may lag, but should have this older write
                send(_GET_MISSING, f"{KEY_PREFIX}none")
            if _CAS in self._values and key in self._stored_keys:
                send(_CAS, key)  # it may have its own status for a success
            if key in self._stored_keys and "failed" not in self._values:
                self._overwrite(client, key)
        return probes

    def _overwrite(self, client: DescribedClient, key: str) -> None:
        """Write another value twice, because a server may say "updated" and "unchanged" where it said "created"."""
        for _ in range(2):
            response = client.send_directly(_PUT, key, PROBE_VALUE + 1)
            if _classify(self._protocol, _PUT, response) is Meaning.ACKNOWLEDGED:
                self._overwrites.append(response.text)

    def _select(self, *meanings: Meaning) -> list[Probe]:
        return [probe for probe in self._probes if probe.meaning in meanings]

    def _list_stored(self) -> list[Probe]:
        return [probe for probe in self._select(Meaning.ACKNOWLEDGED) if probe.key in self._stored_keys]

    def _has_stalled(self, since_s: float) -> bool:
        """Whether a cluster that has stored writes has hardly stored any since a time. All its nodes may fail then."""
        stored = self._list_stored()
        return bool(stored) and sum(probe.time_s >= since_s for probe in stored) < _LEAST_REPEATS

    def _list_successes(self) -> list[Probe]:
        return [*self._list_stored(), *self._select(Meaning.VALUE)]

    def _list_lost(self) -> list[Probe]:
        return [probe for probe in self._select(Meaning.ACKNOWLEDGED) if probe.key not in self._stored_keys]

    def _find_streak(self, node: str, requests: Sequence[str], holds: Callable[[Probe], bool]) -> list[Probe]:
        """Return a node's latest probes of these requests, as far back as a condition holds."""
        own = (probe for probe in reversed(self._probes) if probe.node == node and probe.request in requests)
        return list(itertools.takewhile(holds, own))[::-1]

    def _find_false_acks(self, node: str) -> list[Probe]:
        """Return a node's latest acknowledged writes that were not stored, and whose responses are not the leader's."""
        usual = _list_texts(self._list_stored())

        def is_false(probe: Probe) -> bool:
            is_lost = probe.meaning is Meaning.ACKNOWLEDGED and probe.key not in self._stored_keys
            return is_lost and not patterns.resembles(probe.response.text, usual)

        return self._find_streak(node, [_PUT], is_false) if len(usual) >= _WRITES_PER_ROUND else []

    def _find_unmatched(self, node: str, log: LogView, *, are_ready: bool) -> list[Probe]:
        """Return a node's latest reads, or else writes, that no pattern explains although the cluster stores writes."""
        if self._protocol.only_leader_answers and self._select(Meaning.VALUE):
            return []  # the file does not rely on what followers say
        # Without a readable entry or a value, only an acknowledgement suggests that there is something to read.
        is_acknowledged = bool(self._select(Meaning.ACKNOWLEDGED)) and not self._protocol.answers_before_commit
        if not self._list_stored() and (log.is_leaderless or not is_acknowledged):
            return []

        def is_unmatched(probe: Probe) -> bool:
            may_be_starting = not (probe.response.succeeded or are_ready or node in log.members)
            return probe.meaning in (Meaning.UNMATCHED, Meaning.FAILED) and not may_be_starting

        reads = self._find_streak(node, [_GET, _GET_MISSING], is_unmatched)
        if any(probe.request == _GET for probe in reads):
            return reads
        # Such writes keep a node from becoming ready.
        return [] if are_ready or self._protocol.only_leader_answers else self._find_streak(node, [_PUT], is_unmatched)

    def _describe_mistake(self, streak: Sequence[Probe], rows: Sequence[ResponseRow]) -> str:
        """Return what is wrong with these responses of one node, the responses of all nodes, and the lines to add."""
        last = streak[-1]
        absent = self._list_absent()
        # No pattern for not_leader is safe to propose: a leader that cannot commit may give the same response.
        advice = ["add `only_leader_answers = true`"]

        if last.meaning is Meaning.ACKNOWLEDGED:
            problem = (
                f"{last.node} seems to acknowledge writes, but they are not stored, and the leader responds otherwise"
            )
            advice = [] if self._protocol.only_leader_answers else advice
            advice.append(self._propose_failed(streak))
        elif last.request != _PUT and not self._select(Meaning.VALUE):
            problem = "get returns no value that put wrote, and its responses match no pattern"
            advice = ["correct the template of get"]
            if not self._list_stored():
                advice.append("if these responses say that the node is not the leader, and did nothing, set not_leader")
        else:
            operation = _PUT if last.request == _PUT else _GET
            problem = f"the responses of {last.node} to {operation} do not say that it is not the leader"

        shown = {_PUT} if last.request == _PUT else {_PUT, _GET}
        if absent and absent[-1].meaning is not Meaning.MISSING:
            advice = [*advice, self._propose_missing(absent)]
            shown |= {_GET, _GET_MISSING}
        compared = [row for row in rows if row.request in shown]
        return "\n".join([f"the file does not fit the server: {problem}", *format_rows(compared), *advice])

    def _list_absent(self) -> list[Probe]:
        """Return the reads of missing keys that directly follow a node's read of a value, and that were served."""
        return [
            later
            for earlier, later in itertools.pairwise(self._probes)
            if earlier.meaning is Meaning.VALUE
            and (earlier.node, _GET_MISSING) == (later.node, later.request)
            and later.meaning not in (Meaning.NOT_LEADER, Meaning.SILENT)
        ]

    def _propose_failed(self, refusals: Sequence[Probe]) -> str:
        if other_status := self._find_other_status(refusals):
            return patterns.format_line("failed", other_status, self._values)
        served = _list_texts([*self._list_successes(), *self._list_absent()])
        present = self._protocol.patterns["failed"].pattern
        return patterns.propose_failed(_list_texts(refusals), served, self._values, present)

    def _propose_missing(self, absent: Sequence[Probe]) -> str:
        failed_writes = [probe for probe in self._select(Meaning.FAILED, Meaning.UNMATCHED) if probe.request == _PUT]
        others = _list_texts([*self._select(Meaning.VALUE), *failed_writes])
        return patterns.propose_missing(_list_texts(absent), others, self._values)

    def _describe_missing(self) -> str:
        """Return a warning if no read of a missing key was understood, or else an empty text."""
        absent = self._list_absent()
        if len(absent) < _WRITES_PER_ROUND or any(
            probe.meaning in (Meaning.MISSING, Meaning.VALUE) for probe in absent
        ):
            return ""
        response = absent[-1].to_row().text
        return f"reads of missing keys fail, because no pattern matches {response!r}: {self._propose_missing(absent)}"

    def _find_other_status(self, refusals: Sequence[Probe]) -> str:
        """Return the pattern that ``failed`` needs if these refusals look like a success, or else an empty text."""
        if "failed" in self._values:
            return ""
        unmarked = [probe for probe in refusals if self._protocol.is_success(probe.response)]
        successes = [*self._list_successes(), *self._select(Meaning.NO_ERROR)]
        return patterns.find_other_status(_list_texts(unmarked), _list_texts(successes), self._overwrites)
