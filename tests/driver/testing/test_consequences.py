"""What a cluster has to do under a fault."""

from __future__ import annotations

import pytest

from raftmon.driver.run.faults import grudges
from raftmon.driver.testing.fixtures.consequences import possible_leaders, undisturbed_majority


@pytest.mark.parametrize(
    ("nodes", "down", "cut", "majority", "leaders"),
    [
        pytest.param("abc", "", (), "abc", "abc", id="healthy"),
        pytest.param("abc", "a", (), "bc", "bc", id="one down"),
        pytest.param("abc", "ab", (), "", "", id="two down"),
        pytest.param("abc", "", grudges.between("a", "bc"), "bc", "bc", id="isolated"),
        pytest.param("abc", "", grudges.one_way("a", "bc"), "bc", "bc", id="not heard"),
        pytest.param("abc", "", grudges.one_way("bc", "a"), "", "bc", id="hears nothing"),
        pytest.param("abc", "", grudges.between("a", "b"), "", "abc", id="bridge"),
        pytest.param("abcd", "", grudges.between("ab", "cd"), "", "", id="even halves"),
        pytest.param("abcde", "", grudges.between("ab", "cde"), "cde", "cde", id="two of five"),
    ],
)
def test_progress_is_required_only_of_a_majority_that_no_other_node_disturbs(nodes, down, cut, majority, leaders):
    assert "".join(undisturbed_majority(nodes, down, cut, len(nodes))) == majority
    assert "".join(possible_leaders(nodes, down, cut)) == leaders


@pytest.mark.parametrize(("down", "majority"), [("1", "2345"), ("12", "")])
def test_the_missing_nodes_may_be_the_voters_of_a_larger_cluster(down, majority):
    assert "".join(undisturbed_majority("12345", down, (), voters=3)) == majority
