"""``raftmon monitor --client-ports``: what the clients of live servers see, judged every few seconds."""

from __future__ import annotations

import signal
import socket
import ssl
import struct
import subprocess
from contextlib import ExitStack

import pytest

from raftmon.setup.util.waiting import eventually
from tests.driver.tools.captures.small_redis import SmallRedis, ask, certificate
from tests.driver.tools.captures.test_kafka import Kafka, batch
from tests.support.command_line import command_line, raftmon


@pytest.fixture
def monitor(tmp_path):
    """Start the monitor with options, and return its process and what it has printed."""
    with ExitStack() as stack:

        def start(*options):
            log = tmp_path / "log"
            with log.open("w") as output:
                process = subprocess.Popen(
                    command_line("monitor", "--client-ports", *options), stdout=output, stderr=subprocess.STDOUT
                )
            stack.callback(process.kill)
            eventually(lambda: "Ctrl-C ends it" in log.read_text(), "the start")
            return process, log.read_text

        yield start


@pytest.mark.net
def test_a_stale_value_is_reported_while_clients_work(monitor, tmp_path):
    server = SmallRedis()
    process, said = monitor(server.port, "--record", tmp_path / "out")
    with socket.create_connection(("127.0.0.1", server.port)) as client:
        for number in range(20):
            ask(client, "SET", "x", str(number))
            ask(client, "GET", "x")
        eventually(lambda: "valid " in said(), "the first verdict")
        assert "invalid" not in said()
        server.stale = True
        assert ask(client, "GET", "x") == b"$2\r\n18\r\n"
        eventually(lambda: "invalid" in said(), "the second verdict")
        ask(client, "SET", "y", "1")
    process.send_signal(signal.SIGINT)
    assert process.wait(60) == 1
    *_, last = said().splitlines()
    assert last.startswith("verdict: invalid: on key 'x'")
    assert "42 operations in " in last
    again = raftmon("check", tmp_path / "out" / "clients.pcapng")
    assert (again.returncode, "42 operations" in again.stdout) == (1, True), again.stdout


class LiveKafka(Kafka):
    """Both ends of a connection to a broker."""

    def __init__(self, listener):
        self.client = socket.create_connection(listener.getsockname())
        self.server, _ = listener.accept()

    def ask(self, _at_ms, payload):
        self.client.sendall(payload)
        assert self.server.recv(len(payload), socket.MSG_WAITALL) == payload

    def answer(self, _at_ms, payload):
        self.server.sendall(payload)
        assert self.client.recv(len(payload), socket.MSG_WAITALL) == payload


@pytest.mark.net
def test_a_lost_record_is_reported_while_consumers_read(monitor):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        process, said = monitor(listener.getsockname()[1])
        producer, consumer = LiveKafka(listener), LiveKafka(listener)
        for talk in (producer, consumer):
            talk.call(0, 18, 0, b"", struct.pack(">hi", 0, 0))
        for offset in range(3):
            producer.send(0, offset, b"%d" % offset)
        consumer.fetch(0, 0, batch(0, (0, b"", b"0"), (1, b"", b"1")))
        eventually(lambda: "valid " in said(), "the first verdict")
        assert "invalid" not in said()
        producer.send(0, 3, b"3")
        consumer.fetch(0, 2, batch(2, (3, b"", b"3")))
        eventually(lambda: "was acknowledged and never polled" in said(), "the second verdict")
    process.send_signal(signal.SIGINT)
    assert process.wait(60) == 1
    assert "6 operations in " in said().splitlines()[-1]


@pytest.mark.net
def test_encrypted_connections_are_read_while_the_key_log_grows(monitor, tmp_path):
    path = certificate(tmp_path)
    served, wanted = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context(cafile=path)
    served.load_cert_chain(path)
    wanted.check_hostname = False
    server = SmallRedis(served)
    process, said = monitor("--tls-keys", tmp_path / "keys.log")
    wanted.keylog_filename = str(tmp_path / "keys.log")
    for number in range(20):
        with wanted.wrap_socket(socket.create_connection(("127.0.0.1", server.port))) as client:
            ask(client, "SET", "x", str(number))
    eventually(lambda: "valid " in said(), "the first verdict")
    process.send_signal(signal.SIGINT)
    assert process.wait(60) == 0
    assert "20 connections were decrypted" in said()


@pytest.mark.net
def test_silence_and_encrypted_connections_are_explained(monitor, tmp_path):
    path = certificate(tmp_path)
    served, wanted = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context(cafile=path)
    served.load_cert_chain(path)
    wanted.check_hostname = False
    server = SmallRedis(served)
    process, said = monitor()
    with wanted.wrap_socket(socket.create_connection(("127.0.0.1", server.port))) as client:
        ask(client, "SET", "x", "1")
        eventually(lambda: "no operations yet" in said(), "an explanation")
    assert f"connections to 127.0.0.1:{server.port} are encrypted (--tls-keys)" in said()
    process.send_signal(signal.SIGTERM)
    assert process.wait(60) == 2
    assert "verdict: unknown: no response to a client was seen" in said()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "said"),
    [
        ((), "needs --queue N and the nodes, or --client-ports"),
        (("--client-ports", "70000"), "from 1 to 65535"),
        (("--client-ports", "--queue", "5"), "needs no queue"),
        (("--queue", "5", "--closed"), "need --client-ports"),
    ],
)
def test_options_that_do_not_fit(options, said):
    done = raftmon("monitor", *options)
    assert (done.returncode, said in done.stderr) == (64, True), done.stderr


@pytest.mark.net
def test_an_interface_that_does_not_exist():
    done = raftmon("monitor", "--client-ports", "--interface", "eth99")
    assert (done.returncode, "eth99" in done.stderr) == (64, True), done.stderr
