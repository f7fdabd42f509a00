"""What SIGINT, SIGTERM and SIGHUP do: the first ends a run or a command early, a second one at once.

The end may take END_S. Only a run whose work has begun gets all the time that it needs, after Ctrl-C on a terminal.
"""

from __future__ import annotations

import contextlib
import logging  # noqa: F401 - its hooks around a fork were registered first, and so run between those below
import os
import select
import signal
import stat
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any

from raftmon.driver.wrapping import ERASE_ROW, wrap_text

END_S = 10.0
"""How long a run or a command that was interrupted may take to end."""

EXIT_INTERRUPTED = 130  # 128 + SIGINT, as shells have it

_MEMORY_DEVICES = 1  # /dev/null and its like

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

_SHOW_CURSOR = "\x1b[?25h"  # the progress bar hides it
_RESEND_S = 0.02
_ECHO_S = 0.1
"""A signal that is repeated within this time counts once. timeout(1) sends it to the command and to its group."""
was_interrupted = threading.Event()
"""Whether this process has got one of the signals."""
_fork = threading.local()
"""``running``: whether this thread is forking. Python ignores what the hooks around a fork raise, and a hook that does
not get to its end leaves a lock closed for which other threads then wait."""


_not_forking = partial(setattr, _fork, "running", False)
os.register_at_fork(
    before=partial(setattr, _fork, "running", True), after_in_parent=_not_forking, after_in_child=_not_forking
)


def end_as_by_ctrl_c() -> None:
    """Let SIGTERM and SIGHUP raise KeyboardInterrupt, as SIGINT does. An ignored signal stays ignored (nohup)."""
    for number in SIGNALS:
        if signal.getsignal(number) is signal.SIG_DFL:
            signal.signal(number, signal.default_int_handler)


def find_terminal() -> int | None:
    """Return the descriptor of a standard stream that is a terminal, or None. Standard error is preferred."""
    return next(filter(os.isatty, (2, 1, 0)), None)


class OutOfTime(BaseException):
    """A step was cut short, so that the process can end in time. As with KeyboardInterrupt, no retry may catch it."""


class Interruption:
    """A context manager for the main thread. Inside it, the first signal raises KeyboardInterrupt.

    A second signal, or ``END_S`` after the first one, calls ``give_up`` with the reason, on any thread. Then the
    process ends with EXIT_INTERRUPTED, and with it the sandbox. Signals that do not raise KeyboardInterrupt on entry
    (SIGHUP under nohup) are ignored. A nested interruption ends the process by the outer one's ``leave``.
    """

    def __init__(
        self, give_up: Callable[[str], None], end_s: float = END_S, leave: Callable[[int], Any] = os._exit
    ) -> None:
        self._give_up = give_up
        self._end_s = end_s
        self._leave = leave
        self._previous_handlers: dict[signal.Signals, Any] = {}
        self._timer: threading.Timer | None = None
        self._first: tuple[int, float] | None = None  # a signal, and when it came
        self.is_deferred = False
        self._reserve_s: float | None = None
        self._alarm_handler: Any = None  # the one before ``_on_alarm``, while that is installed
        self.deadline_s: float | None = None
        """When the process is ended by force (CLOCK_MONOTONIC), or None."""

    @property
    def came(self) -> bool:
        """Whether there was a signal."""
        return self._first is not None

    def __enter__(self) -> Interruption:
        """Take over the signals that raise KeyboardInterrupt. Only the main thread can set handlers."""
        if threading.current_thread() is threading.main_thread():
            for number in SIGNALS:
                handler: Any = signal.getsignal(number)
                is_outer_interruption = getattr(handler, "__func__", None) is Interruption._on_signal
                if is_outer_interruption:
                    self._leave = handler.__self__._leave
                if is_outer_interruption or handler is signal.default_int_handler:
                    self._previous_handlers[number] = signal.signal(number, self._on_signal)
        _entered.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)
        self._previous_handlers.clear()
        if self._timer is not None:
            self._timer.cancel()
        _entered.remove(self)

    def defer(self) -> None:
        """Let the first signal raise nothing from now on: the caller asks whether it ``came``, and ends in order.

        Ctrl-C on a terminal then sets no deadline, because the user can press it again.
        """
        self.is_deferred = True

    @contextlib.contextmanager
    def reserving(self, reserve_s: float) -> Iterator[None]:
        """Raise OutOfTime in the block ``reserve_s`` before the deadline, also if the signal comes during the block."""
        self._reserve_s = reserve_s
        try:
            self._set_alarm()
            yield
        finally:
            self._reserve_s = None
            if self._alarm_handler is not None:
                signal.setitimer(signal.ITIMER_REAL, 0)
                signal.signal(signal.SIGALRM, self._alarm_handler)
                self._alarm_handler = None

    def _set_alarm(self) -> None:
        if self.deadline_s is not None and self._reserve_s is not None:
            self._alarm_handler = signal.signal(signal.SIGALRM, self._on_alarm)
            left_s = self.deadline_s - self._reserve_s - time.monotonic()
            signal.setitimer(signal.ITIMER_REAL, max(left_s, 0.001))  # 0 would disarm the timer

    def _on_alarm(self, _number: int, _frame: FrameType | None) -> None:
        if getattr(_fork, "running", False):
            signal.setitimer(signal.ITIMER_REAL, _RESEND_S)
        elif self._reserve_s is not None:
            raise OutOfTime("the interrupted run had no time left")

    @contextlib.contextmanager
    def at_prompt(self) -> Iterator[None]:
        """Let Ctrl-C interrupt only the line at a prompt, and other signals raise SystemExit."""
        for number in self._previous_handlers:
            signal.signal(number, signal.default_int_handler if number == signal.SIGINT else self._leave_prompt)
        try:
            yield
        finally:
            for number in self._previous_handlers:
                signal.signal(number, self._on_signal)

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        # An exception would be lost during a fork, so the signal is sent again later.
        if getattr(_fork, "running", False):
            resend = threading.Timer(_RESEND_S, os.kill, (os.getpid(), number))
            resend.daemon = True
            resend.start()
        elif self._note_signal(number) and not self.is_deferred:
            raise KeyboardInterrupt

    def _leave_prompt(self, number: int, _frame: FrameType | None) -> None:
        if self._note_signal(number):
            raise SystemExit(EXIT_INTERRUPTED)

    def _note_signal(self, number: int) -> bool:
        """On the first signal, set the deadline if it needs one, and return True. On a second one, end the process."""
        if number == signal.SIGHUP:
            _leave_closed_terminal()
        if self._first is not None:
            first_number, first_s = self._first
            is_echo = number == first_number and time.monotonic() - first_s < _ECHO_S
            if not is_echo and number != signal.SIGHUP:  # a closed terminal sends it, and so does its shell
                self._end(f"a second {signal.Signals(number).name}")
            elif self.deadline_s is None and number == signal.SIGHUP:
                self._set_deadline()
            return False

        self._first = number, time.monotonic()
        terminal = find_terminal()
        was_interrupted.set()
        if self.is_deferred and number == signal.SIGINT and terminal is not None:
            tell("interrupted: the run ends and is judged; Ctrl-C again aborts it", terminal)
            return True
        self._set_deadline()
        if self.is_deferred:
            tell(f"interrupted: the run ends within {self._end_s:g} s; interrupt again to abort at once")
        return True

    def _set_deadline(self) -> None:
        self.deadline_s = time.monotonic() + self._end_s
        self._timer = threading.Timer(self._end_s, self._end, (f"it did not end within {self._end_s:g} s",))
        self._timer.daemon = True
        self._timer.start()
        self._set_alarm()

    def _end(self, why: str) -> None:
        try:
            self._give_up(why)
        finally:
            self._leave(EXIT_INTERRUPTED)


_entered: list[Interruption] = []


def get_interruption() -> Interruption:
    """Return the innermost interruption that is entered, or else one that gets no signal."""
    return _entered[-1] if _entered else Interruption(print)


def has_room(descriptor: int) -> bool:
    """Whether a few lines can be written without waiting for a reader."""
    return bool(select.select([], [descriptor], [], 0)[1])


def tell(text: str, descriptor: int = 2) -> None:
    """Print a line from a signal handler, unless its reader is gone or has stopped reading."""
    with contextlib.suppress(OSError):
        if os.isatty(descriptor):
            text = ERASE_ROW + _SHOW_CURSOR + wrap_text(text, os.get_terminal_size(descriptor).columns or None)
        if has_room(descriptor):
            os.write(descriptor, os.fsencode(f"{text}\n"))


def redirect_unread(descriptor: int) -> None:
    """Redirect output whose reader has gone to /dev/null, or to the terminal after an interruption.

    Ctrl-C also ends the ``tee`` behind a command, while the user waits for the result.
    """
    terminal = find_terminal() if was_interrupted.is_set() else None
    with open(os.devnull, "r+b") as nowhere:
        os.dup2(nowhere.fileno() if terminal is None else terminal, descriptor)


def _leave_closed_terminal() -> None:
    """Redirect output to a closed terminal to /dev/null, because each write would fail."""
    for descriptor in range(3):  # stdin, stdout and stderr
        with contextlib.suppress(OSError):
            status = os.fstat(descriptor)
            # A terminal that was closed is still a character device, but no longer a tty.
            was_terminal = stat.S_ISCHR(status.st_mode) and os.major(status.st_rdev) != _MEMORY_DEVICES
            if was_terminal and not os.isatty(descriptor):
                redirect_unread(descriptor)
