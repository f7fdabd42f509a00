"""A search draws what known bugs need, often enough to find them within some minutes."""

import pytest

from tests.bench.odds import SYSTEMS, chances


@pytest.mark.parametrize("system", SYSTEMS)
def test_no_known_bug_is_neglected(system):
    found = chances(system, 4000, enough=2)
    assert found
    assert [one.name for one, share in found if share < 1 / 2000] == []
