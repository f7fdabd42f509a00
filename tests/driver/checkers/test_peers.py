"""Nodes that never talk to each other are no cluster."""

from __future__ import annotations

import orjson
import pytest
from scapy.layers.inet import ICMP, IP, TCP, UDP

from raftmon.driver.checkers.assumptions import ONE_CLUSTER, Assumptions
from raftmon.driver.checkers.base import Result, Valid, combine
from raftmon.driver.checkers.peers import apart, apart_sentence
from raftmon.driver.histories.readers.formats import read_history
from raftmon.monitor.packets.pcapng_writer import PcapngWriter

LINKS = ("n1->n2", "n2->n1", "n2->n3", "n3->n1")
SYN = IP(src="10.0.0.1", dst="10.0.0.2") / TCP(flags="S")
RESET = IP(src="10.0.0.2", dst="10.0.0.1") / TCP(flags="RA")
DATA = IP(src="10.0.0.1", dst="10.0.0.2") / TCP(flags="PA") / b"who leads?"
DATAGRAM = IP(src="10.0.0.1", dst="10.0.0.2") / UDP() / b"ping"
NOBODY = IP(src="10.0.0.2", dst="10.0.0.1") / ICMP(type=3, code=3)


def captured(path, packets):
    """A capture with (link, packet, comment) rows; how many packets each link had."""
    writer = PcapngWriter(LINKS, 0, "test")
    blocks = [writer.packet(LINKS.index(link), 1, bytes(data), comment) for link, data, comment in packets]
    path.write_bytes(writer.header + b"".join(blocks))
    return {link: sum(row[0] == link for row in packets) for link in LINKS}


@pytest.mark.parametrize(
    ("packets", "groups"),
    [
        ([], [["n1"], ["n2"], ["n3"]]),
        ([("n1->n2", SYN, ""), ("n2->n1", RESET, ""), ("n2->n3", SYN, "")], [["n1"], ["n2"], ["n3"]]),
        ([("n1->n2", DATA, ""), ("n2->n3", SYN, "")], [["n1", "n2"], ["n3"]]),
        ([("n1->n2", DATA, ""), ("n3->n1", DATAGRAM, "")], [["n1", "n2", "n3"]]),
        ([("n1->n2", DATA, ""), ("n3->n1", SYN, "r1: drop")], [["n1", "n2", "n3"]]),
        ([("n1->n2", DATA, ""), ("n3->n1", NOBODY, "")], [["n1", "n2"], ["n3"]]),
    ],
    ids=["silence", "refused connections", "one stays alone", "one cluster", "a rule cut one off", "nobody listens"],
)
def test_only_data_joins_nodes_or_a_packet_that_a_rule_stopped(tmp_path, packets, groups):
    counts = captured(tmp_path / "packets.pcapng", packets)
    assert sorted(apart(("n1", "n2", "n3"), counts, tmp_path / "packets.pcapng")) == groups


def test_a_packet_that_only_carries_a_comment_joins_no_nodes(tmp_path):
    counts = captured(tmp_path / "packets.pcapng", [("n1->n2", b"", "monitor delivered 1>2:77 0 us ago")])
    assert apart(("n1", "n2"), counts, tmp_path / "packets.pcapng") == [["n1"], ["n2"]]


def test_without_a_capture_every_packet_counts(tmp_path):
    assert apart(("n1", "n2"), {"n1->n2": 1, "n1->c1": 9}, tmp_path / "absent") == [["n1", "n2"]]


def test_the_sentence_names_who_is_alone():
    assert apart_sentence([["n1"], ["n2"], ["n3"]]).startswith("n1, n2 and n3 exchanged no data: each is a cluster")
    assert apart_sentence([["n3"], ["n1", "n2"]]).startswith("n3 exchanged no data with n1 and n2")


NODES = {"n1": ["10.0.0.1", "10.1.0.1"], "n2": ["10.0.0.2", "10.1.0.2"]}


def run(folder, links, **plan):
    events = [
        {"process": 0, "type": kind, "f": "write", "key": "x", "value": 1, "time_ns": at}
        for at, kind in enumerate(("invoke", "ok"))
    ]
    (folder / "history.jsonl").write_bytes(b"".join(orjson.dumps(event) + b"\n" for event in events))
    (folder / "config.json").write_bytes(orjson.dumps({"config": {}, "nodes": NODES, **plan}))
    counters = {"finished": True, "links": links}
    (folder / "monitor.json").write_bytes(orjson.dumps(counters))
    return Assumptions().check(read_history(folder))


def test_what_clients_of_three_clusters_found_wrong_is_no_fault_of_the_system(tmp_path):
    result = run(tmp_path, {"n1->n2": 0, "n2->n1": 0})
    assert [one["assumption"] for one in result.details["broken"]] == [ONE_CLUSTER]
    assert "What to do: " in result.sentence
    assert combine([result, Result(Valid.NO, "register", "not linearizable")]) is Valid.UNKNOWN


@pytest.mark.parametrize("plan", [{"nodes": {"n1": NODES["n1"]}}, {"nodes": {}}, {"peers_talk": False}])
def test_systems_that_need_no_talk_are_not_concerned(tmp_path, plan):
    assert run(tmp_path, {"n1->n2": 0}, **plan).valid is Valid.YES
