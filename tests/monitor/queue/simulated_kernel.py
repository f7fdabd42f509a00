"""The tables, the packet log and the clocks that a ``KernelPath`` uses, without a kernel."""

import itertools
import socket
from collections import deque
from types import SimpleNamespace

from raftmon.monitor.queue import kernel_path
from raftmon.setup.util.wall_clock import WallClock
from tests.monitor.queue.test_copies import PAIRS, message, packet

MS = 1_000_000


class Closable:
    is_closed = False

    def close(self):
        self.is_closed = True


class FakeTable(Closable):
    """A table of links or of flows. ``entries`` are those of its set."""

    def __init__(self):
        self.entries = set()
        self.refuses = False

    def create(self, real, presented, *_):
        self.clear()
        self.networks = (real, presented)
        return self

    def set(self, keys):
        assert not self.is_closed
        if self.refuses:
            raise OSError("refused")
        self.entries = set(keys)

    def add(self, addresses, ports):
        self.set({*self.entries, (addresses, ports)})

    def clear(self):
        self.set(())

    def close(self):
        super().close()
        self.entries = set()


class SimulatedKernel:
    """Keeps copies until ``flush``. Reading one takes ``read_ms``, and while ``is_flooded`` another one follows."""

    def __init__(self, monkeypatch):
        self.now_ms = 1000
        self.wall_ahead_ms = 1_700_000_000_000
        self.read_ms = 0
        self.is_flooded = False
        self._numbers = itertools.count()
        self._unflushed = []
        self._readable = deque()

        self.links = FakeTable()
        self.flows = FakeTable()
        self.log = Closable()
        self.log.read = self._read
        self.flush_socket = Closable()
        self.flush_socket.sendto = lambda *_: self.flush()

        fakes = {
            "kernel_can": lambda: True,
            "has_room_for_bursts": lambda: True,
            "PassingLinks": self.links.create,
            "PassingFlows": self.flows.create,
            "PacketLog": lambda _group: self.log,
            "WallClock": lambda: WallClock(self.monotonic_ns, self.wall_ns),
            "time": self,
            "socket": SimpleNamespace(**vars(socket) | {"socket": lambda *_: self.flush_socket}),
        }
        for name, fake in fakes.items():
            monkeypatch.setattr(kernel_path, name, fake)

    def monotonic_ns(self):
        return self.now_ms * MS

    def wall_ns(self):
        return (self.now_ms + self.wall_ahead_ms) * MS

    def forward(self, *times_ms):
        """Forward a packet at each of these times."""
        for self.now_ms in times_ms:
            self._unflushed.append(message(packet(PAIRS[0]), next(self._numbers), self.wall_ns()))

    def flush(self):
        self._readable += self._unflushed
        self._unflushed.clear()

    def _read(self):
        while self._readable:
            self.now_ms += self.read_ms
            if self.is_flooded:
                assert self.now_ms < 2000, "the monitor reads forever"
                self.forward(self.now_ms)
                self.flush()
            yield memoryview(self._readable.popleft())
