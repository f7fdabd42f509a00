"""Rules on open streams and on messages of any size, judged by decoding the bytes that the receiver gets."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmon.adapters.etcd.codec.raftpb import WireMessage, read_message
from raftmon.adapters.etcd.editing.skimmer import PACKETS_BEFORE_BYPASS
from raftmon.adapters.etcd.editing.snapshots import SnapshotMemory
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.monitor.packets.view import ACK, PacketView
from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.rules.actions.kinds import MessageCall
from raftmon.monitor.rules.language import parse_rule, write_rule
from raftmon.monitor.rules.message_view import MessageView
from raftmon.monitor.rules.rule import RuleSet
from raftmon.monitor.rules.verdict import Verdict
from raftmon.monitor.splice.segments import MASK, OutgoingSegment, build
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError
from tests.monitor.message_rules.bench import NAMES, Bench
from tests.monitor.raft.wire import A, B, Wire, append_entries, chunk, entry, frame, full, put, raftpb, scalar, sized

SEGMENT_BYTES = 1448
CHUNK_BYTES = 2048
LARGE = b"v" * 9000
FIRST_APPEND = full(raftpb(3, log_term=2, index=9))
SNAPSHOT = raftpb(7, term=300, snapshot=sized(2, scalar(2, 50) + scalar(3, 2)))
SNAPSHOT_REQUEST = b"POST /raft/snapshot HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n"


def split(data: bytes, size: int) -> list[bytes]:
    return [data[offset : offset + size] for offset in range(0, len(data), size)]


def chunked(body: bytes, size: int = CHUNK_BYTES) -> bytes:
    return b"".join(map(chunk, split(body, size)))


def transaction(*writes: tuple[bytes, bytes]) -> bytes:
    puts = b"".join(sized(2, sized(2, sized(1, key) + sized(2, value))) for key, value in writes)
    return sized(6, sized(1, sized(3, b"guard")) + puts) + sized(100, scalar(1, 7))


def writes_of(message: RaftMessage | WireMessage) -> dict[bytes, bytes]:
    operations = [operation for item in message.entries for operation in item.operations]
    return {operation.key: operation.value for operation in operations if operation.key}


class OpenConnection(Bench):
    """A connection that was open before its rules, with a receiver that reassembles and acknowledges segments."""

    def __init__(self, *rules: str) -> None:
        super().__init__(*rules)
        self.received = b""
        self._expected = self.wire.seq["server"]
        self._arrived: dict[int, bytes] = {}

    def transmit(self, data: bytes, segment_bytes: int = SEGMENT_BYTES) -> None:
        for payload in split(data, segment_bytes):
            packet = self.wire.packet("server", payload)
            self._receive(packet, self.send(payload))
            while self._acknowledge():
                pass

    def _acknowledge(self) -> bool:
        segment = OutgoingSegment(self.wire.seq["client"], self._expected, ACK, 60000, b"", b"")
        packet = build(self.wire.packet("client", b""), segment)
        return self._receive(packet, self.engine.chain(1)(packet, self.now_ns))

    def _receive(self, packet: bytes, verdict: Verdict) -> bool:
        for view in map(PacketView, [*(copy.data or packet for copy in verdict.copies), *verdict.inject]):
            if view.payload:
                self._arrived[view.seq] = view.payload

        advances = self._expected in self._arrived
        while payload := self._arrived.pop(self._expected, None):
            self.received += payload
            self._expected = (self._expected + len(payload)) & MASK
        return advances

    def decode(self, carrier: str = "msgapp") -> list[RaftMessage]:
        """Return the received messages that Raft does not ignore."""
        receiver = Wire().stream(carrier)
        for payload in split(self.received, SEGMENT_BYTES):
            receiver.server(payload)
        assert (receiver.decoder.taps.unparsed, self.shown) == (0, [])
        return [message for message in receiver.messages if message.kind not in ("MsgBeat", "MsgHup")]

    def posted(self) -> list[WireMessage]:
        return [read_message(body, 0, len(body)) for _, body, _ in self.agent.posted]


@pytest.mark.parametrize("value", [b"v", LARGE], ids=["small", "large"])
def test_the_first_append_on_an_open_stream_is_delayed(value: bytes) -> None:
    connection = OpenConnection("MsgApp delay 1s")

    connection.transmit(chunked(append_entries([entry(2, 10, put(b"k", value))], 9)))

    (posted,) = connection.posted()
    assert connection.decode() == []
    assert (posted.sender, posted.to, posted.term, posted.index, writes_of(posted)) == (A, B, 2, 9, {b"k": value})


def test_the_recorder_joins_an_open_stream_at_a_large_append_as_rules_do() -> None:
    recorder = Wire(syn=False)

    for payload in split(chunked(append_entries([entry(2, 10, put(b"k", LARGE))], 9)), SEGMENT_BYTES):
        recorder.server(payload)

    assert [writes_of(message) for message in recorder.messages] == [{b"k": LARGE}]


def test_an_empty_append_waits_for_the_leaders_term() -> None:
    connection = OpenConnection("MsgApp entries = 0 delay 1s")
    connection.transmit(chunk(append_entries([], 9)))
    assert connection.posted() == []

    connection.transmit(chunk(append_entries([entry(4, 10)], 9)))

    (posted,) = connection.posted()
    assert (posted.term, posted.log_term, posted.index, posted.commit) == (4, 4, 9, 9)


@pytest.mark.parametrize("segment_bytes", [400, SEGMENT_BYTES])
def test_a_function_sees_every_number_but_the_position_of_an_empty_append_on_an_open_stream(segment_bytes: int) -> None:
    """The types of ``MessageView`` rest on this."""
    views: list[MessageView] = []
    connection = OpenConnection()
    connection.engine.load(RuleSet((replace(parse_rule("MsgApp drop", NAMES), action=MessageCall(views.append)),)), 0)
    large = [entry(2, index, put(b"k", LARGE)) for index in (10, 11)]
    frames = [append_entries([], 9), append_entries(large, 9), append_entries([], 11)]

    for body in frames:
        connection.transmit(chunked(body), segment_bytes)

    assert [(view.commit, view.entries) for view in views] == [(9, 0), (9, 2), (11, 0)]
    assert [view.size for view in views] == list(map(len, frames))
    assert [(view.term, view.log_term, view.index) for view in views] == [(None, None, None), (2, 2, 9), (2, 2, 11)]


@pytest.mark.parametrize("condition", ['key has "pods"', "op = txn", "commit = 8", 'value = "last"'])
def test_conditions_see_the_end_of_a_large_append(condition: str) -> None:
    connection = OpenConnection(f"MsgApp {condition} drop")
    wanted = [entry(2, 10, put(b"a", LARGE)), entry(2, 11, transaction((b"b", LARGE), (b"/pods/1", b"last")))]

    connection.transmit(chunked(append_entries(wanted, 8) + append_entries([entry(2, 12, put(b"c", LARGE))], 9)))

    assert [(message.index, writes_of(message)) for message in connection.decode()] == [(11, {b"c": LARGE})]


@pytest.mark.parametrize(
    ("condition", "arriving"),
    [
        ('key has "pods"', [10, 12]),
        ('key in ("/pods/1", "other")', [12]),
        ('(key has "pods" or commit = 9)', [12]),
        ('entries > 0 and not key has "pods"', [11]),
        ('key !~ "pods"', [11]),
        ('key = "abc1"', [10, 11]),
    ],
)
def test_skimming_misses_no_key(condition: str, arriving: list[int]) -> None:
    connection = OpenConnection(f"MsgApp index > 8 and {condition} drop")
    connection.transmit(chunk(full(raftpb(3, log_term=2, index=8, entries=[entry(2, 9)]))))
    change_of_members = entry(2, 12, scalar(2, 1) + scalar(3, 0xABC1), kind=1)
    entries = [entry(2, 10, put(b"other", b"v")), entry(2, 11, put(b"/pods/1", b"v")), change_of_members]

    for commit, item in enumerate(entries, start=9):
        connection.transmit(chunk(append_entries([item], commit)))

    assert [message.index + 1 for message in connection.decode()] == [9, *arriving]


def test_a_trigger_sees_the_key_of_a_large_transaction() -> None:
    connection = OpenConnection()
    armed = connection.stage.arm(parse_trigger('MsgProp op = txn and key has "pods" repeat', NAMES), 0)
    connection.load()

    for key in (b"/nodes/1", b"/pods/1"):
        connection.transmit(chunked(frame(raftpb(2, entries=[entry(0, 0, transaction((key, LARGE)))]))))

    assert armed.fired == 1


@pytest.mark.parametrize(("key", "fired"), [("b", 1), ("c", 0)])
def test_a_trigger_sees_the_keys_of_every_segment(key, fired):
    connection = OpenConnection()
    armed = connection.stage.arm(parse_trigger(f"MsgApp key = {key}", NAMES), 0)
    connection.load()
    entries = [entry(2, 10, put(b"a", LARGE)), entry(2, 11, put(b"b", b"late"))]

    connection.transmit(chunked(FIRST_APPEND + append_entries(entries, 9)))

    assert armed.fired == fired
    assert writes_of(connection.decode()[-1]) == {b"a": LARGE, b"b": b"late"}


@pytest.mark.slow
@given(st.integers(100, 3000), st.integers(100, SEGMENT_BYTES), st.integers(0, 400))
@settings(max_examples=25, deadline=None)
def test_a_rewrite_changes_one_write_in_any_segmentation(chunk_bytes: int, segment_bytes: int, size: int) -> None:
    connection = OpenConnection(f'MsgApp key = b rewrite value "{"n" * size}"')
    entries = [entry(2, 10, put(b"a", LARGE)), entry(2, 11, transaction((b"b", b"o" * 200), (b"c", b"kept")))]
    body = FIRST_APPEND + append_entries(entries, 9) + b"\0" + append_entries([], 11)

    connection.transmit(chunked(body, chunk_bytes), segment_bytes)

    _, rewritten, last = connection.decode()
    assert writes_of(rewritten) == {b"a": LARGE, b"b": b"n" * size, b"c": b"kept"}
    assert (last.index, last.commit) == (11, 11)


def test_a_rewritten_term_does_not_spread_to_later_appends() -> None:
    connection = OpenConnection("MsgApp entries = 1 rewrite term 700 index 3")

    connection.transmit(chunk(FIRST_APPEND + append_entries([entry(2, 10)], 9) + append_entries([], 10)))

    assert [(message.term, message.index) for message in connection.decode()] == [(2, 9), (700, 3), (2, 10)]


def test_a_rewrite_that_changes_nothing_uses_up_no_count() -> None:
    connection = OpenConnection("MsgHeartbeat rewrite commit 0 count 1")

    for commit in (0, 300, 301):
        connection.transmit(chunk(frame(raftpb(8, commit=commit))))

    assert [message.commit for message in connection.decode("message")] == [0, 0, 301]


def test_a_shortened_stream_survives_a_pause_of_the_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    connection = OpenConnection("MsgHeartbeat rewrite commit 0")
    heartbeat = chunk(frame(raftpb(8, commit=300)))

    connection.transmit(heartbeat)
    with monkeypatch.context() as paused:
        paused.setattr(connection.engine, "chain", connection.engine.paused_chain)
        connection.transmit(heartbeat)
    connection.transmit(heartbeat)

    assert [message.commit for message in connection.decode("message")] == [0, 300, 0]


def test_a_retransmission_gets_the_same_rewrite() -> None:
    bench = Bench("MsgHeartbeat rewrite commit 1 count 1").stream()
    segment = chunk(frame(raftpb(8, commit=5)))

    for _ in range(2):
        assert bench.send(segment).copies[0].data.endswith(chunk(frame(raftpb(8, commit=1))))
        bench.wire.seq["server"] -= len(segment)


def test_a_long_row_of_unaligned_frames_passes_unchanged() -> None:
    connection = OpenConnection('MsgApp key has "absent" drop')
    appends = [append_entries([entry(2, index, put(b"k", LARGE))], 9) for index in range(10, 50)]

    connection.transmit(chunked(FIRST_APPEND + b"".join(appends)))

    assert [message.index for message in connection.decode()] == [9, *range(9, 49)]


@pytest.mark.parametrize(("key", "delivered"), [(b"/pods/1", 0), (b"/nodes/1", 1)])
def test_a_large_post_is_decided_when_it_is_complete(key: bytes, delivered: int) -> None:
    connection = OpenConnection('key has "pods" drop')
    proposal = raftpb(2, entries=[entry(0, 0, transaction((b"a", LARGE), (key, b"v")))])

    connection.transmit(b"POST /raft HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % len(proposal) + proposal)

    assert (connection.received.count(proposal), connection.agent.posted) == (delivered, [])


@pytest.mark.parametrize(("action", "term_received"), [("delay 1s", 1), ("duplicate", 300)])
def test_a_snapshot_is_delivered_with_its_database(action: str, term_received: int) -> None:
    connection = OpenConnection(f"MsgSnap {action}")

    connection.transmit(SNAPSHOT_REQUEST + chunked(frame(SNAPSHOT) + LARGE) + chunk(b""))

    receiver = Wire()
    receiver.client(connection.received)
    assert [message.term for message in receiver.messages] == [term_received]
    assert ([body for _, body, _ in connection.agent.posted], connection.agent.databases) == ([SNAPSHOT], [LARGE])


def test_a_snapshot_beyond_the_memory_is_reported_until_another_is_released() -> None:
    connection = OpenConnection("MsgSnap hold")
    connection.stage._snapshots = SnapshotMemory(len(LARGE))
    request = SNAPSHOT_REQUEST + chunked(frame(SNAPSHOT) + LARGE) + chunk(b"")

    connection.transmit(request * 2)
    connection.stage.release("r1", 1)
    connection.transmit(request)

    assert list(connection.engine.stats()["r1"]["unable"].values()) == [1]
    assert len(connection.stage.held()) == 1


def test_a_database_is_left_to_the_kernel_and_the_next_request_is_read() -> None:
    connection = OpenConnection("MsgSnap duplicate every 2")
    bypassed: list[bytes | None] = []
    connection.stage.bypass = lambda _addresses, ports: bypassed.append(ports)
    database = bytes(PACKETS_BEFORE_BYPASS * SEGMENT_BYTES)

    connection.transmit(SNAPSHOT_REQUEST + chunked(frame(SNAPSHOT) + database))
    assert any(bypassed)
    connection.wire.seq["server"] += 1_000_000  # the kernel forwarded the rest
    connection.transmit(SNAPSHOT_REQUEST + chunked(frame(SNAPSHOT) + LARGE) + chunk(b""))

    assert connection.agent.databases == [LARGE]


def test_acknowledgements_come_back_from_the_kernel_when_bytes_are_withheld() -> None:
    connection = OpenConnection("MsgApp value = absent drop")
    table: list[bytes | None] = []
    connection.stage.bypass = lambda _addresses, ports: table.append(ports)
    connection.stage.end_bypasses = table.clear

    connection.transmit(chunk(FIRST_APPEND) * PACKETS_BEFORE_BYPASS, len(chunk(FIRST_APPEND)))
    assert table == [None]
    connection.transmit(chunked(append_entries([entry(2, 10, put(b"k", LARGE))], 9)))
    assert table == []


def test_acknowledging_a_request_does_not_leave_its_stream_to_the_kernel() -> None:
    bench = Bench("n1->n2 MsgVote drop").stream()
    bypassed: list[bytes | None] = []
    bench.stage.bypass = lambda _addresses, ports: bypassed.append(ports)
    bench.stage._needs_acknowledgements = True
    bench.engine.chain(1)(bench.wire.packet("client", b"GET /raft/stream/message/1 HTTP/1.1\r\n\r\n"), 0)

    for _ in range(PACKETS_BEFORE_BYPASS):
        bench.send(b"")

    assert bypassed == []


@pytest.mark.parametrize(("is_there", "comment"), [(True, "kill n1"), (False, "kill n1: was not there")])
def test_a_packet_says_whether_its_rule_could_kill(is_there: bool, comment: str) -> None:
    bench = Bench("MsgVote kill source").stream()
    bench.stage.nodes = SimpleNamespace(act=lambda *_: is_there)

    assert bench.send(chunk(frame(raftpb(5)))).comment == f"{comment}, by rule r1"


def test_a_faults_rule_precedes_the_users() -> None:
    connection = OpenConnection("MsgApp accept")
    of_fault = replace(parse_rule("lose: MsgApp drop"), owner=RuleOwner.FAULT)
    connection.engine.load(connection.engine.ruleset.with_rule(of_fault), 0)
    connection.transmit(chunk(FIRST_APPEND))
    assert connection.decode() == []


def test_a_rewrite_is_written_as_it_is_read() -> None:
    line = 'MsgApp rewrite term 7 reject false value "a\\x00"'
    assert write_rule(parse_rule(line, NAMES)).endswith(line)


@pytest.mark.parametrize(
    ("line", "sentence"),
    [
        ("MsgApp rewrite", "or a field of a message"),
        ("MsgApp rewrite term 1 term 2", "rewritten twice"),
        ("MsgApp rewrite term 0 term 2", "rewritten twice"),
        ('MsgApp rewrite commit "x"', "a number for commit"),
        ('MsgVote rewrite key "k"', "only a MsgApp or a MsgProp has a key"),
    ],
)
def test_an_impossible_rewrite_is_refused(line: str, sentence: str) -> None:
    with pytest.raises(InputError, match=sentence):
        Bench(line)
