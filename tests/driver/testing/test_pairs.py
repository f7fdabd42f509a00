"""Few rows bring every two values together, and no masking value hides what is tested."""

import itertools
from random import Random

import pytest

from raftmon.driver.testing.server_features.pairs import cover_pairs

DIMENSIONS = ("abcde", "fgH", "ijKL", "mno", "pqR")
MASKING = set("HKLR")


@pytest.mark.parametrize("seed", range(3))
def test_every_pair_meets_and_each_subject_meets_each_value_unmasked(seed):
    rows = [set(row) for row in cover_pairs(DIMENSIONS, MASKING, Random(seed))]

    for two in itertools.combinations(DIMENSIONS, 2):
        for first, second in itertools.product(*two):
            together = [row for row in rows if {first, second} <= row]
            assert together
            assert first not in DIMENSIONS[0] or any(row & MASKING <= {second} for row in together)
    assert len(rows) < len(list(itertools.product(*DIMENSIONS))) / 8
