"""What the queue loop does when. All times are simulated."""

import pytest

from raftmon.monitor.raft.message import StreamPosition
from raftmon.monitor.rules.guard import UserCodeError
from tests.monitor.queue.bench import PEER, PRESENTED, REPLY, STRANGER, FakeDialers, FakeKernelPath
from tests.monitor.queue.simulated_loop import MS, PROCESSOR, SimulatedLoop


class Stage:
    """Message rules with timers, and with slices of idle work that take 1 ms each."""

    must_catch_up = False
    caught_up_with = None

    def __init__(self, simulation, *timers_ms):
        self._simulation = simulation
        self._timers_ms = list(timers_ms)
        self.ticks_ms = []
        self.slices_left = 0
        self.slices_ms = []
        self.observed = []
        simulation.loop.timers = self

    @property
    def due_ns(self):
        return self._timers_ms[0] * MS if self._timers_ms else None

    def tick(self, now_ns):
        self._timers_ms.pop(0)
        self.ticks_ms.append(now_ns / MS)

    @property
    def has_idle_work(self):
        return self.slices_left > 0

    def do_idle_work(self):
        self.slices_left -= 1
        self.slices_ms.append(self._simulation.now_ms)
        self._simulation.spend(1)

    def observe(self, packets, _size):
        self.observed += [(str(view.link), view.data) for view in packets]

    def catch_up(self):
        self.must_catch_up = False
        self.caught_up_with = list(self.observed)


@pytest.mark.parametrize("is_busy", [False, True], ids=["idle", "busy"])
def test_delayed_packets_and_timers_are_served_when_they_are_due(is_busy):
    simulation = SimulatedLoop("n1->n2 delay 7ms")
    stage = Stage(simulation, 13, 31)
    packets = [simulation.arrive(time_ms) for time_ms in (10, 12, 50)]
    if is_busy:
        simulation.flood(REPLY, until_ms=80)

    simulation.run(stop_ms=100)

    assert [packet.accepted_ms for packet in packets] == [17, 19, 57]
    assert stage.ticks_ms == [13, 31]


def test_a_delay_may_be_shorter_than_the_wait_for_the_next_packet():
    simulation = SimulatedLoop("n1->n2 delay 1ms")
    simulation.arrive(9, REPLY)
    packet = simulation.arrive(10)

    simulation.run(stop_ms=100)

    assert packet.accepted_ms == 11


def test_packets_that_follow_closely_need_no_select_each():
    simulation = SimulatedLoop()
    packets = [simulation.arrive(time_ms) for time_ms in range(10, 60)]
    selects = simulation.sample(lambda: simulation.selects, 11, 59)

    simulation.run(stop_ms=100)

    assert [packet.accepted_ms for packet in packets] == list(range(10, 60))
    assert selects[0] == selects[1]


def test_idle_work_begins_in_the_first_pause_and_yields_to_packets():
    simulation = SimulatedLoop()
    stage = Stage(simulation)
    simulation.post(10, lambda: setattr(stage, "slices_left", 3))
    packets = [simulation.arrive(time_ms) for time_ms in (10, 11)]

    simulation.run(stop_ms=100)

    assert stage.slices_ms == [10, 11, 12]
    assert [packet.accepted_ms for packet in packets] == [10, 11]


def test_posted_work_runs_at_once_and_its_caller_gets_the_result_or_the_error():
    simulation = SimulatedLoop()
    failed = simulation.post(5, lambda: 1 / 0)
    succeeded = simulation.post(7, lambda: simulation.now_ms)

    simulation.run(stop_ms=100)

    assert isinstance(failed[0].exception(timeout=0), ZeroDivisionError)
    assert succeeded[0].result(timeout=0) == 7


def test_an_idle_loop_passes_ten_times_a_second_and_reports_each_second_and_at_its_end():
    simulation = SimulatedLoop()
    passes_ms, reports_ms = [], []
    simulation.loop.on_pass = lambda now_ns: passes_ms.append(now_ns / MS)
    simulation.loop.on_second = lambda: reports_ms.append(simulation.now_ms)

    simulation.run(stop_ms=2050)

    assert passes_ms == [*range(0, 2001, 100), 2050]
    assert reports_ms == [0, 1000, 2000, 2050]
    assert simulation.counters.longest_stall_ns == 0


def test_the_longest_stall_is_kept_with_its_beginning():
    simulation = SimulatedLoop()
    simulation.at(250, lambda: simulation.spend(750))
    simulation.at(1250, lambda: simulation.spend(300))

    simulation.run(stop_ms=2000)

    assert simulation.counters.longest_stall_ns == 700 * MS
    assert simulation.counters.longest_stall_began_ns == 200 * MS


def test_counters_are_updated_each_second_and_at_the_end():
    simulation = SimulatedLoop()
    simulation.arrive(10)
    simulation.arrive(1100)
    counted = simulation.sample(lambda: simulation.counters.own_time_ns.count, 1050)

    simulation.run(stop_ms=1200)

    assert counted == [1]
    assert simulation.counters.own_time_ns.count == 2


def test_a_link_returns_to_the_kernel_within_a_second_after_its_last_held_packet():
    kernel = FakeKernelPath()
    simulation = SimulatedLoop("n1->n2 delay 50ms", kernel_path=kernel)
    simulation.arrive(10)
    simulation.post(20, simulation.load)
    is_forwarded = simulation.sample(lambda: PEER[12:20] in kernel.free, 30, 1050)

    simulation.run(stop_ms=1100)

    assert is_forwarded == [False, True]


@pytest.mark.parametrize("path", ["queued", "copied"])
def test_a_packet_waits_for_the_end_of_its_batch_and_no_longer(path):
    kernel = FakeKernelPath()
    simulation = SimulatedLoop(kernel_path=kernel)
    if path == "queued":
        simulation.arrive(5)
    else:
        simulation.at(5, lambda: kernel.readable.append((5 * MS, 0, PEER)))
    recorded = simulation.sample(lambda: [frame.data for frame in simulation.backlog.frames], 19, 21)

    simulation.run(stop_ms=100)

    assert recorded == [[], [PEER]]


def test_bytes_that_did_not_fit_into_the_pipe_follow_without_further_packets():
    simulation = SimulatedLoop()
    simulation.backlog.waiting_bytes = 3
    waiting = simulation.sample(lambda: simulation.backlog.waiting_bytes, 1, 21, 41)

    simulation.run(stop_ms=100)

    assert waiting == [2, 1, 0]


def test_a_delivery_is_reported_in_the_comment_of_the_next_packet():
    simulation = SimulatedLoop()
    simulation.loop.deliveries.add(StreamPosition(2380, 41234, 77), 0, has_arrived=True)
    simulation.arrive(5)
    simulation.arrive(50)

    simulation.run(stop_ms=100)

    assert ["2380>41234:77" in frame.comment for frame in simulation.backlog.frames] == [True, False]


@pytest.mark.parametrize(("count", "per_packet"), [(0, []), (1, [1]), (300, [250, 50])])
def test_on_request_empty_packets_carry_the_reports_of_deliveries(count, per_packet):
    simulation = SimulatedLoop()
    for seq in range(count):
        simulation.loop.deliveries.add(StreamPosition(2380, 41234, seq), 0, has_arrived=True)
    simulation.post(5, lambda: None)
    early = simulation.sample(lambda: len(simulation.backlog.frames), 40)
    answers = simulation.post(50, simulation.loop.record_deliveries)

    simulation.run(stop_ms=100)

    assert (early, answers[0].result()) == ([0], True)
    frames = simulation.backlog.frames
    assert [(frame.data, frame.comment.count("delivered")) for frame in frames] == [(b"", n) for n in per_packet]
    assert simulation.handler.link_packets.total() == len(frames)  # or else they would hide packets that were lost


def test_new_message_rules_first_see_all_that_was_delivered_between_nodes_even_without_a_recorder():
    kernel = FakeKernelPath()
    simulation = SimulatedLoop("n2->n1 drop", kernel_path=kernel)
    simulation.loop.backlog = None
    stage = Stage(simulation)
    kernel.unflushed.append((0, 0, PEER))
    for data in (PEER, REPLY, STRANGER):
        simulation.arrive(2, data)
    simulation.post(3, lambda: setattr(stage, "must_catch_up", True))

    simulation.run(stop_ms=100)

    assert stage.caught_up_with == [("n1->n2", PEER)] * 2


@pytest.mark.parametrize(("can_replace", "verdict", "resent"), [(True, "accept", []), (False, "drop", [PRESENTED])])
def test_a_changed_packet_is_resent_only_if_the_kernel_cannot_replace_it(can_replace, verdict, resent):
    simulation = SimulatedLoop(can_replace=can_replace)
    packet = simulation.arrive(5)

    simulation.run(stop_ms=100)

    assert (packet.verdict, simulation.sent_raw) == (verdict, resent)


def test_the_loop_is_pinned_only_while_no_packet_is_held_and_processors_are_idle():
    simulation = SimulatedLoop("n1->n2 delay 50ms")
    cpu = simulation.cpu
    simulation.arrive(10)
    simulation.at(500, lambda: setattr(cpu, "is_idle", False))
    simulation.at(1500, lambda: setattr(cpu, "is_idle", True))
    states = simulation.sample(lambda: (cpu.policy, cpu.processor), 5, 30, 70, 1050, 2050)

    simulation.run(stop_ms=2100)

    pinned = ("batch", PROCESSOR)
    assert states == [pinned, ("interactive", None), pinned, ("batch", None), pinned]
    assert cpu.has_priority
    assert cpu.processor is None


def test_with_a_small_socket_buffer_the_loop_does_not_wait_for_its_turn():
    simulation = SimulatedLoop(has_large_buffer=False)
    simulation.run(stop_ms=100)
    assert simulation.cpu.policy == "interactive"


@pytest.mark.parametrize("waits_for", ["delay", "dialer"])
def test_held_packets_leave_at_the_end(waits_for):
    simulation = SimulatedLoop("n1->n2 delay 60s", dialers=FakeDialers() if waits_for == "dialer" else None)
    packet = simulation.arrive(5)

    simulation.run(stop_ms=50)

    assert packet.accepted_ms == 50


def test_the_last_packets_and_copies_are_recorded_at_the_end():
    kernel = FakeKernelPath()
    kernel.unflushed.append((0, 2, REPLY))
    simulation = SimulatedLoop(kernel_path=kernel)
    packets = [simulation.arrive(5) for _ in range(3)]

    simulation.run(stop_ms=5)

    assert [packet.accepted_ms for packet in packets] == [5] * 3
    assert [frame.data for frame in simulation.backlog.frames] == [REPLY, PEER, PEER, PEER]


def test_work_that_is_posted_while_the_loop_ends_is_still_done():
    simulation = SimulatedLoop()
    futures = []
    simulation.loop.on_leaving = lambda: futures.append(simulation.loop.post(lambda: "done"))

    simulation.run(stop_ms=5)

    assert [future.result(timeout=0) for future in futures] == ["done"]


def test_a_flood_delays_the_end_by_about_a_second():
    simulation = SimulatedLoop()
    simulation.flood(PEER, until_ms=60_000)

    simulation.run(stop_ms=5)

    assert 1005 < simulation.now_ms <= 1026


@pytest.mark.parametrize("flood_ms", [0, 60_000], ids=["idle", "busy"])
def test_a_failure_of_strict_user_code_ends_the_loop_cleanly(flood_ms):
    simulation = SimulatedLoop()
    simulation.flood(PEER, until_ms=flood_ms)
    simulation.post(5, lambda: setattr(simulation.handler, "failure", UserCodeError("rule x: boom")))

    with pytest.raises(UserCodeError, match="rule x: boom"):
        simulation.run(stop_ms=5000)

    assert simulation.now_ms < 5000
    assert not simulation.queue.is_bound
