"""Linux's calls that some builds of Python lack, such as conda-forge's, which is compiled against old headers.

They are made through the C library on every build, so that all builds run the same code. Each raises OSError.
"""

from __future__ import annotations

import ctypes
import os

# Calls since Linux 5.1 have the same number on x86-64 and arm64. glibc wraps these two only from 2.36 on.
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434
_MFD_CLOEXEC = 1
_MS_BIND = 4096
_MNT_DETACH = 2
_PR_SET_CHILD_SUBREAPER = 36

_libc = ctypes.CDLL(None, use_errno=True)


def is_linux() -> bool:
    """Whether the C library has Linux's calls. That of macOS does not."""
    return hasattr(_libc, "unshare")


def _check(result: int) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result


def memfd_create(name: str) -> int:
    """Return the descriptor of a new anonymous file in memory. It is closed on exec."""
    return _check(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to a process, and becomes readable when the process ends."""
    return _check(_libc.syscall(_PIDFD_OPEN, pid, 0))


def pidfd_send_signal(pidfd: int, signal_number: int, flags: int = 0) -> None:
    """Send a signal to the process that ``pidfd`` refers to."""
    _check(_libc.syscall(_PIDFD_SEND_SIGNAL, pidfd, int(signal_number), None, flags))


def set_child_subreaper(*, is_enabled: bool) -> None:
    """Set whether this process, and not pid 1, becomes the parent of its orphaned descendants."""
    _check(_libc.prctl(_PR_SET_CHILD_SUBREAPER, int(is_enabled), 0, 0, 0))


def unshare(flags: int) -> None:
    """Move the calling thread into new namespaces."""
    _check(_libc.unshare(flags))


def setns(descriptor: int, kind: int) -> None:
    """Move the calling thread into the namespace that ``descriptor`` refers to."""
    _check(_libc.setns(descriptor, kind))


def bind_mount(source: os.PathLike[str], target: os.PathLike[str]) -> None:
    """Make the file ``source`` appear at ``target``."""
    _check(_libc.mount(os.fsencode(source), os.fsencode(target), b"none", _MS_BIND, None))


def unmount(target: os.PathLike[str]) -> None:
    """Remove a mount, even if it is in use."""
    _check(_libc.umount2(os.fsencode(target), _MNT_DETACH))
