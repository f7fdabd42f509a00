"""A search draws what known bugs need, often enough to find them within some minutes."""

import pytest

from tests.bench.odds import SYSTEMS, chances


@pytest.mark.parametrize("system", SYSTEMS)
def test_no_known_bug_is_neglected(system):
    found = chances(system, 4000, enough=2)
    assert found
    drawn = {(one.name, one.kind) for one, share in found if share >= 1 / 2000}  # one way to each finding is enough
    assert {(one.name, one.kind) for one, _ in found} == drawn
