"""Writes and reads through each node of a new cluster, to find mistakes in its file before the server is judged.

A write that is in no entry is a mistake of the file only if its response differs from the leader's. Otherwise the
server has lost it, and the run will show that.

Any request may fail for a moment, and nothing may be learned from its response (``samples.py``).
"""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.leader_search import PROBE_KEY
from raftmon.adapters.described.advice import Draft
from raftmon.adapters.described.client import ClientProtocol, DescribedClient
from raftmon.adapters.described.probes import Meaning, Probe, ProbeLog, Question
from raftmon.adapters.described.transports import ServerResponse
from raftmon.adapters.file_check import KEY_PREFIX, FileReport, LogView, ResponseRow, format_rows
from raftmon.setup.topology import Host
from raftmon.setup.util.marked_values import find_marked

_WRITES_PER_ROUND = 2
_MIN_REPEATS = 4
_MIN_S = 2.0
"""How long a node must keep giving a response with a success status. Its writes may be on their way until then."""
_MIN_ERROR_S = 8.0
"""How long a node must keep giving an error, or any response if no write is known to be stored. It may be starting."""
_MAX_IDLE_ROUNDS = 3
_SAMPLING_ROUNDS = 4
"""How many rounds a ready cluster gets if a response may be that of a failed request."""
_OVERWRITES = (Question.OVERWRITE, Question.REPEAT)
_READS = (Question.GET, Question.GET_MISSING)
_NARROW_MISSING = "if that is a refusal, missing must not match it. Otherwise the server has lost the value"
_Send = Callable[[Question, str], Meaning]


def _find_origin(streak: list[Probe], suspects: Sequence[list[Probe]]) -> list[Probe]:
    """Return the first of the ``suspects`` that is of the same node as a lasting streak, and began no later.

    A round's reads follow its writes, so refused reads have lasted long enough a moment before the refused writes.
    Advice on the reads alone would lack a line.
    """
    first = streak[0]
    return next(
        other
        for other in suspects
        if other[0].node == first.node and other[0].time_s <= first.time_s and len(other) >= _MIN_REPEATS
    )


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
        self._log = ProbeLog()
        self._idle_rounds = 0
        self._ready_rounds = 0

    def run_round(self, nodes: Sequence[Host], *, are_ready: bool) -> FileReport:
        """See ``FileChecker``."""
        pending_keys = [probe.key for probe in self._log.list_lost()][-_WRITES_PER_ROUND * len(nodes) :]
        readable_keys = [probe.key for probe in self._log.select(Question.GET, Meaning.VALUE)]
        if are_ready:
            readable_keys.append(PROBE_KEY)
        write = partial(self._probe_writes, pending_keys=pending_keys, readable_keys=readable_keys)
        read = partial(self._probe_reads, readable_keys=readable_keys)
        with ThreadPoolExecutor(max(1, len(nodes))) as pool:
            writes = list(pool.map(write, nodes))
            # A leader may refuse reads while a write is uncommitted, so these wait for the writes of all nodes.
            reads = list(pool.map(read, nodes, writes))
        latest = [probe for probes in (*writes, *reads) for probe in probes]
        self._log.probes += latest
        view = self._read_log()
        self._log.stored_keys.update(view.keys)

        outranked = self._find_outranked()
        for probe in self._log.probes:
            probe.meaning = probe.classify(replace(self._protocol, outranked=outranked))
        shown = {(probe.node, probe.request): probe for probe in latest if probe.request not in _OVERWRITES}
        rows = [probe.to_row() for probe in shown.values()]

        names = [node.name for node in nodes]
        suspects = self._list_suspects(names, view, are_ready=are_ready)
        for streak in suspects:
            is_error = not self._protocol.is_success(streak[-1].response)
            least_s = _MIN_ERROR_S if is_error or not self._log.list_stored() else _MIN_S
            is_lasting = len(streak) >= _MIN_REPEATS and streak[-1].time_s - streak[0].time_s >= least_s
            if is_lasting and not self._has_stalled(streak[0].time_s):
                return FileReport(rows, mistake=self._describe_mistake(_find_origin(streak, suspects), rows))

        self._idle_rounds += are_ready and bool(self._log.list_lost())
        self._ready_rounds += are_ready
        other_status, unseen_status = self._infer_status()
        return FileReport(
            rows,
            warning=self._describe_missing(names),
            is_settled=not (suspects or self._awaits_leader() or self._needs_samples()),
            other_status=other_status,
            outranked=outranked,
            unseen_status=unseen_status,
        )

    def _awaits_leader(self) -> bool:
        """Whether an election seems to go on. All nodes refuse alike then, and there is nothing to compare."""
        if len(self._log.list_stored()) >= _WRITES_PER_ROUND:
            return False
        if self._log.list_lost():  # these may be refusals, or writes that the server loses
            return self._idle_rounds < _MAX_IDLE_ROUNDS
        return any(probe.meaning is Meaning.NOT_LEADER for probe in self._log.probes)

    def _needs_samples(self) -> bool:
        """Whether more responses are needed to tell the usual ones from failures."""
        log = self._log
        if self._ready_rounds >= _SAMPLING_ROUNDS or not log.list_values():
            return False
        lacks_missing = not any(probe.meaning is Meaning.MISSING for probe in log.list_absent())
        lacks_mismatch = "cas" in self._values and len(log.select(Question.CAS_MISMATCH, *Meaning)) < _WRITES_PER_ROUND
        return lacks_missing or lacks_mismatch or log.has_mixed_statuses()

    @contextlib.contextmanager
    def _ask(self, node: Host, probes: list[Probe], readable_keys: Sequence[str]) -> Iterator[_Send]:
        """Yield a function that sends a request and adds it to ``probes``. One without a response ends the block."""
        stored_keys = self._log.stored_keys

        def send(request: Question, key: str) -> Meaning:
            has_value = key in readable_keys or key in stored_keys
            try:
                response = client.send_directly(request.operation, key, request.number)
            except (Definite, Indefinite) as error:
                probes.append(Probe(node.name, request, key, Meaning.SILENT, ServerResponse(False, str(error)), 0.0))
                raise
            probe = Probe(node.name, request, key, Meaning.UNMATCHED, response, self._clock_s(), has_value)
            probe.meaning = probe.classify(self._protocol)
            probes.append(probe)
            if probe.meaning is Meaning.VALUE and key.encode() in dict(find_marked(response.text.encode())):
                stored_keys.add(key)
            return probe.meaning

        with contextlib.closing(self._connect(node)) as client, contextlib.suppress(Definite, Indefinite):
            yield send

    def _probe_writes(self, node: Host, pending_keys: Sequence[str], readable_keys: Sequence[str]) -> list[Probe]:
        """Send one round's writes to a node, and read each new key.

        ``pending_keys`` are those of writes that have not been found yet. Reads have returned the ``readable_keys``.
        """
        probes: list[Probe] = []
        stored_keys = self._log.stored_keys
        with self._ask(node, probes, readable_keys) as send:
            for key in pending_keys:
                send(Question.GET, key)
            del probes[:]
            for _ in range(_WRITES_PER_ROUND):
                key = f"{KEY_PREFIX}{next(self._numbers)}"
                if send(Question.PUT, key) is Meaning.ACKNOWLEDGED:
                    send(Question.GET, key)
                if "cas" in self._values and key in stored_keys:
                    send(Question.CAS, key)
                    send(Question.CAS_MISMATCH, key)
                elif "cas" in self._values:  # its entry must not make the write look stored
                    send(Question.CAS, f"{KEY_PREFIX}unwritten")
            if key in stored_keys:
                for request in _OVERWRITES:  # a server may say "updated" and "unchanged" where it said "created"
                    send(request, key)
        return probes

    def _probe_reads(self, node: Host, writes: Sequence[Probe], readable_keys: Sequence[str]) -> list[Probe]:
        """Read a stored key and a missing key in turn, unless the node has left one of its ``writes`` unanswered."""
        probes: list[Probe] = []
        if any(probe.meaning is Meaning.SILENT for probe in writes):
            return probes

        # The node may lag, but should have an older write.
        own_keys = [probe.key for probe in writes if probe.meaning is Meaning.VALUE]
        key = next(itertools.chain(own_keys, readable_keys), PROBE_KEY)
        with self._ask(node, probes, readable_keys) as send:
            send(Question.GET, key)
            for _ in range(_WRITES_PER_ROUND):
                send(Question.GET_MISSING, f"{KEY_PREFIX}none")
                send(Question.GET, key)
        return probes

    def _has_stalled(self, since_s: float) -> bool:
        """Whether a cluster that has stored writes has hardly stored any since a time. All its nodes may fail then."""
        stored = self._log.list_stored()
        return bool(stored) and sum(probe.time_s >= since_s for probe in stored) < _MIN_REPEATS

    # What the clients learn from the check.

    def _list_true_responses(self) -> dict[str, list[Probe]]:
        """Return the responses that rightly match ``missing`` and ``mismatch``, by the name of the pattern."""
        matching = {
            "missing": [probe for probe in self._log.list_absent() if probe.meaning is Meaning.MISSING],
            "mismatch": self._log.select(Question.CAS_MISMATCH, Meaning.MISMATCH),
        }
        # A pattern may match the fields that a failure has too.
        return {name: self._log.select_by_status(probes) or probes for name, probes in matching.items()}

    def _find_outranked(self) -> tuple[str, ...]:
        """Return ``FileReport.outranked``: the patterns whose true responses do not match ``failed``."""
        return tuple(
            name
            for name, probes in self._list_true_responses().items()
            if any(self._protocol.is_success(probe.response) for probe in probes)
        )

    def _list_refusals(self) -> list[Probe]:
        return [probe for kind in (Question.PUT, *_READS) for probe in self._log.select(kind, Meaning.NOT_LEADER)]

    def _infer_status(self) -> tuple[str, str]:
        """Return ``other_status`` and ``unseen_status`` of ``FileReport``. A file with ``failed`` needs neither.

        A healthy cluster that forwards refuses nothing, so a missing key or a mismatch must show the field too.
        """
        if "failed" in self._values:
            return "", ""
        log = self._log
        mismatches = log.select(Question.CAS_MISMATCH, *Meaning)
        others = [*self._list_refusals(), *log.list_absent(), *mismatches]
        name = log.find_status_name([probe for probe in others if self._protocol.is_success(probe.response)])
        served = [probe for probes in self._list_true_responses().values() for probe in probes]
        return log.match_other_status(name), log.match_other_status(name, served)

    # Responses that the file may misread. Each method returns the latest ones of a node.

    def _list_suspects(self, nodes: Sequence[str], view: LogView, *, are_ready: bool) -> list[list[Probe]]:
        finders: list[Callable[[str], list[Probe]]] = [
            self._find_false_acks,
            partial(self._find_unmatched, view=view, are_ready=are_ready),
            self._find_false_swaps,
        ]
        if not self._protocol.only_leader_answers:
            finders.append(self._find_false_missing)
        return [streak for find in finders for node in nodes if (streak := find(node))]

    def _find_false_acks(self, node: str) -> list[Probe]:
        """Return acknowledged writes that were not stored, and whose responses are not the leader's."""
        usual = self._log.list_stored()

        def is_false(probe: Probe) -> bool:
            is_lost = probe.meaning is Meaning.ACKNOWLEDGED and probe.key not in self._log.stored_keys
            return is_lost and not probe.resembles(usual)

        return self._log.find_streak(node, [Question.PUT], is_false) if len(usual) >= _WRITES_PER_ROUND else []

    def _find_false_swaps(self, node: str) -> list[Probe]:
        """Return compare-and-sets that had to fail and count as successes, although a success looks different."""
        if self._log.select(Question.CAS_MISMATCH, Meaning.MISMATCH):
            return []  # the file knows a mismatch, so the others are failures
        usual = self._log.list_swaps()
        # With a status that refusals have shown, such a cas has an unknown outcome. Otherwise the line is advised.
        has_refusals = any(self._protocol.is_success(probe.response) for probe in self._list_refusals())
        protocol = replace(self._protocol, other_status=self._infer_status()[0] if has_refusals else "")

        def is_false(probe: Probe) -> bool:
            return probe.classify(protocol) is Meaning.NO_ERROR and not probe.resembles(usual)

        return self._log.find_streak(node, [Question.CAS_MISMATCH], is_false) if usual else []

    def _find_false_missing(self, node: str) -> list[Probe]:
        """Return reads of stored keys that count as missing, although a missing key looks different."""
        usual = self._log.list_absent()

        def is_false(probe: Probe) -> bool:
            return probe.meaning is Meaning.MISSING and not probe.resembles(usual)

        streak = self._log.find_streak(node, [Question.GET], is_false) if usual else []
        return [probe for probe in streak if probe.has_value]

    def _find_failed_reads(self, node: str) -> list[Probe]:
        """Return reads that have failed, unless the file or an earlier value from that node shows that they may."""
        meanings = [Meaning.UNMATCHED, Meaning.FAILED]
        if "failed" in self._values and self._log.list_values():
            meanings.remove(Meaning.FAILED)
        if any(probe.node == node for probe in self._log.list_values()):
            return []
        return self._log.find_streak(node, _READS, lambda probe: probe.meaning in meanings)

    def _find_unmatched(self, node: str, view: LogView, *, are_ready: bool) -> list[Probe]:
        """Return reads, or else writes, that no pattern explains although the cluster stores writes."""
        log = self._log
        if self._protocol.only_leader_answers and log.list_values():
            return []  # the file does not rely on what followers say
        # Without a readable entry or a value, only an acknowledgement suggests that there is something to read.
        is_acknowledged = bool(log.list_lost()) and not self._protocol.answers_before_commit
        if not log.list_stored() and (view.is_leaderless or not is_acknowledged):
            return []

        def is_unmatched(probe: Probe) -> bool:
            may_be_starting = not (probe.response.succeeded or are_ready or node in view.members)
            return probe.meaning in (Meaning.UNMATCHED, Meaning.FAILED) and not may_be_starting

        reads = list(filter(is_unmatched, self._find_failed_reads(node)))
        if any(probe.request is Question.GET for probe in reads):
            return reads
        if are_ready or self._protocol.only_leader_answers:
            return []
        return log.find_streak(node, [Question.PUT], is_unmatched)  # such writes keep a node from becoming ready

    # The words.

    def _describe_mistake(self, streak: Sequence[Probe], rows: Sequence[ResponseRow]) -> str:
        """Return what is wrong with these responses of one node, the responses of all nodes, and the lines to add."""
        draft = Draft(self._protocol, self._values, self._log)
        problem, advice = self._explain(streak, draft)
        shown = {Question.PUT, Question.GET} if streak[-1].request in _READS else {Question.PUT}

        absent = self._log.list_absent()
        if absent and absent[-1].meaning is not Meaning.MISSING:
            advice.append(draft.propose_missing())
            shown.update(_READS)
        elif streak[-1].meaning is Meaning.MISSING:
            shown.update(_READS)
        if any(self._find_false_swaps(row.node) for row in rows):
            advice.append(draft.propose_mismatch())
            shown.update((Question.CAS, Question.CAS_MISMATCH))

        compared = [row for row in rows if row.request in shown]
        return "\n".join([f"the file does not fit the server: {problem}", *format_rows(compared), *advice])

    def _explain(self, streak: Sequence[Probe], draft: Draft) -> tuple[str, list[str]]:
        """Return what is wrong with these responses of one node, and the first pieces of advice."""
        last = streak[-1]
        # No pattern for not_leader is safe to propose: a leader that cannot commit may give the same response.
        ask_leader = [] if self._protocol.only_leader_answers else ["add `only_leader_answers = true`"]

        if last.meaning is Meaning.ACKNOWLEDGED:
            problem = "seems to acknowledge writes, but they are not stored, and the leader responds otherwise"
            return f"{last.node} {problem}", [*ask_leader, draft.propose_failed(streak)]
        if last.meaning is Meaning.NO_ERROR:
            causes = "Either mismatch does not match its response, or the server does not compare"
            return f"a cas that expects another value seems to succeed. {causes}", []
        if last.meaning is Meaning.MISSING:
            return f"{last.node} seems to say that a stored key is missing", [_NARROW_MISSING]
        if last.request in _READS and not self._log.list_values():
            advice = ["correct the template of get"]
            if not self._log.list_stored():
                advice.append("if these responses say that the node is not the leader, set not_leader")
            return "get returns no value that put wrote, and its responses match no pattern", advice
        problem = f"the responses of {last.node} to {last.request.operation} do not say that it is not the leader"
        return problem, ask_leader

    def _describe_missing(self, nodes: Sequence[str]) -> str:
        """Return a warning if the pattern ``missing`` matches too much or too little, or else an empty text."""
        for node in nodes:
            if reads := self._find_false_missing(node):
                return f"{node} answered a read of a stored key with {reads[-1].to_row().text!r}: {_NARROW_MISSING}"

        absent = self._log.list_absent()
        is_understood = any(probe.meaning in (Meaning.MISSING, Meaning.VALUE) for probe in absent)
        if is_understood or len(absent) < _WRITES_PER_ROUND:
            return ""
        advice = Draft(self._protocol, self._values, self._log).propose_missing()
        quoted = (self._log.select_by_form(absent) or absent)[-1].to_row().text
        return f"reads of missing keys fail, because no pattern matches {quoted!r}: {advice}"
