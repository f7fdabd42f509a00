"""Implements ``raftmon monitor --client-ports``: checks every few seconds the results that clients of live servers get.

Packets are copied, not queued. The operations of the last minute are checked repeatedly, in a separate process. Older
ones are forgotten, as if the capture had begun later. This bounds the memory. A stale value is therefore only found if
the newer one was written at most a minute before.
"""

from __future__ import annotations

import signal
import sys
import time
from collections import deque
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import IO, NamedTuple

from raftmon.driver.checkers.base import BY_GRAVITY, Result, Valid, combine
from raftmon.driver.checkers.findings import milliseconds
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.versioned_registers import late_reads
from raftmon.driver.tools.captures.operations import Observed
from raftmon.driver.tools.captures.reader import CapturedTraffic
from raftmon.driver.tools.captures.sniffer import PacketSocket
from raftmon.driver.tools.captures.unnamed_keys import check_unnamed_keys
from raftmon.driver.tools.captures.verdict import check_histories, describe_uncertain, describe_unchecked
from raftmon.driver.wrapping import print_diagram
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.forked_call import ForkedCall, NoResult

_CHECK_INTERVAL_NS = 5_000_000_000
_POLL_NS = 200_000_000
_WINDOW_NS = 60_000_000_000
_MAX_OPERATIONS = 100_000  # operations that are checked at once
_CHECK_TIMEOUT_S = 60.0
_PACKETS_PER_CLOCK_READ = 64


_CheckResults = tuple[list[Result], list[int]]
"""The results of a check, and the delays (ns) of the reads since the last one."""


class _LossSample(NamedTuple):
    """The sum of all dropped packets and unread bytes up to a time. Only whether it grows matters."""

    time_ns: int
    total: int


class ClientWatch:
    """Follows the clients of live servers, and prints what it finds.

    ``ports`` and ``interface`` select the packets (see ``PacketSocket``). ``record`` is a file for all of them. For
    ``closed`` and ``tls_keys`` see ``check_captures``. Raises InputError if packets cannot be captured.
    """

    def __init__(
        self, ports: Sequence[int], interface: str | None, record: Path | None, *, closed: bool, tls_keys: Path | None
    ) -> None:
        try:
            self._socket = PacketSocket(interface, ports)
        except PermissionError as error:
            raise InputError("--client-ports needs root or CAP_NET_RAW to copy packets: run it with sudo") from error
        except OSError as error:
            raise InputError(f"packets of --interface {interface} cannot be copied: {error.strerror}") from error

        where = f"TCP port {', '.join(map(str, ports))}" if ports else "all TCP connections"
        self._description = f"{where} on {interface or 'all interfaces'}"
        self._closed = closed
        self._record = record
        self._observed = Observed()
        self._traffic = CapturedTraffic(self._observed, tls_keys)
        self._table = self._traffic.table()
        self._packets = self._dropped = 0
        self._stop_requested_ns = 0

        self._check: ForkedCall[_CheckResults] | None = None
        self._began_ns = time.monotonic_ns()
        self._reported_until_ns = self._began_ns
        self._check_began_ns = self._began_ns
        self._next_check_ns = self._began_ns + _CHECK_INTERVAL_NS
        self._losses = deque([_LossSample(time_ns=0, total=0)])
        self._reported_operations = 0
        self._submitted_operations = 0

        self._silence_reported = False
        self._late_reads = 0
        self._max_lateness_ns = 0
        self._skipped_operations = 0
        self._worst_verdict = Valid.YES
        self._first_sentences: dict[Valid, str] = {}

    def _handle_signal(self, number: int, _: object) -> None:
        self._stop_requested_ns = time.monotonic_ns()
        signal.signal(number, signal.default_int_handler)  # a second one also ends the last check

    def run(self) -> int:
        """Follow the clients until a signal comes. Return the exit status of the verdict on the complete time."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, self._handle_signal)
        print(f"following {self._description}; Ctrl-C ends it with a verdict", file=sys.stderr, flush=True)
        with self._socket:
            if self._record is None:
                self._follow(None)
            else:
                with self._record.open("wb", buffering=1 << 20) as file:
                    self._follow(file)
            return self._conclude()

    def _follow(self, file: IO[bytes] | None) -> None:
        """Read packets and start checks, up to the last packet before a signal. ``file`` gets a copy of each packet."""
        writer = PcapngWriter(["clients"], time.time_ns() - time.monotonic_ns(), "raftmon")
        if file is not None:
            file.write(writer.header)

        next_poll_ns = 0
        while (packet := self._socket.packet()) is not None or not self._stop_requested_ns:
            if packet is not None:
                time_ns, data = packet
                if self._stop_requested_ns and time_ns > self._stop_requested_ns:
                    break
                self._packets += 1
                mark = (time_ns, 0, CapturedPacket(self._packets, time_ns, data))  # 0: the only capture
                self._table.packet(data, mark)
                if file is not None:
                    file.write(writer.packet(0, time_ns, data))
                if self._packets % _PACKETS_PER_CLOCK_READ:
                    continue

            now_ns = time.monotonic_ns()
            if now_ns >= next_poll_ns:
                next_poll_ns = now_ns + _POLL_NS
                self._poll_checks(now_ns)
                if file is not None:
                    file.flush()

    def _poll_checks(self, now_ns: int) -> None:
        """Take the result of the last check if it is there, and begin the next one if it is time."""
        if self._check is not None:
            if not self._check.is_done():
                if self._observed.size > 3 * _MAX_OPERATIONS:  # more than can be checked
                    self._skip_backlog(now_ns)
                return
            self._report_check(*self._receive_results())
            # Pause as long as the check took, so that checks use at most half of a CPU.
            self._next_check_ns = max(self._next_check_ns, now_ns + (now_ns - self._check_began_ns))

        if now_ns >= self._next_check_ns or self._observed.size > 2 * _MAX_OPERATIONS:
            self._next_check_ns = now_ns + _CHECK_INTERVAL_NS
            if self._observed.operations == self._reported_operations:
                self._report_silence()
            else:
                self._slide_window(now_ns)
                self._start_check(now_ns)

    def _skip_backlog(self, now_ns: int) -> None:
        """Give up all but the newest unchecked operations, to bound the memory while a check is slow."""
        backlog = self._observed.operations - self._submitted_operations
        self._skipped_operations += max(0, backlog - _MAX_OPERATIONS)
        self._submitted_operations = self._observed.operations - _MAX_OPERATIONS
        self._slide_window(now_ns)

    def _slide_window(self, now_ns: int) -> None:
        """Sample how much traffic was lost, and forget the operations that are too old or too many for a check."""
        self._dropped += self._socket.dropped()
        traffic = self._traffic
        traffic.record_strays()
        self._losses.append(_LossSample(now_ns, self._dropped + traffic.missing_bytes + traffic.taps.unparsed))

        before_ns = max(now_ns - _WINDOW_NS, self._observed.time_of_last(_MAX_OPERATIONS))
        # One sample from before the window stays, as the baseline for losses within it.
        while len(self._losses) > 1 and self._losses[1].time_ns < before_ns:
            self._losses.popleft()
        self._observed.forget(before_ns)

    def _start_check(self, now_ns: int) -> None:
        """Let a new process check the operations that are known. It has a copy of all memory."""
        self._check = ForkedCall(self._run_checkers)
        self._check_began_ns = now_ns
        self._submitted_operations = self._observed.operations

    def _run_checkers(self) -> _CheckResults:
        """Check the recent operations. Return the results, and the delays of the late reads not yet reported."""
        nothing_lost = self._losses[0].total == self._losses[-1].total
        registers, versions = self._observed.histories(Path("clients"), closed=self._closed)
        check = partial(check_safely, timeout_s=_CHECK_TIMEOUT_S)
        results = check_histories(
            (registers, versions, self._observed.log_history(Path("clients"))),
            self._observed.others,
            check,
            closed=self._closed,
            complete=nothing_lost,
        )
        if not nothing_lost:
            unread = self._traffic.describe_unread() or "the kernel dropped packets"
            results.append(
                Result(Valid.UNKNOWN, "capture", f"unknown: a part of the traffic was not checked: {unread}")
            )
        elif unchecked := describe_unchecked(self._observed, registers):
            results.append(Result(Valid.UNKNOWN, "capture", f"unknown: {unchecked}"))
        elif combine(results) is Valid.YES:
            results += check_unnamed_keys(self._observed.strict_histories, check)

        late = [delay_ns for read, delay_ns in late_reads(versions) if (read.return_ns or 0) > self._reported_until_ns]
        return results, late

    def _receive_results(self) -> _CheckResults:
        assert self._check is not None
        with self._check as check:
            self._check = None
            try:
                return check.wait()
            except NoResult as ended:
                raise RaftmonError(f"the check of the operations ended with status {ended.status}") from ended

    def _report_check(self, results: list[Result], late_ns: list[int]) -> None:
        """Report a check: one line, and the operations that no order explains."""
        verdict = combine(results)
        self._worst_verdict = min(self._worst_verdict, verdict, key=BY_GRAVITY.index)
        number = self._submitted_operations - self._reported_operations
        self._reported_operations = self._submitted_operations
        self._late_reads += len(late_ns)
        self._max_lateness_ns = max(self._max_lateness_ns, *late_ns, 0)
        self._reported_until_ns = self._check_began_ns
        self._silence_reported = False

        late = _describe_late_reads(len(late_ns), max(late_ns, default=0))
        _say(f"{_clock()}  {verdict.value:<7}  {number:>7,} operations{late}")
        if verdict is Valid.YES:
            return
        for result in results:
            if result.valid is verdict:
                self._first_sentences.setdefault(verdict, f"{result.sentence} ({_clock()})")
                _say(f"          {result.sentence}")
                if result.counterexample is not None:
                    print_diagram(result.counterexample.timeline, margin=14)
                    sys.stdout.flush()
        self._observed.forget(self._check_began_ns)  # or the next checks would find it again

    def _report_silence(self) -> None:
        """Say once that there is nothing to check, and why."""
        if self._silence_reported:
            return
        self._silence_reported = True
        why = "no operations"
        if not self._observed.operations:
            why = "no operations yet" if self._packets else "no packets yet"
            if self._traffic.encrypted:
                servers = ", ".join(sorted(self._traffic.encrypted)[:5])
                why += f"; connections to {servers} are encrypted (--tls-keys)"
        _say(f"{_clock()}  {why}")

    def _conclude(self) -> int:
        """Check the operations since the last check, and report the results of all checks."""
        if self._check is not None:
            self._report_check(*self._receive_results())
        self._table.finish()
        if self._observed.operations > self._reported_operations:
            self._slide_window(time.monotonic_ns())
            self._check_began_ns = time.monotonic_ns()
            self._start_check(self._check_began_ns)
            self._report_check(*self._receive_results())

        for sentence in self._traffic.sentences() + describe_uncertain(self._observed):
            _say(f"note: {sentence}")
        if self._dropped:
            _say(f"note: the kernel dropped {self._dropped:,} packets, as there were too many")

        verdict, why = self._decide_verdict()
        reason = f": {why}" if why else ""
        seconds = (time.monotonic_ns() - self._began_ns) / 1e9
        late = _describe_late_reads(self._late_reads, self._max_lateness_ns)
        _say(f"verdict: {verdict.value}{reason}; {self._observed.operations:,} operations in {seconds:.0f} s{late}")
        return verdict.exit_status

    def _decide_verdict(self) -> tuple[Valid, str]:
        """Return the worst verdict of all checks, and its reason. Skipped operations rule out *valid*."""
        verdict = self._worst_verdict

        why = self._first_sentences.get(verdict, "")
        if self._skipped_operations:
            why = f"{self._skipped_operations:,} operations came faster than they can be checked"
            verdict = verdict if verdict is Valid.NO else Valid.UNKNOWN
        if not self._observed.operations:
            verdict = Valid.UNKNOWN
            why = "no response to a client was seen"
            if self._traffic.has_responses:
                why = "no request is an operation that can be checked"

        return verdict, why.removeprefix(f"{verdict.value}: ")


def _describe_late_reads(reads: int, most_ns: int) -> str:
    return f", {reads:,} reads late by up to {milliseconds(most_ns)}" if reads else ""


def _say(line: str) -> None:
    print(line, flush=True)


def _clock() -> str:
    return time.strftime("%H:%M:%S")
