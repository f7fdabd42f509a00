"""Collects the exceptions in the threads and timers of users' rules, so that they count like those in the rules."""

from __future__ import annotations

import threading
import traceback
from collections import deque
from collections.abc import Callable, Iterator, Mapping

_MAX_FAILURES = 100


class ThreadFailures:
    """Keeps the exceptions that end threads, from its creation until ``close``.

    ``rule_files`` has the file of each rule in Python. ``on_failure`` is called in the thread that failed.
    """

    def __init__(self, rule_files: Mapping[str, str]) -> None:
        self.on_failure: Callable[[], object] = lambda: None
        self._rule_files = rule_files
        self._errors: deque[BaseException] = deque(maxlen=_MAX_FAILURES)
        self._former_hook = threading.excepthook
        threading.excepthook = self._keep

    def close(self) -> None:
        """Leave later exceptions to Python."""
        threading.excepthook = self._former_hook

    def take(self) -> Iterator[tuple[str, BaseException]]:
        """Yield each exception once, with the name of its rule, or with all names if it could be of any."""
        while self._errors and self._rule_files:
            error = self._errors.popleft()
            yield self._find_rule(error) or " or ".join(self._rule_files), error

    def _keep(self, failure: threading.ExceptHookArgs) -> None:
        error = failure.exc_value
        if error is None or isinstance(error, SystemExit):  # the usual way to end a thread early
            return
        if _is_own_thread(error) and not isinstance(failure.thread, threading.Timer):  # a rule may time context.kill
            self._former_hook(failure)
        else:
            self._errors.append(error)
            self.on_failure()

    def _find_rule(self, error: BaseException) -> str | None:
        """Return the rule whose function or class is in the traceback, or else the newest whose file is."""
        codes = [frame.f_code for frame, _ in traceback.walk_tb(error.__traceback__)]
        files = {code.co_filename for code in codes}
        scopes = {scope for code in codes for scope in code.co_qualname.split(".")}
        rules = [rule for rule, file in reversed(list(self._rule_files.items())) if file in files]
        return max(rules, key=lambda rule: not scopes.isdisjoint(rule.split(".")), default=None)


def _is_own_thread(error: BaseException) -> bool:
    """Whether the function that a failed thread was started with is raftmon's."""
    modules = (frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__))
    return next((module for module in modules if module != "threading"), "").startswith("raftmon.")
