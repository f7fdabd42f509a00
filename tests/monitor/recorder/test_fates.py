"""The log says what rules did to each message and when it arrived, however TCP has carried it."""

import contextlib
import itertools
import json
import random

import pytest

from raftmon.driver.cli import main
from raftmon.monitor.message_rules.deliveries import DeliveryLog
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.packets.view import ACK, RST, SYN
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.raft.message import StreamPosition
from raftmon.monitor.raft.treatment import DeliveryReport, RuleEffect, parse_treatment
from raftmon.monitor.recorder.message_sink import MessageRecord, decode_capture
from raftmon.monitor.recorder.pipe import FrameBatch, FrameDecoder, PipeFrame
from tests.monitor.message_rules.bench import Bench
from tests.monitor.raft.wire import (
    STREAM_ANSWER,
    Wire,
    append_entries,
    chunk,
    entry,
    frame,
    put,
    raftpb,
    stream_request,
)

MS = 1_000_000
NAMES = {"10.77.1.2": "n1", "10.77.2.2": "n2"}
RESPONSE = chunk(frame(raftpb(4, index=11)))


class Recording:
    """Streams of etcd through the rules and into the recorder, with a packet each millisecond."""

    def __init__(self, folder, *rules):
        self.folder = folder
        self.bench = Bench(*rules)
        self.record = MessageRecord(folder / "messages.sqlite", NAMES, live=True)
        self.packets = []
        self.now_ns = 0
        self.wire = self.open(40000)

    def open(self, port):
        wire = Wire(port=port)
        self.add(wire.packet("client", b"", SYN, wire.seq["client"] - 1))
        self.judge(wire.packet("server", b"", SYN | ACK, wire.seq["server"] - 1))
        self.add(wire.packet("client", stream_request("message")))
        wire.seq["client"] += len(stream_request("message"))
        self.send(STREAM_ANSWER, wire)
        return wire

    def add(self, packet, comment="", delivered=True):
        self.now_ns += MS
        comment = ", ".join(filter(None, (self.bench.stage.deliveries.take_comment(self.now_ns), comment)))
        self.packets.append((self.now_ns, packet, comment))
        self.record.packet(len(self.packets), self.now_ns, packet, comment, delivered)
        self.record.flush()

    def judge(self, packet):
        verdict = self.bench.engine.chain(0)(packet, self.now_ns + MS)
        self.add(packet, verdict.comment, bool(verdict.copies))

    def send(self, payload, wire=None):
        wire = wire or self.wire
        self.judge(wire.packet("server", payload))
        wire.seq["server"] += len(payload)

    def lose(self, *payloads):
        """Record segments that a packet rule drops. The next ``send`` retransmits from their first byte."""
        seq = self.wire.seq["server"]
        for payload in payloads:
            self.add(self.wire.packet("server", payload, seq=seq), "drop", delivered=False)
            seq += len(payload)

    def acknowledge(self, flags=ACK):
        self.add(self.wire.packet("client", b"", flags))

    def read(self, columns="action, arrival"):
        """Return the rows, which must be the same if the capture is decoded afterwards."""
        self.record.finish()
        writer = PcapngWriter(["n1->n2"], 10**18, "test")
        capture = self.folder / "copy.pcapng"
        capture.write_bytes(writer.header + b"".join(writer.packet(0, *packet) for packet in self.packets))
        decode_capture(capture, self.folder / "copy.sqlite", NAMES)

        tables = []
        for name in ("messages.sqlite", "copy.sqlite"):
            with contextlib.closing(open_store(self.folder / name)) as database:
                tables.append(list(map(tuple, database.execute(f"SELECT {columns} FROM messages ORDER BY id"))))
        assert tables[0] == tables[1]
        return tables[0]


def split(data, rng):
    cuts = sorted(rng.sample(range(1, len(data)), 4))
    return [data[start:end] for start, end in itertools.pairwise((0, *cuts, len(data)))]


@pytest.mark.parametrize("seed", range(15))
def test_a_rule_that_acts_on_a_retransmission_marks_the_right_ones_of_equal_messages(tmp_path, seed):
    rng = random.Random(seed)
    stream = b"".join(map(chunk, split(frame(raftpb(4, index=11)) * 12, rng)))
    recording = Recording(tmp_path, "MsgAppResp drop every 3")
    recording.send(chunk(frame(raftpb(8))))
    recording.lose(*split(stream, rng))
    for segment in split(stream, rng):
        recording.send(segment)
    recording.acknowledge()
    assert recording.read()[1:] == [("drop packet", "late"), ("drop packet", "late"), ("drop", "lost")] * 4


def test_an_equal_message_on_another_connection_does_not_take_the_mark(tmp_path):
    append = chunk(frame(raftpb(3, log_term=2, index=9, entries=[entry(2, 10, put(b"k", bytes(2000)))])))
    recording = Recording(tmp_path, "MsgApp drop every 2")
    other = recording.open(40001)
    recording.add(other.packet("server", append[:1000]), "held: a message goes on in the next segment")
    for part in (append[:1000], append[1000:]):
        recording.send(part, other)
        recording.send(part)
    assert recording.read() == [(None, None), ("drop", "lost")]


def test_a_step_may_come_with_a_packet_of_the_other_direction(tmp_path):
    recording = Recording(tmp_path, "MsgAppResp drop")
    recording.lose(RESPONSE)
    comment = recording.bench.engine.chain(0)(recording.wire.packet("server", RESPONSE), recording.now_ns).comment
    recording.add(recording.wire.packet("client", b""), comment)
    assert recording.read() == [("drop", "lost")]


@pytest.mark.parametrize(("flags", "fate"), [(ACK, ("late", 3 * MS)), (RST | ACK, ("lost", None))])
def test_only_an_acknowledgement_proves_that_a_retransmission_arrived(tmp_path, flags, fate):
    recording = Recording(tmp_path, "MsgVote drop")
    recording.lose(RESPONSE)
    recording.acknowledge()
    recording.send(RESPONSE)
    recording.acknowledge(flags)
    assert recording.read("arrival, late_ns") == [fate]


def test_a_dropped_repetition_stops_no_later_message(tmp_path):
    recording = Recording(tmp_path, "MsgVote drop")
    repetition = recording.wire.packet("server", RESPONSE)
    recording.send(RESPONSE)
    recording.add(repetition, "drop", delivered=False)
    recording.send(RESPONSE)
    assert recording.read() == [(None, None)] * 2


def test_a_connection_is_left_when_rules_have_left_it(tmp_path):
    recording = Recording(tmp_path, "MsgAppResp drop")
    assert not recording.record.fates.streams
    recording.send(RESPONSE)
    assert recording.record.fates.streams
    recording.now_ns += 10_000 * MS
    recording.acknowledge()
    assert not recording.record.fates.streams


@pytest.mark.parametrize(
    ("rule", "has_arrived", "text", "fields"),
    [
        ("MsgAppResp delay 5s", True, "arrived 5,000 ms later", {"action": "delay", "late_ms": 5000}),
        ("MsgAppResp delay 5s", False, "lost", {"arrival": "lost"}),
        ("MsgAppResp hold", True, "arrived 5,000 ms later", {"action": "hold", "arrival": "late", "rule": "r1"}),
        ("MsgAppResp duplicate 2", True, "2 copies arrived 5,000 ms later", {"copies_ms": [5000] * 2, "arrival": None}),
        ("n1->n2 forge MsgVote term 9", True, "[forged by the monitor, rule r1]", {"id": -1, "term": 9, "at_s": 5}),
    ],
)
def test_a_delivery_by_the_monitor_is_listed(tmp_path, capsys, rule, has_arrived, text, fields):
    recording = Recording(tmp_path, rule, "MsgHeartbeat drop")
    recording.send(RESPONSE)
    recording.bench.load()
    for receipt in recording.bench.agent.receipts:
        receipt(recording.now_ns + 5000 * MS, has_arrived)
    for _ in range(2):
        recording.now_ns += 3000 * MS
        recording.acknowledge()
    recording.read("arrival, late_ns, copies_ns")

    assert main(["messages", str(tmp_path / "messages.sqlite")]) == 0
    assert text in " ".join(capsys.readouterr().out.split())
    assert main(["messages", str(tmp_path / "messages.sqlite"), "--json"]) == 0
    last = json.loads(capsys.readouterr().out)[-1]
    assert {name: last[name] for name in fields} == fields


def test_a_report_joins_the_comment_of_a_batch_s_last_packet():
    position = StreamPosition(2380, 40000, 77, 1)
    log = DeliveryLog()
    log.add(position, 9 * MS, True)
    log.add(position, 2 * MS, False)
    batch = FrameBatch.of([(MS, 0, b"a"), PipeFrame(5 * MS, 1, b"b", "drop\nmine", delivered=False)])

    first, last = (PipeFrame(*fields) for fields in FrameDecoder().feed(batch.add_comment(log.take_comment).chunk))
    treatment = parse_treatment(last.comment)
    assert (first, last.delivered, len(log)) == (PipeFrame(MS, 0, b"a"), False, 1)
    assert (treatment.action, treatment.text) == (RuleEffect.DROP_PACKET, "mine")
    assert treatment.reports == (DeliveryReport(position, False, 3 * MS),)


@pytest.mark.parametrize("in_one_segment", [False, True])
def test_an_action_on_an_append_that_is_lost_at_a_join_marks_no_other(tmp_path, in_one_segment):
    recording = Recording(tmp_path, "MsgApp entries = 0 drop")
    joined = Wire(port=40001, syn=False)
    unrecorded = chunk(append_entries([entry(2, 14)], 13))  # only the rules learn the stream's position
    recording.bench.engine.chain(0)(joined.packet("server", unrecorded), recording.now_ns)
    joined.seq["server"] += len(unrecorded)

    chunks = [chunk(append_entries([], 14)), chunk(append_entries([entry(2, 15)], 14)), chunk(append_entries([], 15))]
    for payload in [b"".join(chunks)] if in_one_segment else chunks:
        recording.send(payload, joined)
    assert [(entries, action == "drop") for entries, action in recording.read("entries, action")] == [
        (1, False),
        (0, True),
    ]
