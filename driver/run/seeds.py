"""The seed of a run or a search that was given none."""

from __future__ import annotations

import os
import secrets

from raftmon.setup.errors import InputError

SEED_VARIABLE = "RAFTMON_SEED"
_SEED_BITS = 32


def draw_seed() -> int:
    """Return $RAFTMON_SEED, else a random seed. Raises InputError if the variable is not a whole number."""
    given = os.environ.get(SEED_VARIABLE, "")
    if not given:
        return secrets.randbits(_SEED_BITS)
    if not given.isdecimal():
        raise InputError(f"{SEED_VARIABLE} is {given!r}: give a whole number such as 7, or unset it for a random seed")
    return int(given)
