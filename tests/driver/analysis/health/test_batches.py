"""The segments of a capture do not depend on the batches in which they are read and traced."""

import numpy as np
import pytest

from raftmon.driver.analysis.health.columns import headers, tcp
from raftmon.monitor.packets.capture_reader import read_capture
from tests.monitor.raft.wire import GOLDEN


@pytest.mark.slow
def test_small_batches_give_the_same_segments_as_one(monkeypatch):
    def trace(rows):
        monkeypatch.setattr(headers, "_BATCH", rows)
        monkeypatch.setattr(tcp, "_BATCH_ROWS", rows)
        return tcp.trace_segments(*tcp.sort_into_flows(headers.HeaderReader(0).read(read_capture(GOLDEN))))

    whole = trace(10**9)
    assert np.isfinite(whole.round_trip_s).sum() > 100
    np.testing.assert_equal(vars(trace(50)), vars(whole))
