"""The benchmark's repeated appends decode completely, and each entry is stored a limited number of times."""

from contextlib import closing

import pytest

from raftmon.monitor.raft.database.store import MOST_TIMES, open_store
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.bench.waits import make_repeated_appends, write_capture


@pytest.mark.slow
def test_new_entries_behind_repeated_ones_are_stored(tmp_path):
    write_capture(tmp_path / "appends.pcap", enumerate(make_repeated_appends(20), start=1))
    summary = decode_capture(tmp_path / "appends.pcap", tmp_path / "messages.sqlite")

    with closing(open_store(tmp_path / "messages.sqlite")) as database:
        counts = [count for (count,) in database.execute("SELECT COUNT(*) FROM entries GROUP BY log_index")]
    times_sent = [20] * 2000 + list(range(19, 0, -1))
    assert counts == [min(times, MOST_TIMES) for times in times_sent]
    assert summary["entries_left_out"] == sum(times_sent) - sum(counts)
