"""A program of the user is the clients of a run: its traffic is the history."""

from __future__ import annotations

import json
import sys

import pytest

from tests.command_line import raftmon

PROGRAM = """
import os, time
import etcd3
hosts = [one.split(":") for one in os.environ["RAFTMON_ENDPOINTS"].split(",")]
clients = [etcd3.client(host=host, port=int(port), timeout=5) for host, port in hosts]
made = clients[0].transactions
clients[0].transaction(compare=[made.mod("new") == 0], success=[made.put("new", "1")], failure=[])
ends = time.monotonic() + 4
number = 0
while time.monotonic() < ends:
    number += 1
    clients[number % 3].put("x", str(number))
    assert clients[(number + 1) % 3].get("x")[0] == str(number).encode()
"""


@pytest.mark.servers
def test_its_traffic_is_checked(tmp_path):
    program = tmp_path / "load.py"
    program.write_text(PROGRAM)
    options = ["--fault", "slow-links(5ms)@1s..2s", "--duration", 4, "--store", tmp_path / "store", "--json"]
    done = raftmon("run", "--server", "etcd@3.4.23", "--client", f"{sys.executable} {program}", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    found = json.loads(done.stdout)
    assert found["operations"]["write"]["ok"] > 10
    assert found["operations"]["read"]["ok"] > 10
    assert found["operations"]["cas"]["ok"] == 1  # a key that must not exist
    assert found["faults"][0]["did"]
    again = raftmon("check", f"{found['path']}/clients.pcapng", "--closed")
    assert again.returncode == 0, again.stdout


@pytest.mark.servers
def test_a_command_that_is_none(tmp_path):
    done = raftmon("run", "--client", "'", "--store", tmp_path)
    assert (done.returncode, "give a command as for a shell" in done.stderr) == (64, True)
