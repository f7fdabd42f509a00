"""What a node of Kafka is started with, registers that are replayed from a log, and two questions in its protocol."""

from __future__ import annotations

import socketserver
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.kafka import adapter as kafka_calls
from raftmon.adapters.kafka.adapter import KafkaAdapter, Quorum
from raftmon.adapters.kafka.client import KafkaClient, import_library
from raftmon.adapters.kafka.java import NEVER_SENT, SENT_ONCE
from raftmon.adapters.kafka.server import FIRST_METADATA
from raftmon.adapters.outcomes import judge
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Topology


@pytest.fixture
def release(tmp_path: Path) -> Path:
    """What an installed release has, but for Kafka."""
    folder = tmp_path / "kafka@4.1.1"
    (folder / FIRST_METADATA).mkdir(parents=True)
    (folder / FIRST_METADATA / "bootstrap.checkpoint").write_bytes(b"first")
    (folder / "kafka").write_text("#!/bin/sh\n")
    (folder / "kafka").chmod(0o755)
    return folder


def test_a_node_is_told_all_controllers_and_formats_its_storage_once(release: Path, tmp_path: Path) -> None:
    topology = Topology.star(3, transparent=True)
    adapter = KafkaAdapter({"server": str(release / "kafka"), "flush": 1, "extra": "num.io.threads=2;a.b=c"})
    command = adapter.command(topology.nodes[1], topology, tmp_path / "n2")
    settings = dict(line.split("=", 1) for line in (tmp_path / "n2/server.properties").read_text().splitlines())
    assert settings["controller.quorum.voters"] == "1@10.77.1.2:9093,2@10.77.2.2:9093,3@10.77.3.2:9093"
    assert settings["listeners"] == "PLAINTEXT://10.77.2.2:9092,CONTROLLER://10.77.2.2:9093"
    assert (settings["log.flush.interval.messages"], settings["min.insync.replicas"]) == ("1", "2")
    assert (settings["num.io.threads"], settings["a.b"]) == ("2", "c")
    assert "node.id=2\n" in (command.data / "meta.properties").read_text()
    (command.data / "bootstrap.checkpoint").write_bytes(b"later")
    adapter.command(topology.nodes[1], topology, tmp_path / "n2")
    assert (command.data / "bootstrap.checkpoint").read_bytes() == b"later"


@pytest.mark.parametrize(
    "wrong", [{"acks": "some"}, {"client": "c"}, {"extra": "rubbish"}, {"leads": "k2"}, {"heap": 1}]
)
def test_options_that_there_are_not_are_refused(wrong: dict[str, object]) -> None:
    with pytest.raises(InputError, match=str(next(iter(wrong)))):
        KafkaAdapter(wrong)


def test_producers_are_idempotent_where_acknowledgements_allow_it() -> None:
    assert KafkaAdapter().promises == {}
    for options in ({"idempotent": False}, {"acks": "1"}):  # a record may be there twice
        assert KafkaAdapter(options).promises == {"kafka": "kafka:duplicates=allowed"}
    with pytest.raises(InputError, match="idempotent=true needs acks=all, not acks=1"):
        KafkaAdapter({"idempotent": True, "acks": "1"})


@pytest.mark.parametrize(
    ("error", "message", "once", "again"),
    [
        # Also the answer to a record that was appended, if its leader was replaced while replicas were waited for.
        ("NotLeaderOrFollowerException", "For requests intended only for the leader …", False, False),
        ("UnknownTopicOrPartitionException", "This server does not host this topic-partition.", False, False),
        ("NotEnoughReplicasAfterAppendException", "Messages are written to the log, but …", False, False),
        ("NotEnoughReplicasException", "Messages are rejected since there are fewer in-sync replicas …", True, False),
        ("TimeoutException", "Expiring 1 record(s) for k0-0:2000 ms has passed since batch creation", False, False),
        ("TimeoutException", "Topic k0 not present in metadata after 2000 ms.", True, True),
        ("BufferExhaustedException", "Failed to allocate 99 bytes within the configured max blocking time", True, True),
    ],
)
def test_a_send_failed_for_certain_only_if_nothing_can_have_been_appended(
    error: str, message: str, once: bool, again: bool
) -> None:
    assert (judge(SENT_ONCE, error, message) is not None) == once
    assert (judge(NEVER_SENT, error, message) is not None) == again


def test_a_release_that_is_not_whole_is_named(release: Path, tmp_path: Path) -> None:
    (release / FIRST_METADATA / "bootstrap.checkpoint").unlink()
    (release / FIRST_METADATA).rmdir()
    topology = Topology.star(1)
    with pytest.raises(InputError, match="servers install kafka --again"):
        KafkaAdapter({"server": str(release / "kafka")}).command(topology.nodes[0], topology, tmp_path / "n1")
    with pytest.raises(InputError, match="run `raftmon servers install kafka`"):
        KafkaAdapter({"server": "/nowhere/kafka"}).command(topology.nodes[0], topology, tmp_path / "n1")


def test_a_missing_client_library_is_named(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="need no_such_client"):
        import_library("no_such_client", str(tmp_path))


class FakeLibrary:
    """Logs in memory. ``hidden`` records at the end are not fetched: their time has not come."""

    def __init__(self, logs: dict[str, list[bytes]]) -> None:
        self.logs = logs
        self.hidden = 0

    def send(self, log: str, data: bytes) -> int:
        self.logs.setdefault(log, []).append(data)
        return len(self.logs[log]) - 1

    def transaction(self, name: str, records: Sequence[tuple[str, bytes]], commit: bool) -> list[int]:
        return [self.send(*record) for record in records]

    def fetch(self, log: str, offset: int, timeout_s: float) -> tuple[list[tuple[int, bytes]], bool]:
        found = list(enumerate(self.logs.get(log, [])))
        return found[offset : len(found) - self.hidden][:3], True

    def end(self, log: str) -> int:
        return len(self.logs.get(log, [])) - self.hidden

    def close(self) -> None:
        pass


def clients(count: int, reads: str = "log") -> list[tuple[KafkaClient, FakeLibrary]]:
    libraries = [FakeLibrary({}) for _ in range(count)]
    for library in libraries:
        library.logs = libraries[0].logs
    return [(KafkaClient(library, 0.05, reads), library) for library in libraries]


def test_registers_are_what_the_log_makes_of_them() -> None:
    (one, _), (two, _) = clients(2)
    one.write("x", 1)
    two.cas("x", 1, True)
    with pytest.raises(Definite) as refused:
        one.cas("x", 1, 3)
    assert (refused.value.seen, refused.value.has_seen) == (True, True)
    assert [one.read("x"), two.read("x"), two.read("y")] == [True, True, None]


def test_a_change_that_was_appended_twice_takes_effect_once() -> None:
    (one, library), (two, _) = clients(2)
    one.write("x", 1)
    first = library.logs["kv"][-1]
    two.write("x", 2)
    library.logs["kv"].append(first)
    assert [one.read("x"), two.read("x")] == [2, 2]


def test_a_compare_and_set_is_answered_by_its_first_record() -> None:
    ((client, library),) = clients(1)
    client.write("x", 1)
    send = library.send

    def send_twice(log: str, data: bytes) -> int:
        send(log, data)
        return send(log, data)  # the leader's answer to the first one was lost

    library.send = send_twice  # type: ignore[method-assign]
    client.cas("x", 1, 2)
    assert client.read("x") == 2


def test_what_was_sent_and_not_replayed_is_not_known() -> None:
    ((client, library),) = clients(1)
    client.write("x", 1)
    library.hidden = 1
    with pytest.raises(Definite, match="not its end"):
        client.read("x")
    with pytest.raises(Indefinite, match="its answer was not read"):
        client.cas("x", 1, 2)


def test_a_read_to_the_end_believes_what_it_is_told() -> None:
    (writer, _), (reader, library) = clients(2, "end")
    writer.write("x", 1)
    assert reader.read("x") == 1
    writer.write("x", 2)
    library.hidden = 1
    assert reader.read("x") == 1


def test_a_poll_brings_nothing_only_at_the_end() -> None:
    ((client, library),) = clients(1)
    assert client.poll("k0") == []
    assert [client.send("k0", value) for value in "abcd"] == [0, 1, 2, 3]
    assert client.poll("k0") == [(0, "a"), (1, "b"), (2, "c")]
    library.hidden = 1
    with pytest.raises(Definite, match="nothing came of k0 from offset 3 on"):
        client.poll("k0")
    library.hidden = 0
    assert [client.poll("k0"), client.poll("k0")] == [[(3, "d")], []]
    client.seek("k0", 2)
    assert client.poll("k0") == [(2, "c"), (3, "d")]


@contextmanager
def answering(answer: bytes | Callable[[int, bytes], bytes]) -> Iterator[int]:
    """A node on loopback that gives every request this answer, or that of a function of its kind and body; its port."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            size = int.from_bytes(self.request.recv(4), "big")
            request = self.request.recv(size)
            body = answer if isinstance(answer, bytes) else answer(int.from_bytes(request[:2], "big"), request[18:])
            self.request.sendall((len(body) + 5).to_bytes(4, "big") + request[4:8] + b"\0" + body)

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()


def number(value: int) -> bytes:
    return value.to_bytes(4, "big", signed=True)


BROKER = number(2) + b"\x0a10.77.2.2" + number(9092) + b"\0\0"
PARTITION = bytes(2) + number(0) + number(2) + number(5) + b"\x03" + number(1) + number(2) + b"\x02" + number(2)
METADATA = number(0) + b"\x02" + BROKER + b"\x03ab" + number(1) + b"\x02" + bytes(2) + b"\x03k0\0\x02" + PARTITION


def test_who_leads_a_log_and_who_is_in_sync() -> None:
    with answering(METADATA + b"\x01\0" + number(0) + b"\0" + number(0) + b"\0") as port:
        assert kafka_calls.log_state("127.0.0.1", port, "k0", 1.0) == (2, 5, (2,))
    with answering(METADATA[:-6]) as port, pytest.raises(ValueError, match="ends early"):
        kafka_calls.log_state("127.0.0.1", port, "k0", 1.0)


def test_the_leader_of_another_log_can_be_meant(monkeypatch: pytest.MonkeyPatch) -> None:
    led = {"k0": 1, "k1": 2, "kv": 3}
    monkeypatch.setattr(
        kafka_calls, "log_state", lambda _address, _port, log, _timeout_s: kafka_calls.LogState(led[log], 4, (1, 2, 3))
    )
    nodes = Topology.star(3, transparent=True).nodes
    for given, name in (({}, "n1"), ({"leads": "partition"}, "n1"), ({"leads": "k1"}, "n2"), ({"leads": "kv"}, "n3")):
        said = {node.name: KafkaAdapter(given).leadership(node, 1.0) for node in nodes}
        assert said == {node.name: (node.name == name, 5) for node in nodes}


def test_who_leads_the_metadata() -> None:
    head = b"\x02\x13__cluster_metadata\x02" + number(0)
    with answering(bytes(2) + head + bytes(2) + number(3) + number(7) + bytes(8) + b"\x01\x01\0\0\0") as port:
        assert kafka_calls.quorum_leader("127.0.0.1", port, 1.0) == (3, 7)
    with answering(b"\0\x06\x01\0") as port, pytest.raises(ValueError, match="refused"):
        kafka_calls.quorum_leader("127.0.0.1", port, 1.0)


def replica(node: int, directory: bytes) -> bytes:
    return number(node) + directory + bytes(24) + b"\0"


class Controller:
    """The leader of a quorum of n1 and n2, which n4 copies. ``dynamic`` releases know the voters' directories."""

    def __init__(self, *, dynamic: bool) -> None:
        self.port = 0
        self.changes: list[tuple[int, bytes]] = []
        self.voters = [replica(node, (b"%d" % node) * 16 if dynamic else bytes(16)) for node in (1, 2)]

    def __call__(self, kind: int, body: bytes) -> bytes:
        if kind == 60:  # DescribeCluster
            at = number(1) + b"\x0a127.0.0.1" + number(self.port) + b"\0\0"
            return number(0) + b"\0\0\0\x02\x02c" + number(1) + b"\x02" + at + number(0) + b"\0"
        if kind == 55:  # DescribeQuorum
            part = number(0) + b"\0\0\0" + bytes(16) + b"\x03" + b"".join(self.voters) + b"\x02" + replica(4, b"4" * 16)
            return b"\0\0\0\x02\x02m\x02" + part + b"\0\0\x01\0"
        self.changes.append((kind, body))
        return number(0) + b"\0\0\0" + (b"\x01\0" if kind == 57 else b"\0")  # UpdateFeatures lists the features


def test_voters_are_changed_by_their_leader_and_named_with_their_directories() -> None:
    controller = Controller(dynamic=True)
    with answering(controller) as controller.port:
        quorum = Quorum(("127.0.0.1", controller.port), 5.0)
        assert list(quorum.replicas()[0]) == [1, 2]
        quorum.remove(2)
        quorum.add(4, ("10.77.4.2", 9093))
        with pytest.raises(RaftmonError, match="node 3 has not copied"):
            quorum.add(3, ("10.77.3.2", 9093))
    changes = [change for change in controller.changes if change[0] != 57]
    listener = b"\x02\x0bCONTROLLER\x0a10.77.4.2" + (9093).to_bytes(2, "big") + b"\0"
    assert changes == [
        (81, b"\0" + number(2) + b"2" * 16 + b"\0"),
        (80, b"\0" + number(5000) + number(4) + b"4" * 16 + listener + b"\0"),
    ]


def test_a_release_whose_voters_stay_says_so() -> None:
    controller = Controller(dynamic=False)
    with answering(controller) as controller.port, pytest.raises(RaftmonError, match=r"only Kafka 4\.1 and newer"):
        Quorum(("127.0.0.1", controller.port), 5.0).remove(2)
    assert [kind for kind, _ in controller.changes] == [57], "it was asked for, and nothing was removed"
