"""What the page's axis shows: bounded, undelivered messages kept, everything counted in rates, times from the start."""

import orjson
import pytest

from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.driver.analysis.account import reading
from raftmon.driver.analysis.report import message_list, timeline
from raftmon.driver.analysis.report.inspection import build_inspection
from raftmon.driver.analysis.report.timeline import build_story
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.store import MessageStore
from tests.driver.analysis.report.failover import record_failover, unpack_column
from tests.driver.analysis.report.test_report import MS, whole_run
from tests.monitor.raft.wire import message, put
from tests.support.counters import make_counters
from tests.support.faults import list_faults
from tests.support.run_logs import parse_log

LOG_INDEX = 9  # the column of an operation's row


def record(folder, count, *, dropped=()):
    (folder / "messages.sqlite").unlink(missing_ok=True)
    made = MessageStore(folder / "messages.sqlite")
    for number in range(1, count + 1):
        one = message("MsgApp", "n1", "n2", 2, index=number, at_ms=number)
        made.add(one, *(("drop", False) if number in dropped else ()))
    made.flush()


def results(folder):
    return orjson.loads((folder / "results.json").read_bytes())


def build_story_with(folder, content):
    (folder / "results.json").write_bytes(orjson.dumps(content))
    return build_story(Recording.open(folder))


def test_a_small_run_is_shown_whole_with_seconds_from_its_first_operation(tmp_path):
    whole_run(tmp_path)
    record(tmp_path, 50)
    found = build_inspection(Recording.open(tmp_path))
    assert found["notes"] == []
    assert found["operations"]["count"] == len(found["operations"]["rows"]) == 300
    assert sum(map(sum, found["service"]["counts"])) == 300
    assert set(found["service"]["p99"]) == {3.0}
    assert unpack_column(found["messages"]["messages"], "microseconds") == list(range(1000, 51_000, 1000))
    assert (found["faults"][0]["start"], found["faults"][0]["stop"]) == (1.0, 2.0)
    assert len(found["faults"]) == 1  # the one that never started has no place on the axis


@pytest.mark.parametrize(("unavailable", "is_shown"), [("no leader was found", False), (None, True)])
def test_a_fault_that_waited_in_vain_has_no_bar_and_explains_no_outage(tmp_path, unavailable, is_shown):
    whole_run(tmp_path)
    kill = {"name": "kill-leader", "start_ns": 2100 * MS, "stop_ns": None, "did": None, "unavailable": unavailable}
    story = build_story_with(tmp_path, {"began_ns": 0, "faults": [kill], "outages": [{"start_s": 2.2, "ms": 700}]})

    assert bool(story["faults"]) == is_shown
    assert not any(incident["causes"] for incident in story["incidents"])


def test_what_is_too_much_is_thinned_and_said_and_undelivered_messages_stay(tmp_path, monkeypatch):
    monkeypatch.setattr(timeline, "MAX_OPERATIONS", 120)
    monkeypatch.setattr(message_list, "MAX_MESSAGES", 300)
    whole_run(tmp_path)
    record(tmp_path, 3000, dropped={17, 1500, 1999})
    found = build_inspection(Recording.open(tmp_path))
    shown = set(unpack_column(found["messages"]["messages"], "id"))
    assert {17, 1500, 1999} <= shown
    assert set(range(980, 1020)) <= shown, "an unbroken excerpt around the start of the fault"
    assert len(shown) <= 300
    assert len(found["operations"]["rows"]) <= 130
    assert sum(map(sum, found["service"]["counts"])) == 300
    assert sum(found["rates"]["kinds"]["MsgApp"]) == 3000
    assert [note.split(" are drawn")[0].split(" of ")[1] for note in found["notes"]] == [
        "300 operations",
        "3,000 messages",
    ]


def test_of_a_live_run_the_newest_part_is_read(tmp_path, monkeypatch):
    monkeypatch.setattr(timeline, "_MAX_LIVE_BYTES", 10_000)
    monkeypatch.setattr(reading, "MAX_LIVE_MESSAGES", 40)
    monkeypatch.setattr(message_list, "MAX_LIVE_MESSAGES", 40)
    whole_run(tmp_path)
    record(tmp_path, 100)
    found = build_story(Recording.open(tmp_path), live=True)
    listed = message_list.pack_messages(Recording.open(tmp_path), 0, live=True)
    assert unpack_column(listed["messages"], "id") == list(range(61, 101))
    assert sum(found["rates"]["kinds"]["MsgApp"]) == listed["count"] == 40
    whole = build_story(Recording.open(tmp_path))
    assert 10 < found["operations"]["count"] < whole["operations"]["count"] == 300
    assert found["operations"]["rows"][-1][0] == whole["operations"]["rows"][-1][0]


@pytest.mark.parametrize(("at_s", "first"), [(0.002, 1), (0.05, 30), (0.095, 61), (7, 61)])
def test_a_live_run_lists_an_excerpt_around_any_moment(tmp_path, monkeypatch, at_s, first):
    monkeypatch.setattr(message_list, "MAX_LIVE_MESSAGES", 40)
    record(tmp_path, 100)
    listed = message_list.pack_messages(Recording.open(tmp_path), 0, [at_s], live=True)
    assert unpack_column(listed["messages"], "id") == list(range(first, first + 40))
    assert listed["is_excerpt"]


def test_a_write_leads_to_its_entry_and_a_read_of_its_value_does_not(tmp_path):
    events = [("invoke", "write", 7), ("ok", "write", 7), ("invoke", "read", None), ("ok", "read", 7)]
    lines = [
        orjson.dumps({"process": 0, "type": kind, "f": f, "key": "k1", "value": value, "time": number * MS})
        for number, (kind, f, value) in enumerate(events, 1)
    ]
    (tmp_path / "history.jsonl").write_bytes(b"\n".join(lines) + b"\n")
    store = MessageStore(tmp_path / "messages.sqlite")
    append = message("MsgApp", index=4, entries=[(2, 5, put(b"k1", b"7"))], at_ms=1.5)
    append.entries[0].reader = read_entry_data
    store.add(append)
    store.flush()

    write, read = build_story_with(tmp_path, {"began_ns": 0})["operations"]["rows"]

    assert (write[LOG_INDEX], read[LOG_INDEX]) == (5, None)


def test_an_operation_of_a_counterexample_is_marked(tmp_path):
    whole_run(tmp_path)
    blamed = results(tmp_path)
    index = 0
    blamed["checkers"]["register"]["counterexample"] = {"operations": [{"index": index}]}
    found = build_story_with(tmp_path, blamed)
    assert [row[2] for row in found["operations"]["rows"]].count(3) == 1


def test_a_live_run_without_results_has_its_faults_from_the_log(tmp_path):
    whole_run(tmp_path)
    lines = [
        {"time_ns": 500 * MS, "event": "fault started", "fault": "kill-n1", "component": "driver"},
        {"time_ns": 900 * MS, "event": "fault healed", "fault": "kill-n1", "component": "driver"},
        {"time_ns": 950 * MS, "event": "health after fault", "fault": "kill-n1", "component": "driver"},
    ]
    (tmp_path / "events.jsonl").write_bytes(b"".join(orjson.dumps(line) + b"\n" for line in lines) + b'{"torn')
    (tmp_path / "results.json").unlink()
    (fault,) = build_story(Recording.open(tmp_path))["faults"]
    assert (fault["name"], fault["start"], fault["stop"]) == ("kill-n1", 0.5, 0.9)


def test_results_of_strange_types_leave_their_part_out(tmp_path):
    whole_run(tmp_path)
    assert build_story_with(tmp_path, {})["faults"] == []
    with pytest.warns(RuntimeWarning, match="left out .* of .*results.json"):
        story = build_story_with(tmp_path, {"faults": [7], "outages": "x", "checkers": [], "began_ns": "y"})
    assert story["faults"] == []


def test_a_rule_that_was_in_force_for_a_time_is_on_the_axis_as_a_fault(tmp_path):
    whole_run(tmp_path)
    known = results(tmp_path)
    began_ns = known["began_ns"]
    window = {"name": "cut-1", "rule": "n1->n2 drop", "links": ["n1->n2"], "hits": 7}
    monitor = {"rule_windows": [{**window, "start_ns": began_ns + 100 * MS, "stop_ns": began_ns + 200 * MS}]}
    (tmp_path / "monitor.json").write_bytes(orjson.dumps(monitor))
    found = build_story_with(tmp_path, {})["faults"][0]
    assert (found["name"], found["did"]) == ("rule cut-1", "rule cut-1: n1->n2 drop (acted on 7)")
    (tmp_path / "monitor.json").write_text('{"rule_windows": [1]}')
    with pytest.warns(RuntimeWarning, match=r"left out \$.rule_windows\[0\] of monitor.json"):
        assert all(not one["name"].startswith("rule") for one in build_story(Recording.open(tmp_path))["faults"])


def test_a_failover_has_exact_times_and_the_killed_leader_stays_down(tmp_path):
    story = build_story(Recording.open(record_failover(tmp_path)))
    assert [(row["start"], row["stop"]) for row in story["elections"]] == [(2.0, 2.01)]
    assert next(at_s for at_s, node, _, role, *_ in story["states"] if (node, role) == ("n1", "down")) == 1.0
    assert {role for at_s, node, _, role, *_ in story["states"] if node == "n1" and at_s >= 1} == {"down"}
    assert next(at_s for at_s, node, _, role, *_ in story["states"] if (node, role) == ("n2", "leader")) == 2.01
    assert next(at_s for at_s, node, *_, match, _ in story["states"] if (node, match) == ("n3", 20)) == 2.1005


def test_thinning_keeps_the_index_at_which_a_follower_stalled():
    states = [
        [index / 100, node, 2, "follower", index, index, None]
        for index in range(5000)
        for node in ("n2", "n3")
        if node == "n2" or index <= 1234
    ]
    thinned = timeline._thin_states(states, [])
    assert len(thinned) < 1000
    assert {node: match for _, node, *_, match, _ in thinned} == {"n2": 4999, "n3": 1234}


def test_a_fault_that_comes_twice_is_shown_twice() -> None:
    events = [
        {"event": f"fault {what}", "fault": "kill-leader", "time_ns": at * 1000 * MS, "sentence": "killed n1"}
        for what, at in (("started", 1), ("healed", 2), ("started", 5), ("healed", 6))
    ]
    faults = list_faults([], parse_log(events), make_counters())
    assert [(one.start_ns / 1e9, one.stop_ns / 1e9) for one in faults] == [(1.0, 2.0), (5.0, 6.0)]
