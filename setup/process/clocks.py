"""Shift the clocks that one running process reads, without root, a library or a restart.

Programs on Linux read time from the vDSO, a page of code that the kernel maps into each process: C, JVM, Erlang and
Python programs through libc, Go programs by themselves (so libfaketime does not reach them). ``ShiftedClocks`` writes
into that page of one process, through ``/proc/PID/mem`` (the page is private to it from then on): a stub in the unused
end of the page asks the kernel and adds an offset, and the first bytes of the clock functions jump to it. The process
is stopped meanwhile, for a millisecond or so, and no thread is inside a function whose beginning is rewritten.

Not shifted: times that the kernel itself makes or waits for (times of files, ``timerfd`` and futex waits until a wall
time), and programs that make the system call themselves instead of calling the vDSO. x86-64 only.

Sources: vdso(7), proc(5), the System V ABI for AMD64 (a function may change rax, rcx, rdx, rsi, rdi, r8 to r11).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import platform
import signal
import struct
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.node import of_threads, stands_still
from raftmon.setup.util.waiting import until


class ClockError(RaftmonError):
    """A process's clocks cannot be shifted; the message says why."""


class ProcessMemory:
    """Reads and writes the memory of one process. Raises ClockError if that is impossible."""

    def __init__(self, pid: int) -> None:
        self._pid = pid

    def read(self, address: int, length: int) -> bytes:
        """Return ``length`` bytes, or fewer at the end of a mapping."""
        try:
            with open(f"/proc/{self._pid}/mem", "rb", buffering=0) as memory:
                return os.pread(memory.fileno(), length, address)
        except OSError as error:
            raise ClockError(f"the memory of process {self._pid} cannot be read: {error.strerror}") from error

    def write(self, address: int, code: bytes) -> None:
        """Write ``code`` at ``address``. Eight aligned bytes are written atomically."""
        try:
            with open(f"/proc/{self._pid}/mem", "r+b", buffering=0) as memory:
                os.pwrite(memory.fileno(), code, address)
        except OSError as error:
            raise ClockError(f"the memory of process {self._pid} cannot be written: {error.strerror}") from error


# Two offsets in ns (wall, monotonic) and a fixed monotonic time, then three functions. Each makes the system call and
# adds the offset of its clock, unless that clock is fixed. A test compares it with tests/setup/process/clock_stub.s.
_STUB: Final = bytes.fromhex(
    "000000000000000000000000000000000000000000000000b8e40000000f0585c075634c8b05d6ffffff85ff743283ff"
    "05742d83ff0b74284c8b05c9ffffff83ff01741083ff04740b83ff06740683ff077401c3488b05b5ffffff4885c07513"
    "4d85c0742148690600ca9a3b480346084c01c0b900ca9a3b489948f7f94889064889560831c0c390b8600000000f0585"
    "c0753e4885ff743948690740420f00480347084869c0e80300004803054fffffffb900ca9a3b489948f7f94889074889"
    "d0b9e8030000489948f7f94889470831c0c3660f1f440000574883ec1031ff4889e6b8e40000000f054869042400ca9a"
    "3b480344240848030503ffffffb900ca9a3b489948f7f94883c4105f4885ff7403488907c3"
)
_STUB_ENTRY_POINTS: Final = {"__vdso_clock_gettime": 0x18, "__vdso_gettimeofday": 0x88, "__vdso_time": 0xD8}
_JUMP: Final = b"\xe9"  # followed by the distance from the instruction's end
_OFFSETS_BYTES: Final = 16  # the two clock offsets at the stub's beginning
_JUMP_BYTES: Final = 5
_LONGEST_STOP_S: Final = 2.0
_ELF_64: Final = b"\x7fELF\x02"


def why_not_clocks() -> str | None:
    """Return why clocks cannot be shifted on this machine, or None if they can."""
    if platform.machine() != "x86_64":
        return f"clocks are shifted on x86-64 only; this machine is {platform.machine()}"
    return None if mapping(os.getpid(), _is_vdso) else "this kernel maps no vDSO into processes"


def mapping(pid: int, fits: Callable[[list[str]], bool]) -> tuple[int, int] | None:
    """Return the first and the end address of the first mapping whose columns in ``/proc/PID/maps`` fit, or None."""
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            words = line.removesuffix(" (deleted)").split(maxsplit=5)  # the path may have spaces
            if fits(words):
                first, end = (int(number, 16) for number in words[0].split("-"))
                return first, end
    return None


def _is_vdso(words: list[str]) -> bool:
    return words[-1] == "[vdso]"


def _functions() -> dict[str, int]:
    """Name -> offset of the clock functions in the vDSO, which is the same in all 64-bit programs of a machine."""
    first, _ = mapping(os.getpid(), _is_vdso) or (0, 0)
    vdso = ctypes.CDLL("linux-vdso.so.1")
    return {name: (ctypes.cast(getattr(vdso, name), ctypes.c_void_p).value or 0) - first for name in _STUB_ENTRY_POINTS}


class ShiftedClocks:
    """Shifts the clocks of one process.

    Raises ClockError if the process has ended or is not a 64-bit program, or if its vDSO has no room for the code.
    """

    def __init__(self, pid: int) -> None:
        """Find the clock functions in the process's vDSO, and room for the code that replaces them (the stub)."""
        self.pid = pid
        vdso = mapping(pid, _is_vdso)
        if vdso is None:
            raise ClockError(f"process {pid} has no vDSO (it ended, or is no ordinary program)")
        self._base, end = vdso
        length = end - self._base
        self._memory = ProcessMemory(pid)
        image = self._read(0, length)
        if not image.startswith(_ELF_64):
            raise ClockError(f"the vDSO of process {pid} has no clock_gettime for 64-bit programs")

        try:
            self._functions = _functions()
        except (OSError, AttributeError) as error:
            raise ClockError(f"the vDSO of this machine cannot be read: {error}") from error

        # The stub goes into the zeros after the vDSO's code, aligned to 16 bytes.
        used = len(image.rstrip(b"\0"))
        self._stub_offset = (used + 15) // 16 * 16
        if self._stub_offset + len(_STUB) > length:
            raise ClockError(f"the vDSO of process {pid} leaves {length - used} bytes, too few for {len(_STUB)}")
        self._original_code = {name: image[offset : offset + _JUMP_BYTES] for name, offset in self._functions.items()}
        self._patched = False

    def shift(self, wall_ns: int, monotonic_ns: int = 0) -> None:
        """Set how far the process's clocks are ahead of the machine's, in ns (negative: behind)."""
        offsets = struct.pack("<qq", wall_ns, monotonic_ns)
        if self._patched:
            self._write(self._stub_offset, offsets[:8])  # eight aligned bytes each: no reader sees half a number
            self._write(self._stub_offset + 8, offsets[8:])
            return

        # The first shift installs the code that adds the offsets (the stub), and makes each clock function jump to it.
        jumps = {}
        for name, offset in self._functions.items():
            target = self._stub_offset + _STUB_ENTRY_POINTS[name]
            jumps[offset] = _JUMP + struct.pack("<i", target - (offset + _JUMP_BYTES))
        self._write(self._stub_offset, offsets + _STUB[_OFFSETS_BYTES:])
        self._rewrite(jumps)
        self._patched = True

    def fix_monotonic(self, time_ns: int) -> None:
        """Let the monotonic clock always show this time, or with 0 run again. Call it after ``shift``."""
        self._write(self._stub_offset + _OFFSETS_BYTES, struct.pack("<q", time_ns))

    def restore(self) -> None:
        """Restore the machine's clocks and the original code. Does nothing if the process has ended."""
        if self._patched:
            with contextlib.suppress(ClockError):
                self._write(self._stub_offset, bytes(_OFFSETS_BYTES))  # set both offsets to 0
                self.fix_monotonic(0)
                self._rewrite({at: self._original_code[name] for name, at in self._functions.items()})
            self._patched = False

    @property
    def offsets_at(self) -> int:
        """The address of the two offsets (wall, monotonic) that the stub adds. Each is 8 bytes, in ns."""
        return self._base + self._stub_offset

    def code_range(self) -> tuple[int, int]:
        """Return the first and the end address of the stub, which begins with the offsets."""
        return self.offsets_at, self.offsets_at + len(_STUB)

    def reads_shifted(self) -> tuple[int, int] | None:
        """Return the offsets (wall, monotonic) in the process's memory, in ns, or None if its code is the original."""
        at = self._functions["__vdso_clock_gettime"]
        if self._read(at, 1) != _JUMP:
            return None
        wall_ns, monotonic_ns = struct.unpack("<qq", self._read(self._stub_offset, _OFFSETS_BYTES))
        return wall_ns, monotonic_ns

    def _rewrite(self, changes: dict[int, bytes]) -> None:
        """Replace the beginnings of functions while every thread is stopped outside of them.

        ``changes`` has the new code by offset. If a thread is in the way, the process runs briefly before the next try.
        A process that was already stopped stays stopped.
        """
        deadline = time.monotonic() + _LONGEST_STOP_S
        was_stopped = stands_still(self.pid)
        while True:
            try:
                if not was_stopped:
                    os.kill(self.pid, signal.SIGSTOP)
                is_stopped = until(lambda: stands_still(self.pid), deadline - time.monotonic(), 0.0002)
                if is_stopped and not self._has_thread_at(list(changes)):
                    for offset, code in changes.items():
                        self._write(offset, code)
                    return
            except OSError as error:
                raise ClockError(f"process {self.pid} ended") from error
            finally:
                if not was_stopped:
                    with contextlib.suppress(OSError):
                        os.kill(self.pid, signal.SIGCONT)
            if time.monotonic() > deadline:
                raise ClockError(f"process {self.pid} could not be stopped outside of its clock functions")
            time.sleep(0.001)

    def _has_thread_at(self, starts: list[int]) -> bool:
        """Whether a thread would go on in the middle of the bytes to be replaced (proc(5), ``syscall``)."""
        for line in of_threads(self.pid, "syscall"):
            fields = line.split()
            if fields[0] == b"running":
                return True
            program_counter = int(fields[-1], 16) - self._base
            if any(start < program_counter < start + _JUMP_BYTES for start in starts):
                return True
        return False

    def _read(self, offset: int, length: int) -> bytes:
        return self._memory.read(self._base + offset, length)

    def _write(self, offset: int, code: bytes) -> None:
        self._memory.write(self._base + offset, code)
