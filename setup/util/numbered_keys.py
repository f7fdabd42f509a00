"""Numbers for the keys of raftmon's workloads and tests, because Maelstrom's lin-kv has integer keys.

The numbering is reversible, so that a codec finds the clients' keys in log entries.
"""

from __future__ import annotations

import re

_FAMILY_SIZE = 1_000_000
_FAMILIES = ("k{}", "once-{}", "key{:05}", "s{}", "raftmon-connect", "raftmon-settle", "key", "nothing", "new")
"""The families after these are the keys of a search's trials: ``t0-k{}``, ``t1-k{}`` and so on."""


def name_key(number: int) -> str:
    """Return the key that has this number.

    The millions select a family of names, and the rest is the index in it: 7 is ``k7``, and 1,000,007 is ``once-7``.
    After the fixed families come those of a search's trials, such as ``t0-k7``.
    """
    if number < 0:
        return f"k{number}"
    family, index = divmod(number, _FAMILY_SIZE)
    if family < len(_FAMILIES):
        return _FAMILIES[family].format(index)
    return f"t{family - len(_FAMILIES)}-k{index}"


def number_key(key: str) -> int | str:
    """Return the number for which ``name_key`` returns this key, or the key itself if there is none."""
    numbers = [int(digits) for digits in re.findall(r"[0-9]{1,9}", key)] or [0]
    # Try each fixed family of names, and that of the trial: t3-k7 is index 7 of trial 3.
    trial_family = len(_FAMILIES) + numbers[0]
    index = numbers[-1]
    for family in (*range(len(_FAMILIES)), trial_family):
        number = family * _FAMILY_SIZE + index
        if name_key(number) == key:
            return number
    return key
