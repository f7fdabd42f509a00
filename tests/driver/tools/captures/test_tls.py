"""Encrypted connections are read if their secrets are known."""

from __future__ import annotations

import signal
import socket
import ssl
import struct
import subprocess
import sys

import pytest

from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.setup.util.waiting import eventually
from tests.driver.tools.captures.small_redis import SmallRedis, ask, certificate
from tests.support.command_line import raftmon

SUITES = ["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-RSA-CHACHA20-POLY1305", "TLSv1.3"]


@pytest.mark.net
@pytest.mark.parametrize("suite", SUITES)
def test_a_capture_is_decrypted(tmp_path, suite):
    path = certificate(tmp_path)
    served, wanted = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context(cafile=path)
    served.load_cert_chain(path)
    wanted.check_hostname = False
    if suite != "TLSv1.3":
        wanted.maximum_version = ssl.TLSVersion.TLSv1_2
        wanted.set_ciphers(suite)
    wanted.keylog_filename = str(tmp_path / "keys.log")
    capture = tmp_path / "clients.pcapng"
    command = [sys.executable, "-m", "raftmon.driver.tools.captures.sniffer", str(capture)]
    server = SmallRedis(served)
    with subprocess.Popen(command) as capturing:
        eventually(capture.exists, "the capture")
        for number in range(3):
            with wanted.wrap_socket(socket.create_connection(("127.0.0.1", server.port))) as client:
                assert ask(client, "SET", "x", str(number) * 5000) == b"+OK\r\n"
                server.stale = number == 2
                ask(client, "GET", "x")
        capturing.send_signal(signal.SIGTERM)
    server.close()
    sealed = raftmon("check", capture)
    assert (sealed.returncode, f"127.0.0.1:{server.port} (3)" in sealed.stdout) == (2, True), sealed.stdout
    opened = raftmon("check", capture, "--tls-keys", tmp_path / "keys.log")
    assert (opened.returncode, "6 operations" in opened.stdout) == (1, True), opened.stdout
    assert "3 connections were decrypted" in opened.stdout
    header, keys = PcapngWriter(["clients"], 0, "raftmon").header, (tmp_path / "keys.log").read_bytes()
    keys += b"\n" * (-len(keys) % 4)
    size = struct.pack("<I", len(keys) + 20)
    secrets = struct.pack("<I", 10) + size + struct.pack("<II", 0x544C534B, len(keys)) + keys + size
    capture.write_bytes(header + secrets + capture.read_bytes().removeprefix(header))
    assert "3 connections were decrypted" in raftmon("check", capture).stdout
