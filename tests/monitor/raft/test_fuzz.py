"""Broken packets break nothing: a small part of ``python -m tests.tools.fuzz_raft``."""

from __future__ import annotations

import pytest

from tests.tools.fuzz_raft import fuzz


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.extended
def test_mutated_packets_raise_nothing_and_hold_little(seed: int) -> None:
    totals = fuzz(1_500, seed)
    assert totals["mutated"] > 25
    assert totals["messages"] > 50
