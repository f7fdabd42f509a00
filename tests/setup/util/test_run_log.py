"""Events are records, and one reader turns them into periods."""

import subprocess
import sys
import typing
from pathlib import Path

import msgspec
import pytest

from raftmon.setup.util import events
from raftmon.setup.util.eventlog import open_event_log
from raftmon.setup.util.events import (
    FaultHealed,
    FaultStarted,
    NodeDied,
    NodeKilled,
    NodePaused,
    NodeResumed,
    NodeStarted,
    NodeStopped,
    RuleSignalled,
    RuleSignalNoticed,
    Status,
    convert_event,
)
from raftmon.setup.util.records import DamageWarning, read_intact_lines
from raftmon.setup.util.run_log import RunLog

SAMPLES = {str: "killed", int: 7, float: 1.5, bool: True, list: [], dict: {}, typing.Any: 1}
KINDS = [kind for kind in vars(events).values() if isinstance(kind, type) and getattr(kind, "NAME", "")]


def list_spans(periods):
    return [(period.start_ns, period.stop_ns) for period in periods]


def signal(what, done_ns, kind=RuleSignalled, **fields):
    return kind(node="n1", what=what, rule="r1", packet_ns=done_ns - 1, done_ns=done_ns, **fields)


def make_sample(declared):
    origin = typing.get_origin(declared) or declared
    if origin in SAMPLES:
        return SAMPLES[origin]
    first = typing.get_args(declared)[0]
    return first if origin is typing.Literal else make_sample(first)


def test_every_kind_is_read_back_as_it_was_written(tmp_path):
    written = []
    for kind in KINDS:
        written.append(kind(**{field.name: make_sample(field.type) for field in msgspec.structs.fields(kind)}))

    log = open_event_log(tmp_path / "events.jsonl", "driver")
    for event in written:
        log.record(event)

    assert len(written) > 50
    assert list(read_intact_lines(tmp_path / "events.jsonl", convert_event)) == written


@pytest.mark.parametrize(
    "line",
    [
        '{"event": "node killed", "time_ns": 1}',
        '{"event": "node killed", "node": ["n1"], "time_ns": 1}',
        '{"event": "node killed", "node": "n1", "time_ns": "1"}',
        '{"event": "node killed", "node": "n1"}',
        '{"event": "node kil',
        "[]",
    ],
)
def test_a_damaged_line_is_named_and_left_out(tmp_path, line):
    path = tmp_path / "events.jsonl"
    path.write_text(line + '\n{"event": "node started", "node": "n1", "time_ns": 2}\n')
    with pytest.warns(DamageWarning) as caught:
        assert list(read_intact_lines(path, convert_event)) == [NodeStarted(node="n1", time_ns=2)]
    assert "left out line 1 of events.jsonl" in str(caught[-1].message)


def test_a_damaged_optional_field_does_not_hide_its_event():
    with pytest.warns(DamageWarning, match="exit_code"):
        event = convert_event({"event": "node died", "node": "n1", "time_ns": 1, "exit_code": "2"})
    assert event == NodeDied(node="n1", time_ns=1)


def test_a_users_own_event_and_a_growing_line_are_no_damage(tmp_path):
    path = tmp_path / "events.jsonl"
    path.write_text('{"event": "mine", "time_ns": 1}\n{"event": "node kil')
    assert list(read_intact_lines(path, convert_event)) == []


@pytest.mark.parametrize(
    "end",
    [
        NodeKilled(node="n1", time_ns=10),
        NodeStopped(node="n1", time_ns=10),
        NodeDied(node="n1", time_ns=10),
        signal("killed", 10),
        signal("killed", 10, RuleSignalNoticed),
    ],
)
def test_each_end_of_a_process_ends_its_pause_and_its_leadership(end):
    before = [Status(node="n1", role="leader", term=2, time_ns=1), NodePaused(node="n1", time_ns=5)]
    log = RunLog([*before, NodeStarted(node="n1", time_ns=20), end])
    assert list_spans(log.downtimes) == [(10, 20)]
    assert list_spans(log.pauses) == [(5, 10)]
    assert list_spans(log.leaderships) == [(1, 10)]


def test_a_signal_that_both_processes_log_counts_once():
    log = RunLog([signal("paused", 10), signal("paused", 10, RuleSignalNoticed), NodeResumed(node="n1", time_ns=30)])
    assert [event.describe() for event in log.events] == ["n1 paused by rule r1", "n1 resumed"]
    assert list_spans(log.pauses) == [(10, 30)]


def test_signals_without_an_effect_are_left_out():
    kinds = (NodeResumed, NodeKilled, NodeKilled, NodePaused, NodeStarted)
    log = RunLog(kind(node="n1", time_ns=time_ns) for time_ns, kind in enumerate(kinds))
    assert [(event.time_ns, event.describe()) for event in log.events] == [(1, "n1 killed"), (4, "n1 started")]


def test_two_ends_are_no_restart():
    ends = [NodeKilled(node="n1", time_ns=10), NodeDied(node="n1", time_ns=11)]
    assert not RunLog(ends).restarted_between("n1", 0, 99)
    assert RunLog([*ends, NodeStarted(node="n1", time_ns=12)]).restarted_between("n1", 0, 99)


def test_a_fault_that_is_not_healed_has_no_end():
    starts = [FaultStarted(fault="halves", lost_data={}, changes_members=False, time_ns=at) for at in (1, 5)]
    assert list_spans(RunLog([*starts, FaultHealed(fault="halves", time_ns=3)]).faults) == [(1, 3), (5, None)]


@pytest.mark.extended
def test_mypy_rejects_an_event_with_a_missing_or_misspelt_field(tmp_path):
    program = [
        "from raftmon.setup.util.eventlog import EventLog",
        "from raftmon.setup.util.events import NodeKilled",
        "def write(log: EventLog) -> None:",
        "    log.record(NodeKilled(node='n1'))",
        "    log.record(NodeKilled())",
        "    log.record(NodeKilled(node='n1', nodes='n2'))",
        "    log.info('node killed', node='n1')",
    ]
    options = ["--config-file=", f"--cache-dir={tmp_path}", "--follow-imports=silent"]
    command = [sys.executable, "-m", "mypy", *options, "-c", "\n".join(program)]
    output = subprocess.run(command, capture_output=True, text=True, cwd=Path(__file__).parents[3], check=False).stdout
    assert [line.split(":")[1] for line in output.splitlines() if ": error:" in line] == ["5", "6", "7"], output
