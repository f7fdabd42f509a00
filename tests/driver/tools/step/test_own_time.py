"""A record without its pauses: every time in it is one of the cluster's own clock, and nothing else is different."""

from __future__ import annotations

import sqlite3
from pathlib import Path

import orjson
import pytest

from raftmon.driver.tools.step.faults import own_time, remove_pauses
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.raft.database.schema import TABLES
from tests.support.counters import complete_counters

WALL = 1_700_000_000_000_000_000
PAUSES = [(100, 200), (300, 1300)]


@pytest.mark.parametrize(
    ("moment", "own"), [(50, 50), (100, 100), (150, 100), (200, 100), (250, 150), (900, 200), (1400, 300)]
)
def test_time_goes_on_where_it_stopped(moment: int, own: int) -> None:
    assert own_time(PAUSES)(moment) == own


def test_every_file_of_a_run_is_moved(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_bytes(b'{"time_ns":1400,"value":1400}\n{"time_ns":50}\n')
    freeze = {"node": "n1", "what": "frozen", "rule": "r1", "packet_ns": 100, "done_ns": 100}
    counters = complete_counters({"packets": 1400, "rule_windows": [{"start_ns": 250}], "node_acts": [freeze]})
    (tmp_path / "monitor.json").write_bytes(orjson.dumps(counters))
    writer = PcapngWriter(["n1->n2"], WALL, "test")
    packets = [writer.packet(0, time_ns, b"E" * 21, comment) for time_ns, comment in ((50, ""), (1400, "drop"))]
    (tmp_path / "packets.pcapng").write_bytes(writer.header + b"".join(packets))
    with sqlite3.connect(tmp_path / "messages.sqlite") as record:
        record.executescript(TABLES)
        record.execute("INSERT INTO meta VALUES ('wall_offset_ns', ?)", (str(WALL),))
        record.execute("INSERT INTO elections VALUES ('', 2, 'n1', 250, 'silence', 1.5, NULL, NULL, '[]', NULL)")
        record.execute("INSERT INTO events VALUES (1400, 'gap', 0, 'text', 900)")
    record.close()
    remove_pauses(tmp_path, PAUSES)
    assert (tmp_path / "history.jsonl").read_bytes() == b'{"time_ns":300,"value":1400}\n{"time_ns":50}\n'
    moved = orjson.loads((tmp_path / "monitor.json").read_bytes())
    assert (moved["packets"], moved["rule_windows"][0]["start_ns"], moved["node_acts"]) == (1400, 150, [])
    with sqlite3.connect(tmp_path / "messages.sqlite") as record:
        assert record.execute("SELECT start_ns, end_ns FROM elections").fetchall() == [(150, None)]
        assert record.execute("SELECT time_ns, packet FROM events").fetchall() == [(300, 900)]
    record.close()
    capture = read_capture(tmp_path / "packets.pcapng")
    assert [packet.time_ns - WALL for packet in capture] == [50, 300]


def test_a_session_that_never_stood_still_leaves_its_record_alone(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_bytes(b"no JSON")
    remove_pauses(tmp_path, [])
    assert (tmp_path / "history.jsonl").read_bytes() == b"no JSON"
