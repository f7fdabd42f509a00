import os
import subprocess
import sys
from pathlib import Path

import orjson
import pytest
from scapy.layers.inet import IP, TCP
from scapy.packet import Raw

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.pipe import NO_LINK, NOBODY, PipeFrame, RecordedPacket, encode
from raftmon.monitor.recorder.recorder import PcapngFile, Recorder, default_sink
from raftmon.setup.topology import Link, Topology


def tcp(source, target, payload=b"hello"):
    return bytes(IP(src=source, dst=target) / TCP(dport=2380) / Raw(payload))


ARRIVED = tcp("10.77.1.2", "10.78.2.2")
REAL = tcp("10.77.1.2", "10.77.2.2")


def config(folder):
    return MonitorConfig.of_topology(
        Topology.star(2), Path(folder), monotonic_ns=100, wall_ns=1_700_000_000_000_000_100
    )


class Collecting:
    def __init__(self):
        self.packets = []
        self.ticks = []

    def packet(self, packet):
        self.packets.append(packet)

    def tick(self, now_ns):
        self.ticks.append(now_ns)

    def close(self):
        return {"packets": len(self.packets)}


class Failing(Collecting):
    def packet(self, packet):
        raise KeyError("no such thing")


@pytest.fixture
def recorder(tmp_path_factory):
    def create(sink=None, **options):
        own = config(tmp_path_factory.mktemp("recorder"))
        return Recorder(AddressBook(own), PcapngFile(own), sink, clock_ns=lambda: 5_000_000, **options)

    return create


def test_sinks_get_packets_between_real_addresses_with_good_checksums(recorder):
    sink = Collecting()
    one = recorder(sink)
    one.feed(encode([PipeFrame(7, 0, ARRIVED, "delay 5 ms", True, tcp("10.77.1.2", "10.78.2.2", b"jello"))]))
    one.work(1000)
    (packet,) = sink.packets
    assert packet.data == REAL
    assert (packet.number, packet.time_ns, packet.link) == (1, 7, Link("n1", "n2"))
    assert (packet.verdict_comment, packet.delivered) == ("delay 5 ms", True)


def test_strangers_are_recorded_as_they_are(recorder):
    sink = Collecting()
    one = recorder(sink)
    one.feed(encode([(7, NO_LINK, b"\x45whatever")]))
    one.work(1000)
    assert (sink.packets[0].link, sink.packets[0].data) == (NOBODY, b"\x45whatever")


def test_a_sink_that_fails_is_dropped_and_told_while_the_file_goes_on(tmp_path):
    bad = Failing()
    file = PcapngFile(config(tmp_path))
    one = Recorder(AddressBook(config(tmp_path)), file, bad, clock_ns=lambda: 5_000_000)
    one.feed(encode([(7, 0, ARRIVED), (8, 0, ARRIVED)]))
    one.work(1000)
    one.tick()
    one.feed(encode([(9, 0, ARRIVED)]))
    one.close()
    report = one.report()
    assert bad.ticks == []
    assert (list(report["sinks"]), report["sinks"]["pcapng"]["packets"]) == (["pcapng"], 3)
    assert len(report["errors"]) == 1
    assert report["errors"][0].startswith("messages: KeyError: 'no such thing' (test_recorder.py:")


def test_the_sink_is_told_the_time(recorder):
    sink = Collecting()
    recorder(sink).tick()
    assert sink.ticks == [5_000_000]


def test_the_lag_is_that_of_the_oldest_packet_of_a_batch(recorder):
    one = recorder()
    one.feed(encode([(1_000_000, 0, ARRIVED), (4_999_999, 0, ARRIVED)]))
    assert one.report()["lag_ms"]["max"] == 4.0


@pytest.fixture
def process(tmp_path):
    """A recorder process, its input, and the folder it writes to."""
    path = tmp_path / "config.json"
    path.write_bytes(config(tmp_path).to_json())
    child = subprocess.Popen(
        [sys.executable, "-m", "raftmon.monitor.recorder", path], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    yield child, tmp_path
    child.kill()
    child.wait()
    child.stdout.close()


def comments(folder):
    command = ["tshark", "-r", folder / "packets.pcapng", "-T", "fields", "-e", "frame.interface_name"]
    found = subprocess.run([*command, "-e", "frame.comment"], capture_output=True, text=True)
    return [tuple(line.split("\t")) for line in found.stdout.splitlines()], found.stderr


@pytest.mark.slow
@pytest.mark.programs("tshark")
def test_the_process_ends_its_file_when_the_monitor_is_gone(process):
    child, folder = process
    child.stdin.write(encode([(200, 0, ARRIVED), PipeFrame(300, 1, ARRIVED, "drop", False)]) + b"half a fra")
    child.stdin.close()
    *_, last = map(orjson.loads, child.stdout)
    assert child.wait(10) == 0
    assert last["finished"] is True
    assert (last["packets"], last["incomplete_bytes"]) == (2, 10)
    assert comments(folder)[0] == [("n1->n2", ""), ("n1->c1", "drop")]


@pytest.mark.slow
@pytest.mark.programs("tshark")
def test_what_was_recorded_can_be_read_after_the_process_is_killed(process):
    child, folder = process
    path = folder / "packets.pcapng"
    child.stdout.readline()  # it runs
    whole = path.stat().st_size + 50 * (32 + (len(ARRIVED) + 3 & ~3))  # the file grows by pages while it is written to
    child.stdin.write(encode([(200, 0, ARRIVED)] * 50))
    child.stdin.flush()
    while path.stat().st_size < whole:
        os.sched_yield()
    child.kill()
    child.wait()
    rows, errors = comments(folder)
    assert len(rows) == 50
    assert "cut short" not in errors


@pytest.mark.slow
def test_a_folder_that_cannot_be_written_is_said_in_a_sentence(tmp_path):
    path = tmp_path / "config.json"
    path.write_bytes(config("/nowhere/at/all").to_json())
    found = subprocess.run(
        [sys.executable, "-m", "raftmon.monitor.recorder", path],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert found.returncode == 64
    assert found.stderr == (
        "raftmon recorder: cannot write /nowhere/at/all/packets.pcapng: No such file or directory; "
        "choose another folder\n"
    )


def test_without_a_codec_nothing_is_decoded(tmp_path):
    one = MonitorConfig.of_topology(Topology.star(2), tmp_path, monotonic_ns=1, wall_ns=1)
    assert default_sink(one) is None


@pytest.mark.parametrize(("source", "tls_is_counted"), [("c1", False), ("n2", True)])
def test_the_tls_of_clients_hides_no_message(source, tls_is_counted, tmp_path):
    topology = Topology.star(2)
    sink = default_sink(MonitorConfig.of_topology(topology, tmp_path, monotonic_ns=1, wall_ns=1, decode="etcd"))
    segment = IP(src=topology.host(source).address, dst="10.77.1.2") / TCP(dport=2380, flags="S", seq=0)
    sink.packet(RecordedPacket(1, 1, Link(source, "n1"), bytes(segment), "", True, None))
    segment[TCP].flags, segment[TCP].seq = "A", 1
    hello = b"\x16\x03\x01\x00\x40\x01" + bytes(63)
    sink.packet(RecordedPacket(2, 2, Link(source, "n1"), bytes(segment / Raw(hello)), "", True, None))
    sink.close()

    with open_messages(tmp_path) as record:
        assert bool(read_meta(record)["counters"]["tls_bytes"]) == tls_is_counted


class FullDisk(PcapngFile):
    room = 2  # for the header, and one more write

    def write(self, blocks):
        if not self.room:
            raise OSError(28, "No space left on device")
        self.room -= 1
        super().write(blocks)


class FullAtItsEnd(PcapngFile):
    def close(self):
        raise OSError(28, "No space left on device")


def test_a_full_disk_ends_the_file_and_nothing_else(tmp_path):
    sink = Collecting()
    one = Recorder(AddressBook(config(tmp_path)), FullDisk(config(tmp_path)), sink, clock_ns=lambda: 5_000_000)
    for time_ns in (200, 300, 400):
        one.feed(encode([(time_ns, 0, ARRIVED)]))
        one.tick()
    assert one.must_work
    one.close()
    report = one.report()
    assert [packet.time_ns for packet in sink.packets] == [200, 300, 400]
    assert list(report["sinks"]) == ["messages"]
    assert len(report["errors"]) == 1
    assert report["errors"][0].startswith("pcapng: OSError: [Errno 28] No space left on device")


def test_a_file_that_cannot_be_closed_costs_the_sink_nothing(tmp_path):
    one = Recorder(AddressBook(config(tmp_path)), FullAtItsEnd(config(tmp_path)), Collecting())
    one.feed(encode([(200, 0, ARRIVED)]))
    one.close()
    report = one.report()
    assert report["sinks"] == {"messages": {"packets": 1}}
    assert report["errors"][0].startswith("pcapng: OSError: [Errno 28] No space left on device")


def test_packets_that_wait_come_out_as_all_at_once(recorder):
    texts = ["", "cut", "drop\nzwölf\nlines"]
    frames = [PipeFrame(10 + n, n % 2, bytes([0x45]) + bytes(30 + n), texts[n % 3], n % 5 != 0) for n in range(60)]
    data = encode(frames)
    at_once, waiting = Collecting(), Collecting()
    one = recorder(at_once)
    other = recorder(waiting, most_waiting=1000)
    one.feed(data)
    size = one.waiting_bytes
    one.work(size)
    for place in range(0, len(data), 700):
        other.feed(data[place : place + 700])
    assert not waiting.packets
    assert other.waiting_bytes == size
    assert other.must_work
    other.work(333)
    assert 0 < len(waiting.packets) < 60
    other.close()
    assert waiting.packets == at_once.packets
    assert [(each.time_ns, each.link_id, each.verdict_comment, each.delivered) for each in at_once.packets] == [
        (frame.time_ns, frame.link_id, frame.comment, frame.delivered) for frame in frames
    ]
    assert other.report()["waiting_bytes"] == 0
    assert other.report()["most_waiting_bytes"] == size


@pytest.mark.parametrize("content", [b"", bytes(5000)], ids=["shortened", "changed"])
def test_a_capture_that_is_damaged_before_its_decoding_is_an_error(tmp_path, content):
    one = Recorder(AddressBook(config(tmp_path)), PcapngFile(config(tmp_path)), Collecting())
    one.feed(encode([(200, 0, ARRIVED)]))
    one.tick()
    (tmp_path / "packets.pcapng").write_bytes(content)

    one.close()

    assert "another program has" in one.report()["errors"][0]


def test_many_small_packets_must_be_decoded_although_their_bytes_are_few(recorder, monkeypatch):
    monkeypatch.setattr("raftmon.monitor.recorder.recorder._MAX_WAITING_PACKETS", 2)
    one = recorder(Collecting())
    for must_work in (False, False, True):
        one.feed(encode([(200, 0, ARRIVED)]))
        assert one.must_work == must_work
