"""A server that is put back to an older copy of its data loses writes. Its clients' traffic shows it."""

from __future__ import annotations

import shutil
import subprocess
import sys
from contextlib import ExitStack, suppress

import etcd3
import pytest

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.util.waiting import eventually
from tests.support.command_line import raftmon

pytestmark = [pytest.mark.net, pytest.mark.servers]


def test_an_older_copy_of_the_data_is_invalid(tmp_path):
    capture, data = tmp_path / "clients.pcapng", tmp_path / "data"
    program = resolve("etcd@3.5.30").path

    def served():
        with suppress(etcd3.exceptions.Etcd3Exception):
            client = etcd3.client(timeout=5)
            client.get("x")
            return client

    def write(first, last):
        with ExitStack() as stack:
            server = stack.enter_context(subprocess.Popen([program, "--data-dir", data], stderr=subprocess.DEVNULL))
            stack.callback(server.kill)
            client = eventually(served, "etcd")
            for number in range(first, last):
                client.put("x", str(number))
                client.get("x")

    command = [sys.executable, "-m", "raftmon.driver.tools.captures.sniffer", str(capture)]
    with ExitStack() as stack:
        capturing = stack.enter_context(subprocess.Popen(command))
        stack.callback(capturing.terminate)
        eventually(capture.exists, "the capture")
        write(0, 10)
        shutil.copytree(data, tmp_path / "copy")
        write(10, 20)
        shutil.rmtree(data)
        shutil.copytree(tmp_path / "copy", data)
        write(20, 30)
    done = raftmon("check", capture)
    assert done.returncode == 1, done.stdout
    assert "read -> '9'" in done.stdout
