import random

import pytest
from scapy.layers.inet import ICMP, IP, TCP, UDP
from scapy.layers.inet6 import IPv6
from scapy.packet import Raw

from raftmon.monitor.recorder.pipe import NO_LINK
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.verdict import Copy, Verdict
from tests.monitor.queue.bench import NAMES, PEER, PRESENTED, STRANGER, Bench, FakeDialers, FakeKernelPath, Packet, tcp


def test_a_peer_packet_leaves_in_presented_addresses_and_is_kept_as_it_came():
    bench = Bench()
    packet = bench.feed(PEER)
    assert (packet.verdict, packet.data) == ("accept", PRESENTED)
    assert bench.kept() == [(1_000, 0, PEER, "", True, None)]
    assert bench.counters.judged == 0


def test_with_rules_on_other_links_a_packet_takes_the_short_way():
    bench = Bench("n2->n1 drop")
    assert bench >> PEER << "accept"
    assert bench.counters.judged == 0


def test_a_packet_on_a_link_with_a_rule_that_does_not_match_is_presented_too():
    bench = Bench("n1->n2 udp drop")
    packet = bench.feed(PEER)
    assert (packet.verdict, packet.data) == ("accept", PRESENTED)
    assert bench.counters.judged == 1
    assert bench.kept() == [(1_000, 0, PEER, "", True, None)]


def test_a_new_set_of_rules_counts_from_the_next_packet():
    bench = Bench()
    assert bench >> PEER << "accept" >> ["n1->n2 drop"] >> PEER << "drop" >> [] >> PEER << "accept"


def test_a_link_takes_the_short_way_again_when_its_rule_is_gone_and_its_held_packets_have_left():
    bench = Bench("n1->n2 delay 1ms")
    bench.feed(PEER)
    bench.load()
    bench.now_ns += 999_999
    bench.handler.settle_links(bench.now_ns)
    assert bench.feed(PEER).verdict is None  # it waits its turn
    bench.now_ns += 1
    bench.handler.settle_links(bench.now_ns)
    assert bench.engine.chain(bench.link_id("n1", "n2")) is None
    assert bench >> PEER << "accept"


def test_while_paused_nothing_is_judged():
    bench = Bench("n1->n2 drop")
    bench.handler.paused = True
    bench.handler.refresh()
    assert bench >> PEER << "accept"
    bench.handler.paused = False
    bench.handler.refresh()
    assert bench >> PEER << "drop"


def test_ip_options_are_no_obstacle():
    bench = Bench()
    data = bytearray(PEER[:20] + b"\x01\x01\x01\x00" + PEER[20:])
    data[0] = 0x46
    data[2:4] = len(data).to_bytes(2, "big")
    packet = bench.feed(bytes(data))
    assert packet.data[12:20] == PRESENTED[12:20]
    assert bench.counters.malformed == 0


def test_strangers_pass_and_are_counted():
    bench = Bench("* -> * drop")
    packet = bench.feed(tcp("10.0.0.1", "10.0.0.2"))
    assert packet.verdict == "accept"
    assert bench.counters.unknown_link == 1
    assert bench.kept()[0][1] == NO_LINK


def test_a_node_reaches_itself_under_the_address_that_its_peers_know():
    """Between no two nodes: no rule, no record, and nobody's packet either."""
    bench = Bench("* -> * drop")
    packet = bench.feed(tcp("10.77.1.2", "10.78.1.2"))
    assert packet.verdict == "accept"
    assert packet.data[12:20] == bytes((10, 78, 1, 2, 10, 77, 1, 2))
    assert bench.counters.unknown_link == 0
    assert bench.handler.take_batch() is None


def test_a_packet_cut_by_the_queue_is_counted_and_left_alone():
    bench = Bench()
    packet = bench.feed(PEER[:-2])
    assert (packet.verdict, packet.data) == ("accept", PEER[:-2])
    assert bench.counters.truncated == 1
    assert bench.kept() == [(1_000, 0, PEER[:-2], "truncated", True, None)]


@pytest.mark.parametrize("data", [b"", b"E", PEER[:19], PEER + b"x", b"\x41" + PEER[1:], b"\x90" * 60, b"\x60" * 39])
@pytest.mark.parametrize("policy", ["accept", "drop"])
def test_malformed_packets_follow_the_policy(data, policy):
    bench = Bench(malformed=policy)
    assert bench >> data << policy
    assert bench.counters.malformed == 1
    assert bench.counters.dropped == (policy == "drop")
    ((_, _, _, comment, delivered, _),) = bench.kept()
    assert comment.startswith("malformed: ")
    assert delivered == (policy == "accept")
    assert bench.log.events == []


def test_ipv6_udp_and_icmp_between_nodes_pass_and_can_be_dropped():
    six = bytes(IPv6(src="fd77:0:0:1::2", dst="fd78:0:0:2::2") / UDP(dport=9) / Raw(b"x"))
    ping = bytes(IP(src="10.77.1.2", dst="10.78.2.2") / ICMP())
    bench = Bench()
    assert bench >> six << "accept" >> ping << "accept" >> ["n1->n2 drop"] >> six << "drop" >> ping << "drop"


def test_gaps_in_packet_numbers_are_counted_across_the_wrap():
    bench = Bench()
    for number in (5, 6, 9, 0xFFFFFFFF, 1):
        bench.feed(PEER, number)
    bench.handler.settle_counts()
    assert bench.counters.queue_id_gaps == 2 + (0xFFFFFFFF - 10) + 1


def test_a_fault_of_the_monitor_lets_the_packet_pass_and_is_logged_once():
    bench = Bench("n1->n2 drop")

    def broken(data, now_ns):
        raise KeyError("mine")

    bench.handler._chains[0] = broken
    packets = [bench.feed(PEER) for _ in range(3)]
    assert [(packet.verdict, packet.data) for packet in packets] == [("accept", PRESENTED)] * 3
    assert bench.counters.own_errors == 3
    assert [event for event, _ in bench.log.events] == ["own-error"]
    assert bench.kept() == [(1_000, NO_LINK, PEER, "not judged: the monitor failed", True, None)] * 3


def test_strict_user_code_that_raises_ends_the_run_and_its_packet_passes():
    bench = Bench("n1->n2 drop", strict=True)

    def broken(data, now_ns):
        raise UserCodeError("rule x: boom")

    bench.handler._chains[0] = broken
    assert bench >> PEER << "accept"
    assert str(bench.handler.failure) == "rule x: boom"


def test_batches_are_bounded_and_counted_by_link():
    bench = Bench()
    for _ in range(600):
        bench.feed(PEER)
    assert bench.flushes == 2
    bench.handler.take_batch()
    assert bench.counters.packets == 600
    assert bench.counters.bytes == 600 * len(PEER)
    assert bench.handler.link_packets[0] == 600


def test_own_time_is_taken_from_clock_to_clock():
    bench = Bench()
    for _ in range(10):
        bench.feed(PEER)
    bench.handler.settle_counts()
    bench.handler.settle_counts()
    assert bench.counters.own_time_ns.count == 10
    assert bench.counters.own_time_ns.largest == 255


@pytest.mark.slow
def test_hostile_bytes_never_break_the_loop():
    rng = random.Random(1)
    bench = Bench("n1->n2 delay 5ms 30%", "* -> * drop 20%")
    for _ in range(20_000):
        data = bytearray(PEER)
        for _ in range(rng.randrange(8)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        data = bytes(data[: rng.randrange(len(data) + 1)] if rng.random() < 0.3 else data)
        bench.feed(data)
    assert bench.counters.own_errors == 0


def test_under_steady_load_a_held_packet_is_looked_after_when_it_is_due():
    bench = Bench("n1->n2 delay 1ms")
    bench.feed(PEER)
    for bench.now_ns in (500_000, 1_000_999, 1_001_000):
        bench.feed(tcp("10.77.2.2", "10.78.1.2"))
    assert bench.periodic_work == [1_000, 1_001_000]


def test_under_steady_load_mail_is_looked_after_with_the_next_packet():
    bench = Bench()
    for bench.now_ns in (1_000, 2_000):
        bench.feed(PEER)
    bench.posted.append("work")
    bench.now_ns = 3_000
    bench.feed(PEER)
    assert bench.periodic_work == [1_000, 3_000]


def test_the_loop_hears_at_once_of_a_held_packet_that_is_due_before_its_next_chores():
    bench = Bench("n1->n2 delay 1ms")
    for bench.now_ns, data in ((1_000, tcp("10.77.2.2", "10.78.1.2")), (2_000, PEER)):
        bench.feed(data)
    assert bench.periodic_work == [1_000, 2_000]


def test_links_without_rules_are_left_to_the_kernel_until_a_rule_comes():
    bench = Bench("n1->n2 drop")
    path = bench.handler.kernel_path = FakeKernelPath()
    bench.handler.refresh()
    pairs = {str(route.link): pair for pair, route in bench.book.by_pair.items() if len(pair) == 8}
    assert pairs["n2->n1"] in path.free
    assert pairs["n1->n2"] not in path.free
    bench.engine.load(ruleset_from_items([], NAMES), 0)
    bench.handler.refresh()
    assert pairs["n1->n2"] in path.free


def test_where_the_kernel_refuses_all_packets_are_queued_and_it_is_said():
    bench = Bench()
    path = bench.handler.kernel_path = FakeKernelPath(refused=True)
    bench.handler.refresh()
    assert path.ended
    assert bench.log.events == [("every packet is queued from now on", {"error": "no more"})]


@pytest.mark.parametrize(
    ("data", "comment"),
    [
        (PEER[:19], "malformed: shorter than an IPv4 header"),
        (b"\x44" + PEER[1:], "malformed: a wrong header length"),
        (b"\x4f" + PEER[1:], "malformed: a wrong header length"),
        (PEER + b"x", "malformed: a wrong total length"),
        (b"\x60" * 39, "malformed: shorter than an IPv6 header"),
        (b"\x50" + PEER[1:], "malformed: neither IPv4 nor IPv6"),
        (bytes(IP(src="10.0.0.1", dst="10.0.0.2")), ""),
        (tcp("10.0.0.1", "10.0.0.2", bytes(1000)), ""),
        (bytes(IPv6(src="fd00::1", dst="fd00::2") / bytes(1000)), ""),
    ],
    ids=lambda value: value if isinstance(value, str) else len(value),
)
def test_the_recording_names_what_is_wrong_with_a_header(data, comment):
    bench = Bench()
    bench.feed(data)
    assert bench.kept() == [(1_000, NO_LINK, data, comment, True, None)]


@pytest.mark.parametrize(("record", "is_kept"), [(None, True), (True, True), (False, False)])
def test_a_verdict_can_keep_its_packet_out_of_the_recording(monkeypatch, record, is_kept):
    bench = Bench()
    monkeypatch.setattr(bench.engine, "chain", lambda _link: lambda *_: Verdict((Copy(),), record=record))
    bench.handler.refresh()

    assert bench >> PEER << "accept"
    assert bench.handler.waiting == is_kept


SYN = bytes(IP(src="10.77.1.2", dst="10.78.2.2") / TCP(dport=2380, flags="S"))
ACK = bytes(IP(src="10.77.1.2", dst="10.78.2.2") / TCP(dport=2380, flags="A"))
SECOND_NS = 1_000_000_000


@pytest.mark.parametrize(("syn", "verdict"), [("queued", "accept"), ("copied", "accept"), ("unseen", "drop")])
def test_a_new_rule_knows_the_age_of_a_connection_that_has_just_opened(syn, verdict):
    kernel = FakeKernelPath()
    bench = Bench(kernel_path=kernel)
    bench.now_ns = 10 * SECOND_NS
    if syn == "queued":
        bench.feed(SYN)
    elif syn == "copied":
        kernel.unflushed.append((bench.now_ns, 0, SYN))

    assert bench >> ["n1->n2 age > 2s drop"] >> ACK << verdict


def test_packets_that_were_searched_for_syns_are_still_recorded_once_and_in_order():
    strangers_syn = SYN[:12] + STRANGER[12:20] + SYN[20:]
    bench = Bench()
    bench.feed(strangers_syn)

    bench.load("n1->n2 age > 2s drop")
    assert bench.handler.waiting
    bench.feed(PEER)

    assert [data for _, _, data, *_ in bench.kept()] == [strangers_syn, PEER]
    assert not bench.handler.waiting


@pytest.mark.parametrize(("payload", "is_tls"), [(b"\x17\x03\x03\x00\x01x", True), (b"GET /raft", False)])
def test_an_attached_monitor_recognizes_tls(payload, is_tls):
    bench = Bench(mode="attach")
    data = tcp("10.77.1.2", "10.78.2.2", payload)
    for _ in range(10):
        bench.feed(data)
        bench.handler.take_batch()

    assert bench.handler.tls_share.dominates == is_tls


def test_a_packet_meets_the_rules_when_its_dialer_is_known():
    dialers = FakeDialers()
    packet = Bench("n1->n2 drop", dialers=dialers).feed(PEER)
    assert packet.verdict is None

    dialers.answer()
    assert packet.verdict == "drop"


def test_the_counters_include_those_of_the_kernel_path():
    bench = Bench(kernel_path=FakeKernelPath())
    bench.handler.settle_counts()
    assert bench.counters.copies_lost == 7


def test_a_plain_packet_needs_no_search_of_the_address_book(monkeypatch):
    bench = Bench()
    searched = []
    monkeypatch.setattr(bench.book, "find", lambda data, _pair: searched.append(data))

    bench.feed(PEER)
    bench.feed(STRANGER)

    assert searched == [STRANGER]


@pytest.mark.parametrize(
    ("rule", "verdict"),
    [
        ("n1->n2 drop", "drop"),
        (f"tcp size = {len(PEER)} drop", "drop"),
        ("delay 1s", None),
        ("udp drop", "accept"),
        ("corrupt", "accept"),
        ("duplicate", "accept"),
    ],
)
def test_rules_drop_and_delay_a_truncated_packet_but_never_replace_it(rule, verdict):
    bench = Bench(rule)
    packet = Packet(PEER[:-2], 1)
    bench.callback(packet)
    assert (packet.verdict, packet.data, bench.sent_raw) == (verdict, PEER[:-2], [])
    assert (bench.counters.truncated, bench.counters.own_errors) == (1, 0)
