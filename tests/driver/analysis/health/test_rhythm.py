"""Under TLS, only the times and sizes of a member's packets show from when it led."""

import numpy as np
import pytest

from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.visibility.rhythm import _Talk, _trim_campaigns

WINDOWS = Interval(8.0, 18.0)


@pytest.mark.parametrize(
    ("early_s", "is_append", "first_packet_s", "start_s"),
    [
        pytest.param([9.3, 11.0, 11.001], False, 0.0, 12.6, id="a request for votes, and a vote"),
        pytest.param([9.3, 9.4], False, 0.0, 9.2, id="heartbeats before a stall"),
        pytest.param([9.3], True, 0.0, 9.2, id="an append before a stall"),
        pytest.param([9.3], False, 9.2, 8.0, id="the recording begins with a stall"),
    ],
)
def test_a_leader_owes_no_heartbeats_since_its_messages_about_votes(early_s, is_append, first_packet_s, start_s):
    times_s = np.array([*early_s, *np.arange(12.7, 18, 0.1)])
    requests = _Talk(times_s, np.arange(len(times_s)), np.full(len(times_s), 70), (times_s < 12) & is_append)
    assert _trim_campaigns(requests, WINDOWS, first_packet_s) == pytest.approx((start_s, WINDOWS.end_s))
