"""A search draws what known bugs need, often enough to find them within some minutes."""

import pytest

from raftmon.adapters.etcd.bugs import etcd_15271
from raftmon.driver.tools.search.api.program import program_of
from tests.bench.odds import SYSTEMS, chances


@pytest.mark.slow
@pytest.mark.parametrize("system", SYSTEMS)
def test_no_known_bug_is_neglected(system):
    found = chances(system, 4000, enough=2)
    assert found
    # The scenario of etcd-15271 writes 6,000 keys, which takes a search too long. Its variant must be drawn.
    slow = program_of(etcd_15271.PROGRAM)
    assert [one.name for one, share in found if share < 1 / 2000 and one.program != slow] == []
