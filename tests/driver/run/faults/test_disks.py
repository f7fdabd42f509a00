"""Faults of disks on a cluster that only remembers, and power cuts of real ones."""

from random import Random

import pytest

from raftmon.driver.run.faults.base import Unavailable
from raftmon.driver.run.faults.registry import catalogue, make_fault
from raftmon.setup.disks.disk import DiskBehaviour
from raftmon.setup.errors import InputError
from tests.driver.run.faults.fake_target import FakeTarget

NODES = ("n1", "n2", "n3")


@pytest.fixture
def target():
    return FakeTarget()


def _fault(name, **options):
    return make_fault(name, options, NODES)


def test_a_power_cut_kills_all_its_nodes_before_any_disk_is_cut(target):
    fault = _fault("power-cut", node="all", keep="25%", torn="0.5")
    effect = fault.start(target, Random(1))
    assert target.log == ["kill n1", "kill n2", "kill n3", *(f"cut {n} keep 0.25 torn 0.5" for n in NODES)]
    assert "n1 lost 1,234 B of wal and 1 change of directory entries" in effect.sentence
    assert "for lack of a directory sync (snap created)" in effect.sentence
    assert "n2 lost nothing: all it had written was synced" in effect.sentence
    assert [node for node, _ in effect.lost_data] == ["n1"]
    fault.stop(target)
    assert sorted(target.log[6:]) == ["start n1", "start n2", "start n3"]


def test_a_power_cut_that_waits_for_a_sync_stalls_it_until_the_node_is_dead(target):
    target.disk("n2").calls = 1
    _fault("power-cut", node="n2", wait="60s").start(target, Random(1))
    assert target.log == ["n2 ill", "kill n2", "n2 healthy", "cut n2 keep 0 torn 0"]


def test_a_power_cut_of_nodes_that_are_dead_is_unavailable(target):
    target.dead = {"n2"}
    with pytest.raises(Unavailable):
        _fault("power-cut", node="n2").start(target, Random(1))


def test_a_disk_misbehaves_until_the_heal_and_its_node_lives_after_it(target):
    fault = _fault("slow-disk", node="n2", delay="30ms", calls="fsync")
    fault.start(target, Random(1))
    assert target.disks["n2"].behaviour == DiskBehaviour(fsync_ms=30.0)
    target.dead = {"n2"}
    fault.stop(target)
    assert target.disks["n2"].behaviour == DiskBehaviour()
    assert target.dead == set()


def test_a_node_that_lives_without_serving_is_started_again_when_its_disk_is_well(target, monkeypatch):
    """nats-server turns JetStream off after a failed write, and goes on."""
    monkeypatch.setattr("raftmon.driver.run.faults.disks.SERVES_S", 0.0)
    fault = _fault("disk-error", node="all")
    fault.start(target, Random(1))
    target.deaf = {"n1", "n2"}
    target.disk("n2").calls = 1
    fault.stop(target)
    assert target.log[-3:] == ["n3 healthy", "kill n2", "start n2"]  # no call of n1 failed
    assert target.dead == set()


def test_a_node_that_dies_after_its_disk_is_well_is_started(target):
    class Late(FakeTarget):
        def serves(self, node: str, timeout_s: float) -> bool:
            self.dead |= self.deaf
            self.deaf = set()
            return super().serves(node, timeout_s)

    late = Late()
    fault = _fault("disk-error", node="n3")
    fault.start(late, Random(1))
    late.deaf = {"n3"}
    late.disks["n3"].calls = 1
    fault.stop(late)
    assert late.dead == set()
    assert late.log[-1] == "start n3"


def test_the_heal_of_a_slow_disk_kills_no_node(target):
    fault = _fault("slow-disk", node="n2", delay="forever", calls="fsync")
    fault.start(target, Random(1))
    assert target.disks["n2"].behaviour == DiskBehaviour(stall=("fsync",))
    target.disk("n2").calls = 1
    target.deaf = {"n2"}
    fault.stop(target)
    assert target.log == ["n2 ill", "n2 healthy"]


@pytest.mark.parametrize("other", ["kill-n2", "pause-n2"])
@pytest.mark.parametrize("name", ["slow-disk", "disk-error", "full-disk", "wal-flip", "wal-truncate"])
def test_the_heal_leaves_a_node_to_the_fault_that_holds_it(target, tmp_path, name, other):
    target.with_system(tmp_path)
    fault, holding = _fault(name, node="n2"), _fault(other)
    fault.start(target, Random(1))
    target.disk("n2").calls = 1
    log = target.log_folder("n2") / "0.wal"
    log.write_bytes(log.read_bytes() + b"acknowledged")
    holding.start(target, Random(1))
    target.deaf = {"n2"}
    target.log.clear()

    assert "died" not in fault.receipt(target).sentence
    fault.stop(target)
    assert set(target.log) <= {"n2 healthy"}
    assert holding.receipt(target).verdict == "confirmed"
    assert log.read_bytes().endswith(b"acknowledged")


def test_a_full_disk_takes_what_it_is_said_to_have_room_for(target):
    _fault("full-disk", node="n3", room="4096").start(target, Random(1))
    assert target.disks["n3"].behaviour.full_bytes == 1_004_096


def test_a_failing_disk_fails_the_calls_that_are_named(target):
    _fault("disk-error", node="n1", calls="write+fsync", chance="10%", count="3").start(target, Random(1))
    assert target.disks["n1"].behaviour == DiskBehaviour(fail=("write", "fsync"), fail_chance=0.1, fail_count=3)


@pytest.mark.parametrize(
    ("name", "options", "words"),
    [
        ("power-cut", {"keep": "2"}, "keep=2 is not a probability"),
        ("power-cut", {"disk": "xfs"}, "disk=xfs is unknown"),
        ("power-cut", {"lose": "tail", "keep": "1"}, "leave out keep and torn"),
        ("disk-error", {"calls": "open"}, "no call 'open'"),
        ("full-disk", {"room": "much"}, "room=much is not a whole number"),
        ("slow-disk", {"delay": "soon"}, "not a duration"),
    ],
)
def test_an_option_that_makes_no_sense_is_refused(name, options, words):
    with pytest.raises(InputError, match=words):
        _fault(name, **options)


def test_only_faults_of_disks_need_one():
    assert catalogue()["power-cut"].disks
    assert not catalogue()["kill-leader"].disks
