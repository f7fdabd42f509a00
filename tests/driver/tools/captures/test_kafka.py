"""Producers and consumers of Kafka: a real broker, and logs that lose records."""

from __future__ import annotations

import json
import struct
import sys
from pathlib import Path

import pytest

from raftmon.driver.checkers.base import combine
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.histories.history import Meta
from raftmon.driver.histories.operation import NamedProcess
from raftmon.driver.histories.writers import events_of
from raftmon.driver.tools.captures.logs import ObservedLogs, Record
from raftmon.driver.tools.captures.verdict import check_captures
from raftmon.setup.binaries.servers import resolve
from tests.driver.tools.captures.made_captures import Talk, write_capture
from tests.support.command_line import raftmon

HERE = Path(__file__).parent


def varint(value):
    value, made = value << 1 ^ value >> 63, bytearray()
    while value > 127:
        made.append(value & 127 | 128)
        value >>= 7
    return bytes([*made, value])


def batch(base, *records):
    """Records (offset, key, value) as one batch of version 2."""
    body = b""
    for offset, key, value in records:
        one = (
            b"\0\0" + varint(offset - base) + varint(len(key)) + key
            if key
            else b"\0\0" + varint(offset - base) + varint(-1)
        )
        one += varint(len(value)) + value + b"\0"
        body += varint(len(one)) + one
    head = struct.pack(">ibIhiqqqhii", 0, 2, 0, 0, records[-1][0] - base, 0, 0, -1, -1, -1, len(records))
    return struct.pack(">qi", base, len(head + body)) + head + body


class Kafka(Talk):
    """A connection in the encoding of Kafka 0.11."""

    number = 0

    def call(self, at_ms, api, version, request, response):
        self.number += 1
        data = struct.pack(">hhih", api, version, self.number, 4) + b"test" + request
        self.ask(at_ms, struct.pack(">i", len(data)) + data)
        self.answer(at_ms + 0.5, struct.pack(">ii", 4 + len(response), self.number) + response)

    def send(self, at_ms, offset, value, key=b"", acks=-1):
        records = batch(0, (0, key, value))
        records = struct.pack(">i", len(records)) + records
        self.call(
            at_ms,
            0,
            3,
            struct.pack(">hhiih1sii", -1, acks, 1000, 1, 1, b"t", 1, 0) + records,
            struct.pack(">ih1siihqqi", 1, 1, b"t", 1, 0, 0, offset, -1, 0),
        )

    def fetch(self, at_ms, begin, records):
        self.call(
            at_ms,
            1,
            4,
            struct.pack(">iiiibih1siiqi", -1, 500, 1, 1 << 20, 0, 1, 1, b"t", 1, 0, begin, 1 << 20),
            struct.pack(">iih1siihqqii", 0, 1, 1, b"t", 1, 0, 0, 9, 9, -1, len(records)) + records,
        )


def judged(tmp_path, packets):
    _, results = check_captures([write_capture(tmp_path / "made.pcapng", packets)], check_safely)
    return combine(results).value, "; ".join(one.sentence for one in results)


def clients(keys=(b"", b"", b""), **options):
    packets = []
    producer, consumer = Kafka(packets, "10.0.0.9:9092"), Kafka(packets, "10.0.0.9:9092")
    for talk in (producer, consumer):
        talk.call(0, 18, 0, b"", struct.pack(">hi", 0, 0))
    for offset, key in enumerate(keys):
        producer.send(1 + offset, offset, b"%d" % offset, key, **options)
    return packets, consumer


def test_a_right_log(tmp_path):
    packets, consumer = clients()
    consumer.fetch(10, 0, batch(0, (0, b"", b"0"), (1, b"", b"1")))
    consumer.fetch(11, 2, batch(2, (2, b"", b"2")))
    verdict, sentence = judged(tmp_path, packets)
    assert (verdict, "3 records acknowledged on 1 logs, 3 records polled" in sentence) == ("valid", True)


def test_a_consumer_is_one_process_in_a_written_history(tmp_path):
    packets, consumer = clients()
    consumer.fetch(10, 0, batch(0, (0, b"", b"0"), (1, b"", b"1")))
    consumer.fetch(11, 2, batch(2, (2, b"", b"2")))
    history, _ = check_captures([write_capture(tmp_path / "made.pcapng", packets)], check_safely)
    assert len({event["process"] for event in events_of(history) if event["f"] in ("assign", "poll")}) == 1


def test_a_consumer_stays_one_process_if_a_response_is_stamped_after_its_next_request():
    logs = ObservedLogs()
    for offset, (call_ns, end_ns) in enumerate([(100, 210), (200, 300), (400, 500), (400, 600)]):
        logs.polled(1, "t-0", [Record(offset, None, str(offset))], offset, offset + 1, call_ns, end_ns)
    history = logs.history({1: NamedProcess(1, "consumer")}, {1: None}, Meta())
    assert len({event["process"] for event in events_of(history) if event["f"] in ("assign", "poll")}) == 1


def test_an_acknowledged_record_that_is_missing(tmp_path):
    packets, consumer = clients()
    consumer.fetch(10, 0, batch(0, (0, b"", b"0"), (2, b"", b"2")))
    verdict, sentence = judged(tmp_path, packets)
    assert verdict == "invalid"
    assert "was acknowledged and never polled" in sentence
    assert "unless a client outside the capture deleted records" in sentence


def test_another_value_at_an_offset(tmp_path):
    packets, consumer = clients()
    consumer.fetch(10, 1, batch(1, (1, b"", b"other"), (2, b"", b"2")))
    assert judged(tmp_path, packets)[0] == "invalid"


def test_what_may_be_missing(tmp_path):
    packets, consumer = clients((b"a", b"a", b"b"))  # compaction leaves the newest record of a key
    consumer.fetch(10, 0, batch(0, (1, b"a", b"1"), (2, b"b", b"2")))
    assert judged(tmp_path, packets)[0] == "valid"
    packets, consumer = clients(acks=1)
    consumer.fetch(10, 0, batch(0, (0, b"", b"0"), (2, b"", b"2")))
    assert judged(tmp_path, packets)[0] == "valid"
    packets, consumer = clients()
    consumer.fetch(10, 0, batch(0, (0, b"", b"0")))
    consumer.fetch(11, 2, batch(2, (2, b"", b"2")))  # it left out a record
    assert judged(tmp_path, packets)[0] == "valid"


def test_a_topic_that_is_created_again(tmp_path):
    packets, consumer = clients()
    consumer.fetch(10, 0, batch(0, (0, b"", b"0"), (1, b"", b"1"), (2, b"", b"2")))
    consumer.call(11, 20, 1, struct.pack(">ih1si", 1, 1, b"t", 1000), struct.pack(">iih1sh", 0, 1, 1, b"t", 0))
    consumer.fetch(12, 0, batch(0, (0, b"", b"new")))
    assert judged(tmp_path, packets)[0] == "valid"


@pytest.mark.servers
def test_a_real_broker(tmp_path):
    libraries = Path(resolve("kafka").path).parent / "python"
    program = f"env PYTHONPATH={libraries} {sys.executable} {HERE / 'clients' / 'kafka_log.py'} 2 lz4"
    options = ["--system", "kafka", "--fault", "none", "--duration", 3, "--store", tmp_path, "--json"]
    done = raftmon("run", "--client", program, *options)
    assert done.returncode == 0, done.stdout + done.stderr
    found = json.loads(done.stdout)
    assert found["operations"]["send"]["ok"] > 10
    assert found["operations"]["poll"]["ok"] > 0
