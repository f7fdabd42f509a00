"""A broken assumption is named and makes the verdict unknown."""

import io

import orjson
import pytest
from rich.console import Console

from raftmon.driver.analysis.results.summary import box
from raftmon.driver.checkers.assumptions import EMPTY, FIDELITY, NOT_EMPTY, SUCCEEDED, UNIQUE, Assumptions
from raftmon.driver.checkers.base import Result, Valid, combine
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.histories.history import MONOTONIC, ONE_IN_FLIGHT, READABLE
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.fixtures.recorded_client import FIRST_PROCESS
from tests.support.counters import make_counters
from tests.support.recordings import judge_anew


def event(process, kind, f, value, time_ns, **more):
    return {"process": process, "type": kind, "f": f, "key": "x", "value": value, "time_ns": time_ns, **more}


WROTE = [event(0, "invoke", "write", 1, 1), event(0, "ok", "write", 1, 2)]


def assumed(folder, events, monitor=None, config=None):
    lines = [item if isinstance(item, bytes) else orjson.dumps(item) for item in events]
    (folder / "history.jsonl").write_bytes(b"".join(line + b"\n" for line in lines))
    if config is not None:
        (folder / "config.json").write_bytes(orjson.dumps({"config": config}))
    if monitor is not None:
        (folder / "monitor.json").write_bytes(orjson.dumps(monitor))
    return Assumptions().check(read_history(folder))


def names(result):
    return [broken["assumption"] for broken in result.details["broken"]]


RUN = {"workload": "register"}


def test_a_sound_history_breaks_none(tmp_path):
    assert assumed(tmp_path, WROTE, config=RUN).valid is Valid.YES


@pytest.mark.parametrize(
    ("events", "config", "name", "words"),
    [
        ([], None, NOT_EMPTY, "no operation"),
        ([*WROTE, b"{nonsense"], None, READABLE, "line 3"),
        ([event(0, "invoke", "read", None, 0), *WROTE], None, ONE_IN_FLIGHT, "line 2"),
        ([event(0, "invoke", "write", 1, 5), event(0, "ok", "write", 1, 2)], None, MONOTONIC, "line 2"),
        (
            [*WROTE, event(1, "invoke", "write", 1, 3), event(1, "ok", "write", 1, 4)],
            RUN,
            UNIQUE,
            "1 is written to 'x'",
        ),
        ([event(1, "invoke", "read", None, 0), event(1, "ok", "read", 99, 0), *WROTE], RUN, EMPTY, "99"),
        (
            [event(0, "invoke", "write", 1, 1), event(0, "fail", "write", 1, 2, error="no leader")],
            None,
            SUCCEEDED,
            "its only operation did not, so the system's data is unknown; the first error: no leader",
        ),
        ([event(0, "invoke", "write", 1, 1)], None, SUCCEEDED, "record an operation that succeeds too"),
    ],
    ids=[
        "nothing done",
        "unreadable",
        "two open",
        "clock back",
        "not unique",
        "not empty",
        "all failed",
        "none answered",
    ],
)
def test_a_broken_assumption_is_named(tmp_path, events, config, name, words):
    result = assumed(tmp_path, events, config=config)
    assert result.valid is Valid.UNKNOWN
    assert name in names(result)
    assert words in result.sentence


def test_repeated_values_outside_a_run_are_the_searchs_matter(tmp_path):
    twice = [*WROTE, event(1, "invoke", "write", 1, 3), event(1, "ok", "write", 1, 4)]
    assert assumed(tmp_path, twice).valid is Valid.YES


def test_a_monitor_that_lost_packets_is_named(tmp_path):
    from raftmon.monitor.fidelity import disturbances as reasons

    lossy = {"finished": True, "truncated": 3}
    expected = reasons(make_counters(lossy))
    result = assumed(tmp_path, WROTE, monitor=lossy, config=RUN)
    assert expected
    assert names(result) == [FIDELITY] * len(expected)
    assert expected[0] in result.sentence


@pytest.mark.parametrize("content", [b"", b"[]"])
def test_counters_that_cannot_be_read_are_named(tmp_path, content):
    (tmp_path / "monitor.json").write_bytes(content)
    assert names(assumed(tmp_path, WROTE, config=RUN)) == [FIDELITY]


def test_a_damaged_count_is_not_taken_for_zero(tmp_path):
    with pytest.warns(RuntimeWarning, match=r"left out \$.truncated of monitor.json"):
        result = assumed(tmp_path, WROTE, monitor={"finished": True, "truncated": "3"}, config=RUN)
    assert names(result) == [FIDELITY]
    assert "$.truncated" in result.sentence


def test_a_monitored_run_without_counters_is_named(tmp_path):
    assert names(assumed(tmp_path, WROTE, config={**RUN, "monitored": True, "duration_s": 5})) == [FIDELITY]


def test_a_broken_assumption_outweighs_what_a_checker_found(tmp_path):
    events = [*WROTE, event(1, "invoke", "read", None, 3), event(1, "ok", "read", None, 4), b"{nonsense"]
    assumptions = assumed(tmp_path, events)
    register = RegisterChecker().check(read_history(tmp_path))
    assert register.valid is Valid.NO
    assert combine([assumptions, register]) is Valid.UNKNOWN


SLOW = {"finished": True, "hold_lateness_ms": {"p99": 170.0}, "own_time_us": {"p99": 40_000.0}}
LOSSY = {"finished": True, "copies_lost": 3}
STALE = [*WROTE, event(1, "invoke", "read", None, 3), event(1, "ok", "read", None, 4)]


def test_a_slow_monitor_is_a_slow_network(tmp_path):
    assert assumed(tmp_path, WROTE, monitor=SLOW, config=RUN).valid is Valid.YES


def test_a_full_queue_is_a_lossy_network(tmp_path):
    assert assumed(tmp_path, WROTE, monitor={"finished": True, "queue_user_dropped": 3}, config=RUN).valid is Valid.YES


def test_what_is_found_wrong_stands_though_the_monitor_lost_packets(tmp_path):
    assumptions = assumed(tmp_path, STALE, monitor=LOSSY, config=RUN)
    assert (assumptions.valid, names(assumptions)) == (Valid.UNKNOWN, [FIDELITY])
    assert "What to do: " in assumptions.sentence
    assert combine([assumptions, RegisterChecker().check(read_history(tmp_path))]) is Valid.NO
    assert combine([assumptions, Result(Valid.YES, "register", "")]) is Valid.UNKNOWN


@pytest.mark.parametrize(("stall_ms", "valid"), [(1500, Valid.YES), (2500, Valid.UNKNOWN)])
def test_a_monitor_may_stand_still_for_a_tenth_of_the_run(tmp_path, stall_ms, valid):
    events = [*WROTE, event(0, "invoke", "write", 2, 3), event(0, "ok", "write", 2, 20 * 10**9)]
    counters = {"finished": True, "stalls_ms": {"monitor": stall_ms}}
    assert assumed(tmp_path, events, monitor=counters, config=RUN).valid is valid


def test_a_standstill_is_told_once_with_its_time_and_the_bound_that_it_broke(tmp_path):
    events = [*WROTE, event(0, "invoke", "write", 2, 3), event(0, "ok", "write", 2, 20 * 10**9)]
    began_ns = 12_300_000_001
    counters = {"finished": True, "stalls_ms": {"monitor": 2500.0}, "stalls_began_ns": {"monitor": began_ns}}
    assumptions = assumed(tmp_path, events, monitor=counters, config=RUN)
    assert assumptions.sentence.startswith(
        "unknown: an assumption is broken (the monitor's fidelity): the monitor stood still for 2.5 s from 12.3 s on, "
        "and no packet was judged (bound: a tenth of the run, 2.0 s). What to do: "
    )
    results = judge_anew(RunFolder(tmp_path), RunFacts(began_ns=1, ended_ns=20 * 10**9))
    console = Console(width=400, record=True, file=io.StringIO())
    console.print(box(results, "store/1"))
    text = console.export_text()
    assert text.count("stood still") == 1
    assert " an assumption is broken (the monitor's fidelity): the monitor stood still" in text


def test_the_own_client_of_a_test_may_write_a_value_again(tmp_path):
    again = [event(FIRST_PROCESS, "invoke", "write", 1, 3), event(FIRST_PROCESS, "ok", "write", 1, 4)]
    assert assumed(tmp_path, [*WROTE, *again], config=RUN).valid is Valid.YES


@pytest.mark.parametrize(("counted", "broken"), [({}, []), ({"recorder_lost_packets": 3}, [FIDELITY])])
def test_a_live_monitor_is_judged_by_what_it_has_missed_so_far(tmp_path, counted, broken):
    assumed(tmp_path, WROTE, config={"system": "etcd", "duration_s": 5})
    counters = make_counters({"finished": False, "packets": 9, **counted})
    recording = Recording.so_far(RunFolder(tmp_path), RunFacts(), counters)
    assert names(Assumptions(recording=recording).check(read_history(tmp_path))) == broken
