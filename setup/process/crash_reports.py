"""Finds the error in the output of a program that has ended, whatever its language."""

from __future__ import annotations

import re
import signal
from collections.abc import Sequence
from itertools import pairwise

_GO_CRASH_PREFIXES = ("panic: ", "fatal error: ", "SIG")
_JAVASCRIPT_ERROR = re.compile(r"\[?\w*(Error|Exception)\b")
_JAVASCRIPT_POINTER = re.compile(r"\s*\^+")  # below the statement that has thrown
_RUST_PANIC = re.compile(r"thread '.*panicked at ")
_STACK_FRAME = re.compile(r"\s+(at |from |\.\.\. \d+ )")  # of Java, .NET and Ruby
_JAVA_CAUSE = "Caused by: "
_USAGE_PREFIXES = ("Usage:", "Usage of ")
_FATAL = re.compile(r'\bFATAL\b|\bERROR .*\bfatal\b|^\{"level":"fatal"')
_AFTER_FATAL = 100  # lines of its stack trace, and of other threads that go on logging

_CRASH_REPORT = re.compile(
    r"panic: |fatal error: |SIG[A-Z]+: |thread '.*panicked at |Traceback \(most recent call last\):"
    r'|Exception in thread "|Node\.js v\d'
)
_PYTHON_INTERRUPT = "KeyboardInterrupt"  # with which a server may leave its main loop
_ENDING_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGKILL)
_FATAL_SIGNALS = (signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV, signal.SIGTRAP)
_SHELL_OFFSET = 128  # a shell or a JVM adds it to the number of the signal


def has_crashed(exit_code: int, lines: Sequence[str]) -> bool:
    """Whether a program has ended with a panic, a traceback or a fatal signal. ``lines`` are its last output.

    An exit code alone is no crash: after SIGTERM, Consul exits with 1. A traceback alone is none either: a JVM logs
    the exceptions of its interrupted threads, and then exits with 143.
    """
    if exit_code == 0 or -exit_code in _ENDING_SIGNALS or exit_code - _SHELL_OFFSET in _ENDING_SIGNALS:
        return False
    if exit_code < 0 or exit_code - _SHELL_OFFSET in _FATAL_SIGNALS:
        return True
    if not lines or _PYTHON_INTERRUPT in lines:
        return False
    return any(map(_CRASH_REPORT.match, lines)) or bool(_STACK_FRAME.match(lines[-1]))


def find_error(lines: Sequence[str]) -> str:
    """Return the line that best explains a program's end. There must be at least one.

    That is the reason in a crash report, else a recent fatal error, else the complaint above a usage text, else the
    last line that is no stack frame.
    """
    if lines[-1].startswith("Node.js v") and (thrown := _find_thrown(lines)):
        return thrown
    for line, following in pairwise([*lines, ""]):
        if line.startswith(_GO_CRASH_PREFIXES):
            return line
        if _RUST_PANIC.match(line):
            return f"{line} {following}" if line.endswith(":") else line
    for line in reversed(lines[-_AFTER_FATAL:]):
        if _FATAL.search(line):
            return line
    for line, following in pairwise(lines):
        if line.strip() and following.startswith(_USAGE_PREFIXES):
            return line

    texts = [line for line in lines if not _STACK_FRAME.match(line)] or [lines[-1]]
    # A server in Java may log its exit after the exception that caused it.
    return next((line for line in reversed(texts[-2:]) if line.startswith(_JAVA_CAUSE)), texts[-1])


def _find_thrown(lines: Sequence[str]) -> str | None:
    """Return what has ended Node.js. Earlier errors were only logged."""
    for previous, line in reversed(list(pairwise(["", *filter(str.strip, lines)]))):
        if _JAVASCRIPT_ERROR.match(line) or _JAVASCRIPT_POINTER.fullmatch(previous):
            return line
    return None
