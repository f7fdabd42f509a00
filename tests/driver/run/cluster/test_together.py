"""Nodes that do not talk to each other are reported, but not before there was a reason to talk."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from raftmon.driver.run.cluster.health import await_together
from raftmon.setup.topology import Topology
from tests.support.command_line import raftmon

TALK_ON_WRITES = '''
"""Nodes that send their peers a datagram per write, and nothing else. They keep no value."""
import json, socket, socketserver, sys
from raftmon.systems import LineClient, NodeCommand

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for request in map(json.loads, self.rfile):
            for peer in sys.argv[2:] if request["op"] == "write" else ():
                socket.socket(type=socket.SOCK_DGRAM).sendto(b"written", (peer, 7000))
            self.wfile.write(json.dumps({"id": request["id"], "value": None}).encode() + b"\\n")

class System:
    name = "talk-on-writes"
    def command(self, node, topology, folder):
        peers = [other.presented for other in topology.nodes if other != node]
        return NodeCommand((sys.executable, __file__, node.address, *peers), folder)
    def ready(self, node, topology, timeout_s):
        socket.create_connection((node.address, 7000), timeout_s).close()
        return True
    def connect(self, node, timeout_s):
        return LineClient((node.address, 7000), timeout_s)

if __name__ == "__main__":
    socketserver.ThreadingTCPServer((sys.argv[1], 7000), Handler).serve_forever()
'''


def cluster(tmp_path, *stats, nodes=3, monitored=True, **adapter):
    """A running cluster whose monitor gives these counts, the last one again and again."""
    left = list(stats)

    def now():
        return {"links": left.pop(0) if len(left) > 1 else left[0]}

    return SimpleNamespace(
        topology=Topology.star(nodes),
        monitor=SimpleNamespace(stats=now) if monitored else None,
        adapter=SimpleNamespace(**adapter),
        folder=SimpleNamespace(path=tmp_path),
    )


def test_nodes_that_have_exchanged_nothing_are_named_with_what_to_do(tmp_path, virtual_time):
    found = await_together(cluster(tmp_path, {"n1->n2": 0, "n3->c1": 9}))
    assert found.startswith("n1, n2 and n3 exchanged no data")
    assert "What to do: " in found


def test_a_cluster_may_take_a_moment_to_talk(tmp_path, virtual_time):
    assert await_together(cluster(tmp_path, {"n1->n2": 0}, {"n1->n2": 3, "n2->n3": 1})) is None


@pytest.mark.parametrize("how", [{"nodes": 1}, {"monitored": False}, {"peers_talk": False}])
def test_nobody_is_asked_who_need_not_talk(tmp_path, how):
    assert await_together(cluster(tmp_path, {}, **how)) is None


@pytest.mark.net
@pytest.mark.parametrize(("peers", "reports"), [("*peers", 0), ("", 1)], ids=["on writes", "never"])
def test_a_run_reports_only_nodes_that_never_talked(tmp_path, peers, reports):
    system = tmp_path / "system.py"
    system.write_text(TALK_ON_WRITES.replace("*peers", peers))
    options = ("--fault", "none", "--duration", "1", "--start-timeout", "20")  # the final check waits that long in vain
    done = raftmon("run", "--system", system, *options, "--store", tmp_path / "store")
    output = " ".join(re.split(r"[\s│]+", done.stdout))  # without the box around the verdict
    assert "judging" in output, done.stderr
    assert output.count("exchanged no data") == reports
