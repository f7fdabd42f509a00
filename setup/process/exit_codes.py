"""What the exit codes of a node's processes mean. As in ``subprocess``, a negative code is a signal."""

from __future__ import annotations

import signal
from collections.abc import Collection, Sequence

_SHELL_OFFSET = 128  # a shell or a JVM adds it to the number of the signal
_CLEAN_CODES = (0, _SHELL_OFFSET + signal.SIGTERM)
# SIGPIPE follows from the stop itself if that has ended the reader of the output, as in `server | tee log`.
_ENDING_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGKILL, signal.SIGPIPE)
_FATAL_SIGNALS = (signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV, signal.SIGTRAP)


def to_shell_code(exit_code: int) -> int:
    """Return an exit code as a shell reports it, and as a system declares it."""
    return _SHELL_OFFSET - exit_code if exit_code < 0 else exit_code


def is_clean(exit_code: int, declared: Collection[int] = ()) -> bool:
    """Whether this is death by SIGTERM, 0, 143, or one of the codes that the system has ``declared``."""
    return to_shell_code(exit_code) in (*_CLEAN_CODES, *declared)


def is_fatal_signal(exit_code: int) -> bool:
    """Whether a program has died of a signal that no operator sends to end it, such as SIGSEGV."""
    if exit_code < 0:
        return -exit_code not in _ENDING_SIGNALS
    return exit_code - _SHELL_OFFSET in _FATAL_SIGNALS


def choose_gravest(exit_codes: Sequence[int]) -> int:
    """Return the code that stands for a tree of processes: a fatal signal, SIGKILL, or an unclean code.

    Among equals it is the last, which is the server's if a start script comes first.
    """
    return max(
        reversed(exit_codes), key=lambda code: (is_fatal_signal(code), code == -signal.SIGKILL, not is_clean(code))
    )
