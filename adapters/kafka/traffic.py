"""Follows producers and consumers of Kafka in a capture (https://kafka.apache.org/protocol).

Each partition is a log: an acknowledged record has an offset, and a fetch returns records from an offset on.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import lz4.frame
import zstandard

from raftmon.adapters.kafka.codec_layouts import (
    BATCH_HEAD,
    COMPRESSION,
    CONTROL,
    FETCHED,
    METADATA,
    REQUEST_HEAD,
    FieldReader,
    batches,
    begins_request,
    records_in,
)
from raftmon.driver.histories.byte_text import text
from raftmon.driver.tools.captures.conversation import CLIENT, SizedConversation
from raftmon.driver.tools.captures.logs import TOPIC_ID, ObservedLogs, Record
from raftmon.driver.tools.captures.reader import CapturedTraffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.protobuf import Malformed

_PRODUCE = 0
_FETCH = 1
_METADATA = 3
_DELETE_TOPICS = 20
_NO_ID = bytes(16)
_LOOPBACK = ("127.0.0.1", "[::1]")
_CLIENT_NAME_OFFSET = 10  # in a request without its size
_REPLICA_STATE_TAG = 1  # of a Fetch
_LARGEST = 1 << 27


class _Command(NamedTuple):
    """A kind of request: its newest known version, the first one with compact sizes, and both layouts."""

    newest: int
    compact: int
    request: str
    response: str


COMMANDS = {
    _PRODUCE: _Command(
        13,
        9,
        "transaction:s acks:h timeout:i topics:[ topic:s/0-12 id:u/13 parts:[ part:i records:a ] ]",
        "topics:[ topic:s/0-12 id:u/13 parts:[ part:i error:h offset:q time:q start:q/5 "
        "errors:[/8 index:i message:s ] message:s/8 ] ] throttle:i",
    ),
    _FETCH: _Command(
        18,
        12,
        "replica:i/0-14 wait:i least:i most:i isolation:b session:i/7 session_epoch:i/7 "
        "topics:[ topic:s/0-12 id:u/13 parts:[ part:i epoch:i/9 offset:q last_epoch:i/12 start:q/5 most:i ] ] "
        "forgotten:[/7 topic:s/0-12 id:u/13 parts:n ] rack:s/11",
        FETCHED,
    ),
    _METADATA: _Command(13, 9, "", METADATA),
    _DELETE_TOPICS: _Command(6, 4, "names:[/0-3 topic:s ] topics:[/6 topic:s id:u ]", ""),
}
"""The requests that are read, by their number. Produce is read from version 3 on, Fetch from 4 on (Kafka 0.11).

No other request changes what an offset holds. After DeleteRecords or retention, a fetch of the removed offsets fails.
"""
_OLDEST = {_PRODUCE: 3, _FETCH: 4}


class _Request(NamedTuple):
    api: int
    version: int
    content: dict[str, Any]
    call_ns: int
    size: int


class _Batches(NamedTuple):
    """Records, the offset after the last one, and how many could not be read."""

    records: list[Record]
    next_offset: int
    unread: int


_DECOMPRESSORS: dict[int, Callable[[bytes], bytes]] = {
    1: lambda data: zlib.decompressobj(31).decompress(data, _LARGEST),
    3: lz4.frame.decompress,
    4: lambda data: zstandard.ZstdDecompressor().decompressobj().decompress(data),
}
"""By the number of the compression. There is no library for Snappy (2) here."""


def read_batches(data: bytes) -> _Batches:
    """Read record batches of version 2. An incomplete last one is left out."""
    records: list[Record] = []
    next_offset = unread = 0
    for batch in batches(data):
        next_offset = batch.end
        compression = batch.attributes & COMPRESSION
        if batch.attributes & CONTROL:
            continue
        if compression and compression not in _DECOMPRESSORS:
            unread += batch.records
            continue

        body = batch.raw[BATCH_HEAD:]
        reader = FieldReader(_DECOMPRESSORS[compression](body) if compression else body)
        records += (Record(offset, text(key), text(value)) for offset, key, value in records_in(reader, batch))
    return _Batches(records, next_offset, unread)


class KafkaConversation(SizedConversation):
    """One producer or consumer, or both. Requests and responses have numbers, so only missing ones are lost."""

    name = "kafka"
    max_message = _LARGEST

    def __init__(self, capture: CapturedTraffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self._waiting: dict[int, _Request] = {}
        self._logs: ObservedLogs = self.observed.logs
        self._cluster_by_id: dict[bytes, str] = capture.shared.setdefault(self.name, {})  # of clusters and topics
        self._offsets: dict[str, int] = {}  # from which each log is fetched, as sessions repeat only what changes

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        """See ``Conversation``. The first packet must have a complete header with a client's name."""
        if not begins_request(payload):
            return False
        size, api, _version, _number, name_size = struct.unpack_from(">ihhih", payload)
        client_name = payload[REQUEST_HEAD : REQUEST_HEAD + name_size]
        has_text_name = len(client_name) == name_size and client_name.isascii() and client_name.decode().isprintable()

        # A request of another kind than those that are decoded needs more evidence.
        is_whole_first_packet = from_start and size + 4 == len(payload)
        return has_text_name and (api in COMMANDS or is_whole_first_packet)

    def resumes(self, side: int, payload: bytes) -> bool:
        if side == CLIENT:
            return begins_request(payload)
        return len(payload) >= 8 and int.from_bytes(payload[4:8], "big") in self._waiting

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        """Process a complete request or response. ``first`` and ``last`` identify its first and last packet."""
        if side == CLIENT:
            self._read_request(message, self.capture.time_ns(last))
        else:
            correlation_id = int.from_bytes(message[:4], "big")
            if correlation_id in self._waiting:
                self._read_response(self._pop_request(correlation_id), message, self.capture.time_ns(first))

    def close(self) -> None:
        while self._waiting:
            self.unanswered()
            self._record_unacknowledged(self._pop_request(next(iter(self._waiting))))

    def _pop_request(self, correlation_id: int) -> _Request:
        request = self._waiting.pop(correlation_id)
        self.capture.buffers.used -= request.size
        return request

    def _read_request(self, data: bytes, call_ns: int) -> None:
        """Decode a request, and keep it until its response. Beyond the memory limit, the oldest are given up."""
        api, version, correlation_id, name_size = struct.unpack_from(">hhih", data)
        body_offset = _CLIENT_NAME_OFFSET + max(0, name_size)
        if api == _DELETE_TOPICS:
            self._record_deletion(version, data, body_offset, call_ns)
            return

        command = COMMANDS.get(api)
        if command is None:
            return
        if not _OLDEST.get(api, 0) <= version <= command.newest:
            raise Malformed(f"version {version} of request {api} is not known")

        reader = FieldReader(data, body_offset, compact=version >= command.compact)
        reader.tags()
        content = reader.read(command.request, version) if command.request else {}
        request = _Request(api, version, content, call_ns, len(data))
        if api == _PRODUCE and not content["acks"]:  # there will be no response
            self._record_unacknowledged(request)
            return

        self._waiting[correlation_id] = request
        buffers = self.capture.buffers
        buffers.used += request.size
        while buffers.used > buffers.limit and self._waiting:
            oldest_id = next(iter(self._waiting))
            self._record_unacknowledged(self._pop_request(oldest_id))

    def _record_deletion(self, version: int, data: bytes, offset: int, call_ns: int) -> None:
        """Note the topics that a DeleteTopics request deletes. If it cannot be read, note "", which means any topic."""
        command = COMMANDS[_DELETE_TOPICS]
        if version > command.newest:
            self._logs.delete("", call_ns)
            return
        try:
            reader = FieldReader(data, offset, compact=version >= command.compact)
            reader.tags()
            content = reader.read(command.request, version)
            for topic in content.get("names") or content["topics"]:
                name = topic["topic"].decode() or self._logs.topic_names.get(TOPIC_ID + topic["id"].hex(), "")
                self._logs.delete(name, call_ns)
        except (ValueError, struct.error, IndexError, KeyError):
            self._logs.delete("", call_ns)

    def _read_response(self, request: _Request, data: bytes, end_ns: int) -> None:
        command = COMMANDS[request.api]
        reader = FieldReader(data, 4, compact=request.version >= command.compact)  # after the correlation id
        reader.tags()
        content = reader.read(command.response, request.version)
        if request.api == _METADATA:
            self._learn_cluster(content)
        elif request.api == _PRODUCE:
            self._record_produce(request, content, end_ns)
        else:
            self._record_fetch(request, content, end_ns)

    def _learn_cluster(self, metadata: dict[str, Any]) -> None:
        """Note the brokers and the topics' ids of a Metadata response.

        A cluster is named by the address of the first of its brokers that reported the cluster's id.
        """
        clusters = self._logs.clusters
        cluster = clusters.get(self.server, self.server)
        if cluster_id := metadata.get("cluster"):
            cluster = self._cluster_by_id.setdefault(cluster_id, cluster)

        clusters[self.server] = cluster
        for broker in metadata["brokers"]:
            host = broker["host"].decode()
            for address in _LOOPBACK if host == "localhost" else (host,):
                clusters.setdefault(f"{address}:{broker['port']}", cluster)
        for topic in metadata["topics"]:
            if topic.get("id", _NO_ID) != _NO_ID and topic["topic"]:
                self._logs.topic_names[TOPIC_ID + topic["id"].hex()] = topic["topic"].decode()
                self._cluster_by_id[topic["id"]] = cluster

    def _partitions_of(self, content: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the partitions of a message, each with the name of its log."""
        for topic in content.get("topics", ()):
            # Newer versions name a topic by its id, which also shows to which cluster this broker belongs.
            name = topic["topic"].decode() if "topic" in topic else TOPIC_ID + topic["id"].hex()
            if topic.get("id") in self._cluster_by_id:
                self._logs.clusters.setdefault(self.server, self._cluster_by_id[topic["id"]])
            for part in topic["parts"]:
                yield f"{name}-{part['part']}", part

    def _records_of(self, request: _Request) -> Iterator[tuple[str, list[Record]]]:
        for log, part in self._partitions_of(request.content):
            batches = read_batches(part["records"])
            self._logs.unread += batches.unread
            yield log, batches.records

    def _record_unacknowledged(self, request: _Request) -> None:
        if request.api == _PRODUCE:
            for log, records in self._records_of(request):
                self._logs.sent(self.client, log, records, request.call_ns)

    def _record_produce(self, request: _Request, content: dict[str, Any], end_ns: int) -> None:
        """Note the records of a Produce request as sent, with their offsets if the response acknowledges them."""
        results = dict(self._partitions_of(content))
        for log, records in self._records_of(request):
            result = results.get(log)
            # Only ``acks=all`` promises that a record stays. After an error, it may be there all the same.
            acks_all = request.content["acks"] == -1
            if result is None or result["error"] or result["offset"] < 0 or not acks_all:
                self._logs.sent(self.client, log, records, request.call_ns)
            else:
                placed = [record._replace(offset=result["offset"] + index) for index, record in enumerate(records)]
                self._logs.sent(self.client, log, placed, request.call_ns, end_ns)

    def _record_fetch(self, request: _Request, content: dict[str, Any], end_ns: int) -> None:
        """Note the records that a consumer's Fetch returned, and the range of offsets that they cover completely."""
        if request.content.get("replica", -1) >= 0 or _REPLICA_STATE_TAG in request.content["tags"]:
            return  # another broker, which also gets records that are not committed

        self._offsets.update((log, part["offset"]) for log, part in self._partitions_of(request.content))
        for log, part in self._partitions_of(content):
            batches = read_batches(part["records"])
            self._logs.unread += batches.unread
            if part["error"] or not batches.next_offset:
                continue

            # A batch may begin before the requested offset, which is unknown if the capture missed that request.
            begin = self._offsets.get(log)
            records = [record for record in batches.records if begin is None or record.offset >= begin]
            complete_from = None if batches.unread else begin
            self._logs.polled(self.client, log, records, complete_from, batches.next_offset, request.call_ns, end_ns)
