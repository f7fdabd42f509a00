"""Numbers for the keys of raftmon's workloads and tests, because Maelstrom's lin-kv has integer keys.

The numbering is reversible, so that a codec finds the clients' keys in log entries.
"""

from __future__ import annotations

import re

_FAMILY_SIZE = 1_000_000
_FAMILIES = ("k{}", "once-{}", "key{:05}", "s{}", "raftmon-connect", "raftmon-settle", "key", "nothing", "new")
"""The families after these are the keys of a search's trials: ``t0-k{}``, ``t1-k{}`` and so on."""


def name_key(number: int) -> str:
    """Return the key that has this number."""
    if number < 0:
        return f"k{number}"
    family, index = divmod(number, _FAMILY_SIZE)
    if family < len(_FAMILIES):
        return _FAMILIES[family].format(index)
    return f"t{family - len(_FAMILIES)}-k{index}"


def number_key(key: str) -> int | str:
    """Return the number of a key, or the key itself if it has none."""
    numbers = [int(digits) for digits in re.findall(r"[0-9]{1,9}", key)] or [0]
    for family in (*range(len(_FAMILIES)), len(_FAMILIES) + numbers[0]):
        number = family * _FAMILY_SIZE + numbers[-1]
        if name_key(number) == key:
            return number
    return key
