"""Draws operations as plain text: one line per operation, in order of their calls, with a bar from call to return.

Positions are ranks, not times, because only the overlaps matter. The bar of an indefinite operation has no right end.

    process 0   |======|           w x 1
    process 1      |=======|       r x -> 1
    process 2          |......>    w x 2 (indefinite)
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmon.driver.histories.operation import Operation, Outcome

MAX_LINES = 40
MAX_TEXT = 100
_MAX_COLUMNS_PER_TIME = 6
BAR_WIDTH = 60


def name_operation(operation: Operation) -> str:
    """Return a short description of an operation: ``write x 1``, ``read x -> 1``, or ``r x 1 ; w y 2`` for a txn."""
    if operation.f == "txn" and isinstance(operation.value, (list, tuple)):
        text = " ; ".join(
            " ".join(map(_format_value, item)) for item in operation.value if isinstance(item, (list, tuple))
        )
    else:
        key = "" if operation.key is None else f" {_format_value(operation.key)}"
        arrow = " ->" if operation.f.startswith("r") else ""
        value = "" if operation.value is None and not arrow else f"{arrow} {_format_value(operation.value)}"
        text = f"{operation.f}{key}{value}"
    if len(text) > MAX_TEXT:
        text = text[: MAX_TEXT - 1] + "…"
    return text


def _format_value(value: Any) -> str:
    if value is None:
        return "nil"
    if isinstance(value, (list, tuple)):
        return "[" + " ".join(map(_format_value, value)) + "]"
    return str(value)


def bars(operations: Sequence[Operation]) -> list[str]:
    """Return one bar per operation, with the order of all calls and returns, but not their distances.

    A bar is ``|====|``, or ``|....>`` if the operation never returned.
    """
    times = {operation.call_ns for operation in operations}
    times.update(operation.return_ns for operation in operations if operation.return_ns is not None)
    step = max(1, min(_MAX_COLUMNS_PER_TIME, BAR_WIDTH // (len(times) + 1)))
    column_at = {time_ns: rank * step for rank, time_ns in enumerate(sorted(times))}
    end = len(times) * step

    lines = []
    for operation in operations:
        left = column_at[operation.call_ns]
        if operation.return_ns is None:
            bar = "|" + "." * max(end - left - 1, 1) + ">"
        else:
            right = column_at[max(operation.return_ns, operation.call_ns)]
            bar = "|" + "=" * max(right - left - 1, 0) + "|"
        lines.append((" " * left + bar).ljust(end + 2))
    return lines


def draw_timeline(operations: Sequence[Operation]) -> str:
    """Return the first 40 operations as bars over time, one per line."""
    shown = sorted(operations, key=lambda operation: operation.call_ns)[:MAX_LINES]
    if not shown:
        return ""

    process_width = max(len(str(operation.process)) for operation in shown)
    lines = []
    for operation, bar in zip(shown, bars(shown), strict=True):
        note = {Outcome.OK: "", Outcome.FAIL: " (failed)", Outcome.INFO: " (indefinite)"}[operation.outcome]
        lines.append(
            f"process {operation.process!s:<{process_width}}  {bar}  {name_operation(operation)}{note}".rstrip()
        )
    if len(operations) > MAX_LINES:
        lines.append(f"… and {len(operations) - MAX_LINES} more")
    return "\n".join(lines)
