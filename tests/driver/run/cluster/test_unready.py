"""A cluster that does not become ready: what the packets between its nodes say about it."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftmon.driver.run.cluster.lifecycle import describe_split
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.setup.topology import Topology
from tests.monitor.raft.wire import Wire


def said(folder, links, nodes=2):
    monitor = SimpleNamespace(stats=lambda: {"links": links})
    adapter, run = SimpleNamespace(), SimpleNamespace(path=folder)
    return describe_split(SimpleNamespace(topology=Topology.star(nodes), monitor=monitor, adapter=adapter, folder=run))


def test_no_packet_at_all_is_named(tmp_path):
    assert said(tmp_path, {"n1->n2": 0, "n2->n1": 0}).startswith("n1 and n2 exchanged no data")
    assert said(tmp_path, {}, nodes=1) == "", "one node has nobody to talk to"


@pytest.mark.parametrize(("first", "told"), [(b"GET / HTTP/1.1\r\n", ""), (b"", "n1 and n2 exchanged no data")])
def test_what_the_nodes_sent_first_is_looked_at(tmp_path, first, told):
    writer, wire = PcapngWriter(["n2->n1"], 0, "test"), Wire()
    (tmp_path / "packets.pcapng").write_bytes(writer.header + writer.packet(0, 1, wire.packet("client", first)))
    found = said(tmp_path, {"n1->n2": 0, "n2->n1": 1})
    assert found.startswith(told)
    assert bool(found) is bool(told)
