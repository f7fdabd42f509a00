"""The time that TCP may take after a cut, and the length of a long cut."""

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.testing.bounds.backoff import choose_long_cut_s, find_end_of_backoff_s

RETRANSMISSIONS_S = [0.2, 0.6, 1.4, 3.0, 6.2, 12.6, 25.4, 51.0, 102.2, 204.6, 324.6]


@pytest.mark.parametrize("length_s", [0.1, 3.01, 4, 13, 25.41, 29, 205])
def test_the_next_retransmission_is_never_later_than_allowed(length_s):
    next_s = next(time_s for time_s in RETRANSMISSIONS_S if time_s > length_s)

    assert next_s <= find_end_of_backoff_s([(0, length_s)]) <= 2.2 * length_s + 1


@pytest.mark.parametrize(
    ("cuts", "silent_connection_s", "end_s"),
    [
        ([(0, 32)], 8, 42),
        ([(0, 8), (9, 16)], None, 35),  # no retransmission need have fallen between them
        ([(0, 8), (40, 48)], None, 58),
        ([(0, 16), (1, 2)], None, 35),
    ],
)
def test_a_backoff_lasts_until_a_retransmission_or_a_new_connection(cuts, silent_connection_s, end_s):
    assert find_end_of_backoff_s(cuts, silent_connection_s) == end_s


def test_without_a_cut_there_is_no_backoff():
    assert find_end_of_backoff_s([]) < 0


@pytest.mark.parametrize(("longest_timeout_s", "outlasted_s"), [(0.1, 12.6), (0.3, 12.6), (2, 25.4), (60, 25.4)])
def test_a_long_cut_ends_soon_after_a_retransmission(longest_timeout_s, outlasted_s):
    traits = RaftTraits(election_timeout_s=(0.1, longest_timeout_s), silent_connection_s=5, catch_up_timeouts=4)

    assert outlasted_s < choose_long_cut_s(traits) < 1.2 * outlasted_s
