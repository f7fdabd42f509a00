"""Codecs for ZooKeeper's Zab on the quorum port, and its leader election on the election port.

Zab is not Raft. Its messages are shown as the Raft messages with the same meaning. The epoch is the term. A zxid is the
index (with the epoch in its upper half, so that no index is used twice). PROPOSAL is an append, COMMIT an append
without entries, ACK its response, PING the heartbeat, and NEWLEADER the first heartbeat of a term. ACKEPOCH is the
vote, because a server accepts an epoch once. Messages without a counterpart keep their own name (MsgFollowerInfo,
MsgLeaderInfo, MsgDiff …). Notifications of elections belong to the group ``election``, whose terms are the rounds of
the election.

Sources: QuorumPacket in Jute, Learner.java, LearnerHandler.java; QuorumCnxManager.java, FastLeaderElection.java.

Zab relies on FIFO channels (Junqueira, Reed and Serafini 2011, section II). It does not claim to survive the loss of a
single message from a stream. So rules may hold or cut a direction, but not drop single messages.
"""

from __future__ import annotations

import re
import struct
from weakref import WeakKeyDictionary

from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps
from raftmon.monitor.raft.codecs.framing import MORE, FramedTap, Malformed, pairs
from raftmon.monitor.raft.codecs.framings import LengthPrefixedTap, ResumableUnit, UnitProgress
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.message import CONDITIONAL, GUESSED, Entry, LoggedOperation, RaftMessage, VariableEntry

WHY_NOT = "Zab relies on FIFO channels: losing one message of a stream is not a fault that it claims to survive"
"""The reason, for both codecs, why single messages cannot be edited."""
_MAX_SERVERS = 4096
_SERVER = re.compile(rb"server\.(\d{1,19})=([^\s;]{1,200}?):(\d{1,5}):(\d{1,5})")


class ZooKeeperServers:
    """The labels of the servers in one capture, by number, from configurations and greetings."""

    def __init__(self, out: Output) -> None:
        self._directory = out.directory  # not the output itself, which is the weak key for this object
        self._labels: dict[int, str] = {}
        self._addresses: dict[int, str] = {}  # the first that was stated

    def record_address(self, number: int, address: str, seen_at: str = "") -> None:
        """Record that the server with this number is at ``address:port``, and sent this from the host ``seen_at``."""
        if 0 < number < 1 << 63 and address and len(self._labels) < _MAX_SERVERS:
            name = self._directory.claimed(address, seen_at) if seen_at else self._directory.party(address)
            earlier = self._addresses.setdefault(number, address)
            if self.label(number) == earlier != name:  # a configuration has its other port
                self._directory.renamed[earlier] = name
            self._labels[number] = name
            self._directory.renamed[f"server.{number}"] = name

    def identify(self, number: int, seen_at: str) -> str:
        """Return the label of the server that states this number from the host ``seen_at``."""
        if self.label(number) == self._addresses.get(number):
            self.record_address(number, self._addresses[number], seen_at)
        return self.label(number)

    def configuration(self, text: bytes) -> None:
        """Record the servers in the lines ``server.N=host:port:port`` of a configuration."""
        for number, host, port, _ in _SERVER.findall(text[:65_536]):
            if int(number) not in self._labels:
                self.record_address(int(number), f"{host.decode('utf-8', 'replace')}:{int(port)}")

    def label(self, number: int) -> str:
        """Return the label of the server with this number."""
        return self._labels.get(number) or f"server.{number}"


def buffer_at(data: bytes, at: int) -> tuple[bytes, int]:
    """Return the bytes that follow their size at offset ``at`` (empty if null or invalid), and the next offset."""
    start = at + _INT_BYTES
    if start > len(data):
        return b"", at
    (size,) = struct.unpack_from(">i", data, at)
    if not 0 <= size <= len(data):
        return b"", start
    return data[start : start + size], start + size


_SHARED: WeakKeyDictionary[Output, ZooKeeperServers] = WeakKeyDictionary()


def servers_of(output: Output) -> ZooKeeperServers:
    """Return the servers that both codecs share for one capture."""
    return _SHARED.setdefault(output, ZooKeeperServers(output))


_MAX_DATA = 64 << 20
_PACKET_HEADER = struct.Struct(">iqi")  # of a QuorumPacket: type, zxid, size of its data
_INT_BYTES = 4
_SERVER_ID_BYTES = 8
_MINUS_ONE = b"\xff\xff\xff\xff"
_EPOCH_SHIFT = 32  # the upper half of a zxid is its epoch
# The types of entries
_TRANSACTION_ENTRY = 0
_REQUEST_ENTRY = 1
_TXN_HEADER_BYTES = 32  # it ends with the transaction's type
_TRANSACTIONS_WITH_PATH = (1, 2, 5, 15, 19, 20, 21)
_LEARNER = re.compile(rb"\0\0\0[\x0b\x10].{4}\0{4}\0\0\0[\x0c\x14].{8}\0\x01\0\0", re.DOTALL)
"""Type, epoch and counter of the zxid, then a LearnerInfo after its size: the server's id, the protocol's version."""
_SAMPLE_LEARNER_INFO = b"\0\0\0\x0b" + bytes(11) + b"\x14" + bytes(8) + b"\0\x01\0\0"
_SNAPSHOT_END = b"\x00\x00\x00\x0aBenWasHere"
_REQUEST, _PROPOSAL, _ACK, _COMMIT, _PING, _REVALIDATE, _SYNC, _INFORM, _ACTIVATE, _NEWLEADER = range(1, 11)
_FOLLOWERINFO, _UPTODATE, _DIFF, _TRUNC, _SNAP, _OBSERVERINFO, _LEADERINFO, _ACKEPOCH, _INFORM_ACTIVATE = range(11, 20)
_NAMES = {
    _FOLLOWERINFO: "MsgFollowerInfo",
    _OBSERVERINFO: "MsgObserverInfo",
    _LEADERINFO: "MsgLeaderInfo",
    _UPTODATE: "MsgUpToDate",
    _DIFF: "MsgDiff",
    _TRUNC: "MsgTrunc",
    _SYNC: "MsgReadIndexResp",
}
_MULTI = 14
_TRANSACTIONS = {
    1: "create",
    2: "delete",
    5: "set_data",
    7: "set_acl",
    14: "txn",
    15: "create",
    16: "reconfig",
    19: "create",
    20: "delete",
    21: "create",
    -10: "create_session",
    -11: "close_session",
    -1: "error",
}


def _begins_quorum(start: bytes, from_start: bool) -> bool | None:
    """Whether a connection begins with a learner's FOLLOWERINFO or OBSERVERINFO.

    None means that more bytes are needed to decide.
    """
    # Missing bytes are taken from a valid sample, so that the pattern tests only those that have arrived.
    completed = start + _SAMPLE_LEARNER_INFO[len(start) :]
    if not from_start or not _LEARNER.match(completed):
        return False
    return True if len(start) >= len(_SAMPLE_LEARNER_INFO) else None


def _joins_quorum(data: bytes) -> bool:
    """Whether a segment begins with a complete QuorumPacket without authentication."""
    try:
        end = _find_packet_end(data, 0)
    except Malformed:
        return False
    # A packet ends with its list of identities, whose length is -1 if there is none.
    return end != MORE and data[end - _INT_BYTES : end] == _MINUS_ONE


def _find_packet_end(data: bytes | bytearray, start: int) -> int:
    """Return the end offset of the QuorumPacket at ``start``, or MORE if it is incomplete. Raises Malformed."""
    if len(data) - start < _PACKET_HEADER.size + _INT_BYTES:
        return MORE
    kind, _, size = _PACKET_HEADER.unpack_from(data, start)
    if not _REQUEST <= kind <= _INFORM_ACTIVATE or not -1 <= size <= _MAX_DATA:  # a size of -1 means null
        raise Malformed("no QuorumPacket")

    # A list of identities follows the data. Each has two strings: a scheme and an id.
    offset = start + _PACKET_HEADER.size + max(0, size)
    if offset + _INT_BYTES > len(data):
        return MORE
    (identity_count,) = struct.unpack_from(">i", data, offset)
    offset += _INT_BYTES
    if not -1 <= identity_count <= 100:
        raise Malformed("no QuorumPacket")

    for _ in range(2 * max(0, identity_count)):
        if offset + _INT_BYTES > len(data):
            return MORE
        (size,) = struct.unpack_from(">i", data, offset)
        if not -1 <= size <= 1 << 20:
            raise Malformed("no QuorumPacket")
        offset += _INT_BYTES + max(0, size)
    return offset if offset <= len(data) else MORE


_PROPOSAL_START = re.compile(rb"\0\0\0\x02(.{8}).{16}\1", re.DOTALL).match
"""Type and zxid. After the size, the session and its counter, the transaction's header repeats the zxid."""


def _unit_begins(segment: bytes) -> bool:
    """See ``Codec.unit_begins``. A proposal may be larger than the segment."""
    return _PROPOSAL_START(segment) is not None or _joins_quorum(segment)


@ResumableUnit
def _unit(data: bytes | bytearray, progress: UnitProgress) -> int | None:
    """Return the size of the first QuorumPacket, including the snapshot after a SNAP. None if it is incomplete."""
    end = _find_packet_end(data, 0)
    if end == MORE:
        return None
    if int.from_bytes(data[:4], "big") != _SNAP:
        return end

    # A snapshot has no size, but ends with a marker. The next call resumes the search where this one ended.
    marker_offset = data.find(_SNAPSHOT_END, progress.resume or end)
    progress.resume = max(end, len(data) - len(_SNAPSHOT_END))
    return None if marker_offset < 0 else marker_offset + len(_SNAPSHOT_END)


_LARGE_KINDS = {_REQUEST: ("MsgProp", "MsgPropResp"), _PROPOSAL: ("MsgApp",), _INFORM: ("MsgApp",), _SNAP: ("MsgSnap",)}


def _list_kinds_begun(start: bytes) -> tuple[str, ...] | None:
    """See ``Codec.kinds_begun``."""
    return _LARGE_KINDS.get(int.from_bytes(start[:_INT_BYTES], "big"))


_MAY_BE_RELAYED = "on connections of observers, which a follower may serve"
_MAY_BE_CATCH_UP = "on connections that were open before the record began, until they showed a leader"
_FIFO = "Zab relies on FIFO channels, so one message that is {} is not a fault that it claims to survive"


def _read_operations(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """Return what a transaction does (TxnHeader, then the transaction). A request is returned undecoded."""
    if kind != _TRANSACTION_ENTRY or len(data) < _TXN_HEADER_BYTES:
        return (LoggedOperation("request", value=data),)
    # The header ends with the transaction's type.
    (code,) = struct.unpack_from(">i", data, _TXN_HEADER_BYTES - _INT_BYTES)
    if code != _MULTI or len(data) < _TXN_HEADER_BYTES + _INT_BYTES:
        return (_parse_transaction(code, data[_TXN_HEADER_BYTES:]),)

    # A multi has a count, and that many transactions.
    (count,) = struct.unpack_from(">i", data, _TXN_HEADER_BYTES)
    offset = _TXN_HEADER_BYTES + _INT_BYTES
    operations = [LoggedOperation("txn", detail=f"{count} operations")]
    while len(operations) <= count and offset + 8 <= len(data):  # each has a type and a buffer
        (code,) = struct.unpack_from(">i", data, offset)
        content, offset = buffer_at(data, offset + 4)
        operations.append(_parse_transaction(code, content))
    return tuple(operations)


def _read_transaction(epoch: int, zxid: int, data: bytes) -> Entry:
    """Return a transaction as an entry. A leader encodes it anew for a follower that catches up.

    Whether a digest follows it depends on the leader's settings. And when a server applies a multi that it refuses, it
    turns all its steps into errors. So only the header is compared, with the paths and values that take effect.
    """
    fixed = data[:_TXN_HEADER_BYTES]
    operations = _read_operations(_TRANSACTION_ENTRY, data)
    if all(operation.name != "error" for operation in operations):
        fixed += b"".join(operation.key + operation.value for operation in operations if operation.key)
    return VariableEntry(epoch, zxid, data, _TRANSACTION_ENTRY, _read_operations, fixed)


def _parse_transaction(code: int, data: bytes) -> LoggedOperation:
    """Return what a single transaction does. ``data`` is its record, which begins with the node's path."""
    name = _TRANSACTIONS.get(code, f"txn_{code}")
    if code not in _TRANSACTIONS_WITH_PATH:
        return LoggedOperation(name, value=data)
    path, value_offset = buffer_at(data, 0)
    if name not in ("create", "set_data"):
        return LoggedOperation(name, path)
    value, _ = buffer_at(data, value_offset)
    return LoggedOperation(name, path, value, effect=CONDITIONAL)


class QuorumTap(FramedTap):
    """One direction between a learner, which opens the connection, and the leader."""

    def __init__(self, out: Output, flow: Flow, servers: ZooKeeperServers, *, leads: bool, joined: bool) -> None:
        super().__init__(out, out.channel("peer", flow, "zookeeper"), joined=joined)
        self._servers = servers
        self.epoch = 0
        self._is_from_leader = leads
        self._committed = 0
        self._in_snapshot = False
        self._has_pinged = False
        # Why the listener may not be the leader of ``epoch``, or empty. Both directions have the same doubt.
        self._doubt = _MAY_BE_CATCH_UP if joined else ""

    def lost(self) -> None:
        self._in_snapshot = False

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """See ``FramedTap``. Packets begin at the beginning of a segment."""
        return place if _unit_begins(bytes(data[place : place + 70_000])) else -1

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the end of the packet at ``place``, or MORE.

        A snapshot is consumed in pieces, up to its end marker.
        """
        if not self._in_snapshot:
            return _find_packet_end(data, place)
        marker_offset = data.find(_SNAPSHOT_END, place)
        if marker_offset >= 0:
            return marker_offset + len(_SNAPSHOT_END)
        # The last bytes may be the beginning of the marker.
        safe_end = len(data) - (len(_SNAPSHOT_END) - 1)
        return safe_end if safe_end > place else MORE

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """Report a complete QuorumPacket as a message, or skip a piece of a snapshot.

        Return 0: nothing else is skipped.
        """
        if self._in_snapshot:
            self._in_snapshot = not raw.endswith(_SNAPSHOT_END)
            return 0

        kind, zxid, size = _PACKET_HEADER.unpack_from(raw)
        content = raw[_PACKET_HEADER.size : _PACKET_HEADER.size + max(0, size)]
        self._learn_roles(kind, size)
        self._learn_epoch(kind, zxid)
        self._update_doubt(kind)

        message = self.message("", self.epoch, first, mark, raw)
        message.extra = {GUESSED: self._doubt} if self._doubt else None
        self._set_fields(message, kind, zxid, content)
        message.source = self.channel.source
        message.target = self.channel.target
        self.out.message(message)
        return 0

    def _learn_roles(self, kind: int, data_size: int) -> None:
        """Infer which direction of the connection is the leader's, from packets that only one side sends."""
        if kind in (_PROPOSAL, _COMMIT, _NEWLEADER, _UPTODATE, _DIFF, _TRUNC, _SNAP, _LEADERINFO, _INFORM):
            self._is_from_leader = True
        elif kind in (_ACK, _FOLLOWERINFO, _OBSERVERINFO, _ACKEPOCH, _REQUEST):
            self._is_from_leader = False
        elif kind == _PING:  # a leader's ping has null data (-1), and a learner's response has a size of 0 or more
            self._is_from_leader = data_size < 0
        else:
            return
        self.peer._is_from_leader = not self._is_from_leader

    def _update_doubt(self, kind: int) -> None:
        """Decide whether the connection is known to lead from the leader of its epoch to a follower.

        A follower may serve observers with a leader's packets (``observerMasterPort``). And a learner that catches up
        gets proposals of earlier epochs. That ends before the first ping, after which only followers get proposals.
        """
        self._has_pinged |= kind == _PING
        if kind in (_OBSERVERINFO, _INFORM):
            self._doubt = self.peer._doubt = _MAY_BE_RELAYED
        elif kind == _FOLLOWERINFO or (kind == _PROPOSAL and self._has_pinged):
            self._doubt = self.peer._doubt = ""

    def _learn_epoch(self, kind: int, zxid: int) -> None:
        """Set the epoch of both directions from the leader's announcement, or from a later zxid if that was missed."""
        if kind in (_LEADERINFO, _NEWLEADER) or (kind == _PING and self._is_from_leader and self._doubt and zxid > 0):
            self.epoch = self.peer.epoch = (zxid >> _EPOCH_SHIFT) & 0x7FFFFFFF
        elif not self.epoch and kind in (_PROPOSAL, _COMMIT, _PING) and zxid > 0:
            self.epoch = self.peer.epoch = zxid >> _EPOCH_SHIFT

    def _set_fields(self, message: RaftMessage, kind: int, zxid: int, content: bytes) -> None:
        """Translate a packet of Zab to the fields of a Raft message. The zxid is the index, and its epoch the term."""
        index = zxid if zxid > 0 else 0
        epoch = index >> _EPOCH_SHIFT
        if kind in (_PROPOSAL, _INFORM, _INFORM_ACTIVATE):
            if kind == _INFORM_ACTIVATE:
                content = content[_SERVER_ID_BYTES:]  # the designated leader precedes the transaction
            message.kind = "MsgApp"  # with index 0, because the preceding index is unknown
            message.log_term = epoch
            message.entries = (_read_transaction(epoch, index, content),)
            if kind != _PROPOSAL:  # observers are informed only of committed transactions
                self._committed = max(self._committed, index)
            message.commit = self._committed
        elif kind in (_COMMIT, _ACTIVATE):
            self._committed = max(self._committed, index)
            message.kind = "MsgApp"
            message.commit = self._committed
        elif kind == _ACK:
            message.kind = "MsgAppResp"
            message.index = index
        elif kind == _PING:
            message.kind = "MsgHeartbeat" if self._is_from_leader else "MsgHeartbeatResp"
            message.index = index
        elif kind == _NEWLEADER:
            message.kind = "MsgHeartbeat"
            message.index = index
            self._servers.configuration(content)
        elif kind == _SNAP:
            message.kind = "MsgSnap"
            message.snapshot_index = index
            message.snapshot_term = epoch
            self._in_snapshot = True
        elif kind == _ACKEPOCH:
            message.kind = "MsgVoteResp"
            message.index = index
            if content.startswith(_MINUS_ONE):  # it has already accepted this epoch
                message.kind = "MsgAckEpoch"
        elif kind in (_REQUEST, _REVALIDATE):
            message.kind = "MsgPropResp" if self._is_from_leader else "MsgProp"
            message.term = 0
            message.entries = () if self._is_from_leader else (Entry(0, 0, content, _REQUEST_ENTRY, _read_operations),)
        else:
            message.kind = _NAMES[kind]
            message.index = index
            if kind in (_FOLLOWERINFO, _OBSERVERINFO):
                message.term = 0
                if len(content) >= _SERVER_ID_BYTES:
                    server_id = int.from_bytes(content[:_SERVER_ID_BYTES], "big", signed=True)
                    seen_at = self.channel.source_address.rpartition(":")[0]
                    self.channel.source = self._servers.identify(server_id, seen_at)
                    self.peer.channel.target = self.channel.source


def _taps(output: Output) -> PairTaps:
    servers = servers_of(output)
    return pairs(output, lambda flow, dials, joined: QuorumTap(output, flow, servers, leads=not dials, joined=joined))


QUORUM = Codec(
    name="zookeeper",
    summary="ZooKeeper's Zab, on the quorum port",
    begins=_begins_quorum,
    joins=_joins_quorum,
    taps=_taps,
    systems=("zookeeper",),
    why_not=WHY_NOT,
    unit=_unit,
    kinds_begun=_list_kinds_begun,
    unit_begins=_unit_begins,
    in_order=True,
    refuses={
        "drop": _FIFO.format("lost"),
        "duplicate": _FIFO.format("doubled"),
        "replay": _FIFO.format("sent again"),
        "forge": _FIFO.format("forged"),
    },
    ordered=frozenset({"peer"}),
    deviations=("Zab: the epoch is the term, accepting an epoch is the vote, a zxid the index",),
    variant=Variant(is_raft=False, not_asked="Zab is another protocol: of Raft's properties only sent_all is checked"),
)


_HELLO = (b"\xff\xff\xff\xff\xff\xff\x00\x00", b"\xff\xff\xff\xff\xff\xff\x00\x01")  # -65536 and -65535
_STATES = ("looking", "following", "leading", "observing")
_CONFIGURATION_OFFSET = 44  # in a notification with its length


def _begins_election(start: bytes, from_start: bool) -> bool:
    return from_start and start[:8] in _HELLO


class ElectionTap(LengthPrefixedTap):
    """One direction of a connection on the election port. The dialer's greeting has 16 bytes before its length."""

    codec = "zookeeper-election"
    channel_name = "election"
    max_message = 1 << 20
    decode = staticmethod(bytes)

    def __init__(self, out: Output, flow: Flow, servers: ZooKeeperServers, *, dials: bool, joined: bool) -> None:
        super().__init__(out, flow, joined=joined)
        self._servers = servers
        self._expects_greeting = dials and not joined

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """See ``FramedTap``. Notifications begin at the beginning of a segment."""
        size = int.from_bytes(data[place : place + 4], "big")
        return place if 28 <= size <= 65_536 and data[place + 4 : place + 7] == b"\0\0\0" else -1

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        return super().end_of(data, place + 16 * self._expects_greeting)

    def read(self, content: bytes, raw: bytes, first: int, mark: int) -> None:
        """Read the greeting, or report a notification. That of a server which looks for a leader is a vote request."""
        if self._expects_greeting:
            self._expects_greeting = False
            # A greeting has the protocol's version, the server's id, a size, and the server's addresses.
            server_id = int.from_bytes(raw[8:16], "big", signed=True)
            addresses = raw[20:].decode("utf-8", "replace").split("|")
            self._servers.record_address(server_id, addresses[0], self.flow.source)
            self.channel.source = self.peer.channel.target = self._servers.label(server_id)
            return

        # The fields follow the length. Old versions send no epoch, which the padding makes 0.
        state, leader, zxid, round_, epoch = struct.unpack_from(">iqqqq", raw + bytes(8), 4)
        if not 0 <= state < len(_STATES):
            raise Malformed("a server in no state")
        # Newer notifications continue with their version and the configuration.
        if len(raw) > _CONFIGURATION_OFFSET + _INT_BYTES:
            configuration, _ = buffer_at(raw, _CONFIGURATION_OFFSET)
            self._servers.configuration(configuration)

        if _STATES[state] == "looking":
            message = self.message("MsgVote", round_, first, mark, raw)
            message.index = max(0, zxid)
            message.log_term = message.index >> _EPOCH_SHIFT
        else:
            message = self.message("MsgNotification", 0, first, mark, raw)
        message.group = "election"
        leader_name = self._servers.label(leader)
        message.context = f"{_STATES[state]}, for {leader_name}".encode()
        message.extra = {"state": _STATES[state], "leader": leader_name, "round": round_, "epoch": epoch, "zxid": zxid}
        self.out.message(message)


def _election_taps(output: Output) -> PairTaps:
    servers = servers_of(output)
    return pairs(output, lambda flow, dials, joined: ElectionTap(output, flow, servers, dials=dials, joined=joined))


ELECTION = Codec(
    name="zookeeper-election",
    summary="ZooKeeper's leader election, on the election port",
    begins=_begins_election,
    taps=_election_taps,
    systems=("zookeeper",),
    why_not=WHY_NOT,
    deviations=("a server changes its vote as it learns of better candidates, so votes of one round may differ",),
    variant=Variant(is_raft=False),
)
