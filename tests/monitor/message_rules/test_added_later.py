"""A rule that is added to a running cluster sees the fields, and leaves the marks, of one that was always there."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from functools import cache

import pytest

from raftmon.adapters.etcd.editing.rules import EditedRules
from raftmon.adapters.hashicorp.codec import CODEC as HASHICORP
from raftmon.monitor.message_rules.spliced import message_rules
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.view import ACK, SYN, PacketView
from raftmon.monitor.raft.codecs.base import load_built_in
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.rules.actions.kinds import MessageCall
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.rule import Rule, RuleSet
from raftmon.monitor.splice.segments import OutgoingSegment, build
from raftmon.setup.topology import Link
from raftmon.testing import eventually
from tests.adapters.hashicorp.test_codec import answer, append
from tests.monitor.message_rules.bench import Agent
from tests.monitor.message_rules.test_spliced import Bench
from tests.monitor.raft.wire import DATA
from tests.monitor.splice.model import template

NODES = ("n1", "n2", "n3")
NAMES = {f"10.{net}.{number}.2": f"n{number}" for number in (1, 2, 3) for net in (77, 78)}
LINKS = [Link(source, target) for source in NODES for target in NODES if source != target]
CAPTURES = {
    "etcd": "etcd-3.5.30",
    "pysyncobj": "pysyncobj-0.3.11",
    "nats-server": "nats-2.15.1",
    "zookeeper": "zookeeper-3.8.0",
    "ovsdb": "ovsdb-3.1.0",
    "hashicorp-raft": "hashicorp-raft-1.8.0",
    "consul": "hashicorp-raft-1.1.2",
    "dqlite": "dqlite-1.11.5",
    "kafka": "kafka-4.1.1",
    "dragonboat": "dragonboat-4",
}


@cache
def read_packets(capture):
    """Return a capture's packets between nodes, up to the first retransmission, which shows a partition."""
    packets = []
    sent = set()
    for packet in read_capture(DATA / f"{capture}.pcap.gz"):
        view = PacketView(packet.data)
        link = Link(NAMES.get(view.source_address), NAMES.get(view.target_address))
        if view.payload_size and (view.flow, view.seq) in sent and len(packets) > 600:
            break
        if view.payload_size:
            sent.add((view.flow, view.seq))
        if link in LINKS:
            packets.append(PacketView(packet.data, link, packet.time_ns))
    return packets


def watch(name, added_at):
    """Return the packet's position and the view of each message that a rule sees, if it is added at that position."""
    codec = next(codec for codec in load_built_in() if codec.name == name)
    stage = EditedRules(Agent()) if codec.editable else message_rules(codec, present=bytes, send=len)
    engine = RuleEngine(LINKS, "seed", 0, message_stage=stage, strict=True)
    packets = read_packets(CAPTURES[name])
    seen = []

    engine.load(RuleSet((), NODES), 0)
    stage.observe(iter(packets[:added_at]), 0)
    rule = Rule("mine", ALWAYS, MessageCall(lambda view: seen.append((position, replace(view, leader=None)))))
    engine.load(RuleSet((rule,), NODES), 0)
    stage.catch_up()
    for position in range(added_at, len(packets)):
        view = packets[position]
        engine.chain(LINKS.index(view.link))(view.data, view.now_ns)
    return seen


def test_every_codec_that_can_edit_has_a_capture():
    """Codecs of calls read every connection from its first byte, with or without a rule."""
    assert {codec.name for codec in load_built_in() if codec.takes_rules and codec.calls is None} == set(CAPTURES)


@pytest.mark.slow
@pytest.mark.parametrize("name", CAPTURES)
def test_an_added_rule_sees_the_same_fields(name, monkeypatch):
    # A live monitor reads the packets as they come. Here all of them wait until the rule is added.
    monkeypatch.setattr("raftmon.monitor.message_rules.observer._CATCH_UP_NS", 10**12)
    from_start = watch(name, 0)
    for share in (0.25, 0.5, 0.75):
        # The rule comes between a request and its response, or between an append and the notice of its commit.
        later = from_start[int(share * len(from_start)) :]
        added_at = next(position for position, view in later if view.kind == "MsgApp" and view.entries) + 1
        seen = watch(name, added_at)

        assert len(seen) > 10
        assert seen == [(position, view) for position, view in from_start if position >= added_at]


FIRST, SECOND, RESPONSE = append(4, 3, 3), append(5, 3, 3), answer(Success=True, Term=3, LastLog=3)
HANDSHAKE = [(0, 100, 0, b"", SYN), (1, 500, 101, b"", SYN | ACK)]


def add_after(rule, *passed):
    """Return a bench of hashicorp/raft whose rule was added after these segments: (link's ID, seq, ack, data)."""
    bench = Bench(codec=HASHICORP, opened=False)
    views = []
    for link_id, seq, ack, data, flags in (*HANDSHAKE, *((*segment, ACK) for segment in passed)):
        ends = ("10.0.0.2", "10.0.0.1", 4000, 9) if link_id else ("10.0.0.1", "10.0.0.2", 9, 4000)
        packet = build(template(*ends), OutgoingSegment(seq, ack, flags, 60000, data, b""))
        views.append(PacketView(packet, Link("n2", "n1") if link_id else Link("n1", "n2")))
    bench.stage.observe(iter(views), 0)
    bench.load(rule)
    bench.stage.catch_up()
    return bench


def test_the_mark_of_a_response_has_the_index_of_a_request_that_passed_earlier():
    bench = add_after("MsgAppResp index = 4 delay 1ms", (0, 101, 501, FIRST + SECOND))

    verdict, _ = bench.packet(1, 501, 101 + len(FIRST + SECOND), RESPONSE + RESPONSE)

    assert (
        verdict.comment
        == "delay MsgAppResp term 3 index 4 by r1 at 4000>9:501, wait MsgAppResp term 3 index 5 at 4000>9:570"
    )


@pytest.mark.parametrize("cut", [1, 9, len(FIRST) - 1])
def test_a_message_whose_beginning_has_passed_stays_whole(cut):
    bench = add_after("MsgApp hold", (0, 101, 501, FIRST[:cut]))
    bench.seq += cut

    assert bench >> FIRST[cut:] + SECOND << FIRST[cut:]
    assert [held["index"] for held in bench.stage.held()] == [4]


def test_segments_that_passed_out_of_order_are_read_in_order():
    bench = add_after("MsgAppResp delay 1ms", (0, 101 + len(FIRST), 501, SECOND), (0, 101, 501, FIRST))

    verdict, _ = bench.packet(1, 501, 101 + len(FIRST + SECOND), RESPONSE)

    assert verdict.comment == "delay MsgAppResp term 3 index 4 by r1 at 4000>9:501"


def test_a_stream_goes_on_if_the_copy_of_its_last_packet_was_lost():
    bench = add_after("MsgVote drop", (0, 101, 501, FIRST))
    bench.seq += len(FIRST + SECOND)

    assert bench >> append(6, 3, 3) << append(6, 3, 3)


@pytest.mark.cluster(system="hashicorp-raft", judge=False)
def test_a_live_cluster_s_responses_are_matched_by_their_index_and_marked(cluster, monitor):
    client = cluster.client(cluster.leader())
    client.write("counter", 0)
    name = monitor.add("MsgAppResp index > 5 delay 1ms count 10")
    for value in range(20):
        client.write("counter", value)
    hits = monitor.stats()["rules"][name]["hits"]

    def count_marked():
        with closing(open_store(cluster.inner.folder.path / "messages.sqlite")) as store:
            return store.execute("SELECT COUNT(*) FROM messages WHERE action LIKE '%delay%'").fetchone()[0]

    assert hits >= 10
    eventually(lambda: count_marked() >= hits, "a mark on each delayed response")
