"""The time that a packet spent in queues, from its TCP timestamp."""

from dataclasses import fields

import numpy as np
import pytest

from raftmon.driver.analysis.health.columns import tcp
from raftmon.driver.analysis.health.columns.headers import Headers

PACKETS = 20


def measure_longest_queue_s(origins_ms):
    """One host sends a packet a second on each connection. The origins are those of the connections' timestamps."""
    time_s = np.tile(np.arange(PACKETS, dtype=float), len(origins_ms))
    flow = np.repeat(2 * np.arange(len(origins_ms)), PACKETS)
    columns = {field.name: np.zeros(len(flow), np.int64) for field in fields(Headers)}
    columns |= {"time_s": time_s, "stamp": np.repeat(origins_ms, PACKETS) + (1000 * time_s).astype(np.int64)}
    return np.nanmax(tcp._measure_queueing(Headers(**columns), flow))


def test_connections_with_their_own_origins_are_not_compared_if_two_are_close_by_chance():
    assert measure_longest_queue_s([613_911_198, 613_903_624, 1_121_210_564, 3_402_233_582]) < 0.01


def test_connections_with_one_origin_show_that_one_of_them_always_waits():
    assert measure_longest_queue_s([613_911_198] * 3 + [613_910_898]) == pytest.approx(0.3, abs=0.01)
