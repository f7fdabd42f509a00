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
    CONTROL,
    FETCHED,
    METADATA,
    Reader,
    batches,
    begins_request,
    records_in,
)
from raftmon.driver.analysis.captures.conversation import CLIENT, SizedConversation
from raftmon.driver.analysis.captures.logs import TOPIC_ID, ObservedLogs, Record
from raftmon.driver.analysis.captures.reader import Traffic
from raftmon.driver.histories.byte_text import text
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.protobuf import Malformed

_PRODUCE, _FETCH, _METADATA, _DELETE_TOPICS = 0, 1, 3, 20
_NO_ID = bytes(16)
_LOOPBACK = ("127.0.0.1", "[::1]")
_HEAD = 14  # of a request, up to the client's name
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


_UNPACK: dict[int, Callable[[bytes], bytes]] = {
    1: lambda data: zlib.decompressobj(31).decompress(data, _LARGEST),
    3: lz4.frame.decompress,
    4: lambda data: zstandard.ZstdDecompressor().decompressobj().decompress(data),
}
"""By the number of the compression. There is no library for Snappy (2) here."""


def read_batches(data: bytes) -> _Batches:
    """Read record batches of version 2. An incomplete last one is left out."""
    found: list[Record] = []
    next_offset = unread = 0
    for batch in batches(data):
        next_offset = batch.end
        packing = batch.attributes & 7
        if batch.attributes & CONTROL:
            continue
        if packing and packing not in _UNPACK:
            unread += batch.records
            continue
        body = batch.raw[BATCH_HEAD:]
        reader = Reader(_UNPACK[packing](body) if packing else body)
        found += (Record(offset, text(key), text(value)) for offset, key, value in records_in(reader, batch))
    return _Batches(found, next_offset, unread)


class KafkaConversation(SizedConversation):
    """One producer or consumer, or both. Requests and responses have numbers, so only missing ones are lost."""

    name, max_message = "kafka", _LARGEST

    def __init__(self, capture: Traffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self._waiting: dict[int, _Request] = {}
        self._logs: ObservedLogs = self.observed.logs
        self._cluster_by_id: dict[bytes, str] = capture.shared.setdefault(self.name, {})  # of clusters and topics
        self._offsets: dict[str, int] = {}  # from which each log is fetched, as sessions repeat only what changes

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        """See ``Conversation``. The first packet must have a complete header with a client's name."""
        if len(payload) < _HEAD or not begins_request(payload[:_HEAD]):
            return False
        size, api, _version, _number, name = struct.unpack_from(">ihhih", payload)
        client = payload[_HEAD : _HEAD + name]
        return (
            (from_start or api in COMMANDS)
            and len(client) == name
            and client.isascii()
            and client.decode().isprintable()
            and (size + 4 == len(payload) or api in COMMANDS)
        )

    def resumes(self, side: int, payload: bytes) -> bool:
        if side == CLIENT:
            return len(payload) >= _HEAD and begins_request(payload[:_HEAD])
        return len(payload) >= 8 and int.from_bytes(payload[4:8], "big") in self._waiting

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        if side == CLIENT:
            self._request(message, self.capture.time_ns(last))
        else:
            number = int.from_bytes(message[:4], "big")
            if number in self._waiting:
                self._response(self._answered(number), message, self.capture.time_ns(first))

    def close(self) -> None:
        while self._waiting:
            self.unanswered()
            self._unacknowledged(self._answered(next(iter(self._waiting))))

    def _answered(self, number: int) -> _Request:
        request = self._waiting.pop(number)
        self.capture.buffers.used -= request.size
        return request

    def _request(self, data: bytes, call_ns: int) -> None:
        api, version, number, size = struct.unpack_from(">hhih", data)
        command = COMMANDS.get(api)
        if api == _DELETE_TOPICS:
            self._delete(version, data, 10 + max(0, size), call_ns)
        elif command is not None:
            if not _OLDEST.get(api, 0) <= version <= command.newest:
                raise Malformed(f"version {version} of request {api} is not known")
            reader = Reader(data, 10 + max(0, size), compact=version >= command.compact)
            reader.tags()
            request = _Request(
                api, version, reader.read(command.request, version) if command.request else {}, call_ns, len(data)
            )
            if api == _PRODUCE and not request.content["acks"]:  # there will be no response
                self._unacknowledged(request)
                return
            self._waiting[number] = request
            buffers = self.capture.buffers
            buffers.used += request.size
            while buffers.used > buffers.limit and self._waiting:
                self._unacknowledged(self._answered(next(iter(self._waiting))))

    def _delete(self, version: int, data: bytes, place: int, call_ns: int) -> None:
        """Note which topics are deleted, or that it may be any."""
        command = COMMANDS[_DELETE_TOPICS]
        if version > command.newest:
            self._logs.delete("", call_ns)
            return
        try:
            reader = Reader(data, place, compact=version >= command.compact)
            reader.tags()
            content = reader.read(command.request, version)
            for topic in content.get("names") or content["topics"]:
                name = topic["topic"].decode() or self._logs.topic_names.get(TOPIC_ID + topic["id"].hex(), "")
                self._logs.delete(name, call_ns)
        except (ValueError, struct.error, IndexError, KeyError):
            self._logs.delete("", call_ns)

    def _response(self, request: _Request, data: bytes, end_ns: int) -> None:
        command = COMMANDS[request.api]
        reader = Reader(data, 4, compact=request.version >= command.compact)
        reader.tags()
        content = reader.read(command.response, request.version)
        if request.api == _METADATA:
            self._learn_cluster(content)
        elif request.api == _PRODUCE:
            self._produced(request, content, end_ns)
        else:
            self._fetched(request, content, end_ns)

    def _learn_cluster(self, metadata: dict[str, Any]) -> None:
        """Note the brokers and the topics' ids of a Metadata response."""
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

    def _parts(self, content: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the partitions of a message, each with the name of its log."""
        for topic in content.get("topics", ()):
            name = topic["topic"].decode() if "topic" in topic else TOPIC_ID + topic["id"].hex()
            if topic.get("id") in self._cluster_by_id:
                self._logs.clusters.setdefault(self.server, self._cluster_by_id[topic["id"]])
            for part in topic["parts"]:
                yield f"{name}-{part['part']}", part

    def _sent(self, request: _Request) -> Iterator[tuple[str, list[Record]]]:
        for log, part in self._parts(request.content):
            batches = read_batches(part["records"])
            self._logs.unread += batches.unread
            yield log, batches.records

    def _unacknowledged(self, request: _Request) -> None:
        if request.api == _PRODUCE:
            for log, records in self._sent(request):
                self._logs.sent(self.client, log, records, request.call_ns)

    def _produced(self, request: _Request, content: dict[str, Any], end_ns: int) -> None:
        results = dict(self._parts(content))
        for log, records in self._sent(request):
            result = results.get(log)
            # Only ``acks=all`` promises that a record stays. After an error, it may be there all the same.
            if result is None or result["error"] or result["offset"] < 0 or request.content["acks"] != -1:
                self._logs.sent(self.client, log, records, request.call_ns)
            else:
                placed = [one._replace(offset=result["offset"] + number) for number, one in enumerate(records)]
                self._logs.sent(self.client, log, placed, request.call_ns, end_ns)

    def _fetched(self, request: _Request, content: dict[str, Any], end_ns: int) -> None:
        if request.content.get("replica", -1) >= 0 or 1 in request.content["tags"]:
            return  # another broker, which also gets records that are not committed
        self._offsets.update((log, part["offset"]) for log, part in self._parts(request.content))
        for log, part in self._parts(content):
            batches = read_batches(part["records"])
            self._logs.unread += batches.unread
            if part["error"] or not batches.next_offset:
                continue
            begin = self._offsets.get(log)
            records = [one for one in batches.records if begin is None or one.offset >= begin]
            known = None if batches.unread else begin
            self._logs.polled(self.client, log, records, known, batches.next_offset, request.call_ns, end_ns)
