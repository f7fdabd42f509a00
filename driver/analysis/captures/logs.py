"""Collects what producers appended to logs and consumers read from them, and makes a history of it.

Its operations are those of the workload ``log``, without what a capture cannot prove:

- A record that was read, and that no captured producer sent, was sent by a client outside the capture. So was one that
  is in the log more often than it was sent.
- An acknowledged record may be missing only where a consumer read past its offset. A newer record with the same key may
  have replaced it (compaction), and one without a value may have been removed.
- A deleted topic's log begins again with a record that is acknowledged at offset 0. Until then it is not checked.
- Brokers have the same logs only if they are known to be of one cluster.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from raftmon.driver.histories.history import NEVER, History, Meta
from raftmon.driver.histories.operation import NamedProcess, Operation, Outcome
from raftmon.driver.histories.readers.memory_limit import MEMORY_CHECK_INTERVAL, check_memory

TOPIC_ID = "id:"
"""Begins the name of a log whose topic is given by its id. No topic's name has a colon."""


class Record(NamedTuple):
    """A record. ``offset`` is meaningless until it is acknowledged."""

    offset: int
    key: str | None
    value: str | None


class _Poll(NamedTuple):
    client: int
    log: str
    records: list[Record]
    begin: int | None
    end: int
    call_ns: int
    end_ns: int


class _Send(NamedTuple):
    client: int
    log: str
    records: Sequence[Record]
    call_ns: int
    end_ns: int | None


class ObservedLogs:
    """The logs of all captures.

    ``operations`` counts requests, including forgotten ones. ``unread`` counts records whose compression is not
    supported. ``topic_names`` maps ids to names, and ``clusters`` maps brokers' addresses to names of their clusters.
    """

    def __init__(self, *, one_cluster: bool = False) -> None:
        self._one_cluster = one_cluster
        self.topic_names: dict[str, str] = {}
        self.clusters: dict[str, str] = {}
        self.unnamed_topics = False
        self._sends: list[_Send] = []
        self._polls: list[_Poll] = []
        self._deletions: list[tuple[int, str]] = []
        self.operations = self.unread = self.left_out = self.unpolled = 0

    def __len__(self) -> int:
        return len(self._sends) + len(self._polls)

    def _requests(self) -> list[_Send | _Poll]:
        return [*self._sends, *self._polls]

    def clients(self) -> set[int]:
        """Return the clients whose requests are not forgotten."""
        return {request.client for request in self._requests()}

    def time_of_last(self, number: int) -> int:
        """Return the call time of the ``number``-th last request, or 0 if there are not more."""
        return sorted(request.call_ns for request in self._requests())[-number] if len(self) > number else 0

    def forget(self, before_ns: int) -> None:
        """Forget the requests that began before ``before_ns``. The rest is a history that began before the capture."""
        self._sends = [request for request in self._sends if request.call_ns >= before_ns]
        self._polls = [request for request in self._polls if request.call_ns >= before_ns]
        self._deletions = [deletion for deletion in self._deletions if deletion[0] >= before_ns]

    def delete(self, topic: str, call_ns: int) -> None:
        """Note a request that may delete a topic. An empty name means any topic."""
        self._deletions.append((call_ns, topic))

    def _name_logs(self, servers: Mapping[int, str | None]) -> None:
        """Give each log one name, which differs between clusters and between the lives of a topic."""
        clusters = {client: self._cluster_of(servers[client] or "") for client in self.clients()}
        has_several = len(set(clusters.values())) > 1
        logs: dict[tuple[str, str], list[_Send | _Poll]] = {}
        for request in self._requests():
            topic, _, partition = request.log.rpartition("-")
            topic = self.topic_names.get(topic, topic)
            prefix = f"{clusters[request.client]}: " if has_several and not topic.startswith(TOPIC_ID) else ""
            logs.setdefault((topic, f"{prefix}{topic}-{partition}"), []).append(request)
        self.unnamed_topics = len({topic.startswith(TOPIC_ID) for topic, _ in logs}) > 1

        named: list[_Send | _Poll] = []
        for (topic, log), requests in logs.items():
            deletions_ns = sorted(call_ns for call_ns, deleted in self._deletions if deleted in ("", topic))
            named += _split_at_deletions(log, requests, deletions_ns)
        self.left_out = len(self) - len(named)
        self._sends = [request for request in named if isinstance(request, _Send)]
        self._polls = [request for request in named if isinstance(request, _Poll)]

    def _cluster_of(self, server: str) -> str:
        return "" if self._one_cluster else self.clusters.get(server, server)

    def sent(self, client: int, log: str, records: Sequence[Record], call_ns: int, end_ns: int | None = None) -> None:
        """Record a request to append records. Without ``end_ns``, it is unknown whether and where they are."""
        if records:
            self.operations += 1
            self._sends.append(_Send(client, log, records, call_ns, end_ns))

    def polled(
        self, client: int, log: str, records: list[Record], begin: int | None, end: int, call_ns: int, end_ns: int
    ) -> None:
        """Record a response with the records from offset ``begin`` (None: some may be missing) to before ``end``."""
        self.operations += 1
        self._polls.append(_Poll(client, log, records, begin, end, call_ns, end_ns))

    def history(self, clients: dict[int, NamedProcess], servers: Mapping[int, str | None], meta: Meta) -> History:
        """Return the history. May be called once."""
        self._name_logs(servers)
        operations: list[Operation] = []
        processes: dict[tuple[int, str, bool], NamedProcess] = {}  # each client has one for each log

        def add(request: _Poll | _Send, f: str, value: Any, end_ns: int | None, *, apart: bool = False) -> None:
            """Add an operation. With ``apart``, it has its own process, as the order of its client's is unknown."""
            index = len(operations)
            if not index % MEMORY_CHECK_INTERVAL:
                check_memory()
            process_key = (-1 - index if apart else request.client, request.log, f == "send")
            process = processes.setdefault(process_key, NamedProcess(len(processes), clients[request.client].name))
            outcome = Outcome.INFO if end_ns is None else Outcome.OK
            node = servers[request.client]
            operations.append(Operation(process, f, None, value, request.call_ns, end_ns, outcome, index, node))

        known = _KnownOffsets(self._sends, self._polls)
        seen: dict[tuple[str, str | None], tuple[_Poll, set[int]]] = {}
        position: dict[tuple[int, str], int] = {}
        for poll in _serialize_polls(self._polls):
            if poll.begin is None or position.get((poll.client, poll.log)) != poll.begin:
                before_ns = poll.call_ns - 1  # at the same time, they would be those of two processes
                add(poll._replace(call_ns=before_ns), "assign", [poll.log], before_ns)
            position[poll.client, poll.log] = poll.end
            records = known.completed(poll)
            for offset, value in records:
                seen.setdefault((poll.log, value), (poll, set()))[1].add(offset)
            add(poll, "poll", [["poll", {poll.log: records}]], poll.end_ns)

        tried: Counter[tuple[str, str | None]] = Counter()
        unsure: set[tuple[str, str | None]] = set()
        for sent in self._sends:
            for record in sent.records:
                identity = (sent.log, record.value)
                tried[identity] += 1
                is_known = sent.end_ns is not None and known.is_passed(sent.log, record.offset)
                self.unpolled += sent.end_ns is not None and not is_known
                value = [record.offset, record.value] if is_known else record.value
                end_ns = sent.end_ns if is_known else None
                add(sent, "send", [["send", sent.log, value]], end_ns, apart=identity in unsure)
                if sent.end_ns is None:
                    unsure.add(identity)  # its client may send it again

        for (log, value), (poll, offsets) in seen.items():
            for _ in range(len(offsets) - tried[log, value]):
                add(poll, "send", [["send", log, value]], None, apart=True)
        return History(operations, meta=meta)


def _split_at_deletions(log: str, requests: list[_Send | _Poll], deletions_ns: list[int]) -> Iterator[_Send | _Poll]:
    """Yield the requests that certainly belong to one life of a log, with the name of that life."""
    births_ns = {0: -NEVER}
    for request in requests:
        if isinstance(request, _Send) and request.end_ns is not None and request.records[0].offset == 0:
            births_ns.setdefault(bisect_right(deletions_ns, request.call_ns), request.call_ns)

    for request in requests:
        life = bisect_right(deletions_ns, request.end_ns or request.call_ns)
        if request.call_ns >= births_ns.get(life, NEVER):
            yield request._replace(log=f"{log}~{life}" if life else log)


def _serialize_polls(polls: Iterable[_Poll]) -> Iterator[_Poll]:
    """Yield the polls so that a client's next one of a log begins after its last one, with time for an ``assign``.

    A capture may stamp a response later than the request that follows it. Polls that overlap would be written as
    those of two processes, and each would seem to skip the other's records.
    """
    ended: dict[tuple[int, str], int] = {}
    for poll in polls:
        call_ns = max(poll.call_ns, ended.get((poll.client, poll.log), -2) + 2)
        end_ns = ended[poll.client, poll.log] = max(poll.end_ns, call_ns)
        yield poll._replace(call_ns=call_ns, end_ns=end_ns)


class _KnownOffsets:
    """What the captures show of each offset."""

    def __init__(self, sends: Sequence[_Send], polls: Sequence[_Poll]) -> None:
        self._records: dict[str, dict[int, Record]] = {}
        self._newest: dict[tuple[str, str], int] = {}
        reports: list[_Send | _Poll] = [*(sent for sent in sends if sent.end_ns is not None), *polls]
        for request in reports:
            by_offset = self._records.setdefault(request.log, {})
            for record in request.records:
                by_offset.setdefault(record.offset, record)
                if record.key is not None:
                    log_and_key = (request.log, record.key)
                    self._newest[log_and_key] = max(record.offset, self._newest.get(log_and_key, -1))
        self._offsets = {log: sorted(by_offset) for log, by_offset in self._records.items()}
        self._passed = _passed(polls)

    def completed(self, poll: _Poll) -> list[list[Any]]:
        """Return the records of a response as [offset, value], with those that compaction may have removed."""
        values = {record.offset: record.value for record in poll.records}
        offsets = self._offsets.get(poll.log, [])
        begin = poll.end if poll.begin is None else poll.begin
        for offset in offsets[bisect_left(offsets, begin) : bisect_left(offsets, poll.end)]:
            record = self._records[poll.log][offset]
            is_replaced = record.key is not None and self._newest[poll.log, record.key] > offset
            if offset not in values and (is_replaced or record.value is None):
                values[offset] = record.value
        return [[offset, values[offset]] for offset in sorted(values)]

    def is_passed(self, log: str, offset: int) -> bool:
        """Whether a consumer got all records around this offset."""
        ranges = self._passed.get(log, [])
        position = bisect_right(ranges, (offset, NEVER))
        return position > 0 and offset < ranges[position - 1][1]


def _passed(polls: Sequence[_Poll]) -> dict[str, list[tuple[int, int]]]:
    """Return the ranges of offsets of which consumers got all records, by log. Ranges that touch are joined."""
    by_log: dict[str, list[tuple[int, int]]] = {}
    for poll in sorted((poll for poll in polls if poll.begin is not None), key=lambda poll: poll.begin or 0):
        ranges = by_log.setdefault(poll.log, [])
        begin = poll.begin or 0
        if ranges and begin <= ranges[-1][1]:
            ranges[-1] = (ranges[-1][0], max(ranges[-1][1], poll.end))
        else:
            ranges.append((begin, poll.end))
    return by_log
