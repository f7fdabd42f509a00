"""The benchmark's repeated appends decode completely, and each entry is stored once."""

from contextlib import closing

import pytest

from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.bench.waits import make_repeated_appends, write_capture


@pytest.mark.slow
def test_new_entries_behind_repeated_ones_are_stored(tmp_path):
    write_capture(tmp_path / "appends.pcap", enumerate(make_repeated_appends(20), start=1))
    decode_capture(tmp_path / "appends.pcap", tmp_path / "messages.sqlite")

    with closing(open_store(tmp_path / "messages.sqlite")) as database:
        counts = [count for (count,) in database.execute("SELECT COUNT(*) FROM entries GROUP BY log_index")]
        stored = database.execute("SELECT COUNT(*) FROM distinct_entries").fetchone()[0]
        runs = database.execute("SELECT COUNT(*) FROM entry_runs").fetchone()[0]
    assert counts == [20] * 2000 + list(range(19, 0, -1))
    assert stored == len(counts)
    assert runs < sum(counts) / 50
