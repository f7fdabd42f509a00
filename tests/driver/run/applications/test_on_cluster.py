"""Faults on single instances, as the instances themselves notice them."""

import sys

import pytest

from raftmon.setup.errors import InputError
from raftmon.testing import eventually

PROBE = """
import os, socket, time
address, port = os.environ["RAFTMON_ENDPOINTS"].split(",")[0].split(":")
while True:
    try:
        with socket.create_connection((address, port), 1) as connection:
            print(os.environ["RAFTMON_HOST"], os.getpid(), "from", connection.getsockname()[0])
    except OSError:
        print("unreachable")
    time.sleep(0.1)
"""


def await_line(application, text):
    offset = len(application.output())
    eventually(lambda: text in application.output()[offset:].splitlines(), f"the line {text!r}")


@pytest.mark.cluster(nodes=2, client_hosts=2)
def test_a_fault_hits_one_instance(cluster):
    first, second = (cluster.spawn(host, [sys.executable, "-c", PROBE]) for host in cluster.client_hosts)
    second_line = f"c2 {second.pids[0]} from 10.79.2.2"

    for fault in ("isolate-c1", "cut(links=c1<->n1)"):
        await_line(first, f"c1 {first.pids[0]} from 10.79.1.2")
        with cluster.fault(fault):
            await_line(first, "unreachable")
            await_line(second, second_line)

    pids = set(first.pids)
    for fault in ("pause-c1", "kill-c1", "restart-c1"):
        with cluster.fault(fault):
            await_line(second, second_line)
            assert cluster.receipt().verdict == "confirmed"
        await_line(first, f"c1 {first.pids[0]} from 10.79.1.2")
        pids.update(first.pids)
    cluster.restart("c1")
    assert len({*pids, *first.pids}) == 4

    with pytest.raises(InputError, match="no client host 'n1'"):
        cluster.spawn("n1", ["true"])
