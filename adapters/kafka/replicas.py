"""Reads and moves the replicas of one broker, with requests that confluent-kafka lacks.

A consumer may read from a follower (KIP-392), so a replica's loss shows before it becomes the leader. All topics have
one partition. Each method raises OSError or ValueError if the broker does not respond.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from raftmon.adapters.kafka.adapter import CLIENT_PORT, ask_node, compact_list, compact_text
from raftmon.adapters.kafka.codec_layouts import BATCH_HEAD, CONTROL, FETCHED, METADATA, Reader, batches, records_in
from raftmon.setup.topology import Host

_FETCH, _LIST_OFFSETS, _METADATA, _DESCRIBE_CONFIGS, _MOVE, _DESCRIBE_LOG_DIRS, _REASSIGN = 1, 2, 3, 32, 34, 35, 45
_OFFSET_FETCH, _FIND_COORDINATOR = 9, 10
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
_CONSUMER, _ANY_REPLICA = -1, -2
_FIRST, _END = -2, -1
_TOPIC, _OF_TOPIC, _READ_COMMITTED = 2, 1, 1
_MOST_BYTES = 1 << 20
_PRODUCER_AT = 43  # the offset of the producer's id in a batch
_PARTITION = compact_list([struct.pack(">i", 0)])


def _topics(parts: Mapping[str, bytes]) -> bytes:
    """Encode a list of topics, each with these fields after the number of its only partition."""
    return compact_list([compact_text(topic.encode()) + _PARTITION + part + b"\0\0" for topic, part in parts.items()])


def _accepted(topic: str, response: dict[str, Any]) -> dict[str, Any]:
    """Return a response, or a part of one. Raises ValueError if it has an error."""
    if response["error"]:
        raise ValueError(f"{topic}: Kafka's error {response['error']}")
    return response


def _parts(response: Mapping[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield (topic, partition) of a response. Raises ValueError for a partition with an error."""
    for topic in response["topics"]:
        for part in topic["parts"]:
            yield topic["topic"].decode(), _accepted(topic["topic"].decode(), part)


class Broker:
    """One broker, which is asked for its own view."""

    def __init__(self, host: Host, timeout_s: float) -> None:
        self._host, self._timeout_s = host, timeout_s

    def _ask(self, api: int, version: int, body: bytes, layout: str) -> dict[str, Any]:
        return ask_node(self._host.address, CLIENT_PORT, api, version, body + b"\0", layout, self._timeout_s)

    def in_sync(self) -> dict[str, bool]:
        """Return the topics of which the broker has a replica, and whether each replica is in sync with a leader."""
        own = self._host.index
        return {
            topic["topic"].decode(): own in part["isr"] and part["leader"] > 0
            for topic in self._ask(_METADATA, 9, bytes(4), METADATA)["topics"]  # all topics, and no flags
            for part in topic["parts"]
            if own in part["replicas"]
        }

    def settings(self, topics: Iterable[str]) -> dict[str, dict[str, str]]:
        """Return the settings that the topics have instead of the broker's."""
        wanted = compact_list([bytes([_TOPIC]) + compact_text(topic.encode()) + b"\0\0" for topic in topics])
        return {
            topic["topic"].decode(): {
                one["name"].decode(): one["value"].decode() for one in topic["settings"] if one["source"] == _OF_TOPIC
            }
            for topic in self._ask(_DESCRIBE_CONFIGS, 4, wanted + b"\0\0", _SETTINGS)["topics"]
        }

    def records(self, topics: Sequence[str]) -> dict[str, list[tuple[int, str]]]:
        """Return (offset, value) of the records that a ``read_committed`` consumer gets from the broker's replicas.

        A replica whose high watermark is behind its end is left out. After a truncation, a follower may only learn the
        watermark with the next record. Raises ValueError while a transaction is open.
        """
        offsets, ends = self._offsets(topics, _FIRST), self._offsets(topics, _END)
        found: dict[str, list[tuple[int, str]]] = {topic: [] for topic in topics}
        head = struct.pack(">iiiibii", _CONSUMER, 0, 0, _MOST_BYTES * len(topics), _READ_COMMITTED, 0, -1)
        while left := {topic: offset for topic, offset in offsets.items() if offset < ends[topic]}:
            parts = {topic: struct.pack(">iqiqi", -1, offset, -1, -1, _MOST_BYTES) for topic, offset in left.items()}
            body = head + _topics(parts) + compact_list([]) + compact_text(b"")  # nothing to forget, and no rack
            for topic, part in _parts(self._ask(_FETCH, 12, body, FETCHED)):
                found[topic] += [one for one in committed(part["records"], part["aborted"]) if one[0] >= left[topic]]
                offsets[topic] = max((batch.end for batch in batches(part["records"])), default=left[topic])
                if part["high"] < ends[topic]:
                    del found[topic], offsets[topic]
                elif part["stable"] < ends[topic]:
                    raise ValueError(f"{topic}: a transaction is open from offset {part['stable']} on")
            if offsets.items() >= left.items():
                raise ValueError(f"no records follow these offsets, though the logs do not end there: {left}")
        return found

    def _offsets(self, topics: Iterable[str], which: int) -> dict[str, int]:
        body = struct.pack(">ib", _ANY_REPLICA, 0) + _topics(dict.fromkeys(topics, struct.pack(">iq", -1, which)))
        return {topic: part["offset"] for topic, part in _parts(self._ask(_LIST_OFFSETS, 6, body, _OFFSETS))}

    def group_offsets(self, topics: Iterable[str]) -> dict[str, int]:
        """Return the offset that the group of each topic's name has committed, if it has one.

        confluent-kafka's request for this crashes the process if the coordinator changes meanwhile
        (https://github.com/confluentinc/librdkafka/issues/5040).
        """
        found: dict[str, int] = {}
        for topic in topics:
            name = compact_text(topic.encode())
            coordinator = _accepted(topic, self._ask(_FIND_COORDINATOR, 3, name + b"\0", _COORDINATOR))  # of a group
            body = name + compact_list([name + _PARTITION + b"\0"]) + b"\1\0"  # not while a transaction changes it
            address, port = coordinator["host"].decode(), coordinator["port"]
            response = ask_node(address, port, _OFFSET_FETCH, 7, body, _GROUP_OFFSETS, self._timeout_s)
            found |= {own: part["offset"] for own, part in _parts(_accepted(topic, response)) if part["offset"] >= 0}
        return found

    def reassign(self, topic: str, brokers: Sequence[int]) -> int:
        """Begin to move a topic's replicas to these brokers. Return Kafka's error code, which is 0 for none."""
        replicas = compact_list([struct.pack(">i", broker) for broker in brokers])
        body = struct.pack(">i", round(self._timeout_s * 1000)) + _topics({topic: replicas})
        response = self._ask(_REASSIGN, 0, body, _REASSIGNED)
        return int(response["error"] or response["topics"][0]["parts"][0]["error"])

    def move(self, topic: str) -> int:
        """Begin to move the broker's replica of a topic to another log directory. Return Kafka's error code."""
        wanted = compact_list([compact_text(topic.encode()) + _PARTITION + b"\0"])
        folders = self._ask(_DESCRIBE_LOG_DIRS, 2, wanted, _LOG_DIRS)["folders"]
        other = min(folders, key=lambda one: any(not part["future"] for of in one["topics"] for part in of["parts"]))
        response = self._ask(_MOVE, 2, compact_list([compact_text(other["path"]) + wanted + b"\0"]), _MOVED)
        return int(response["topics"][0]["parts"][0]["error"])


def committed(data: bytes, aborted: Iterable[Mapping[str, int]]) -> Iterator[tuple[int, str]]:
    """Yield (offset, value) of uncompressed batches, without control records and the ``aborted`` transactions."""
    ends = sorted((one["first"], one["producer"]) for one in aborted)
    skipped: set[int] = set()
    for batch in batches(data):
        (producer,) = struct.unpack_from(">q", batch.raw, _PRODUCER_AT)
        while ends and ends[0][0] < batch.end:
            skipped.add(ends.pop(0)[1])
        if batch.attributes & CONTROL:
            skipped.discard(producer)
        elif producer not in skipped:
            for offset, _, value in records_in(Reader(batch.raw[BATCH_HEAD:]), batch):
                yield offset, (value or b"").decode(errors="replace")
