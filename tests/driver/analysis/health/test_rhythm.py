"""Under TLS, only the times and sizes of a member's packets show from when it led."""

import numpy as np
import pytest

from raftmon.driver.analysis.health.visibility.rhythm import _is_keepalive, _Talk, _trim_campaigns


@pytest.mark.parametrize(
    ("early_s", "is_append", "first_packet_s", "start_s"),
    [
        pytest.param([9.3, 11.0, 11.001], False, 0.0, 12.7, id="a request for votes, and a vote"),
        pytest.param([9.3, 9.4, 9.5, 9.6], False, 0.0, 9.3, id="heartbeats before a stall"),
        pytest.param([9.3], True, 0.0, 9.3, id="an append before a stall"),
        pytest.param([9.3], False, 9.2, 9.3, id="the recording begins with a stall"),
    ],
)
def test_a_leader_owes_no_heartbeats_since_its_messages_about_votes(early_s, is_append, first_packet_s, start_s):
    times_s = np.array([*early_s, *np.arange(12.7, 17.95, 0.1), 19.5])
    requests = _Talk(times_s, np.arange(len(times_s)), np.full(len(times_s), 70), (times_s < 12) & is_append)
    assert _trim_campaigns(requests, 0.1, first_packet_s).period == pytest.approx((start_s, 17.9))


def test_two_keepalives_in_one_packet_are_no_append():
    sizes = np.array([28, 28, 28, 56, 45])
    stream = _Talk(np.array([0, 5 / 3, 10 / 3, 7, 7.5]), np.arange(5), sizes, np.ones(5, bool))
    assert stream[~_is_keepalive(stream)].size.tolist() == [45]
