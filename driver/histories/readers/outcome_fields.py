"""Finds the functions to which a field such as ``ok`` does not apply.

Programs often share one type of result among all functions. Its ``ok`` then says that a compare-and-set matched or that
a read found its key, and is missing or false for the others. Taking those as indefinite would hide every anomaly.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from raftmon.driver.histories.functions import READS, REMOVALS, VOCABULARY, WRITES
from raftmon.setup.util.grouping import group_pairs

_CONDITIONAL = frozenset(name for name, function in VOCABULARY.items() if function.answers in ("changed", "found"))
_UNCONDITIONAL_WRITES = WRITES | {"append"}


def find_unreported_functions(
    functions: Sequence[str | None], cells: Sequence[Any], is_ok: Callable[[Any], bool], observed: set[str | None]
) -> set[str | None]:
    """Return the functions for which an empty or false field such as ``ok`` does not mean a failure.

    Programs often set ``ok`` only for conditional functions, such as cas. ``functions`` and ``cells`` have one item per
    record. ``observed`` are the functions that are known to have worked: a written value was read.
    """
    cells_by_function = group_pairs(zip(functions, cells, strict=True))

    sometimes_ok = {function for function, its_cells in cells_by_function.items() if any(map(is_ok, its_cells))}
    always_empty = {
        function for function, its_cells in cells_by_function.items() if all(cell is None for cell in its_cells)
    }
    never_ok = cells_by_function.keys() - sometimes_ok
    is_flag = all(cell is None or isinstance(cell, bool) for cell in cells)
    only_conditionals_set_it = sometimes_ok <= _CONDITIONAL

    if only_conditionals_set_it and always_empty & READS:
        return always_empty - (_CONDITIONAL - REMOVALS)
    if not is_flag:
        return always_empty & observed & READS

    # A read that returned a written value did not fail, so false is only the field's default.
    if only_conditionals_set_it and never_ok & observed & READS:
        return never_ok & (READS | _UNCONDITIONAL_WRITES)
    return always_empty & observed


def find_doubtful_write(functions: Sequence[str | None], cells: Sequence[Any], observed: set[str | None]) -> str | None:
    """Return a function whose writes are all marked false although they take effect, or None.

    ``cells`` has each record's flag of success. ``observed`` are the functions whose written values were read.
    """
    for name in sorted(_UNCONDITIONAL_WRITES & observed):
        flags = [cell for function, cell in zip(functions, cells, strict=True) if function == name and cell is not None]
        if len(flags) > 1 and all(cell is False for cell in flags):
            return name
    return None
