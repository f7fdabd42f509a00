"""The lines of a node's log get the times at which they were written."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from raftmon.driver.storage.node_logs import NodeLogs
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.events import ClockShifted, FaultHealed, FaultStarted, NodeDied, NodeStarted, WorkloadEnded

S = 10**9
START = datetime(2025, 12, 31, 23, 59, 55, tzinfo=UTC)  # the run lasts into the next year
MARK = "--- start 1 of n1: server --flag"


def stamp(seconds, text="up"):
    return f"{START + timedelta(seconds=seconds):%Y/%m/%d %H:%M:%S.%f} {text}"


@pytest.fixture
def read(tmp_path):
    def read(lines, *events, end_s=30):
        with (tmp_path / "events.jsonl").open("w") as file:
            for event in (WorkloadEnded(time_ns=0), *events, WorkloadEnded(time_ns=end_s * S)):
                wall = (START + timedelta(seconds=event.time_ns / S)).isoformat()
                print(json.dumps({"event": event.event_name, "wall": wall, **event.to_fields()}), file=file)
        folder = RunFolder(tmp_path)
        (folder.node("n1") / "stdout.log").write_text("\n".join([MARK, *lines]))
        read.warnings = []
        read.entries = list(NodeLogs(Recording(folder), lambda _path, text: read.warnings.append(text)).read("n1"))
        return " ".join(f"{'~' * (not each.moment.is_exact)}{each.moment.time_ns / S:.4g}" for each in read.entries)

    return read


@pytest.mark.parametrize("zone_h", [0, 5.75, -9.5, 14])
def test_a_local_time_is_read_in_any_zone(read, zone_h):
    assert read([stamp(zone_h * 3600 + at_s) for at_s in (1, 7.25)]) == "1 7.25"
    assert not read.warnings


def test_the_recorded_zone_decides_in_a_long_run(read, tmp_path):
    RunFolder(tmp_path).save("config.json", {"utc_offset_s": 3600})
    assert read([stamp(3600 + 2000)], end_s=7200) == "2000"


@pytest.mark.parametrize(
    ("effect", "shifts", "shown_s"),
    [
        ("+3600 s", [(10, 3600, 0.0)], [3611, 3617]),
        ("-3.1536e+07 s", [(10, -31_536_000, 0.0)], [11 - 31_536_000, 17 - 31_536_000]),
        ("-3 s", [(10, -3, 0.0)], [8, 14]),
        ("+10.000% of the time that goes by", [(10, 0, 0.1)], [11.1, 17.7]),
        ("back and forth by +500 s every 5000ms", [(10, 500, 0.0), (15, 0, 0.0)], [511, 17]),
    ],
)
def test_a_clock_fault_is_undone_by_its_events_or_by_an_older_runs_sentence(read, effect, shifts, shown_s):
    lines = [stamp(7200 + at_s) for at_s in (1, 9, *shown_s, 25)]
    events = [
        ClockShifted(time_ns=at_s * S, nodes=["n1"], offset_ns=by_s * S, rate=rate)
        for at_s, by_s, rate in [*shifts, (20, 0, 0.0)]
    ]
    assert read(lines, *events, ClockShifted(time_ns=0, nodes=["n2"], offset_ns=S)) == "1 9 11 17 25"

    fields = {"fault": "clock", "nodes": ["n1"], "lost_data": {}, "changes_members": False}
    started = FaultStarted(time_ns=10 * S, effect=f"wall clock of n1 (one): {effect}", **fields)
    assert read(lines, started, FaultHealed(time_ns=20 * S, fault="clock")) == "1 9 11 17 25"


def test_a_time_that_the_clock_showed_twice_is_exact_only_with_the_size_of_the_log(read):
    assert read([stamp(8)], ClockShifted(time_ns=10 * S, nodes=["n1"], offset_ns=-3 * S)) == "~8"
    sizes = {"n1/stdout.log": len(f"{MARK}\n{stamp(8)}\n")}
    shift = ClockShifted(time_ns=10 * S, nodes=["n1"], offset_ns=-3 * S, log_bytes=sizes)
    assert read([stamp(8), stamp(9)], shift) == "8 12"


def test_traces_follow_their_line_and_a_crash_report_stands_at_the_crash(read):
    lines = [stamp(1, "error"), "EOFException", "\tat read", stamp(2), "panic: x", "", f"goroutine 1{MARK}", "banner"]
    events = NodeDied(time_ns=9 * S, node="n1"), NodeStarted(time_ns=12 * S, node="n1")
    assert read([*lines, "500 [main] WARN up", "00:00:10 up"], *events) == "1 2 ~9 ~12 ~12.5 ~15"
    assert [each.further for each in read.entries[:3]] == [["EOFException", "\tat read"], [], ["goroutine 1"]]


def test_times_that_cannot_be_used_are_reported(read):
    assert read(["elected", "deposed"]) == "~0"
    assert "the times cannot be read" in read.warnings[0]
    assert read([stamp(1), stamp(2), stamp(500)]) == "1 2"
    assert read.warnings == ["the time of 1 line lies outside the run, and was ignored"]


def test_data_and_links_are_no_logs(read, tmp_path):
    home = RunFolder(tmp_path).node("n1")
    (home / "sentinel.log").write_text(stamp(3))
    (home / "raft.log").write_bytes(b"\0\1entry")
    (home / "linked.log").symlink_to(home / "sentinel.log")
    assert read([]) == "3"
    assert read.entries[0].program == "sentinel"
