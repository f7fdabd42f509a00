"""Chooses few combinations of values in which every two values meet (pairwise testing)."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Hashable, Sequence
from random import Random
from typing import Any, TypeVar

Row = TypeVar("Row", bound=Sequence[Hashable])
Pair = tuple[tuple[int, Any], ...]
"""Two values, each after the number of its dimension."""
_CANDIDATES = 40


def list_pairs(row: Sequence[Hashable], masking: Collection[Hashable]) -> set[Pair]:
    """Return the pairs that a row tests. A ``masking`` value hides the pairs of the first dimension with all others."""
    masks = {dimension for dimension, value in enumerate(row) if value in masking}
    return {
        (first, second)
        for first, second in itertools.combinations(enumerate(row), 2)
        if first[0] > 0 or masks <= {second[0]}
    }


def cover_pairs(
    dimensions: Sequence[Sequence[Hashable]], masking: Collection[Hashable], random: Random
) -> list[tuple[Any, ...]]:
    """Return rows with one value of each dimension, which together test every pair.

    The first dimension is what is tested, and the others are its context. A ``masking`` value, such as a user without
    rights, ends a request before the rest of the context can matter. Each dimension needs a value that does not mask.
    """
    numbered = [[(dimension, value) for value in values] for dimension, values in enumerate(dimensions)]
    pairs = [pair for two in itertools.combinations(numbered, 2) for pair in itertools.product(*two)]
    transparent = [[value for value in values if value not in masking] for values in dimensions]

    rows = []
    missing = set(pairs)
    for pair in pairs:
        if pair not in missing:
            continue
        fixed = dict(pair)
        choices = transparent if 0 in fixed else dimensions
        candidates = [
            tuple(fixed.get(dimension, random.choice(values)) for dimension, values in enumerate(choices))
            for _ in range(_CANDIDATES)
        ]
        rows.append(max(candidates, key=lambda row: len(list_pairs(row, masking) & missing)))
        missing -= list_pairs(rows[-1], masking)
    return rows


def choose_rows(rows: Sequence[Row], count: int, random: Random) -> list[Row]:
    """Return ``count`` of these rows, or more if it takes more to have every value of each dimension.

    Each next row has the most new values, and then the most new pairs. Chance decides between equal ones.
    """
    left = {row: (set(enumerate(row)), list_pairs(row, ())) for row in random.sample(rows, len(rows))}
    values = set().union(*(own_values for own_values, _ in left.values()))
    pairs = set().union(*(own_pairs for _, own_pairs in left.values()))

    chosen: list[Row] = []
    while left and (values or len(chosen) < count):
        chosen.append(max(left, key=lambda row: (len(left[row][0] & values), len(left[row][1] & pairs))))
        own_values, own_pairs = left.pop(chosen[-1])
        values -= own_values
        pairs -= own_pairs
    return chosen
