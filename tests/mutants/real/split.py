"""Splits the bugs of the fix histories in two at random, so that nobody chooses which of them are held back."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

SEED = "2"
"""The number of the draw, fixed before the bugs were chosen. No other seed was tried."""


def split_in_two(names: Iterable[str], seed: str = SEED) -> tuple[set[str], set[str]]:
    """Return the names for development, and those that are held back. The order of ``names`` has no effect."""
    shuffled = sorted(names, key=lambda name: hashlib.sha256(f"{seed} {name}".encode()).digest())
    half = len(shuffled) // 2
    return set(shuffled[:half]), set(shuffled[half:])
