"""Copies that come as fast as they are taken over do not keep the loop from its other work."""

import itertools
import time

import pytest

from raftmon.monitor.queue import kernel_path
from raftmon.monitor.queue.kernel_path import Copies, CopiesInPython, KernelPath
from raftmon.monitor.recorder.pipe import Batch, FrameDecoder
from tests.monitor.queue.test_copies import PAIRS, message, packet


class EndlessLog:
    """There is always another copy, made just then."""

    @staticmethod
    def read():
        for number in itertools.count():
            yield memoryview(message(packet(PAIRS[0]), number, time.monotonic_ns()))


class Clock:
    sets = 0

    @staticmethod
    def ahead_ns():
        return 0

    @staticmethod
    def advance(_until_ns):
        pass


class Caller:
    @staticmethod
    def sendto(*_):
        pass


@pytest.mark.parametrize("kind", sorted({CopiesInPython, Copies}, key=repr))
@pytest.mark.parametrize("whole", [False, True])
def test_it_comes_back_although_more_copies_come(kind, whole):
    path = object.__new__(KernelPath)  # the kernel is left out
    path._log, path._copies, path._clock, path._flush_socket = EndlessLog(), kind({PAIRS[0]: 0}), Clock, Caller
    path._ended = False
    assert path.gather(whole=whole) == whole
    assert path._copies.waiting


class SlowLog:
    """Gives one copy at a time, since the time for more is over."""

    def __init__(self, messages):
        self.left = list(messages)

    def read(self):
        while self.left:
            yield memoryview(self.left.pop(0))


def test_what_was_judged_waits_for_older_copies(monkeypatch):
    monkeypatch.setattr(kernel_path, "_GATHER_NS", -1)
    path = object.__new__(KernelPath)
    path._copies, path._clock, path._flush_socket = Copies({PAIRS[0]: 0}), Clock, Caller
    path._ended, path._deferred, path.passed = False, None, 0
    path._log = SlowLog(message(packet(PAIRS[0]), number, number * 10_000) for number in range(10))
    got = [path.with_copies(Batch.of([(25_000, 1, b"a"), (75_000, 1, b"b")]))]
    while path.waiting or path._log.left:
        got.append(path.with_copies(None))
    frames = [frame for batch in got if batch is not None for frame in FrameDecoder().feed(batch.chunk)]
    assert [frame[0] for frame in frames] == sorted(frame[0] for frame in frames)
    assert len(frames) == 12
    assert sum(batch.packets for batch in got if batch is not None) == 12
