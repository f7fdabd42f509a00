"""Reads and moves the replicas of one broker, with requests that confluent-kafka lacks.

A consumer may read from a follower (KIP-392), so a replica's loss shows before it becomes the leader. All topics have
one partition. Each method raises OSError or ValueError if the broker does not respond.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from raftmon.adapters.kafka.adapter import CLIENT_PORT, ask_node, compact_list, compact_text
from raftmon.adapters.kafka.codec_layouts import (
    BATCH_HEAD,
    CONTROL,
    FETCHED,
    METADATA,
    FieldReader,
    batches,
    records_in,
)
from raftmon.setup.topology import Host

_FETCH = 1
_LIST_OFFSETS = 2
_METADATA = 3
_DESCRIBE_CONFIGS = 32
_MOVE = 34
_DESCRIBE_LOG_DIRS = 35
_REASSIGN = 45
_OFFSET_FETCH = 9
_FIND_COORDINATOR = 10
_COORDINATOR = "throttle:i error:h message:s node:i host:s port:i"
_GROUP_OFFSETS = "throttle:i topics:[ topic:s parts:[ part:i offset:q epoch:i note:s error:h ] ] error:h"
_OFFSETS = "throttle:i topics:[ topic:s parts:[ part:i error:h time:q offset:q epoch:i ] ]"
_SETTINGS = (
    "throttle:i topics:[ error:h message:s type:b topic:s settings:[ name:s value:s fixed:b source:b secret:b "
    "synonyms:[ name:s value:s source:b ] type:b text:s ] ]"
)
_LOG_DIRS = "throttle:i folders:[ error:h path:s topics:[ topic:s parts:[ part:i size:q lag:q future:b ] ] ]"
_MOVED = "throttle:i topics:[ topic:s parts:[ part:i error:h ] ]"
_REASSIGNED = "throttle:i error:h message:s topics:[ topic:s parts:[ part:i error:h message:s ] ]"
_CONSUMER = -1
_ANY_REPLICA = -2
_FIRST = -2
_END = -1
_TOPIC = 2
_OF_TOPIC = 1
_READ_COMMITTED = 1
_MAX_FETCH_BYTES = 1 << 20
_PRODUCER_AT = 43  # the offset of the producer's id in a batch
_PARTITION = compact_list([struct.pack(">i", 0)])


def _encode_topics(parts: Mapping[str, bytes]) -> bytes:
    """Encode a list of topics, each with these fields after the number of its only partition."""
    return compact_list([compact_text(topic.encode()) + _PARTITION + part + b"\0\0" for topic, part in parts.items()])


def _require_success(topic: str, response: dict[str, Any]) -> dict[str, Any]:
    """Return a response, or a part of one. Raises ValueError if it has an error."""
    if response["error"]:
        raise ValueError(f"{topic}: Kafka's error {response['error']}")
    return response


def _partitions_of(response: Mapping[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield (topic, partition) of a response. Raises ValueError for a partition with an error."""
    for topic in response["topics"]:
        for part in topic["parts"]:
            yield topic["topic"].decode(), _require_success(topic["topic"].decode(), part)


class Broker:
    """One broker, which is asked for its own view."""

    def __init__(self, host: Host, timeout_s: float) -> None:
        self._host = host
        self._timeout_s = timeout_s

    def _ask(self, api: int, version: int, body: bytes, layout: str) -> dict[str, Any]:
        return ask_node(self._host.address, CLIENT_PORT, api, version, body + b"\0", layout, self._timeout_s)

    def in_sync(self) -> dict[str, bool]:
        """Return the topics of which the broker has a replica, and whether each replica is in sync with a leader."""
        broker_id = self._host.index
        metadata = self._ask(_METADATA, version=9, body=bytes(4), layout=METADATA)  # all topics, and no flags
        is_in_sync = {}
        for topic in metadata["topics"]:
            for partition in topic["parts"]:
                if broker_id in partition["replicas"]:
                    is_in_sync[topic["topic"].decode()] = broker_id in partition["isr"] and partition["leader"] > 0
        return is_in_sync

    def settings(self, topics: Iterable[str]) -> dict[str, dict[str, str]]:
        """Return the settings that the topics have instead of the broker's."""
        # The zero bytes request all settings of each topic, without their synonyms and documentation.
        resources = compact_list([bytes([_TOPIC]) + compact_text(topic.encode()) + b"\0\0" for topic in topics])
        response = self._ask(_DESCRIBE_CONFIGS, version=4, body=resources + b"\0\0", layout=_SETTINGS)

        by_topic = {}
        for topic in response["topics"]:
            own = [setting for setting in topic["settings"] if setting["source"] == _OF_TOPIC]
            by_topic[topic["topic"].decode()] = {setting["name"].decode(): setting["value"].decode() for setting in own}
        return by_topic

    def records(self, topics: Sequence[str]) -> dict[str, list[tuple[int, str]]]:
        """Return (offset, value) of the records that a ``read_committed`` consumer gets from the broker's replicas.

        A replica whose high watermark is behind its end is left out. After a truncation, a follower may only learn the
        watermark with the next record. Raises ValueError while a transaction is open.
        """
        offsets = self._list_offsets(topics, _FIRST)
        ends = self._list_offsets(topics, _END)
        records: dict[str, list[tuple[int, str]]] = {topic: [] for topic in topics}

        while unfinished := {topic: offset for topic, offset in offsets.items() if offset < ends[topic]}:
            response = self._fetch(unfinished, max_bytes=_MAX_FETCH_BYTES * len(topics))
            for topic, part in _partitions_of(response):
                start = unfinished[topic]  # the first batch may begin earlier
                committed = read_committed(part["records"], part["aborted"])
                records[topic] += [(offset, value) for offset, value in committed if offset >= start]
                offsets[topic] = max((batch.end for batch in batches(part["records"])), default=start)
                if part["high"] < ends[topic]:
                    del records[topic], offsets[topic]
                elif part["stable"] < ends[topic]:
                    raise ValueError(f"{topic}: a transaction is open from offset {part['stable']} on")
            if offsets.items() >= unfinished.items():  # no topic has advanced
                raise ValueError(f"no records follow these offsets, though the logs do not end there: {unfinished}")
        return records

    def _fetch(self, offsets: Mapping[str, int], max_bytes: int) -> dict[str, Any]:
        """Fetch each topic from its offset as a ``read_committed`` consumer, and return the response."""
        # The fields are: replica, longest wait, fewest bytes, most bytes, isolation, session, the session's epoch.
        header = struct.pack(">iiiibii", _CONSUMER, 0, 0, max_bytes, _READ_COMMITTED, 0, -1)
        # Those of a partition: leader's epoch, offset, last epoch, start of the log, most bytes. -1 is unknown.
        parts = {
            topic: struct.pack(">iqiqi", -1, offset, -1, -1, _MAX_FETCH_BYTES) for topic, offset in offsets.items()
        }
        forgotten_topics = compact_list([])
        rack = compact_text(b"")
        body = header + _encode_topics(parts) + forgotten_topics + rack
        return self._ask(_FETCH, version=12, body=body, layout=FETCHED)

    def _list_offsets(self, topics: Iterable[str], which: int) -> dict[str, int]:
        """Return the first offset (``_FIRST``) or the end (``_END``) of the broker's replica of each topic."""
        header = struct.pack(">ib", _ANY_REPLICA, 0)  # 0: read_uncommitted
        query = struct.pack(">iq", -1, which)  # -1: any epoch of the leader
        body = header + _encode_topics(dict.fromkeys(topics, query))
        response = self._ask(_LIST_OFFSETS, version=6, body=body, layout=_OFFSETS)
        return {topic: part["offset"] for topic, part in _partitions_of(response)}

    def group_offsets(self, topics: Iterable[str]) -> dict[str, int]:
        """Return the offset that the group of each topic's name has committed, if it has one.

        confluent-kafka's request for this crashes the process if the coordinator changes meanwhile
        (https://github.com/confluentinc/librdkafka/issues/5040).
        """
        offsets: dict[str, int] = {}
        for topic in topics:
            name = compact_text(topic.encode())
            group_key = name + b"\0"  # the key's type 0 is a group
            coordinator = self._ask(_FIND_COORDINATOR, version=3, body=group_key, layout=_COORDINATOR)
            _require_success(topic, coordinator)

            # The request has the group, its topics, and a flag that refuses offsets which a transaction is changing.
            body = name + compact_list([name + _PARTITION + b"\0"]) + b"\1\0"
            address = coordinator["host"].decode()
            port = coordinator["port"]
            response = ask_node(address, port, _OFFSET_FETCH, 7, body, _GROUP_OFFSETS, self._timeout_s)
            _require_success(topic, response)
            for group, part in _partitions_of(response):
                if part["offset"] >= 0:
                    offsets[group] = part["offset"]
        return offsets

    def reassign(self, topic: str, brokers: Sequence[int]) -> int:
        """Begin to move a topic's replicas to these brokers. Return Kafka's error code, which is 0 for none."""
        replicas = compact_list([struct.pack(">i", broker) for broker in brokers])
        body = struct.pack(">i", round(self._timeout_s * 1000)) + _encode_topics({topic: replicas})
        response = self._ask(_REASSIGN, 0, body, _REASSIGNED)
        return int(response["error"] or response["topics"][0]["parts"][0]["error"])

    def move(self, topic: str) -> int:
        """Begin to move the broker's replica of a topic to another log directory. Return Kafka's error code."""
        partitions = compact_list([compact_text(topic.encode()) + _PARTITION + b"\0"])
        folders = self._ask(_DESCRIBE_LOG_DIRS, version=2, body=partitions, layout=_LOG_DIRS)["folders"]

        def has_replica(folder: dict[str, Any]) -> bool:
            # A "future" replica is the unfinished copy of a move.
            return any(not part["future"] for stored in folder["topics"] for part in stored["parts"])

        destination = min(folders, key=has_replica)  # the first one without the replica, if there is any
        body = compact_list([compact_text(destination["path"]) + partitions + b"\0"])
        response = self._ask(_MOVE, version=2, body=body, layout=_MOVED)
        return int(response["topics"][0]["parts"][0]["error"])


def read_committed(data: bytes, aborted: Iterable[Mapping[str, int]]) -> Iterator[tuple[int, str]]:
    """Yield (offset, value) of uncompressed batches, without control records and the ``aborted`` transactions."""
    # An aborted transaction covers its producer's batches from its first offset up to the next control batch.
    aborted_starts = sorted((transaction["first"], transaction["producer"]) for transaction in aborted)
    aborting_producers: set[int] = set()
    for batch in batches(data):
        (producer,) = struct.unpack_from(">q", batch.raw, _PRODUCER_AT)
        while aborted_starts and aborted_starts[0][0] < batch.end:
            _first_offset, aborting_producer = aborted_starts.pop(0)
            aborting_producers.add(aborting_producer)
        if batch.attributes & CONTROL:
            aborting_producers.discard(producer)
        elif producer not in aborting_producers:
            for offset, _, value in records_in(FieldReader(batch.raw[BATCH_HEAD:]), batch):
                yield offset, (value or b"").decode(errors="replace")
