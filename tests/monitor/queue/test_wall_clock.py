"""The difference of two clocks, read by a process that is put to sleep at the worst moments."""

import time

import pytest

from raftmon.monitor.queue.kernel_path import WallClock

AHEAD = 1_700_000_000_000_000_000


class Clocks:
    """Both clocks; ``sleeps`` are the ns that pass before each of the next looks at one of them, then always 10."""

    def __init__(self):
        self.now_ns = 5_000_000_000
        self.ahead_ns = AHEAD
        self.sleeps = []

    def _passes(self):
        self.now_ns += self.sleeps.pop(0) if self.sleeps else 10

    def monotonic(self):
        self._passes()
        return self.now_ns

    def wall(self):
        self._passes()
        return self.now_ns + self.ahead_ns


def test_a_sleep_between_two_looks_changes_nothing():
    clocks = Clocks()
    clock = WallClock(clocks.monotonic, clocks.wall)
    for sleeps in ([0, 2_000_000, 0], [0, 0, 30_000_000], [5_000_000, 7_000_000, 9_000_000]):
        clocks.sleeps = list(sleeps)
        assert abs(clock.ahead_ns() - AHEAD) <= 10
    assert clock.sets == 0


def test_a_clock_that_is_slewed_is_followed_and_one_that_is_set_is_counted():
    clocks = Clocks()
    clock = WallClock(clocks.monotonic, clocks.wall)
    for _ in range(100):
        clocks.ahead_ns += 500
        assert abs(clock.ahead_ns() - clocks.ahead_ns) <= 10
    assert clock.sets == 0
    clocks.ahead_ns -= 3_000_000
    assert abs(clock.ahead_ns() - clocks.ahead_ns) <= 10
    assert clock.sets == 1


def test_the_clocks_of_this_machine():
    before = time.time_ns() - time.monotonic_ns()
    assert abs(WallClock().ahead_ns() - before) < 1_000_000_000


MS = 1_000_000
STEPS_MS = [1, 5, 40, 2000, 3_600_000]


def stamp_and_convert(steps_by_packet, gap_ms, packets_per_read):
    """Return the true and the converted times of 100 packets. The clock is stepped before some of them."""
    clocks = Clocks()
    clock = WallClock(clocks.monotonic, clocks.wall)
    clock.advance(clocks.now_ns)
    true_ns, converted_ns, unread = [], [], []
    for number in range(100):
        clocks.now_ns += int(gap_ms * MS)
        clocks.ahead_ns += steps_by_packet.get(number, 0) * MS
        true_ns.append(clocks.now_ns)
        unread.append(clocks.now_ns + clocks.ahead_ns)
        if len(unread) == packets_per_read:
            clock.ahead_ns()
            converted_ns += map(clock.convert, unread)
            unread.clear()
    return true_ns, converted_ns


@pytest.mark.parametrize("sign", [1, -1], ids=["forwards", "backwards"])
@pytest.mark.parametrize("step_ms", STEPS_MS)
@pytest.mark.parametrize("before_packets", [[25], [3, 25, 38, 77]], ids=["once", "repeatedly"])
def test_packets_that_were_stamped_before_a_step_and_read_after_it_keep_their_times(sign, step_ms, before_packets):
    true_ns, converted_ns = stamp_and_convert(dict.fromkeys(before_packets, sign * step_ms), 0.5, 10)
    assert converted_ns == pytest.approx(true_ns, abs=1000)


@pytest.mark.parametrize("step_ms", [-3, -1, 1, 3])
def test_a_step_that_is_smaller_than_the_gaps_between_packets_keeps_their_order(step_ms):
    true_ns, converted_ns = stamp_and_convert({25: step_ms, 55: -step_ms}, 5, 10)
    assert converted_ns == sorted(set(converted_ns))
    assert converted_ns == pytest.approx(true_ns, abs=abs(step_ms) * MS + 1000)
