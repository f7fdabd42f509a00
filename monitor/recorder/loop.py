"""The loop of the recorder process.

It reads frames from descriptor 0 until its end, and reports on descriptor 1, with one JSON object per line: once a
second, and at the end with ``"finished": true``. If the monitor dies, the recorder still completes its files.
"""

from __future__ import annotations

import gc
import os
import select
import signal
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import orjson

from raftmon.monitor import cpu
from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.fidelity import RECORDER, Heartbeats, Pulse
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.raft.codecs.table import codec_of, codecs_for
from raftmon.monitor.recorder.allocator import keep_freed_memory
from raftmon.monitor.recorder.leader_board import BoardWriter
from raftmon.monitor.recorder.pipe import GO
from raftmon.monitor.recorder.recorder import PcapngFile, Recorder, default_sink
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_USAGE, InputError, RaftmonError
from raftmon.setup.plugins.names import by_name

_WORK_BYTES = 1 << 16  # decoded at a time if nothing is urgent, in about 5 ms
_WANTED_S = 2.0  # how long messages are decoded immediately after a request
# Decoding begins and ends at these shares of all CPU time that are idle. Its own time does not count as idle: a low
# priority holds only within a session (autogroup, sched(7)), so that time may have been taken from the nodes.
_ENOUGH_IDLE = 0.35
_TOO_LITTLE_IDLE = 0.15
_IDLE_SAMPLE_NS = 200_000_000
_URGENT_BYTES = 1 << 18  # at least, if it is urgent
_READ_BYTES = 1 << 20  # the whole pipe, because the rest of a frame has to be copied to its beginning
_LATE_NS = 100_000_000  # the recorder is behind if it reads a packet this long after its arrival
_HURRY_NS = 1_000_000_000  # how long it then keeps a higher priority
_TICK_S = 0.1
_REPORT_NS = 1_000_000_000


def _send_report(recorder: Recorder, *, finished: bool) -> None:
    line = orjson.dumps({**recorder.report(), "finished": finished}) + b"\n"
    try:
        os.write(1, line)
    except OSError:
        return


class _DecodingPolicy:
    """Whether messages are decoded ``now``: while they are requested, and while the machine has idle CPU time.

    ``gives_way`` is whether the recorder may run at a low priority, because its work can wait or would be done
    immediately anyway. It may not while it only scans headers, or while messages are requested.
    """

    def __init__(self, board: BoardWriter | None, *, waits: bool) -> None:
        self._board = board
        self._waits = waits
        self.at_once = False  # whether each message is also stored without delay
        self._idle_cpu = cpu.IdleMeter(enough=_ENOUGH_IDLE, little=_TOO_LITTLE_IDLE)
        self._next_sample_ns = 0
        self.now = self.gives_way = True

    def update(self, now_ns: int) -> None:
        """Decide whether to decode ``now`` and whether to run at a low priority, by idle CPU time and by requests."""
        if self._board is None:
            return
        self.at_once = self._board.is_wanted_at_once()
        if not self._waits:  # decoding is never postponed
            self.gives_way = not self.at_once
            return
        if now_ns >= self._next_sample_ns:
            self._idle_cpu.look()
            self._next_sample_ns = now_ns + _IDLE_SAMPLE_NS

        wanted = self.at_once or self._board.wanted(_WANTED_S)
        self.now = self._idle_cpu.enough or wanted
        self.gives_way = self._idle_cpu.enough and not wanted


def record(
    recorder: Recorder,
    descriptor: int,
    beat: Callable[[int], None] = lambda _now_ns: None,
    board: BoardWriter | None = None,
    *,
    waits: bool = False,
) -> None:
    """Pass the stream to ``recorder`` until it ends. If ``waits``, decode only while CPUs are idle or on request."""
    next_tick = time.monotonic_ns()
    next_report = next_tick + _REPORT_NS
    os.set_blocking(descriptor, True)
    priority = cpu.BacklogPriority()
    behind_until_ns = 0
    priority.behind(False)
    policy = _DecodingPolicy(board, waits=waits)
    _send_report(recorder, finished=False)  # the monitor is ready only after this

    while True:
        # Read from the pipe, without waiting if there are packets to decode.
        busy = recorder.must_work or (policy.now and recorder.waiting_bytes > 0)
        ready, _, _ = select.select([descriptor], [], [], 0 if busy else _TICK_S)
        data = b""
        if ready:
            data = os.read(descriptor, _READ_BYTES)
            if not data:
                priority.behind(True)  # the driver waits for the files
                return
            recorder.feed(data)
        if recorder.must_work:
            recorder.work(max(_URGENT_BYTES, 2 * len(data)))  # more than has been added
        elif policy.now:
            recorder.work(_WORK_BYTES)

        # Signal that this process is alive, and raise its priority while it lags.
        now_ns = time.monotonic_ns()
        beat(now_ns)
        if ready and (recorder.last_lag_ns > _LATE_NS or priority.hurried):
            behind_until_ns = now_ns + _HURRY_NS
        priority.behind(now_ns < behind_until_ns or not policy.gives_way)

        if now_ns >= next_tick or (policy.at_once and (ready or busy)):
            policy.update(now_ns)
            recorder.tick(drained=not ready)
            next_tick = now_ns + int(_TICK_S * 1e9)
        if now_ns >= next_report:
            _send_report(recorder, finished=False)
            next_report = now_ns + _REPORT_NS


def _decode_backlog(recorder: Recorder) -> None:
    """Decode the waiting packets after the end of the pipe, with a report every second."""
    due_ns = time.monotonic_ns() + _REPORT_NS
    while recorder.waiting_bytes:
        recorder.work(_URGENT_BYTES)
        if (now_ns := time.monotonic_ns()) >= due_ns:
            recorder.tick()
            _send_report(recorder, finished=False)
            due_ns = now_ns + _REPORT_NS


def main(argv: Sequence[str]) -> int:
    """Run the recorder, and return its exit status. ``argv`` begins with the path of the monitor's configuration.

    With ``--wait``, no file is opened before the byte ``GO`` arrives. If the pipe ends before, nothing is done.
    ``--beats`` is the descriptor of the run's heartbeats.
    """
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # only the end of the pipe ends it, so that nothing already fed is lost
    signal.signal(signal.SIGPIPE, signal.SIG_IGN)
    if "--wait" in argv[1:] and os.read(0, len(GO)) != GO:
        return 0

    try:
        config = MonitorConfig.from_json(Path(argv[0]).read_bytes(), argv[0])
        codec = codec_of(config.decode, codecs_for(config.only_system, config.codecs))
        links = config.links()
        scan = by_name(codec.heads)(len(links)) if codec is not None and codec.heads else None
        board = None
        if config.decode is not None:
            board = BoardWriter(Path(config.folder), links, known=scan is not None)
        recorder = Recorder(AddressBook(config), PcapngFile(config), default_sink(config), board=board, scan=scan)
    except InputError as error:
        print(f"raftmon recorder: {error}", file=sys.stderr)
        return EXIT_USAGE
    except (RaftmonError, OSError) as error:
        print(f"raftmon recorder: {error}", file=sys.stderr)
        return EXIT_INTERNAL

    gc.freeze()
    keep_freed_memory()
    cpu.batch()

    if "--beats" in argv[1:]:
        beats = Heartbeats(int(argv[argv.index("--beats") + 1]))
    else:
        beats = Heartbeats.new()
    # Decoding may wait for idle CPU time only if the leader is found without it, from the headers.
    may_postpone = board is not None and board.known
    record(recorder, 0, Pulse(beats, RECORDER), board, waits=may_postpone)

    beats.rest(RECORDER)  # what waits to be decoded, and files of hours, may take long to complete
    _decode_backlog(recorder)
    recorder.close()
    _send_report(recorder, finished=True)
    return EXIT_INTERNAL if recorder.errors else 0
