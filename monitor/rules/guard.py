"""The guard around users' code: ``packet(view)``, ``message(view)``, tasks and hooks.

Whatever such code does wrong is reported under the name of its rule. Traffic and the other rules go on, except in a
strict run, which ends.
"""

from __future__ import annotations

import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol, TypeVar

from raftmon.monitor.rules.foreign_names import add_replacement
from raftmon.monitor.rules.watchdog import UserCodeHung, Watchdog, call_with_limit
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.user_code import place_in_user_code, short_place

_T = TypeVar("_T")

_OWN_FOLDERS = tuple(f"{Path(__file__).parents[2] / name}/" for name in ("adapters", "driver", "monitor", "setup"))
_MAX_ERROR_CHARS = 300
_MAX_WARNINGS = 20
BREAKPOINT_ADVICE = (
    "a breakpoint cannot stop a live rule, because all packets would wait; it works in a dry run: "
    "raftmon messages --rules FILE.py, or raftmon.testing.replay"
)


class UserCodeError(RaftmonError):
    """A user's rule raised an exception in a strict run. The loop ends the run with this message."""


class RuleFailures(Protocol):
    """The failures of one rule's code on all its links, and its time. ``RuleCounters`` implements it."""

    name: str
    errors: int
    first_error: str
    is_hung: bool
    code_ns: int


class Guard:
    """Calls users' code, and accounts for its failures.

    ``on_error(rule, text)`` gets the first failure of each rule, and ``on_warning(text)`` each new warning. If
    ``strict``, a failure raises UserCodeError instead. ``hung`` names the rules that were disabled because they did not
    return. ``failed_hooks`` has the first failure of a hook by its rule. Hooks have no time limit until
    ``hook_limit_s`` is set.
    """

    def __init__(
        self,
        *,
        strict: bool = False,
        on_error: Callable[[str, str], None] | None = None,
        on_warning: Callable[[str], None] = lambda _text: None,
        watchdog: Watchdog | None = None,
    ) -> None:
        self._strict = strict
        self._on_error = on_error
        self._on_warning = on_warning
        self.watchdog = watchdog or Watchdog()
        self.hook_limit_s: float | None = None
        self.hung: list[str] = []
        self.failed_hooks: dict[str, str] = {}
        self.warnings: list[str] = []
        self.rule_files: dict[str, str] = {}
        """The file of each rule in Python that has been loaded, the newest last."""

    def call(self, rule: RuleFailures, function: Callable[[Any], _T], argument: object) -> _T | None:
        """Return ``function(argument)``, or None if it fails. For the loop's thread."""
        began_ns = time.monotonic_ns()
        try:
            return self.watchdog.call(function, argument)
        except KeyboardInterrupt:
            raise
        except UserCodeHung:
            rule.is_hung = True
            rule.errors += 1
            self.hung.append(rule.name)
            limit = f"{self.watchdog.limit_s:g} s"
            self._report(rule.name, f"it did not return within {limit}, so it was interrupted and removed")
        except BaseException as error:
            self.count_error(rule, error)
        finally:
            rule.code_ns += time.monotonic_ns() - began_ns
        return None

    def count_error(self, rule: RuleFailures, error: BaseException, origin: str = "") -> None:
        """Count an exception, and report it if it is the rule's first. ``origin`` precedes its text."""
        add_replacement(error)
        rule.errors += 1
        rule.first_error = rule.first_error or origin + describe_error(error)
        if self._strict or rule.errors == 1:
            self._report(rule.name, origin + trimmed_traceback(error), error)

    def call_hook(self, rule: str, hook: str, function: Callable[[], object]) -> None:
        """Call a hook without which its rule can still act. A failure is recorded, and ends a strict run."""
        try:
            self.limit_hook(hook, function)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            self.record_failure(rule, f"{hook}()", error)

    def record_failure(self, rule: str, place: str, error: BaseException) -> None:
        """Record an exception in ``failed_hooks``. A strict run raises UserCodeError."""
        self.failed_hooks.setdefault(rule, f"{place}: {describe_error(error)}")
        text = f"{place} of {rule} failed\n{trimmed_traceback(error)}"
        if self._strict:
            raise UserCodeError(text) from error
        self._on_warning(text)

    def limit_hook(self, hook: str, function: Callable[[], object]) -> None:
        """Call a hook. Raises what it raises, or TimeoutError."""
        if self.hook_limit_s is None:
            function()
            return
        try:
            call_with_limit(function, self.hook_limit_s)
        except UserCodeHung as hung:
            timeout = TimeoutError(f"{hook}() did not return within {self.hook_limit_s:g} s")
            raise timeout.with_traceback(hung.__traceback__) from None

    def warn(self, sentence: str) -> None:
        """Keep a sentence for the run's warnings, and show it once."""
        if sentence not in self.warnings and len(self.warnings) < _MAX_WARNINGS:
            self.warnings.append(sentence)
            self._on_warning(sentence)

    def _report(self, name: str, text: str, error: BaseException | None = None) -> None:
        if self._strict:
            raise UserCodeError(f"rule {name}: {text}") from error
        if self._on_error is not None:
            self._on_error(name, text)


def escape_surrogates(text: str) -> str:
    """Return text that can be encoded as UTF-8, as JSON requires."""
    return text.encode(errors="backslashreplace").decode()


def name_error(error: BaseException) -> str:
    """Format an exception as ``KeyError: 3``."""
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:  # its __str__ is user code too
        return type(error).__name__


def describe_error(error: BaseException) -> str:
    """Format an exception as ``KeyError: 3 (my_rules.py:12)``."""
    text = name_error(error)[:_MAX_ERROR_CHARS]
    if type(error).__name__ == "BdbQuit":  # of pdb.set_trace(), which has no terminal
        text = BREAKPOINT_ADVICE
    is_refused_result = isinstance(error, InputError) and place_in_user_code(error) is None
    if error.__traceback__ is not None and not is_refused_result:  # else the place would be raftmon's own check
        text += f" ({short_place(error)})"
    return escape_surrogates(text)


def trimmed_traceback(error: BaseException) -> str:
    """Return the traceback in Python's usual form, without raftmon's own frames."""
    frames = traceback.extract_tb(error.__traceback__)
    user_frames = [frame for frame in frames if not frame.filename.startswith(_OWN_FOLDERS)]
    lines = ["Traceback (your code only):\n", *traceback.format_list(user_frames)] if user_frames else []
    return escape_surrogates("".join([*lines, *traceback.format_exception_only(error)]).rstrip())
