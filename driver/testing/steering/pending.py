"""Operations that a test begins without waiting for their results."""

from __future__ import annotations

import functools
import threading
import time
from collections.abc import Callable
from typing import Any, NoReturn

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.setup.util.waiting import MISTAKES


class Pending:
    """A call on its own thread. Once it has ended, ``result`` is what it returned, or ``error`` what it raised.

    ``duration_s`` is how long it took, and ``ended_ns`` when it ended. Both are 0 while it is running.
    """

    def __init__(self, call: Callable[[], Any]) -> None:
        self.result: Any = None
        self.error: BaseException | None = None
        self.duration_s = 0.0
        self.ended_ns = 0
        self._ended = threading.Event()
        threading.Thread(target=self._run, args=(call,), daemon=True).start()

    def __repr__(self) -> str:
        if not self._ended.is_set():
            return "<call that waits>"
        return "<call that returned>" if self.error is None else f"<call that raised {type(self.error).__name__}>"

    def succeeded(self, within_s: float = 0.0) -> bool:
        """Whether the call has returned, or returns within the time. A mistake such as a NameError is raised."""
        ended = self._ended.wait(within_s)
        if isinstance(self.error, MISTAKES):
            raise self.error
        return ended and self.error is None

    def _run(self, call: Callable[[], Any]) -> None:
        began_s = time.monotonic()
        try:
            self.result = call()
        except (Exception, SystemExit) as error:
            self.error = error
        self.duration_s = time.monotonic() - began_s
        self.ended_ns = time.monotonic_ns()
        self._ended.set()


class Proposal(Pending):
    """A write of ``value`` to ``key``."""

    key: str
    value: Any

    @functools.cached_property
    def append(self) -> Message:
        """The first message with its entry. Raises NotSetUp unless ``propose`` has seen one."""
        self._refuse("append")

    @functools.cached_property
    def index(self) -> int:
        """The index of its entry. Raises NotSetUp unless ``propose`` has seen an append with it."""
        self._refuse("index")

    def _refuse(self, name: str) -> NoReturn:
        advice = "call raft.propose at a leader that can send it at once"
        raise NotSetUp(f"the {name} of the write of {self.key} is unknown, because no append was seen: {advice}")
