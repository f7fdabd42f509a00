"""JetStream's work queues and streams, on one real server."""

import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Taken
from raftmon.adapters.nats.adapter import CLIENT_PORT
from raftmon.adapters.nats.client import NatsClient
from raftmon.adapters.nats.request_client import EXPECTED
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.topology import Host
from raftmon.setup.util.waiting import eventually


@pytest.fixture
def clients(tmp_path: Path):
    host, made = Host("n1", os.getpid() % 250 + 1, "127.77"), []
    server = str(resolve("nats").path)
    command = [server, "-js", "-sd", tmp_path, "-a", host.address, "-p", str(CLIENT_PORT)]
    process = subprocess.Popen(command, stderr=subprocess.DEVNULL)

    def client(timeout_s: float = 20.0) -> NatsClient:
        made.append(NatsClient(host, timeout_s))
        return made[-1]

    client.server = process

    def bucket() -> bool:
        client(5.0).make_bucket(1)
        return True

    try:
        eventually(bucket, "a bucket", 30.0, not_yet=(Definite,))
        yield client
    finally:
        for one in made:
            one.close()
        process.kill()
        process.wait()


@pytest.mark.servers
def test_a_queue_gives_each_message_once_and_says_when_it_is_empty(clients) -> None:
    producer, consumer = clients(), clients()
    for value in (1, {"two": 2}):
        producer.enqueue("q0", value)
    assert [consumer.dequeue("q0"), producer.dequeue("q0")] == [Taken(1, False), Taken({"two": 2}, False)]
    assert consumer.dequeue("q0") is None


@pytest.mark.servers
def test_a_message_that_nobody_acknowledged_comes_again_and_is_no_empty_queue(clients) -> None:
    dies, other = clients(), clients()
    dies.enqueue("q0", 1)
    dies._ensure_connection().send("$JS.API.CONSUMER.MSG.NEXT.q0.takers", b"1")
    assert dies._ensure_connection().next(time.monotonic() + 5.0).body == b"1"
    with pytest.raises(Definite):
        clients(0.5).dequeue("q0")
    assert other.dequeue("q0") == Taken(1, True)


@pytest.mark.servers
def test_a_dequeue_without_a_response_has_an_unknown_outcome(clients) -> None:
    client = clients(2.0)
    client.enqueue("q0", 1)
    clients.server.send_signal(signal.SIGSTOP)
    os.waitpid(clients.server.pid, os.WUNTRACED)
    with pytest.raises(Indefinite):
        client.dequeue("q0")


@pytest.mark.servers
def test_a_log_has_offsets_from_0_on_and_each_client_its_own_place(clients) -> None:
    one, other = clients(), clients()
    assert [one.send("k0", value) for value in ("a", "b", "c")] == [0, 1, 2]
    assert other.poll("k0") == [(0, "a"), (1, "b"), (2, "c")]
    assert other.poll("k0") == []
    other.seek("k0", 1)
    assert other.poll("k0") == [(1, "b"), (2, "c")]


@pytest.mark.servers
def test_a_compare_and_set_needs_the_value_and_its_revision(clients) -> None:
    one, other = clients(), clients()
    one.cas("x", None, 1)
    assert (one.read("x"), other.read("y")) == (1, None)
    with pytest.raises(Definite) as refusal:
        other.cas("x", 2, 3)
    assert refusal.value.seen == 1
    with pytest.raises(Definite, match="10071"):
        one._put("x", 5, {EXPECTED: 77})
    other.write("x", 4)
    assert one.read("x") == 4
