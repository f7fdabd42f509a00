"""Formats operations as text and as a small timeline, with times in ms since the history began."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from raftmon.driver.histories.functions import SWAPPING
from raftmon.driver.histories.history import is_pair
from raftmon.driver.histories.operation import Operation, was_there

STEP_LIMIT_NS = 1000
"""If an operation takes less than this, the times are numbers of steps, because no client is so fast."""


def value_text(value: Any, width: int = 40) -> str:
    """Format a value, shortened to ``width``. None becomes null."""
    text = "null" if value is None else repr(value)
    return text if len(text) <= width else text[: width - 1] + "…"


def initial_option(value: Any) -> str:
    """Return the command-line option for a register's initial value, such as ``--initial 0`` (JSON)."""
    from raftmon.setup.util.shell_commands import format_command

    # A text needs JSON's quotes only if it is empty, or would be parsed as another value, as "5" would.
    is_bare_text = isinstance(value, str) and value != "" and not _is_json(value)
    text = value if is_bare_text else json.dumps(value)
    return format_command("--initial", text)


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except ValueError:
        return False
    return True


def short(operation: Operation) -> str:
    """Format an operation: ``write 7``, ``read -> 7``, ``cas 7 -> 8``."""
    f = operation.f
    value = operation.value
    if f in SWAPPING and is_pair(value):
        text = f"cas {value_text(value[0])} -> {value_text(value[1])}"
        if operation.failed:
            return f"failed {text}" + (f", saw {value_text(operation.seen)}" if operation.has_seen else "")
        return text
    if f in ("read", "get", "r", "dequeue"):
        return f"{f} -> {value_text(value)}" if operation.ok else f

    text = f if value is None and f not in ("write", "put") else f"{f} {value_text(value)}"
    if f == "append" and operation.has_seen:
        text += f" to {value_text(operation.seen)}"
    was_present = was_there(operation.extra) if operation.ok else None
    if was_present is not None:
        text += " (it was there)" if was_present else " (it was not there)"
    return f"failed {text}" if operation.failed else text


@dataclass(frozen=True, slots=True)
class Scale:
    """Formats times. In histories that are ``ordered_only``, times are positions in a file.

    With ``counts_steps``, they are numbers that the user counted, and are shown as they are.
    """

    origin_ns: int = 0
    ordered_only: bool = False
    counts_steps: bool = False

    def span(self, operation: Operation) -> str:
        """Return ``12.345 to 13.001 ms``. Steps are shown as ``7 to 9``."""
        end = operation.return_ns
        if self.ordered_only:
            return f"event {operation.call_ns + 1} " + ("on" if end is None else f"to {end + 1}")
        if self.counts_steps or (end is not None and end - self.origin_ns < STEP_LIMIT_NS):
            return f"{operation.call_ns} " + ("on" if end is None else f"to {end}")
        start = f"{(operation.call_ns - self.origin_ns) / 1e6:.3f}"
        return f"{start} ms on" if end is None else f"{start} to {(end - self.origin_ns) / 1e6:.3f} ms"

    def earlier(self, ended: Operation, later: Operation) -> str:
        """Return how long an operation had ended when a later one was called: ``29 ms earlier``, or ``before``."""
        end_ns = ended.return_ns or 0
        if self.ordered_only or self.counts_steps or end_ns - self.origin_ns < STEP_LIMIT_NS:
            return "before"
        gap_ms = (later.call_ns - end_ns) / 1e6
        if gap_ms >= 1000:
            return f"{gap_ms / 1000:.1f} s earlier"
        return f"{gap_ms:.0f} ms earlier" if gap_ms >= 1 else f"{gap_ms:.3f} ms earlier"

    def words(self, operation: Operation) -> str:
        """Return ``process 3's write 7 (12.345 to 13.001 ms)``."""
        return f"process {operation.process}'s {short(operation)} ({self.span(operation)})"


def timeline(operations: Sequence[Operation], scale: Scale) -> str:
    """Return one line per operation, in order of call, with its text, its bar and its times."""
    from raftmon.driver.histories.text_timeline import bars

    ordered = sorted(operations, key=lambda operation: operation.call_ns)
    names = [f"process {operation.process}" for operation in ordered]
    texts = [short(operation) for operation in ordered]
    name_width = max(map(len, names), default=0)
    text_width = max(map(len, texts), default=0)
    return "\n".join(
        f"{name:<{name_width}}  {text:<{text_width}}  {bar}  {scale.span(operation)}"
        for operation, name, text, bar in zip(ordered, names, texts, bars(ordered), strict=True)
    )
