"""Links move between the two queues in order, and a rule that needs single packets never gets a whole segment."""

from unittest.mock import Mock

import pytest

from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.packets.view import ACK, FIN, PSH, PacketView, transport_sum_is_valid
from raftmon.monitor.queue.whole_segments import cut_segment
from tests.monitor.queue import simulated_loop
from tests.monitor.queue.bench import PEER, REPLY, Bench, Packet
from tests.monitor.queue.simulated_loop import MS, SimulatedLoop
from tests.monitor.rules.chains import THERE

PAYLOAD = bytes(range(250)) * 12
SEGMENT = craft(THERE, flags=ACK | PSH | FIN, payload=PAYLOAD, seq=2**32 - 1500)


def test_a_segment_is_cut_as_a_network_card_would():
    views = list(map(PacketView, cut_segment(SEGMENT, 1500)))

    assert [(view.size, view.seq, view.flags) for view in views] == [
        (1500, 2**32 - 1500, ACK),
        (1500, 2**32 - 40, ACK),
        (120, 1420, ACK | PSH | FIN),
    ]
    assert b"".join(view.payload for view in views) == PAYLOAD
    assert all(transport_sum_is_valid(view.data) for view in views)


def test_a_segment_that_was_queued_before_a_new_rule_meets_it_as_packets():
    simulation = SimulatedLoop("delay 5ms", has_segments=True)
    segment = Packet(SEGMENT, 1)
    simulation.post(10, lambda: (simulation.segments.queue.packets.append(segment), simulation.load("drop every 2")))

    simulation.run(stop_ms=50)

    first, _, third = map(simulation.book.present, cut_segment(SEGMENT, 1500))
    assert (segment.verdict, simulation.sent_raw) == ("drop", [first, third])
    assert not simulation.segments.links


def test_two_links_that_swap_their_queues_keep_their_order():
    simulation = SimulatedLoop(has_segments=True)
    sent = {THERE: [], THERE.reverse: []}

    def send_on_both_links():
        for link, packets in sent.items():
            packets.append(craft(link, seq=len(packets)))
            simulation.find_queue(packets[-1]).packets.append(Packet(packets[-1], 0))

    simulation.segments.on_move = send_on_both_links
    for time_ms, link in enumerate([*sent, *sent], 1):
        simulation.post(10 * time_ms, lambda link=link: simulation.load(f"{link} size > 9999 drop"))
    links = simulation.sample(lambda: simulation.segments.links, 15, 25)

    simulation.run(stop_ms=100)

    assert links == [{REPLY[12:20]}, {PEER[12:20]}]
    for packets in sent.values():
        assert [frame.data for frame in simulation.backlog.frames if frame.data in packets] == packets


def test_a_flood_in_one_queue_does_not_starve_the_other():
    simulation = SimulatedLoop("n1->n2 delay 5ms", "n2->n1 size > 9999 drop", has_segments=True)
    simulation.at(1, lambda: simulation.flood(REPLY, until_ms=100))
    packet = simulation.arrive(30)

    simulation.run(stop_ms=200)

    assert 35 <= packet.accepted_ms <= 37


def test_if_the_kernel_refuses_the_second_queue_the_first_serves(monkeypatch):
    class RefusedPath(simulated_loop.FakeSegmentPath):
        def __init__(self, simulation):
            super().__init__(simulation)
            self.queue.bind = Mock(side_effect=PermissionError)

    monkeypatch.setattr(simulated_loop, "FakeSegmentPath", RefusedPath)
    simulation = SimulatedLoop("delay 5ms", has_segments=True)
    packet = simulation.arrive(30)

    simulation.run(stop_ms=50)

    assert packet.accepted_ms == 35


@pytest.mark.parametrize("rules", [[], ["size > 9999 drop"]])
def test_no_packet_overtakes_one_whose_release_is_overdue(rules):
    bench = Bench("delay 5ms")
    held = bench.feed(PEER)
    bench.now_ns += 6 * MS
    bench.load(*rules)
    later = Packet(PEER, 2)
    later.accept = lambda: setattr(later, "verdict", f"after {held.verdict}")

    bench.callback(later)

    assert later.verdict == "after accept"
