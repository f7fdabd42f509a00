"""Finds the error in the output of a program that has ended, whatever its language."""

from __future__ import annotations

import re
import signal
from collections.abc import Callable, Collection, Sequence
from itertools import pairwise

from raftmon.setup.process.exit_codes import is_clean, is_fatal_signal

_GO_CRASH_PREFIXES = ("panic: ", "fatal error: ", "SIG")
_JAVASCRIPT_ERROR = re.compile(r"\[?\w*(Error|Exception)\b")
_JAVASCRIPT_POINTER = re.compile(r"\s*\^+")  # below the statement that has thrown
_RUST_PANIC = re.compile(r"thread '.*panicked at ")
_STACK_FRAME = re.compile(r"\s+(at |from |\.\.\. \d+ )")  # of Java, .NET and Ruby
_SANITIZER_SUMMARY = re.compile(r"SUMMARY: (?!Undefined)\w+Sanitizer: ")
_GROUP_BORDER = re.compile(r"\s+\+-+$")  # ends a group of exceptions in Python
_JAVA_CAUSE = "Caused by: "
_USAGE_PREFIXES = ("Usage:", "Usage of ")
_FATAL = re.compile(r'\bFATAL\b|\bERROR .*\bfatal\b|^\{"level":"fatal"')
_AFTER_FATAL = 100  # lines of its stack trace, and of other threads that go on logging

_FATAL_SIGNAL = r"(Segmentation fault|Aborted|Bus error|Illegal instruction|Floating point exception)"
_ABORT_REPORT = re.compile(
    r"panic: |fatal error: |SIG(SEGV|ABRT|BUS|FPE|ILL|TRAP|QUIT): |thread 'main'.* panicked at |Node\.js v\d"
    r"|(==\d+==ERROR|SUMMARY): (?!Undefined)\w+Sanitizer: |==\d+==ABORTING"
    rf"|{_FATAL_SIGNAL}( \(core dumped\))?$|\S+: line \d+: +\d+ {_FATAL_SIGNAL} "  # of dash, and of bash
)
"""What a runtime prints when it gives up, or a shell about its child. An exception may have been caught and logged."""
_UNCAUGHT_CODES = {1, 101}  # after an uncaught exception, and after a panic in Rust
_TRACEBACK = "Traceback (most recent call last):"  # it is indented in a group of exceptions
_TRACE_LINE = re.compile(
    r"$|\s|goroutine \d|created by |\[signal |[\w./*()\[\]-]+\(.*\)$|exit status \d|note: |stack backtrace:"
)
_PYTHON_INTERRUPT = "KeyboardInterrupt"  # with which a server may leave its main loop


def has_crashed(
    exit_code: int, lines: Sequence[str], *, may_be_wrappers: bool = False, declared: Collection[int] = ()
) -> bool:
    """Whether a program has ended with a fatal signal or a crash report. ``lines`` are its last output.

    An exit code alone is no crash: after SIGTERM, Consul exits with 1. An exception before a clean exit is none either:
    a JVM logs those of its interrupted threads, and then exits with 143. If the code ``may_be_wrappers``, a clean one
    proves nothing, because a start script need not pass on the code of its server. Neither does a ``declared``
    code that an uncaught exception gives too.
    """
    if is_fatal_signal(exit_code) or _ends_with(lines, _ABORT_REPORT.match):
        return True
    if not lines or lines[-1] == _PYTHON_INTERRUPT or exit_code == -signal.SIGKILL:  # the kill has ended the output
        return False
    has_clean_code = is_clean(exit_code, set(declared) - _UNCAUGHT_CODES)
    if has_clean_code and not may_be_wrappers:
        return False

    if any(map(_ABORT_REPORT.match, lines)) or _ends_with(lines, lambda line: _TRACEBACK in line, message_lines=1):
        return True
    ends_with_exception = _STACK_FRAME.match(lines[-1]) or _ends_with(lines, _RUST_PANIC.match, message_lines=1)
    return bool(ends_with_exception) and not has_clean_code


def _ends_with(lines: Sequence[str], is_heading: Callable[[str], object], message_lines: int = 0) -> bool:
    """Whether a report's heading is followed only by its stack trace, and by so many lines of its message."""
    for line in reversed(lines):
        if is_heading(line):
            return True
        message_lines -= not _TRACE_LINE.match(line)
        if message_lines < 0:
            return False
    return False


def find_error(lines: Sequence[str]) -> str:
    """Return the line that best explains a program's end. There must be at least one.

    That is the reason in a crash report, else a recent fatal error, else the complaint above a usage text, else the
    last line that is no stack frame.
    """
    if lines[-1].startswith("Node.js v") and (thrown := _find_thrown(lines)):
        return thrown
    for line, following in pairwise([*lines, ""]):
        if line.startswith(_GO_CRASH_PREFIXES) or _SANITIZER_SUMMARY.match(line):
            return line
        if _RUST_PANIC.match(line):
            return f"{line} {following}" if line.endswith(":") else line
    for line in reversed(lines[-_AFTER_FATAL:]):
        if _FATAL.search(line):
            return line
    for line, following in pairwise(lines):
        if line.strip() and following.startswith(_USAGE_PREFIXES):
            return line

    texts = [line for line in lines if not (_STACK_FRAME.match(line) or _GROUP_BORDER.match(line))] or [lines[-1]]
    # A server in Java may log its exit after the exception that caused it.
    return next((line for line in reversed(texts[-2:]) if line.startswith(_JAVA_CAUSE)), texts[-1].lstrip(" |"))


def _find_thrown(lines: Sequence[str]) -> str | None:
    """Return what has ended Node.js. Earlier errors were only logged."""
    for previous, line in reversed(list(pairwise(["", *filter(str.strip, lines)]))):
        if _JAVASCRIPT_ERROR.match(line) or _JAVASCRIPT_POINTER.fullmatch(previous):
            return line
    return None
