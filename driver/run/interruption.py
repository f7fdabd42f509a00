"""What SIGINT, SIGTERM and SIGHUP do: the first ends a run or a command early, within END_S, a second one at once."""

from __future__ import annotations

import contextlib
import logging  # noqa: F401 - its hooks around a fork were registered first, and so run between those below
import os
import signal
import stat
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any

END_S = 10.0
"""How long a run or a command that was interrupted may take to end."""

EXIT_INTERRUPTED = 130  # 128 + SIGINT, as shells have it

_MEMORY_DEVICES = 1  # /dev/null and its like

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

_RESEND_S = 0.02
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


class OutOfTime(Exception):
    """An optional step was cut short, so that an interrupted run can end in time."""


@contextlib.contextmanager
def limit_time(deadline_s: float | None) -> Iterator[None]:
    """Raise OutOfTime in the block at ``deadline_s`` (CLOCK_MONOTONIC), if there is a deadline. For the main thread."""
    if deadline_s is None:
        yield
        return

    def expire(_number: int, _frame: FrameType | None) -> None:
        raise OutOfTime("the interrupted run had no time left")

    if time.monotonic() >= deadline_s:
        expire(signal.SIGALRM, None)
    previous_handler = signal.signal(signal.SIGALRM, expire)
    try:
        signal.setitimer(signal.ITIMER_REAL, max(deadline_s - time.monotonic(), 0.001))  # 0 would disarm the timer
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous_handler)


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
        self.deadline_s: float | None = None
        """When the process is ended by force (CLOCK_MONOTONIC). None until there is a signal."""

    @property
    def came(self) -> bool:
        """Whether there was a signal."""
        return self._timer is not None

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
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)
        self._previous_handlers.clear()
        if self._timer is not None:
            self._timer.cancel()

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
        elif self._note_signal(number):
            raise KeyboardInterrupt

    def _leave_prompt(self, number: int, _frame: FrameType | None) -> None:
        if self._note_signal(number):
            raise SystemExit(EXIT_INTERRUPTED)

    def _note_signal(self, number: int) -> bool:
        """On the first signal, start the timer for a forced end, and return True. On a second one, end the process."""
        if number == signal.SIGHUP:
            _leave_closed_terminal()
        if self._timer is not None:
            self._end(f"a second {signal.Signals(number).name}")
            return False
        self.deadline_s = time.monotonic() + self._end_s
        self._timer = threading.Timer(self._end_s, self._end, (f"it did not end within {self._end_s:g} s",))
        self._timer.daemon = True
        self._timer.start()
        return True

    def _end(self, why: str) -> None:
        try:
            self._give_up(why)
        finally:
            self._leave(EXIT_INTERRUPTED)


def _leave_closed_terminal() -> None:
    """Redirect output to a closed terminal to /dev/null, because each write would fail."""
    for descriptor in range(3):  # stdin, stdout and stderr
        with contextlib.suppress(OSError):
            status = os.fstat(descriptor)
            # A terminal that was closed is still a character device, but no longer a tty.
            was_terminal = stat.S_ISCHR(status.st_mode) and os.major(status.st_rdev) != _MEMORY_DEVICES
            if was_terminal and not os.isatty(descriptor):
                nowhere = os.open(os.devnull, os.O_RDWR)
                os.dup2(nowhere, descriptor)
                os.close(nowhere)
