"""A shared rate has one bucket for all links of its rule."""

import socket

import pytest

from raftmon.monitor.rules.actions.kinds import Call
from raftmon.monitor.rules.api import rate
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.rule import Rule
from raftmon.setup.errors import InputError
from raftmon.setup.network.namespaces import in_namespace
from tests.monitor.live import PORT, Live
from tests.monitor.rules.chains import ASIDE, BACK, LINKS, NAMES, PACKET, THERE, delays_ms, engine_with

RATE = "rate 8kbit burst 140"  # one packet passes at once, and each further one takes 140 ms


def send(engine, *links):
    """Send one packet on each link at the same moment, and return their delays in ms."""
    return [delay for link in links for delay in delays_ms(engine.chain(LINKS.index(link))(PACKET, 0))]


@pytest.mark.parametrize(("shared", "expected_ms"), [(True, [0, 140, 280, 420]), (False, [0, 0, 140, 140])])
def test_links_wait_for_each_other_only_if_the_rate_is_shared(shared, expected_ms):
    line = f"n1->* {RATE} shared" if shared else f"n1->* {RATE}"
    function = Rule("card", ALWAYS, Call(lambda _view: rate(8, burst_bytes=140, shared=shared)))
    for rule in (line, function):
        assert send(engine_with(rule), THERE, ASIDE, THERE, ASIDE) == expected_ms


def test_two_rules_with_equal_rates_have_two_buckets():
    engine = engine_with(f"n1->* {RATE} shared", f"n2->* {RATE} shared")
    assert send(engine, THERE, BACK, ASIDE) == [0, 0, 140]


def test_the_bucket_lasts_as_long_as_its_rule():
    line = f"card: n1->* {RATE} shared"
    engine = engine_with(line)
    assert send(engine, THERE) == [0]

    engine.load(ruleset_from_items([line, "port 1 drop"], NAMES), 0)
    assert send(engine, ASIDE) == [140]

    engine.load(ruleset_from_items([], NAMES), 0)
    engine.load(ruleset_from_items([line], NAMES), 0)
    engine.flush()
    assert send(engine, THERE) == [0]


def test_a_slow_link_does_not_hold_up_the_others_behind_the_same_card():
    engine = engine_with(f"n1->n2 {RATE}", "n1->* rate 1Gbit shared")
    assert send(engine, THERE, THERE, ASIDE) == [0, 140, 0]


def test_shared_is_true_or_false():
    with pytest.raises(InputError, match="shared of a rate is true or false, not 'n1'"):
        rate(8, shared="n1")


def count_arrivals(live, target, datagrams):
    """Send datagrams of 1,000 bytes from n1 to a node, and return how many arrive before a small last one."""
    node = live.topology.host(target)
    with in_namespace(target):
        receiver = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with in_namespace("n1"):
        sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with sender, receiver:
        receiver.bind((node.address, PORT))
        receiver.settimeout(10)
        for payload in [bytes(1000)] * datagrams + [b"end"]:
            sender.sendto(payload, (node.presented, PORT))
        return sum(1 for _ in iter(lambda: receiver.recv(2000), b"end"))


@pytest.mark.net
@pytest.mark.parametrize(("word", "expected"), [("shared", [3, 2]), ("", [3, 3])])
def test_real_packets_to_two_nodes_take_tokens_from_one_bucket(word, expected, tmp_path):
    with Live(tmp_path, nodes=3) as live:
        live.client.add(f"n1->* udp rate 0.001kbit burst 5500 queue 0 {word}")  # room for five, and no refill
        assert [count_arrivals(live, target, 3) for target in ("n2", "n3")] == expected
