"""The monitor's process: starts and stops it, shows its lines about rules, and reports why it died."""

from __future__ import annotations

import contextlib
import os
import select
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.config import MONITOR_CONFIG_FILE, MonitorConfig
from raftmon.monitor.control.client import MonitorClient, MonitorGone, wait_until_ready
from raftmon.monitor.fidelity import DRIVER, MONITOR, PERIOD_NS, RECORDER, Heartbeats, Pulse
from raftmon.monitor.message_rules.triggers import split_waiting
from raftmon.monitor.recorder.process import finish_bound_s
from raftmon.setup.errors import EXIT_USAGE, InputError, RaftmonError
from raftmon.setup.process.forking import start_program
from raftmon.setup.process.python_child import how_it_ended, wait_until_ended
from raftmon.setup.topology import Topology
from raftmon.setup.util.eventlog import EventLog
from raftmon.setup.util.events import MonitorDied, MonitorHung

QUEUE_NUM = 0
READY_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 10.0
"""Time limit for the end of the monitor, in addition to the time in which its recorder completes the files."""

STILL_S = 10.0
"""A monitor without a heartbeat for this long is killed. A control request may take as long."""

_GRACE_NS = 1_000_000_000
_TAIL_CHARACTERS = 2000
_END_S = 10.0  # between the monitor's last response and its end

_READ_BYTES = 1 << 16


class RuleLines:
    """A pipe for the monitor's lines about rules in Python: their output, their errors and their reloads.

    The lines go to ``show``. The monitor gets the end ``writer``.
    """

    def __init__(self, show: Callable[[str], None]) -> None:
        self._show = show
        self._reader, self.writer = os.pipe()
        os.set_blocking(self._reader, False)
        self._unfinished = b""
        self._is_open = True
        self._lock = threading.Lock()
        self._thread = threading.Thread(target=self._follow, name="rule-lines", daemon=True)

    def follow(self) -> None:
        """Show the lines on a thread as they arrive, until the monitor has ended. Later calls do nothing."""
        if self._thread.ident is None:
            self._thread.start()

    def _follow(self) -> None:
        poller = select.poll()
        poller.register(self._reader, select.POLLIN)
        while self._is_open:
            poller.poll()
            self.show_new()
        os.close(self._reader)

    def show_new(self) -> None:
        """Show the lines that have arrived, without waiting for more."""
        with self._lock, contextlib.suppress(BlockingIOError):
            while self._is_open:
                data = os.read(self._reader, _READ_BYTES)
                self._is_open = bool(data)
                *lines, self._unfinished = (self._unfinished + data).split(b"\n")
                for line in lines:
                    with contextlib.suppress(OSError, ValueError):  # the terminal is gone
                        self._show(line.decode(errors="replace"))


class MonitorProcess:
    """The monitor's process. Call ``launch``, ``wait_until_ready`` and ``stop`` once each.

    ``on_death`` is called on its own thread if the process ends unexpectedly. A thread sends the driver's heartbeat,
    and checks those of monitor and recorder. ``show`` gets the output of rules, and lines about them.
    """

    def __init__(
        self, folder: RunFolder, spec: ClusterSpec, log: EventLog, on_death: Callable[[], None] = lambda: None
    ) -> None:
        self._folder = folder
        self._spec = spec
        self._log = log
        self._on_death = on_death
        self.show: Callable[[str], None] = lambda _line: None
        self._rule_lines: RuleLines | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._client: MonitorClient | None = None
        self._should_run = False  # whether it is ready and was not told to end
        self._heartbeats: Heartbeats | None = None
        self._hung_s = 0.0
        self._ended = threading.Event()
        self._heartbeat_thread = threading.Thread(target=self._exchange_heartbeats, name="heartbeat", daemon=True)

    def launch(self, topology: Topology, system: str, *, tls: bool = False, codecs: tuple[str, ...] = ()) -> None:
        """Start the process, which needs no network yet. ``system`` is the system or codec that it decodes.

        ``codecs`` replace those of the spec, to add the adapter's settings.
        """
        path = self._folder.path / MONITOR_CONFIG_FILE
        config = replace(self._config(topology, system), tls=tls, codecs=codecs or self._spec.codecs)
        path.write_bytes(config.to_json())

        self._heartbeats = Heartbeats.new()
        heartbeat_descriptor = self._heartbeats.descriptor
        self._rule_lines = RuleLines(lambda line: self.show(line))
        pipe = self._rule_lines.writer
        with self._log_file.open("ab") as errors, os.fdopen(pipe, "wb"):
            self._process = start_program(
                "raftmon.monitor",
                [str(path), str(heartbeat_descriptor), str(pipe)],
                stdin=subprocess.DEVNULL,
                stdout=errors,
                stderr=errors,
                pass_fds=(heartbeat_descriptor, pipe),
            )

    @property
    def pid(self) -> int | None:
        """Return the process id, or None before ``launch``."""
        return None if self._process is None else self._process.pid

    def wait_until_ready(self) -> MonitorClient:
        """Wait until all rules are in force and all triggers armed, and return the connection.

        Raises InputError for a rule that is impossible on this system, and RaftmonError if the monitor does not start.
        """
        process = self._process
        assert process is not None, "launch it first"
        assert self._rule_lines is not None
        self._heartbeat_thread.start()
        self._rule_lines.follow()

        try:
            client = self._client = wait_until_ready(
                self._folder.control_socket, "driver", READY_TIMEOUT_S, lambda: process.poll() is None
            )
        except RaftmonError as error:
            reason = self._log_file.read_text(errors="replace").strip().rpartition("raftmon monitor: ")[2]
            if process.poll() is None or not reason:
                raise
            if process.returncode == EXIT_USAGE:  # a rule that is impossible on this system: the user's to change
                raise InputError(reason) from None
            raise RaftmonError(f"the monitor ended while it was starting: {reason[-_TAIL_CHARACTERS:]}") from error

        self._should_run = True
        threading.Thread(target=self._await_death, args=(process,), name="monitor-death", daemon=True).start()
        for line in self._spec.rules:  # triggers are armed before the first node starts
            if split_waiting(line) is not None:
                client.add_given(line)
        return client

    def _config(self, topology: Topology, system: str) -> MonitorConfig:
        spec = self._spec
        return MonitorConfig.of_topology(
            topology,
            self._folder.path,
            monotonic_ns=time.monotonic_ns(),
            wall_ns=time.time_ns(),
            queue=QUEUE_NUM,
            control=str(self._folder.control_socket),
            seed=spec.seed,
            # Rules that wait for a trigger are added once the monitor is ready.
            rules=tuple(line for line in spec.rules if split_waiting(line) is None),
            setup_rules=spec.setup_rules,
            first_leader=spec.leader,
            scripts=spec.scripts,
            rule_options=spec.rule_options,
            codecs=spec.codecs,
            strict=spec.strict,
            peers=spec.peers,
            record=spec.record,
            decode=system if spec.record else None,
            leave_to_kernel=True,
            wanted_clients=not spec.client_traffic,
        )

    def stop(self) -> None:
        """Let the monitor complete its files and end. Kill it if that takes too long."""
        self._should_run = False
        process = self._process
        client = self._client
        if process is None:
            return

        if process.poll() is None:
            try:
                if client is None:  # it was never ready
                    process.terminate()
                else:
                    client.stop()
            except RaftmonError:
                process.terminate()

        try:
            wait_until_ended(process, STOP_TIMEOUT_S + finish_bound_s(self._folder.path))
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

        if self._rule_lines is not None:
            self._rule_lines.follow()  # which closes the pipe, also if the monitor never became ready
        self.show_new_lines()
        self._ended.set()
        if self._heartbeat_thread.is_alive():
            self._heartbeat_thread.join()
        if self._heartbeats is not None:
            self._heartbeats.close()
        if client is not None:
            client.close()

    def show_new_lines(self) -> None:
        """Pass on at once the lines about rules that the monitor has sent."""
        if self._rule_lines is not None:
            self._rule_lines.show_new()

    def why_died(self, error: BaseException | None = None) -> str | None:
        """Return why the monitor ended unexpectedly, or None if it did not.

        If ``error``, which was just raised, shows that the monitor is ending, wait for its end first.
        """
        process = self._process
        if process is None or not self._should_run:
            return None
        if isinstance(error, MonitorGone):
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_END_S)
        exit_code = process.poll()
        if exit_code is None:
            return None

        if self._hung_s:
            how = f"had not moved for {self._hung_s:.0f} s (stopped, starved or hung) and was killed"
        else:
            how = how_it_ended(exit_code)
        script_names = [Path(script).name for script in self._spec.scripts]
        blame = f" Your rules run inside it: {', '.join(script_names)}." if script_names else ""
        tail = self._log_file.read_text(errors="replace")[-_TAIL_CHARACTERS:].strip()
        return (
            f"the monitor {how} in the middle of the run; from then on the cluster was cut off.{blame} "
            f"The end of monitor.log: {tail or '(empty)'}"
        )

    def _exchange_heartbeats(self) -> None:
        """Send the driver's heartbeat, and check those of monitor and recorder. This runs in a thread.

        A monitor that does not respond is killed, so that all waiting threads are informed, and its recorder completes
        the files. If this thread was delayed itself, the monitor may have been, too, and gets more time.
        """
        beats = self._heartbeats
        process = self._process
        assert beats is not None
        assert process is not None

        pulse = Pulse(beats, DRIVER, (MONITOR, RECORDER))
        interval_s = PERIOD_NS / 1e9 / 2
        last_check_ns = 0
        patient_until_ns = 0
        while not self._ended.wait(interval_s):
            now_ns = time.monotonic_ns()
            was_delayed = now_ns - last_check_ns > _GRACE_NS
            if was_delayed:
                patient_until_ns = now_ns + _GRACE_NS
            last_check_ns = now_ns

            pulse(now_ns)
            silent_s = beats.quiet_ns(MONITOR, now_ns) / 1e9
            if silent_s > STILL_S and not self._hung_s and now_ns > patient_until_ns:
                self._hung_s = silent_s
                self._log.record(MonitorHung(still_s=round(silent_s, 1)))
                process.kill()

    @property
    def _log_file(self) -> Path:
        return self._folder.path / "monitor.log"

    def _await_death(self, process: subprocess.Popen[bytes]) -> None:
        process.wait()
        if self._should_run:
            self._log.record(MonitorDied(status=process.returncode))
            self._on_death()
