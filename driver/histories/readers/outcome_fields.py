"""Finds the functions to which a field such as ``ok`` does not apply.

Programs often share one type of result among all functions. Its ``ok`` then says that a compare-and-set matched or that
a read found its key, and is missing or false for the others. Taking those as indefinite would hide every anomaly.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

from raftmon.driver.histories.functions import READS, VOCABULARY, WRITES, functions_with_effect

_CONDITIONAL = frozenset(name for name, function in VOCABULARY.items() if function.answers in ("changed", "found"))
_REMOVALS = functions_with_effect("delete", "remove")
_UNCONDITIONAL_WRITES = WRITES | {"append"}


def find_unreported_functions(
    functions: Sequence[str | None], cells: Sequence[Any], is_ok: Callable[[Any], bool], observed: set[str | None]
) -> set[str | None]:
    """Return the functions whose empty or false ``cells`` say nothing about their outcome.

    ``observed`` are the functions that are known to have worked at least once: a written value was read.
    """
    cells_by_function: defaultdict[str | None, list[Any]] = defaultdict(list)
    for function, cell in zip(functions, cells, strict=True):
        cells_by_function[function].append(cell)

    confirmed = {function for function, own in cells_by_function.items() if any(map(is_ok, own))}
    empty = {function for function, own in cells_by_function.items() if all(cell is None for cell in own)}
    unconfirmed = cells_by_function.keys() - confirmed
    is_flag = all(cell is None or isinstance(cell, bool) for cell in cells)

    if confirmed <= _CONDITIONAL and empty & READS:
        return empty - (_CONDITIONAL - _REMOVALS)
    if not is_flag:
        return empty & observed & READS

    # A read that returned a written value did not fail, so false is only the field's default.
    if confirmed <= _CONDITIONAL and unconfirmed & observed & READS:
        return unconfirmed & (READS | _UNCONDITIONAL_WRITES)
    return empty & observed


def find_doubtful_write(functions: Sequence[str | None], cells: Sequence[Any], observed: set[str | None]) -> str | None:
    """Return a function whose writes are all marked false although they take effect, or None."""
    for name in sorted(_UNCONDITIONAL_WRITES & observed):
        own = [cell for function, cell in zip(functions, cells, strict=True) if function == name and cell is not None]
        if len(own) > 1 and all(cell is False for cell in own):
            return name
    return None
