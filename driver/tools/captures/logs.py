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
        self.operations = 0
        self.unread = 0
        self.left_out = 0  # requests after the deletion of their topic
        self.unpolled = 0  # acknowledged records that no consumer read past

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
        """Rename the requests' logs to ``[CLUSTER: ]TOPIC-PARTITION[~N]``. N counts the deletions of the topic."""
        clusters = {client: self._cluster_of(servers[client] or "") for client in self.clients()}
        has_several = len(set(clusters.values())) > 1
        logs: dict[tuple[str, str], list[_Send | _Poll]] = {}
        for request in self._requests():
            topic, _, partition = request.log.rpartition("-")
            topic = self.topic_names.get(topic, topic)
            prefix = f"{clusters[request.client]}: " if has_several and not topic.startswith(TOPIC_ID) else ""
            logs.setdefault((topic, f"{prefix}{topic}-{partition}"), []).append(request)
        # If some topics have only an id and others a name, two of them may be the same topic.
        is_given_by_id = [topic.startswith(TOPIC_ID) for topic, _ in logs]
        self.unnamed_topics = any(is_given_by_id) and not all(is_given_by_id)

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
        builder = _HistoryBuilder(clients, servers, _KnownOffsets(self._sends, self._polls))
        builder.add_polls(self._polls)
        builder.add_sends(self._sends)
        builder.add_outside_sends()
        self.unpolled += builder.unpolled
        return History(builder.operations, meta=meta)


class _HistoryBuilder:
    """Converts captured requests to the ``operations`` of the workload ``log``."""

    def __init__(
        self, clients: dict[int, NamedProcess], servers: Mapping[int, str | None], offsets: _KnownOffsets
    ) -> None:
        self.operations: list[Operation] = []
        self.unpolled = 0
        self._clients = clients
        self._servers = servers
        self._offsets = offsets
        self._processes: dict[tuple[int, str, bool], NamedProcess] = {}

        # By (log, value): the first poll that returned it with all of its offsets, and how often it was sent.
        self._polled: dict[tuple[str, str | None], tuple[_Poll, set[int]]] = {}
        self._send_counts: Counter[tuple[str, str | None]] = Counter()

    def add_polls(self, polls: Iterable[_Poll]) -> None:
        """Add the polls. An ``assign`` precedes each one that does not continue where its client had stopped."""
        positions: dict[tuple[int, str], int] = {}
        for poll in _serialize_polls(polls):
            if poll.begin is None or positions.get((poll.client, poll.log)) != poll.begin:
                before_ns = poll.call_ns - 1  # at the same time, they would be those of two processes
                self._add(poll._replace(call_ns=before_ns), "assign", [poll.log], before_ns)
            positions[poll.client, poll.log] = poll.end

            records = self._offsets.completed(poll)
            for offset, value in records:
                _, offsets = self._polled.setdefault((poll.log, value), (poll, set()))
                offsets.add(offset)
            self._add(poll, "poll", [["poll", {poll.log: records}]], poll.end_ns)

    def add_sends(self, sends: Iterable[_Send]) -> None:
        """Add a send per record. It counts as acknowledged only if a consumer has read past its offset."""
        unanswered: set[tuple[str, str | None]] = set()
        for send in sends:
            for record in send.records:
                identity = (send.log, record.value)
                self._send_counts[identity] += 1
                may_be_retry = identity in unanswered

                value: Any = record.value
                end_ns = None
                if send.end_ns is None:
                    unanswered.add(identity)
                elif self._offsets.is_passed(send.log, record.offset):
                    value = [record.offset, record.value]
                    end_ns = send.end_ns
                else:
                    self.unpolled += 1
                self._add(send, "send", [["send", send.log, value]], end_ns, own_process=may_be_retry)

    def add_outside_sends(self) -> None:
        """Add sends of clients outside the capture, for values that are in a log more often than they were sent."""
        for (log, value), (poll, offsets) in self._polled.items():
            unexplained = len(offsets) - self._send_counts[log, value]
            for _ in range(unexplained):
                self._add(poll, "send", [["send", log, value]], end_ns=None, own_process=True)

    def _add(
        self, request: _Poll | _Send, f: str, value: Any, end_ns: int | None, *, own_process: bool = False
    ) -> None:
        """Add an operation. ``own_process`` is for one whose order among its client's operations is unknown."""
        index = len(self.operations)
        if not index % MEMORY_CHECK_INTERVAL:
            check_memory()

        # A client has a sending and a polling process for each log. No client has a negative number.
        owner = -1 - index if own_process else request.client
        new_process = NamedProcess(len(self._processes), self._clients[request.client].name)
        process = self._processes.setdefault((owner, request.log, f == "send"), new_process)

        outcome = Outcome.INFO if end_ns is None else Outcome.OK
        node = self._servers[request.client]
        self.operations.append(Operation(process, f, None, value, request.call_ns, end_ns, outcome, index, node))


def _split_at_deletions(log: str, requests: list[_Send | _Poll], deletions_ns: list[int]) -> Iterator[_Send | _Poll]:
    """Yield the requests that certainly belong to one life of a log, with the name of that life.

    Life N follows the N-th deletion, and is named ``LOG~N``. It begins with a send that is acknowledged at offset 0.
    """
    births_ns = {0: -NEVER}  # life 0 began before the capture
    for request in requests:
        if isinstance(request, _Send) and request.end_ns is not None and request.records[0].offset == 0:
            life = bisect_right(deletions_ns, request.call_ns)
            births_ns.setdefault(life, request.call_ns)

    for request in requests:
        life = bisect_right(deletions_ns, request.end_ns or request.call_ns)
        if request.call_ns >= births_ns.get(life, NEVER):
            yield request._replace(log=f"{log}~{life}" if life else log)


def _serialize_polls(polls: Iterable[_Poll]) -> Iterator[_Poll]:
    """Yield the polls so that a client's next one of a log begins after its last one, with time for an ``assign``.

    A capture may stamp a response later than the request that follows it. Polls that overlap would be written as
    those of two processes, and each would seem to skip the other's records.
    """
    earliest_call_ns: dict[tuple[int, str], int] = {}
    for poll in polls:
        consumer = (poll.client, poll.log)
        call_ns = max(poll.call_ns, earliest_call_ns.get(consumer, 0))
        end_ns = max(poll.end_ns, call_ns)
        earliest_call_ns[consumer] = end_ns + 2  # the nanosecond in between is for an ``assign``
        yield poll._replace(call_ns=call_ns, end_ns=end_ns)


class _KnownOffsets:
    """What the captures show of each offset."""

    def __init__(self, sends: Sequence[_Send], polls: Sequence[_Poll]) -> None:
        """Index the acknowledged and the polled records by log and offset, and find each key's newest offset."""
        self._records: dict[str, dict[int, Record]] = {}
        self._newest_offsets: dict[tuple[str, str], int] = {}
        reports: list[_Send | _Poll] = [*(sent for sent in sends if sent.end_ns is not None), *polls]
        for request in reports:
            by_offset = self._records.setdefault(request.log, {})
            for record in request.records:
                by_offset.setdefault(record.offset, record)
                if record.key is not None:
                    log_and_key = (request.log, record.key)
                    self._newest_offsets[log_and_key] = max(record.offset, self._newest_offsets.get(log_and_key, -1))
        self._offsets = {log: sorted(by_offset) for log, by_offset in self._records.items()}
        self._read_ranges = _find_read_ranges(polls)

    def completed(self, poll: _Poll) -> list[list[Any]]:
        """Return the records of a response as [offset, value], with those that compaction may have removed."""
        values = {record.offset: record.value for record in poll.records}
        offsets = self._offsets.get(poll.log, [])
        begin = poll.end if poll.begin is None else poll.begin
        # Compaction removes records that have a newer one with their key, and tombstones, which have no value.
        for offset in offsets[bisect_left(offsets, begin) : bisect_left(offsets, poll.end)]:
            record = self._records[poll.log][offset]
            is_replaced = record.key is not None and self._newest_offsets[poll.log, record.key] > offset
            if offset not in values and (is_replaced or record.value is None):
                values[offset] = record.value
        return [[offset, values[offset]] for offset in sorted(values)]

    def is_passed(self, log: str, offset: int) -> bool:
        """Whether a consumer got all records around this offset."""
        ranges = self._read_ranges.get(log, [])
        position = bisect_right(ranges, (offset, NEVER))
        return position > 0 and offset < ranges[position - 1][1]


def _find_read_ranges(polls: Sequence[_Poll]) -> dict[str, list[tuple[int, int]]]:
    """Return the ranges of offsets of which consumers got all records, by log. Ranges that touch are joined."""
    by_log: dict[str, list[tuple[int, int]]] = {}
    spans = [(poll.begin, poll.end, poll.log) for poll in polls if poll.begin is not None]
    for begin, end, log in sorted(spans, key=lambda span: span[0]):
        ranges = by_log.setdefault(log, [])
        if ranges:
            last_begin, last_end = ranges[-1]
            if begin <= last_end:
                ranges[-1] = (last_begin, max(last_end, end))
                continue
        ranges.append((begin, end))
    return by_log
