from __future__ import annotations

import sys
import threading
import time
from pathlib import Path
from random import Random
from typing import Any

import orjson
import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.run.faults.base import Background, Effect, Receipt
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.faults.worker import FaultWorkers
from raftmon.setup.util.eventlog import open_event_log
from raftmon.testing import eventually
from tests.driver.run.faults.fake_target import FakeTarget


def workers(tmp_path: Path, target: FakeTarget, planned: list[PlannedFault], **changes: Any) -> FaultWorkers:
    crew = FaultWorkers(target, planned, "7", changes.pop("on_change", str))
    crew._injector.log = open_event_log(tmp_path / "events.jsonl", "test")
    vars(crew).update({"healthy": lambda: True} | changes)
    return crew


def join(crew: FaultWorkers) -> None:
    crew._scheduler.join(30)
    for thread in crew._threads.values():
        thread.join(30)


def test_a_fault_is_started_and_healed_at_its_times(tmp_path: Path):
    target = FakeTarget()
    crew = workers(tmp_path, target, [PlannedFault("kill-n2", 0.0, 0.05)])
    begin = time.monotonic_ns()
    crew.begin(begin)
    join(crew)
    (record,) = crew.records
    assert target.log == ["kill n2", "start n2"]
    assert begin <= record.requested_ns <= record.stop_ns
    assert record.stop_ns - begin >= 50_000_000
    assert record.health_before is record.health_after is True
    assert record.did == "killed n2"


def test_the_end_of_the_run_heals_what_is_still_going_on(tmp_path: Path):
    target = FakeTarget()
    crew = workers(tmp_path, target, [PlannedFault("pause-n1", 0.0, 3600.0), PlannedFault("halves", 3000.0, 3600.0)])
    crew.begin(time.monotonic_ns())
    while "pause n1" not in target.log:
        time.sleep(0.001)
    crew.end(30)
    assert target.log == ["pause n1", "resume n1"]
    assert [record.never_due for record in crew.records] == [False, True]


def test_a_fault_has_no_thread_long_before_its_time(tmp_path: Path):
    later = [PlannedFault("halves", start_s, start_s + 1) for start_s in range(600, 3600)]
    crew = workers(tmp_path, FakeTarget(), [*later, PlannedFault("pause-n1", 0.0, 3600.0)])
    threads_before = threading.active_count()

    crew.begin(time.monotonic_ns())
    eventually(lambda: crew.records[-1].did, "the pause")

    assert threading.active_count() < threads_before + 10
    crew.end(30)
    assert sum(record.never_due for record in crew.records) == len(later)


class Breaks:
    name = "breaks"
    stopped = False

    def available(self, _target: object) -> None:
        return None

    def start(self, _target: object, _random: Random) -> Effect:
        raise OSError("no such wire")

    def stop(self, _target: object) -> None:
        self.stopped = True


def test_a_fault_that_fails_is_healed_and_reported_and_ends_nothing(tmp_path: Path):
    fault = Breaks()
    crew = workers(tmp_path, FakeTarget(), [PlannedFault("halves", 0.0, 0.0)], make=lambda _planned: fault)
    crew.begin(time.monotonic_ns())
    join(crew)
    line = Breaks.start.__code__.co_firstlineno + 1
    assert crew.records[0].error == f"OSError: no such wire ({__file__}, line {line}, in start)"
    assert fault.stopped


class Exits:
    """Calls sys.exit in one of its methods, as a converted script would."""

    name = "exits"

    def __init__(self, method: str) -> None:
        self.calls: list[str] = []
        self._method = method
        self._background = Background(self.name)

    def _enter(self, method: str) -> None:
        self.calls.append(method)
        if method == self._method:
            sys.exit("tool not found")

    def available(self, _target: object) -> None:
        self._enter("available")

    def start(self, _target: object, _random: Random) -> None:
        self._enter("start")
        self._background.begin(lambda: self._enter("background"))

    def receipt(self, _target: object) -> Receipt:
        self._enter("receipt")
        return Receipt("confirmed", "it acted")

    def stop(self, _target: object) -> None:
        self._enter("stop")
        self._background.end()


@pytest.mark.parametrize("method", ["available", "start", "background", "receipt", "stop"])
def test_a_fault_that_calls_sys_exit_has_failed_and_is_healed(tmp_path: Path, method: str):
    fault = Exits(method)
    crew = workers(tmp_path, FakeTarget(), [PlannedFault("halves", 0.0, 0.0)], make=lambda _planned: fault)
    crew.begin(time.monotonic_ns())
    join(crew)
    assert "SystemExit: tool not found" in (crew.records[0].error or "")
    assert ("stop" in fault.calls) is (method != "available")


def test_a_fault_whose_trigger_never_fired_is_not_stopped(tmp_path: Path):
    fault = Exits("stop")
    target = FakeTarget()
    target.fires = [waiting(state="expired")]
    crew = workers(tmp_path, target, [PlannedFault("halves", 0.0, 0.0, when="MsgSnap")], make=lambda _planned: fault)
    crew.begin(time.monotonic_ns())
    join(crew)
    assert (fault.calls, crew.records[0].error) == (["available"], None)
    assert "never fired" in (crew.records[0].unavailable or "")


def test_what_cannot_be_done_is_an_event_with_its_reason(tmp_path: Path):
    said: list[str] = []
    crew = workers(tmp_path, FakeTarget(3), [PlannedFault("majority-ring", 0.0, 1.0)], on_change=said.append)
    crew.begin(time.monotonic_ns())
    join(crew)
    assert "at least 4 nodes" in (crew.records[0].unavailable or "")
    assert said == ["majority-ring cannot be done: majority-ring needs at least 4 nodes; this cluster has 3"]
    assert b"fault unavailable" in (tmp_path / "events.jsonl").read_bytes()
    assert not crew.records[0].lacked_leader


def test_recovery_after_the_heal_is_waited_for_and_timed(tmp_path: Path):
    answers = iter([True, False, False, True])
    crew = workers(tmp_path, FakeTarget(), [PlannedFault("kill-n1", 0.0, 0.0)], healthy=lambda: next(answers))
    crew.begin(time.monotonic_ns())
    join(crew)
    assert crew.records[0].health_after is True
    assert crew.records[0].recovered_ms is not None


def waiting(**changes: Any) -> dict[str, Any]:
    return {"state": "waiting", "fired_ns": None, "message": "", **changes}


def test_a_triggered_fault_starts_when_its_trigger_fires_and_its_reaction_is_measured(tmp_path: Path):
    target = FakeTarget()
    packet_ns = time.monotonic_ns()
    fired = waiting(state="fired", fired_ns=packet_ns, message="MsgSnap n1->n3 term 2 index 0")
    target.fires = [waiting(), waiting(), fired]
    crew = workers(tmp_path, target, [PlannedFault("kill-leader", 0.0, 0.05, when="MsgSnap -> n3")])
    crew.begin(packet_ns)
    join(crew)
    (record,) = crew.records
    assert target.log == ["arm MsgSnap -> n3", "kill n1", "start n1"]
    assert record.stop_ns - record.requested_ns >= 50_000_000
    assert (record.when, record.triggered_ns) == ("MsgSnap -> n3", packet_ns)
    assert record.trigger_message == "MsgSnap n1->n3 term 2 index 0"
    assert record.reaction_ms >= (record.requested_ns - packet_ns) / 1e6
    assert record.leader_witness == "wire"
    events = [orjson.loads(line) for line in (tmp_path / "events.jsonl").read_bytes().splitlines()]
    (started,) = [event for event in events if event["event"] == "fault started"]
    assert (started["leader_witness"], started["reaction_ms"]) == ("wire", record.reaction_ms)
    assert [event["event"] for event in events[:2]] == ["fault waits", "fault triggered"]


def test_a_trigger_that_never_fires_ends_with_the_run(tmp_path: Path):
    target = FakeTarget()
    target.fires = [waiting()]
    crew = workers(tmp_path, target, [PlannedFault("kill-leader", 0.0, 3.0, when="term > 99")])
    crew.begin(time.monotonic_ns())
    while not target.log:
        time.sleep(0.001)
    crew.end(30)
    assert target.log == ["arm term > 99"]
    assert crew.records[0].unavailable == "its trigger never fired before the run ended: when term > 99"
    assert crew.records[0].requested_ns is None


def test_a_trigger_whose_time_is_over_is_no_failure(tmp_path: Path):
    target = FakeTarget()
    target.fires = [waiting(state="expired")]
    crew = workers(tmp_path, target, [PlannedFault("kill-leader", 0.0, 3.0, when="term > 9 within 1s")])
    crew.begin(time.monotonic_ns())
    join(crew)
    (record,) = crew.records
    assert record.unavailable == "its trigger never fired within its time limit: when term > 9 within 1s"
    assert record.error is None


def test_a_fault_that_asks_nobody_for_the_leader_names_no_witness(tmp_path: Path):
    crew = workers(tmp_path, FakeTarget(), [PlannedFault("kill-n2", 0.0, 0.0)])
    crew.begin(time.monotonic_ns())
    join(crew)
    assert crew.records[0].leader_witness is None


def test_a_look_at_the_clusters_health_that_takes_long_does_not_put_a_fault_off(tmp_path: Path):
    answered = threading.Event()
    target = FakeTarget()
    crew = workers(tmp_path, target, [PlannedFault("kill-n1", 0.0, 0.0)], healthy=answered.wait)
    crew.begin(time.monotonic_ns())
    eventually(lambda: crew.records[0].in_force_ns, "the fault")
    assert crew.records[0].health_before is None
    answered.set()
    crew.end()
    assert crew.records[0].health_after


def test_a_fault_that_waits_for_a_leader_does_nothing_once_the_run_is_over(tmp_path: Path):
    target = FakeTarget(leader=None)
    asked = threading.Event()
    find = target.find_leader
    target.find_leader = lambda: asked.set() or find()
    crew = workers(tmp_path, target, [PlannedFault("kill-leader", 0.0, 3.0)])
    crew.begin(time.monotonic_ns())
    assert asked.wait(30)
    crew._over.set()
    target.leads = "n1"  # too late: the cluster is being healed
    crew.end(30)
    assert (target.log, crew.records[0].unavailable) == ([], "the run ended before a leader was found")
    assert crew.records[0].lacked_leader


@pytest.mark.parametrize("name", ["member-add", "member-remove", "member-replace"])
@pytest.mark.parametrize("is_named", [True, False])
def test_a_named_change_of_members_is_not_repeated_beyond_its_end(tmp_path: Path, name, is_named):
    target = FakeTarget()
    target.with_system(tmp_path).refusals = [Definite("unhealthy cluster")]
    crew = workers(tmp_path, target, [PlannedFault(name, 0.0, 0.01, is_named=is_named)])
    crew.begin(time.monotonic_ns())
    join(crew)
    refusal = "the system refused to change its members until the fault's end: unhealthy cluster"
    assert crew.records[0].unavailable == (refusal if is_named else None)


def test_a_fault_that_has_acted_finishes_although_the_run_is_over(tmp_path: Path):
    target = FakeTarget(leader=None)
    target.with_system(tmp_path)
    crew = workers(tmp_path, target, [PlannedFault("member-replace", 0.0, 3.0, {"node": "n2"})])
    find, kill = target.find_leader, target.kill

    def find_after_an_election():
        seen = find()
        target.leads = "n1"
        return seen

    target.find_leader = find_after_an_election
    target.kill = lambda node: (kill(node), crew._over.set())
    crew.begin(time.monotonic_ns())
    join(crew)
    assert (crew.records[0].unavailable, crew.records[0].nodes) == (None, ("n2",))
    assert target.log == ["kill n2", "start n2 fresh among n1,n2,n3"]


class TransferTimesOut:
    name = "system"
    called_ns = 0

    def move_leader(self, _leader: object, _to: object, _timeout_s: float) -> str:
        self.called_ns = time.monotonic_ns()
        raise Indefinite("deadline exceeded")


def test_a_transfer_counts_from_its_request_and_not_from_the_response(tmp_path: Path):
    target = FakeTarget()
    target.adapter = TransferTimesOut()
    crew = workers(tmp_path, target, [PlannedFault("move-leader", 0.0, 0.0)])
    crew.begin(time.monotonic_ns())
    join(crew)

    (record,) = crew.records
    assert record.requested_ns <= record.in_force_ns <= target.adapter.called_ns
    events = map(orjson.loads, (tmp_path / "events.jsonl").read_bytes().splitlines())
    assert [event["time_ns"] for event in events if event["event"] == "fault started"] == [record.in_force_ns]


def test_the_row_of_an_intermittent_fault_has_each_cut(tmp_path: Path):
    target = FakeTarget()
    crew = workers(tmp_path, target, [PlannedFault("intermittent-partial", 0.0, 3600.0, {"mtbf": "1ms"})])
    crew.begin(time.monotonic_ns())
    eventually(lambda: len(target.log) >= 5, "three cuts")
    crew.end()

    row = crew.records[0]
    assert len(row.in_force) == len(target.log) / 2
    assert row.in_force[0][0] == row.in_force_ns
    assert row.in_force[-1][1] <= row.stop_ns
