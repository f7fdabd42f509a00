"""Starts the recorder as a child process of the monitor, feeds it over a pipe, and lets it finish."""

from __future__ import annotations

import contextlib
import os
import subprocess
import threading
import time
from pathlib import Path
from typing import Any

import orjson

from raftmon.monitor import cpu
from raftmon.monitor.fidelity import RECORDER, Heartbeats
from raftmon.monitor.raft.database.location import MESSAGES_FILE
from raftmon.monitor.recorder.pipe import GO, PipeBacklog, open_pipe
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.forking import start_program
from raftmon.setup.process.python_child import wait_until_ended

_START_S = 30.0
_DRAIN_S = 20.0
_FINISH_S = 60.0
_SLOWEST_BYTES_S = 2_000_000.0  # that are decoded and indexed on a machine that others keep busy
_POLL_S = 0.2
_STALL_NS = 10_000_000_000


def finish_bound_s(folder: Path) -> float:
    """Return how long the recorder may take to complete the files in ``folder``, in seconds."""
    written = 0
    for name in ("packets.pcapng", MESSAGES_FILE):
        with contextlib.suppress(OSError):
            written += (folder / name).stat().st_size
    return _DRAIN_S + _FINISH_S + written / _SLOWEST_BYTES_S


class RecorderProcess:
    """The recorder's process, its pipe, and its last report (``last_report``). It updates ``beats`` while it records.

    The process opens no file before ``begin``, so it can start at the same time as the monitor.
    """

    def __init__(self, config_path: Path, backlog_bytes: int, beats: Heartbeats) -> None:
        reader, writer = open_pipe()
        self._writer = writer
        self._folder = config_path.parent
        self._beats = beats
        heartbeats_fd = beats.descriptor
        self._process = start_program(
            "raftmon.monitor.recorder",
            [str(config_path), "--wait", "--beats", str(heartbeats_fd)],
            stdin=reader,
            stdout=subprocess.PIPE,
            pass_fds=(heartbeats_fd,),
        )
        os.close(reader)

        self.backlog = PipeBacklog(writer, backlog_bytes, lambda: cpu.boost(self.pid))
        self.last_report: dict[str, Any] = {}  # the recorder's last report
        self._first_report = threading.Event()
        self._listener = threading.Thread(target=self._listen, name="recorder-report", daemon=True)
        self._listener.start()

    @property
    def pid(self) -> int:
        """Return the recorder's process ID."""
        return self._process.pid

    def _listen(self) -> None:
        """Read the recorder's reports until it ends, and keep the last one in ``last_report``."""
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self.last_report = orjson.loads(line)
            self._first_report.set()
        self._first_report.set()  # the recorder has ended: stop waiting for it

    def begin(self) -> None:
        """Let the recorder open its files. Must be called before the first packet is sent."""
        os.write(self._writer, GO)

    def abandon(self) -> None:
        """End the recorder before ``begin``. It has opened no file."""
        os.close(self._writer)
        wait_until_ended(self._process, _FINISH_S)

    def wait_until_started(self) -> None:
        """Wait until the recorder accepts packets. Raises RaftmonError if it ended, or does not start in time."""
        if not self._first_report.wait(_START_S) or not self.last_report:
            raise RaftmonError("the recorder did not start; its message is above, or in the run's monitor.log")

    def finish(self) -> None:
        """Send the rest, close the pipe, and wait until the files are complete. Kill a recorder that takes too long."""
        began = time.monotonic()
        deadline = began + finish_bound_s(self._folder)  # draining included: the driver waits no longer than that
        while self.backlog.waiting_bytes and time.monotonic() < began + _DRAIN_S and not self._is_stalled():
            self.backlog.push()
            time.sleep(0.002)
        self.backlog.close()
        os.close(self._writer)

        while self._process.poll() is None:
            if time.monotonic() >= deadline or self._is_stalled():
                self._process.kill()
            with contextlib.suppress(subprocess.TimeoutExpired):
                wait_until_ended(self._process, _POLL_S)
        self._listener.join(timeout=5)

    def _is_stalled(self) -> bool:
        """Whether the process has not responded for so long that waiting is useless. It may be stopped."""
        return self._beats.quiet_ns(RECORDER, time.monotonic_ns()) > _STALL_NS
