"""Stops processes together, and has them go on as if no time had passed.

    freezer = Freezer(lambda: pids)
    freezer.prepare()       # as soon as a process runs: from then on its clocks are ours
    freezer.freeze()
    freezer.thaw()

Each process is stopped (SIGSTOP). What the pause took comes off the clocks that it reads (``setup/process/clocks.py``),
off its deadlines and off its timers. The clocks of all that ran before agree with each other as before.

A wait for a length of time goes on with its old end when a process is continued. ``end_waits`` has such calls return
EINTR instead, so that the program asks its clock how much is left. Timers (``timerfd``) are held from outside.

The kernel ends waits until a time by its own clock. glibc asks for them in a few dozen places: condition variables,
semaphores, ``clock_nanosleep``, ``timerfd_settime`` and ``syscall()`` itself; Python, the JVM and C++ wait so. From
2.41 on all waits that can be cancelled share one place (``__syscall_cancel_arch``). ``keep_deadlines`` rewrites these
places in one process's private copy of the library: what the clocks are ahead is taken off each deadline. The stub lies
in the unused end of the library's last page of code. x86-64 only.

Not held: interval timers (``setitimer``), which ring early once, and programs that ask the kernel for the time by a
system call of their own. A timer until a wall time is taken as one until a monotonic time. Static programs are refused,
but for Go's, whose waits all ask the clock again.

Sources: restart_syscall(2), ptrace(2), timerfd_create(2), pidfd_getfd(2).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import re
import select
import signal
import struct
import time
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Final, NamedTuple

from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.clocks import ClockError, ProcessMemory, ShiftedClocks, mapping
from raftmon.setup.process.node import of_threads, stands_still
from raftmon.setup.util import syscalls
from raftmon.setup.util.waiting import until

_SEIZE = 0x4206
_INTERRUPT = 0x4207
_GET_REGISTERS = 12
_SET_REGISTERS = 13
_DETACH = 17
_RAX, _ORIGINAL_RAX, _REGISTERS = 10, 15, 27  # places in user_regs_struct
_ANY_CHILD = 0x40000000  # __WALL: threads of others too
_INTERRUPTED = -4  # EINTR
_ERESTART_RESTARTBLOCK = -516  # the call is restarted with its old end
_ERESTARTNOHAND = -514  # the call is restarted with its old arguments
_SECOND_NS = 10**9
_CLOCK_NANOSLEEP = 230
_PIDFD_GETFD = 438

_libc: Final = ctypes.CDLL(None, use_errno=True)
_libc.ptrace.argtypes = [ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p]
_libc.ptrace.restype = ctypes.c_long


class _Timer(ctypes.Structure):
    """struct itimerspec."""

    _fields_ = [(name, ctypes.c_long) for name in ("every_s", "every_ns", "left_s", "left_ns")]

    @property
    def remaining_ns(self) -> int:
        """The time until the next expiration, or 0 if there is none."""
        return int(self.left_s * _SECOND_NS + self.left_ns)


class HeldTimer(NamedTuple):
    """A disarmed timer of a stopped process: raftmon's descriptor, the time left, and when that was read."""

    descriptor: int
    left: _Timer
    at_ns: int


def end_waits(pid: int) -> None:
    """End the timed waits of a stopped process. The process stays stopped.

    Each thread is traced briefly. No other thread of raftmon may wait for this process meanwhile.
    """
    with contextlib.suppress(OSError):  # it has ended
        for thread in os.listdir(f"/proc/{pid}/task"):
            _end_wait(int(thread))


def _end_wait(thread: int) -> None:
    """If a stopped thread is in a timed wait, let that system call return EINTR."""
    if _libc.ptrace(_SEIZE, thread, None, None) != 0:
        return
    try:
        _libc.ptrace(_INTERRUPT, thread, None, None)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(thread, _ANY_CHILD)

        registers = (ctypes.c_ulonglong * _REGISTERS)()
        if _libc.ptrace(_GET_REGISTERS, thread, None, ctypes.addressof(registers)) != 0:
            return
        # orig_rax is the interrupted system call (-1: none), and rax the kernel's code for how to restart it.
        result, call = (ctypes.c_longlong(registers[index]).value for index in (_RAX, _ORIGINAL_RAX))
        is_timed_wait = (result == _ERESTART_RESTARTBLOCK and call >= 0) or (
            result == _ERESTARTNOHAND and call == _CLOCK_NANOSLEEP
        )
        if is_timed_wait:
            registers[_RAX] = ctypes.c_ulonglong(_INTERRUPTED).value
            _libc.ptrace(_SET_REGISTERS, thread, None, ctypes.addressof(registers))
    finally:
        _libc.ptrace(_DETACH, thread, None, None)


def hold_timers(pid: int) -> list[HeldTimer]:
    """Disarm the timers of a stopped process, and return them with the time left."""
    held = []
    with contextlib.suppress(OSError):  # it has ended
        pidfd = syscalls.pidfd_open(pid)
        try:
            for name in os.listdir(f"/proc/{pid}/fd"):
                if os.readlink(f"/proc/{pid}/fd/{name}") != "anon_inode:[timerfd]":
                    continue
                # Get a descriptor of the same timer in this process.
                descriptor = _libc.syscall(_PIDFD_GETFD, pidfd, int(name), 0)
                if descriptor >= 0:
                    held.append(_disarm(descriptor))
        finally:
            os.close(pidfd)
    return held


def _disarm(descriptor: int) -> HeldTimer:
    """Disarm a timerfd, and return it with the time that was left."""
    before = _Timer()
    _libc.timerfd_gettime(descriptor, ctypes.byref(before))
    if not (before.remaining_ns or before.every_s or before.every_ns):
        # A one-shot timer that has expired, or was never armed, needs no rearming.
        return HeldTimer(descriptor, before, time.monotonic_ns())
    has_unread = bool(select.select([descriptor], [], [], 0)[0])  # expirations, which setting the timer discards

    # An all-zero setting disarms the timer, and the previous setting is returned in ``left``.
    left = _Timer()
    _libc.timerfd_settime(descriptor, 0, ctypes.byref(_Timer()), ctypes.byref(left))
    has_just_expired = before.remaining_ns > 0 and not 0 < left.remaining_ns <= before.remaining_ns
    if has_unread or has_just_expired:
        # The discarded expiration is repeated as soon as the timer is armed again.
        left.left_s = 0
        left.left_ns = 1
    return HeldTimer(descriptor, left, time.monotonic_ns())


def release_timers(held: Iterable[HeldTimer], since_ns: int) -> None:
    """Arm the timers again with the time that was left at ``since_ns``, when the process's clock stopped."""
    for timer in held:
        if timer.left.remaining_ns:
            left_ns = timer.left.remaining_ns - (since_ns - timer.at_ns)
            # At least 1 ns must be left, because 0 would disarm the timer.
            timer.left.left_s, timer.left.left_ns = divmod(max(1, left_ns), _SECOND_NS)
            _libc.timerfd_settime(timer.descriptor, 0, ctypes.byref(timer.left), None)
        os.close(timer.descriptor)


# Assembled from tests/setup/deadline_stub.s, with which a test compares it.
_STUB: Final = bytes.fromhex(
    "3dca000000756f4d85d20f842b01000089f183e17f83f9090f851d01000049bb8877665544332211f7c6000100007504"
    "4983c3084d8b1b4d85db0f84fb00000052415249690200ca9a3b490342084c29d8b900ca9a3b489948f7f952504989e2"
    "488b542418b8ca0000000f054c8b5424104883c420c33d1e01000074653de60000000f85b3000000f7c6010000000f84"
    "a700000049bb887766554433221185ff74044983c3084d8b1b4d85db0f8489000000525248690200ca9a3b480342084c"
    "29d8b900ca9a3b489948f7f952504889e2b8e60000000f05488b5424104883c420c3f7c601000000745149bb88776655"
    "443322114d8b5b084d85db743e52524869421000ca9a3b4803421874034c29d8b900ca9a3b4c8b1c24489948f7f95250"
    "41ff730841ff334889e2b81e0100000f05488b5424204883c430c30f05c33dca00000075694d85d2746389f183e17f83"
    "f909755949bb88776655443322114c89d1f7c60001000075044983c3084d8b1b4d85db7438505248690100ca9a3b4803"
    "41084c29d8b900ca9a3b489948f7f948894424e048895424e85a58488d4c24d03dca0000004c0f44d1480f45d1c33de6"
    "00000075f8f7c60100000074f049bb88776655443322114889d185ff759beb9d"
)
_OFFSETS_PLACEHOLDER: Final = struct.pack("<Q", 0x1122334455667788)
_ADJUST_AT: Final = 318  # where the part for waits that can be cancelled begins
_JMP: Final = b"\xe9"
_CALL: Final = b"\xe8"
_BRANCH_BYTES: Final = 5  # of both, with their distance
_SYSCALL: Final = b"\x0f\x05"
_FUTEX: Final = b"\xb8\xca\0\0\0"
_NANOSLEEP: Final = b"\xb8\xe6\0\0\0"
_CANCELLABLE: Final = b"\x4c\x89\x5c\x24\x08"
_CALLS: Final = {
    _FUTEX: "futex",
    _NANOSLEEP: "clock_nanosleep",
    b"\xb8\x1e\x01\0\0": "timerfd_settime",
    b"\x4c\x8b\x4c\x24\x08": "syscall",
    _CANCELLABLE: "__syscall_cancel_arch",
}
"""What stands before the instruction: the number of the call, or the function's last load or store.
Five bytes each, as many as a jump has. A futex call with other instructions between has no time to wait until."""

_LIBC: Final = re.compile(r"(.*/)?libc(\.so\.6|-2\.)[^/]*$")
_SKIP_RED_ZONE: Final = b"\x48\x8d\x64\x24\x80"  # lea -0x80(%rsp),%rsp: the function may use what is below its stack
_RESTORE_STACK: Final = b"\x48\x8d\xa4\x24\x80\0\0\0"


class CodeRange(NamedTuple):
    """Address range of raftmon's code in a process. ``last`` is excluded."""

    first: int
    last: int


def _glibc(pid: int) -> CodeRange | None:
    addresses = mapping(pid, lambda words: "x" in words[1] and _LIBC.match("".join(words[5:6])) is not None)
    return None if addresses is None else CodeRange(*addresses)


def has_glibc(pid: int) -> bool:
    """Whether a process has mapped glibc."""
    return _glibc(pid) is not None


def keep_deadlines(pid: int, offsets_at: int) -> CodeRange:
    """Patch glibc in a stopped process so that deadlines follow the offsets (wall, monotonic) at ``offsets_at``.

    Return the address range of the new code. Raises ClockError for an unknown build of glibc.
    """
    library = _glibc(pid)
    if library is None:
        raise ClockError(f"process {pid} has no glibc")

    memory = ProcessMemory(pid)
    text = memory.read(library.first, library.last - library.first)
    # The new code goes into the zeros after the library's code, aligned to 16 bytes, with a gap.
    free = (len(text.rstrip(b"\0")) + 31) // 16 * 16
    code, jumps = assemble_patch(text, free, offsets_at)
    memory.write(library.first + free, code)
    for offset, jump in jumps.items():
        memory.write(library.first + offset, jump)
    return CodeRange(library.first + free, library.first + free + len(code))


def assemble_patch(text: bytes, free: int, offsets_at: int) -> tuple[bytes, dict[int, bytes]]:
    """Return the code to write at offset ``free`` of a C library's ``text``, and the jumps to it by offset.

    Raises ClockError if a call with a deadline is not found, or if the code does not fit.
    """
    call_sites = _find_call_sites(text)
    code = bytearray(_STUB.replace(_OFFSETS_PLACEHOLDER, struct.pack("<Q", offsets_at)))

    def append_branch(opcode: bytes, target: int) -> None:
        code.extend(_encode_branch(opcode, free + len(code), target))

    # A site is one instruction and a ``syscall``. Only the first is replaced, so no thread can be in its middle.
    # It becomes a jump to a trampoline, which executes that instruction, calls the stub, and jumps back.
    jumps = {}
    for site in sorted(site for sites in call_sites.values() for site in sites):
        syscall_offset = site + _BRANCH_BYTES
        jumps[site] = _encode_branch(_JMP, site, target=free + len(code))
        code += text[site:syscall_offset]
        if site in call_sites[_CANCELLABLE]:  # the stub only adjusts the deadline, and glibc makes the system call
            append_branch(_CALL, free + _ADJUST_AT)
            append_branch(_JMP, syscall_offset)
        else:  # the stub makes the system call
            code += _SKIP_RED_ZONE
            append_branch(_CALL, free)
            code += _RESTORE_STACK
            append_branch(_JMP, syscall_offset + len(_SYSCALL))

    if free + len(code) > len(text):
        raise ClockError(f"its C library leaves {len(text) - free} bytes free, too few for {len(code)}")
    return bytes(code), jumps


def _encode_branch(opcode: bytes, source: int, target: int) -> bytes:
    """Return a jump or call at offset ``source``. Its distance counts from the instruction's end."""
    return opcode + struct.pack("<i", target - (source + _BRANCH_BYTES))


def _find_call_sites(text: bytes) -> dict[bytes, list[int]]:
    """Return the offsets of glibc's system calls with deadlines, by the instruction that precedes them.

    Raises ClockError if one kind of call is not found.
    """
    call_sites = {prefix: _find_all(text, prefix + _SYSCALL) for prefix in _CALLS}

    # From glibc 2.41 on, clock_nanosleep uses the site of all cancellable calls. So one of these two suffices.
    alternatives = (_NANOSLEEP, _CANCELLABLE)
    missing = [name for prefix, name in _CALLS.items() if prefix not in alternatives and not call_sites[prefix]]
    if not any(call_sites[prefix] for prefix in alternatives):
        missing.append(_CALLS[_NANOSLEEP])
    if missing:
        raise ClockError(f"its C library makes the calls of {', '.join(missing)} in a way that is not known here")
    return call_sites


def _find_all(text: bytes, pattern: bytes) -> list[int]:
    offsets = []
    offset = text.find(pattern)
    while offset >= 0:
        offsets.append(offset)
        offset = text.find(pattern, offset + len(pattern))
    return offsets


_LONGEST_STOP_S = 10.0
_POLL_S = 0.0001
_GO_NOTE = b"\4\0\0\0Go\0\0"  # the note's type, and whose it is
_GO_LOOKS_BYTES = 32 << 10
_IN_NO_CALL = b"-1"


class Freezer:
    """Stops and resumes the processes ``pids()``, except that those in ``paused()`` are not resumed.

    Call all methods from one thread. No other thread may wait for these processes (waitpid) during a call.
    """

    def __init__(self, pids: Callable[[], Collection[int]], paused: Callable[[], Collection[int]] = tuple) -> None:
        self._pids = pids
        self._paused = paused
        self._processes: dict[int, _HeldProcess] = {}
        self._stopped: list[_HeldProcess] = []
        self._frozen_since_ns = 0
        self._total_pause_ns = 0
        self.pauses: list[tuple[int, int]] = []
        """Start and end of each pause (CLOCK_MONOTONIC, ns)."""

    @property
    def frozen(self) -> bool:
        """Whether the processes are frozen."""
        return bool(self._frozen_since_ns)

    def now_ns(self) -> int:
        """Return CLOCK_MONOTONIC without the pauses, in ns: the time of processes that ran from the start."""
        return (self._frozen_since_ns or time.monotonic_ns()) - self._total_pause_ns

    def prepare(self) -> None:
        """Take over the clocks of new processes. Raises InputError for a program that cannot be frozen."""
        pids = self._pids()
        for gone in set(self._processes) - set(pids):
            del self._processes[gone]
        for pid in pids:
            is_prepared = pid in self._processes and self._processes[pid].is_patched()
            if not is_prepared and _is_alive(pid):
                self._processes[pid] = _HeldProcess(pid, self._total_pause_ns)

    def freeze(self) -> None:
        """Freeze all processes, and return when every thread has stopped. Does nothing if they are frozen."""
        if self.frozen:
            return

        # Stop the known processes first, because preparing new ones takes longer.
        since_ns = _stop(self._processes.values())
        known = set(self._processes.values())
        self.prepare()
        new = set(self._processes.values()) - known
        if new:
            since_ns = _stop(new)
        self._stopped = list(self._processes.values())
        self._frozen_since_ns = since_ns

    def hold(self) -> None:
        """Stop processes again that another program has resumed, as a debugger may when it detaches."""
        if self.frozen:
            for process in self._stopped:
                if not stands_still(process.pid):
                    send_signal(process.pid, signal.SIGSTOP)
                    wait_until_stopped(process.pid)
                    process.finish_clock_reads()

    def advance(self, duration_ns: int) -> None:
        """Move the monotonic clocks and the timers of the frozen processes ahead. They notice at the next ``thaw``."""
        for process in self._stopped:
            process.advance(duration_ns)

    def thaw(self) -> None:
        """Resume the processes, with clocks that skip the pause. Does nothing if they are not frozen."""
        if not self.frozen:
            return
        # Interrupt timed waits, so that the programs compute them again from their corrected clocks.
        for process in self._stopped:
            process.end_waits()

        since_ns = self._frozen_since_ns
        until_ns = time.monotonic_ns()
        self.pauses.append((since_ns, until_ns))
        self._total_pause_ns += until_ns - since_ns
        self._frozen_since_ns = 0

        for process in self._stopped:
            process.subtract_pause(since_ns, until_ns, self._total_pause_ns)
        paused = self._paused()  # these were stopped independently, and stay so
        for process in self._stopped:
            if process.pid not in paused:
                send_signal(process.pid, signal.SIGCONT)
        self._stopped = []


class _HeldProcess:
    """One process with clocks of ours; ``total_ns`` is what other clocks are behind already.

    Its monotonic clock never goes back while it runs, so it begins with the kernel's.
    """

    def __init__(self, pid: int, total_ns: int) -> None:
        """Patch the process's clock functions, and with glibc also its deadlines, so that both can skip pauses."""
        self.pid = pid
        self._behind_ns = 0
        self._timers: list[HeldTimer] = []
        self._with_libc = has_glibc(pid)
        if not self._with_libc and not is_go(pid):
            raise _refusal(pid, "it is neither a Go program nor on glibc, so the kernel would end its waits too early")

        was_stopped = stands_still(pid)
        try:
            self._clocks = ShiftedClocks(pid)
            self._clocks.shift(wall_ns=-total_ns, monotonic_ns=0)
            self._code_ranges = [self._clocks.code_range()]
            if self._with_libc:
                send_signal(pid, signal.SIGSTOP)
                wait_until_stopped(pid)
                self._code_ranges.append(keep_deadlines(pid, self._clocks.offsets_at))
        except ClockError as error:
            if not _is_alive(pid):
                raise
            raise _refusal(pid, str(error)) from error
        finally:
            if self._with_libc and not was_stopped:
                send_signal(pid, signal.SIGCONT)

    def is_patched(self) -> bool:
        """Whether our code is still there: a program that begins another one (execve) has a new memory."""
        try:
            return self._clocks.reads_shifted() is not None
        except ClockError:
            return False

    def finish_clock_reads(self) -> bool:
        """Let the process run until no thread is in the middle of reading a clock. Return whether it had to run."""
        was_resumed = False
        while self._is_reading_clock():
            was_resumed = True
            send_signal(self.pid, signal.SIGCONT)
            send_signal(self.pid, signal.SIGSTOP)
            wait_until_stopped(self.pid)
        return was_resumed

    def hold_timers(self) -> bool:
        """Keep what is left of its timers, and return whether it has any. Go's programs have none."""
        if self._with_libc:
            self._timers = hold_timers(self.pid)
        return bool(self._timers)

    def _is_reading_clock(self) -> bool:
        """Whether a thread is stopped in our code, except in a system call of the code for deadlines."""
        clock_start, clock_end = self._code_ranges[0]
        for line in of_threads(self.pid, "syscall"):
            fields = line.split()  # the system call's number first and the program counter last, or just "running"
            if len(fields) <= 1:
                continue
            program_counter = int(fields[-1], 16)
            if clock_start <= program_counter < clock_end:
                return True
            is_in_our_code = any(start <= program_counter < end for start, end in self._code_ranges)
            if is_in_our_code and fields[0] == _IN_NO_CALL:
                return True
        return False

    def end_waits(self) -> None:
        """Have its timed waits begin again. Go's programs look at their clocks by themselves."""
        if self._with_libc:
            end_waits(self.pid)

    def advance(self, duration_ns: int) -> None:
        """Let so much of the current pause count as time that has passed."""
        self._behind_ns -= duration_ns
        self._timers = [timer._replace(at_ns=timer.at_ns - duration_ns) for timer in self._timers]

    def subtract_pause(self, since_ns: int, until_ns: int, total_ns: int) -> None:
        """Subtract the pause from ``since_ns`` to ``until_ns`` from the clocks, and arm the timers again."""
        self._behind_ns += until_ns - since_ns
        with contextlib.suppress(ClockError):  # it was killed while it stood still
            # All wall clocks skip all pauses. The monotonic clock skips only those of this process.
            self._clocks.shift(wall_ns=-total_ns, monotonic_ns=-self._behind_ns)
        release_timers(self._timers, since_ns)
        self._timers = []


def _stop(processes: Collection[_HeldProcess]) -> int:
    """Stop processes and their timers, and return the time from which all are stopped (CLOCK_MONOTONIC)."""
    for process in processes:
        send_signal(process.pid, signal.SIGSTOP)
    for process in processes:
        wait_until_stopped(process.pid)
    since_ns = time.monotonic_ns()  # the following steps are part of the pause
    for process in processes:
        if process.finish_clock_reads():  # it ran again briefly, so the pause begins later
            since_ns = time.monotonic_ns()
        if process.hold_timers():  # a timer may have expired meanwhile, and the clocks must reach its deadline
            since_ns = time.monotonic_ns()
    return since_ns


def send_signal(pid: int, number: signal.Signals) -> None:
    """Signal a process, unless it has ended."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def wait_until_stopped(pid: int) -> None:
    """Wait until all threads of a process have stopped or ended. Raises RaftmonError."""
    if not until(lambda: stands_still(pid), _LONGEST_STOP_S, _POLL_S):
        raise RaftmonError(f"process {pid} ({_name(pid)}) did not stop within {_LONGEST_STOP_S:g} s")


def _is_alive(pid: int) -> bool:
    """Whether it has memory of its own: one that has ended has none."""
    try:
        return bool(Path(f"/proc/{pid}/maps").read_text())
    except OSError:
        return False


def _name(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except OSError:
        return "ended"


def _refusal(pid: int, why: str) -> InputError:
    return InputError(
        f"{_name(pid)} (process {pid}) cannot stand still with its clocks: {why}; use a build on glibc 2.36 to 2.43"
    )


def is_go(pid: int) -> bool:
    """Whether Go's linker has left its note at the beginning of the program, where Go's own tools look for it."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/exe", "rb") as program:
        return _GO_NOTE in program.read(_GO_LOOKS_BYTES)
    return False
