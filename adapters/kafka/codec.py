"""Kafka's KRaft: votes, epochs and the cluster's metadata log; and the replication of partitions between brokers.

KRaft is a Raft that pulls. With index = offset + 1, so that a log's end offset is the index of its last entry:

- Vote is MsgVote, or MsgPreVote; BeginQuorumEpoch is the new leader's first MsgHeartbeat; EndQuorumEpoch, by which a
  leader resigns and names who may campaign, is MsgTimeoutNow.
- What a Fetch brings is MsgApp, or MsgHeartbeat where it brings nothing; the entry before is what was asked for.
- The next Fetch is MsgAppResp: who asks for offset 7, in an epoch in which the leader found the logs to agree up to
  there, has 0 to 6.
- "Your log differs from here on" (a diverging epoch) is MsgTrunc: its index is where the follower is to cut its log,
  its log term that of the follower's last entry. FetchSnapshot's answer is MsgSnap.

Brokers copy partitions by the same Fetch: each partition is a group (``k0-0``), its term the leader's epoch + 1 (a
first epoch of 0 would be none) and its commit the high watermark. What the metadata log says of a partition's leader
and of the nodes in sync with it comes as ``extra`` of its messages, which ``raftmon.monitor.raft.invariants`` reads. So
does the first committed entry that a follower lacks.

A leader must be one of the nodes in sync, or one of the eligible (KIP-966), unless the partition is recovered at the
price of losing records.
"""

from __future__ import annotations

import re
import struct
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmon.adapters.kafka.codec_layouts import (
    BATCH_HEAD,
    BEGIN_EPOCH,
    COMPRESSION,
    CONTROL,
    END_EPOCH,
    FETCH,
    FETCH_SNAPSHOT,
    LAYOUTS,
    REQUEST_HEAD,
    VOTE,
    FieldReader,
    batches,
    begins_request,
    records_in,
)
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps
from raftmon.monitor.raft.codecs.framing import Malformed, pairs
from raftmon.monitor.raft.codecs.framings import LengthPrefixedTap, unit_of
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.directory import same_host
from raftmon.monitor.raft.message import Entry, LoggedOperation, VariableEntry

_CONTROLS = 100  # an entry's type is this and the control record's own; 0 for all others
_NEW_LEADER = _CONTROLS + 2
_TOPIC = 2
_PARTITION = 3
_CHANGE = 5
# The tagged fields of a PartitionChangeRecord
_IN_SYNC_TAG = 0
_LEADER_TAG = 1
_REPLICAS_TAG = 2
_RECOVERY_TAG = 5
_ELIGIBLE_TAG = 6

_NAMES = {
    0: "RegisterBroker", 1: "UnregisterBroker", _TOPIC: "Topic", _PARTITION: "Partition", 4: "Config",
    _CHANGE: "PartitionChange", 7: "FenceBroker", 8: "UnfenceBroker", 9: "RemoveTopic", 12: "FeatureLevel",
    15: "ProducerIds", 17: "BrokerRegistrationChange", 20: "NoOp", 23: "BeginTransaction", 24: "EndTransaction",
    25: "AbortTransaction", 27: "RegisterController",
}  # fmt: skip
_MAX_NAMES = 100_000


@dataclass(slots=True)
class Metadata:
    """What one capture contains of a cluster: names of topics by their ids, of nodes by their numbers, and the log.

    ``applied`` is the last entry that was taken over, ``waiting`` has those that are not committed yet. ``asked``: what
    is committed next is to be told even if it says nothing of partitions.
    """

    names: dict[bytes, str] = field(default_factory=dict)
    nodes: dict[int, str] = field(default_factory=dict)
    applied: int = 0
    waiting: dict[int, Entry] = field(default_factory=dict)
    asked: bool = False
    used_names: set[str] = field(default_factory=set)

    def name(self, topic: bytes, number: int) -> str:
        """Return a partition's name, such as ``k0-0``. It has the topic's id if the topic's creation was not seen."""
        return f"{self.names.get(topic, topic.hex())}-{number}"

    def _add_waiting(self, entries: Sequence[Entry]) -> None:
        """Keep new entries until they are committed. A conflicting one replaces the log from its index on."""
        for entry in entries:
            if entry.index > self.applied:
                known = self.waiting.get(entry.index)
                if known is not None and known.term != entry.term:
                    self.waiting = {index: kept for index, kept in self.waiting.items() if index < entry.index}
                self.waiting[entry.index] = entry

    def take(self, entries: Sequence[Entry], commit: int) -> dict[str, Any] | None:
        """Apply an append to the metadata log. Return the newly committed changes of partitions, or None.

        In the result, ``gap`` is whether committed entries were missed. ``pending`` names the partitions that have
        uncommitted changes.
        """
        self._add_waiting(entries)
        if not self.waiting or commit <= self.applied:
            return None
        committed = [self.waiting.pop(index) for index in sorted(self.waiting) if index <= commit]
        if not committed:
            return None

        last_index = committed[-1].index
        gap = last_index - self.applied != len(committed)
        self.applied = last_index
        changes = self._read_partition_changes(committed)
        if not (changes or gap or self.asked):  # ``asked`` requests a result even without changes
            return None

        self.asked = False
        pending = [change["partition"] for change in self._read_partition_changes(list(self.waiting.values()))]
        return {"partitions": changes, "gap": gap, "pending": pending}

    def _read_partition_changes(self, entries: Sequence[Entry]) -> list[dict[str, Any]]:
        return [change for change in map(self._read_partition_change, entries) if change is not None]

    def _read_partition_change(self, entry: Entry) -> dict[str, Any] | None:
        """Return the change of a partition in an entry, or None. The name of a new topic is remembered."""
        if entry.type or not entry.data:
            return None
        try:
            reader = FieldReader(entry.data)
            record_type = _read_record_type(reader)
            if record_type == _TOPIC:
                name = reader.take(reader.varint() - 1).decode()  # the size of a compact string is stored plus one
                self._name_topic(reader.take(16), name)
            if record_type in (_PARTITION, _CHANGE):
                return self._read_partition(reader, record_type, entry.index)
            return None
        except (IndexError, struct.error, ValueError):
            return None

    def _name_topic(self, topic_id: bytes, name: str) -> None:
        """Remember a topic's name. A topic that is created again has new logs, so its name gets a part of its id."""
        if topic_id in self.names or len(self.names) >= _MAX_NAMES:
            return
        self.names[topic_id] = f"{name}/{topic_id.hex()[:8]}" if name in self.used_names else name
        self.used_names.add(name)

    def _read_partition(self, reader: FieldReader, record_type: int, index: int) -> dict[str, Any]:
        """Return leader and replicas from a PartitionRecord or a PartitionChangeRecord. None marks an absent field."""
        partition = reader.number(">i")
        topic = reader.take(16)
        if record_type == _PARTITION:
            reader.numbers()  # replicas
            in_sync: list[int] | None = reader.numbers()
            reader.numbers()  # replicas that are taken away
            reader.numbers()  # that are added
            leader: int | None = reader.number(">i")
            epoch: int | None = reader.number(">i")
            eligible: list[int] | None = []
            tags = {}
        else:  # a change has no epoch; if it names a leader, the next epoch begins
            tags = reader.tags()
            in_sync = FieldReader(tags[_IN_SYNC_TAG]).numbers() if _IN_SYNC_TAG in tags else None
            eligible = FieldReader(tags[_ELIGIBLE_TAG]).numbers() if _ELIGIBLE_TAG in tags else None
            leader = int.from_bytes(tags[_LEADER_TAG], "big", signed=True) if _LEADER_TAG in tags else None
            epoch = None

        return {
            "partition": self.name(topic, partition),
            "index": index,
            "names_leader": leader is not None,
            "leader": None if leader is None else self.nodes.get(leader),
            "epoch": epoch,
            "in_sync": None if in_sync is None else [self.nodes.get(node) for node in in_sync],
            "eligible": None if eligible is None else [self.nodes.get(node) for node in eligible],
            "reassigns": _REPLICAS_TAG in tags,
            "recovering": tags.get(_RECOVERY_TAG) == b"\1",  # the leader may lack records that were committed
        }


def _read_record_type(reader: FieldReader) -> int:
    """Return the type of a metadata record."""
    reader.varint()  # the version of its frame
    record_type = reader.varint()
    reader.varint()  # the version of the record
    return record_type


def _metadata_operations(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """Return an entry of the metadata log as one operation, named by its record's type. A topic's name is the key."""
    if kind:  # a control record
        return (LoggedOperation("noop" if kind == _NEW_LEADER else "control", value=data),)
    try:
        reader = FieldReader(data)
        record_type = _read_record_type(reader)
        key = reader.take(reader.varint() - 1) if record_type == _TOPIC else b""
        return (LoggedOperation(_NAMES.get(record_type, f"record {record_type}"), key=key, value=data),)
    except (IndexError, struct.error, ValueError):
        return (LoggedOperation("opaque", value=data),)


def _record_operations(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    ends = {_CONTROLS: "abort", _CONTROLS + 1: "commit"}
    return (LoggedOperation(ends.get(kind, "control") if kind else "record", value=data),)


def entries_of(data: bytes, *, metadata: bool) -> list[Entry]:
    """Return the entries of record batches. A compressed one is one entry. Partitions' terms are the epoch + 1."""
    read_operations = _metadata_operations if metadata else _record_operations
    entries: list[Entry] = []
    for batch in batches(data):
        term = batch.epoch if metadata else batch.epoch + 1
        if batch.attributes & COMPRESSION:
            # Compaction removes records from such a batch, so its bytes may differ.
            entries.append(VariableEntry(term, batch.end, batch.raw, left_out="for the contents of compressed batches"))
            continue
        for offset, key, value in records_in(FieldReader(batch.raw, BATCH_HEAD), batch):
            kind = 0
            if batch.attributes & CONTROL and key is not None and len(key) >= 4:
                _version, control_type = struct.unpack_from(">hh", key)
                kind = _CONTROLS + control_type
            # Kafka's offsets begin at 0, and Raft's indexes at 1.
            entries.append(Entry(term, offset + 1, value or b"", kind, read_operations))
    return entries


_LOG = (b"__cluster_metadata", bytes(15) + b"\x01")
"""How requests name the metadata log: by its name, or by its id."""
_MAX_WAITING = 1000
_SAMPLE_HEADER = bytes((0, 0, 0, 99, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9))
"""A valid header of a request, which completes one that is cut off."""
_NAME = re.compile(rb"[ -~]*")
# Tags of a partition in the response to a Fetch
_DIVERGES = 0
_SNAPSHOT = 2
_REPLICA = 1  # tag of a Fetch
_INT_BYTES = 4
_IN_ORDER = "every request waits for its answer"
_Parts = dict[str, dict[str, Any]]


class KafkaTap(LengthPrefixedTap):
    """One direction of a connection between two nodes."""

    peer: KafkaTap
    codec = "kafka"
    _groups_are_shards = False  # one has the cluster's metadata
    channel_name = "quorum"
    decode = staticmethod(bytes)

    def __init__(self, out: Output, flow: Flow, metadata: Metadata, *, joined: bool) -> None:
        super().__init__(out, flow, joined=joined)
        self._metadata = metadata
        # A request's number -> its kind, its version, what it said of each group.
        self.asked: OrderedDict[int, tuple[int, int, _Parts]] = OrderedDict()
        self.session: _Parts = {}  # what a follower asks for in every request until it says otherwise
        self.agreed: dict[str, tuple[int, int]] = {}  # group -> the term in which both logs agreed, up to which index

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """See ``FramedTap``: where a request begins, or a response with the number of a request that was seen."""
        correlation_id = data[place + _INT_BYTES : place + 2 * _INT_BYTES]
        if len(correlation_id) == _INT_BYTES and int.from_bytes(correlation_id, "big") in self.peer.asked:
            return place
        if self.peer.asked:
            return -1  # this direction has the responses

        for offset in range(place, min(len(data) - REQUEST_HEAD + 1, place + (1 << 16))):
            if begins_request(data, offset):
                return offset
        return -1

    def lost(self) -> None:
        """See ``FramedTap``: the other direction can no longer be understood either."""
        for tap in (self, self.peer):
            tap.asked.clear()
            tap.session.clear()
            tap.agreed.clear()

    def read(self, content: bytes, raw: bytes, first: int, mark: int) -> None:
        """See ``CodecTap``. Responses to requests that do not replicate anything are skipped."""
        is_response = int.from_bytes(content[:_INT_BYTES], "big") in self.peer.asked  # by its correlation id
        if is_response:
            self._read_response(FieldReader(content), raw, first, mark)
        elif begins_request(raw):
            self._read_request(FieldReader(content), raw, first, mark)

    def _groups(self, body: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield (group, fields) for each partition of a message. The group of the metadata log has an empty name."""
        for topic in body["topics"]:
            for part in topic["parts"]:
                yield "" if topic["topic"] in _LOG else self._metadata.name(topic["topic"], part["part"]), part

    def _read_request(self, reader: FieldReader, raw: bytes, first: int, mark: int) -> None:
        """Report a replication request of a node as Raft messages, and remember it for decoding its response."""
        api, version, correlation_id = struct.unpack_from(">hhi", reader.data)
        if api not in LAYOUTS:
            return
        oldest_version, request_layout, _ = LAYOUTS[api]
        if version < oldest_version:
            return

        reader.place = 8  # after the three numbers above
        reader.take(max(0, reader.number(">h")))  # the client's name
        reader.tags()
        body = reader.read(request_layout, version)
        parts = dict(self._groups(body))

        node_id = _sender(api, body, parts)
        if node_id < 0:
            return  # a consumer's
        self._learn_sender(node_id)

        for group, part in parts.items():
            self._emit_request(api, group, part, raw, first, mark)
        if api == FETCH:
            parts = self._update_fetch_session(body, parts)
        self.asked[correlation_id] = (api, version, parts)
        while len(self.asked) > _MAX_WAITING:
            self.asked.popitem(last=False)

    def _learn_sender(self, node_id: int) -> None:
        """Name the sender of this connection, and remember that name for Kafka's id of the node."""
        self.speaks(f"{self.flow.source}:{self.flow.target_port}")  # the dialer listens on the port that it dials
        # Without names, a node has one address as a broker and another as a controller. It keeps the first.
        known_as = self._metadata.nodes.get(node_id)
        if self.channel.source is not None and not same_host(known_as, self.channel.source):
            self._metadata.nodes[node_id] = self.channel.source

    def _emit_request(self, api: int, group: str, part: dict[str, Any], raw: bytes, first: int, mark: int) -> None:
        """Report one partition's ``part`` of a request as a Raft message. ``group`` is empty for the metadata log."""
        term = max(0, part["epoch"] + bool(group))  # a partition's term is its epoch plus one
        if api == VOTE:
            kind = "MsgPreVote" if part.get("pre") else "MsgVote"
            log_term = max(0, part["log_term"])
            self.emit(kind, raw, first, mark, term=term, index=part["end"], log_term=log_term)
        elif api in (BEGIN_EPOCH, END_EPOCH):
            self.emit("MsgHeartbeat" if api == BEGIN_EPOCH else "MsgTimeoutNow", raw, first, mark, term=term)
        elif api == FETCH:
            # A fetch acknowledges the log up to its offset, if the leader has confirmed that both logs agree so far.
            agreed_term, agreed_index = self.agreed.get(group, (0, -1))
            if agreed_term == term and part["offset"] <= agreed_index:
                self.emit("MsgAppResp", raw, first, mark, term=term, index=part["offset"], group=group)

    def _update_fetch_session(self, body: dict[str, Any], parts: _Parts) -> _Parts:
        """Return all partitions that a fetch requests. Within a session, a request lists only the changes."""
        if not body["session"]:
            self.session = dict(parts)
            return parts
        for topic in body["forgotten"]:
            for number in topic["parts"]:
                self.session.pop(self._metadata.name(topic["topic"], number), None)
        self.session.update(parts)
        return dict(self.session)

    def _read_response(self, reader: FieldReader, raw: bytes, first: int, mark: int) -> None:
        """Report each partition's part of a response as a Raft message, completed from the matching request."""
        correlation_id = reader.number(">i")
        api, version, requests = self.peer.asked.pop(correlation_id)
        _, _, response_layout = LAYOUTS[api]
        reader.tags()
        body = reader.read(response_layout, version)

        for group, part in self._groups(body):
            request = requests.get(group)
            if request is None:
                if api == FETCH and group and not part["error"]:
                    self._emit_unrequested(group, part, raw, first, mark)
                continue
            if api == VOTE:
                kind = "MsgPreVoteResp" if request.get("pre") else "MsgVoteResp"
                self.emit(kind, raw, first, mark, term=max(0, part["epoch"]), reject=not part["granted"])
            elif api == BEGIN_EPOCH:
                self.emit("MsgHeartbeatResp", raw, first, mark, term=max(0, part["epoch"]))
            elif api == FETCH_SNAPSHOT and not part["error"]:
                snapshot = {"snapshot_index": part["snapshot"]["end"], "snapshot_term": part["snapshot"]["epoch"]}
                self.emit("MsgSnap", raw, first, mark, term=max(0, request["epoch"]), **snapshot)
            elif api == FETCH and not part["error"] and _SNAPSHOT not in part["tags"]:
                self._emit_fetch_response(group, request, part, raw, first, mark)

    def _emit_unrequested(self, group: str, part: dict[str, Any], raw: bytes, first: int, mark: int) -> None:
        """Emit the append to a partition that the follower last named before the connection was joined.

        A request of a fetch session names only what has changed (KIP-227). The leader's term is therefore unknown.
        """
        if entries := entries_of(part["records"], metadata=False):
            index = entries[0].index - 1
            self.emit("MsgApp", raw, first, mark, term=0, index=index, entries=entries, group=group)

    def _emit_fetch_response(
        self, group: str, request: dict[str, Any], part: dict[str, Any], raw: bytes, first: int, mark: int
    ) -> None:
        """Emit the response to a follower's fetch as a truncation, an append or a heartbeat.

        ``group`` is empty for the metadata log. ``part["high"]``, the high watermark, is the commit index.
        """
        term_offset = 1 if group else 0  # a partition's epochs begin at 0
        fields: dict[str, Any] = {"term": max(0, request["epoch"] + term_offset), "group": group}
        if _DIVERGES in part["tags"]:
            _epoch, end = struct.unpack_from(">iq", part["tags"][_DIVERGES])
            log_term = max(0, request["last_epoch"] + term_offset)
            self.emit("MsgTrunc", raw, first, mark, index=max(0, end), log_term=log_term, **fields)
            return

        entries = entries_of(part["records"], metadata=not group)
        if not group and (changes := self._metadata.take(entries, part["high"])) is not None:
            fields["extra"] = changes
        elif group and request["offset"] < part["high"]:  # the follower lacks committed records
            fields["extra"] = {"lacks": request["offset"] + 1}
            self._metadata.asked = True  # the next metadata may show that it had left the in-sync set

        # The logs do not diverge, so the follower's next fetch counts as an acknowledgement up to this index.
        self.peer.agreed[group] = (fields["term"], entries[-1].index if entries else request["offset"])
        self.emit(
            "MsgApp" if entries else "MsgHeartbeat",
            raw,
            first,
            mark,
            index=request["offset"],
            log_term=max(0, request["last_epoch"] + term_offset),
            commit=max(0, part["high"]),
            entries=entries,
            **fields,
        )


def _sender(api: int, body: dict[str, Any], parts: _Parts) -> int:
    """Return the id of the node that sent a request, or -1 for a consumer."""
    if api == FETCH:
        replica_state = body["tags"].get(_REPLICA, b"\xff")  # begins with the id; the default reads as -1
        return int.from_bytes(replica_state[:_INT_BYTES], "big", signed=True)
    if api == FETCH_SNAPSHOT:
        return int(body["replica"])
    name = "candidate" if api == VOTE else "leader"
    return next((int(part[name]) for part in parts.values()), -1)


def _begins(start: bytes, from_start: bool) -> bool | None:
    """Whether this is a request's header with the client's name, which must be text.

    Returns None if more bytes are needed. The header ends with the size of the name, in two bytes.
    """
    name_size = int.from_bytes(start[REQUEST_HEAD - 2 : REQUEST_HEAD], "big")
    name = start[REQUEST_HEAD : REQUEST_HEAD + name_size]
    header = start[:REQUEST_HEAD] + _SAMPLE_HEADER[len(start) :]  # missing bytes are assumed to be valid
    if not begins_request(header) or not _NAME.fullmatch(name):
        return False

    is_complete = len(start) > REQUEST_HEAD and len(name) == name_size
    return True if is_complete else None


_framed = unit_of(KafkaTap)


def _unit(data: bytes | bytearray) -> int | None:
    """See ``Codec.unit``. A unit is a request or a response. It has at least a size and a correlation id."""
    size = _framed(data)
    if size is not None and size < 2 * _INT_BYTES:
        raise Malformed("no size of a message of Kafka's")
    return size


def _unit_begins(segment: bytes) -> bool:
    """Whether a segment begins with a request, or is an answer as a whole."""
    if begins_request(segment):
        return True
    announced_size = int.from_bytes(segment[:_INT_BYTES], "big")
    return len(segment) > 2 * _INT_BYTES and announced_size == len(segment) - _INT_BYTES


def _taps(output: Output) -> PairTaps:
    metadata = Metadata()
    return pairs(output, lambda flow, _dials, joined: KafkaTap(output, flow, metadata, joined=joined))


CODEC = Codec(
    name="kafka",
    summary="Kafka's KRaft, and the replication of its partitions",
    begins=_begins,
    taps=_taps,
    systems=("kafka",),
    why_not="its messages are cut out of their streams, not changed in place",
    unit=_unit,
    unit_begins=_unit_begins,
    in_order=True,
    refuses={
        "drop": f"{_IN_ORDER}, and for a lost one until the connection is given up",
        **dict.fromkeys(("duplicate", "replay", "forge"), f"{_IN_ORDER}: there is none for one more"),
    },
    deviations=(
        "KRaft pulls: a follower's next request is its answer to what the last one brought",
        "partitions are committed by the nodes in sync with the leader, whom the metadata log names; there are no "
        "votes",
    ),
    variant=Variant(in_sync=True, removes_entries=True),
)
