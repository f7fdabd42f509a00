"""Every fault of the catalogue on a cluster that only remembers: what it does, and that it undoes all of it."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from raftmon.driver.run.faults.base import Unavailable
from raftmon.driver.run.faults.registry import catalogue, fault_kind, make_fault
from raftmon.driver.testing.scripts.test_partition import PARTITIONS
from raftmon.setup.topology import Link
from tests.driver.run.faults.fake_target import FakeTarget

NODES = ("n1", "n2", "n3", "n4", "n5")


def _needed(name: str) -> dict[str, str]:
    """The options without which a fault cannot be made."""
    if name == "downgrade":
        return {"to": "3.5"}
    return {"to": "etcd@3.5.30"} if name.endswith(("upgrade", "downgrade")) else {}


@pytest.mark.parametrize("name", list(catalogue(NODES)))
def test_every_fault_heals_itself_completely(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("raftmon.driver.run.faults.disks.REFUSAL_S", 0.0)
    monkeypatch.setattr("raftmon.driver.run.faults.disks.why_not", lambda: None)  # the target's disks need no FUSE
    target = FakeTarget(5)
    system = target.with_system(tmp_path)
    fault = make_fault(name, _needed(name), NODES)
    assert fault.available(target) is None
    effect = fault.start(target, Random(1))
    assert effect.sentence
    assert target.log, "the fault did something"
    fault.stop(target)
    assert target.rules == {}
    assert target.dead - {"n6"} == set()
    assert set(system.names) == set(NODES)
    assert sum(line.startswith("pause") for line in target.log) == sum(line.startswith("resume") for line in target.log)


def test_kill_leader_kills_the_leader_and_starts_it_again():
    target = FakeTarget(leader="n2")
    fault = make_fault("kill-leader", {}, ("n1", "n2", "n3"))
    assert fault.start(target, Random(0)).nodes == ("n2",)
    assert target.dead == {"n2"}
    fault.stop(target)
    assert target.log == ["kill n2", "start n2"]


def test_stop_leader_ends_the_leader_gracefully():
    target = FakeTarget(leader="n2")
    fault = make_fault("stop-leader", {}, NODES)
    fault.start(target, Random(0))
    fault.stop(target)
    assert target.log == ["stop n2", "start n2"]


@pytest.mark.parametrize(("side", "out_of_reach"), [("minority", 3), ("majority", 2)])
def test_halves_puts_the_leader_on_the_chosen_side(side, out_of_reach):
    for seed in range(10):
        effect = make_fault("halves", {"leader": side}, NODES).start(FakeTarget(5, leader="n4"), Random(seed))
        assert sum(link.source == "n4" for link in effect.links) == out_of_reach


def test_move_leader_transfers_to_the_chosen_node(tmp_path: Path):
    target = FakeTarget(5)
    target.with_system(tmp_path)
    for seed in range(10):
        effect = make_fault("move-leader", {"to": "n4"}, NODES).start(target, Random(seed))
        assert effect.sentence.endswith("n1 to n4")


def test_a_node_that_was_already_dead_is_not_started_by_another_fault():
    target = FakeTarget()
    target.dead = {"n3"}
    fault = make_fault("kill-all", {}, ("n1", "n2", "n3"))
    fault.start(target, Random(0))
    fault.stop(target)
    assert target.dead == {"n3"}


def test_a_partial_partition_cuts_the_leader_from_one_follower_only():
    target = FakeTarget(3, leader="n1")
    effect = make_fault("partial-partition", {}, ("n1", "n2", "n3")).start(target, Random(0))
    (follower,) = set(effect.nodes) - {"n1"}
    assert effect.links == {Link("n1", follower), Link(follower, "n1")}
    (lines,) = target.rules.values()
    assert lines == [f"n1->{follower} or {follower}->n1 drop"]


@pytest.mark.parametrize("name", ["full-partition", "full-partition-one", "partial-partition", "mute", "deaf"])
def test_the_name_of_a_partition_test_is_its_fault(name):
    names = name, PARTITIONS[name].replace(" ", "-")
    first, second = (make_fault(each, {}, NODES).start(FakeTarget(), Random(0)) for each in names)
    assert first == second


def test_a_partition_can_reject_instead():
    target = FakeTarget()
    make_fault("full-partition", {"how": "reject"}, ("n1", "n2", "n3")).start(target, Random(0))
    assert all(line.endswith(" reject") for lines in target.rules.values() for line in lines)


@pytest.mark.parametrize("name", ["kill-leader", "pause-follower", "full-partition", "partial-partition"])
def test_without_a_leader_a_fault_on_the_leader_says_so(name: str, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("raftmon.driver.run.faults.base.ELECTION_S", 0.0)
    with pytest.raises(Unavailable, match="no leader was found"):
        make_fault(name, {}, ("n1", "n2", "n3")).start(FakeTarget(leader=None), Random(0))


@pytest.mark.parametrize(
    ("name", "nodes", "why"),
    [
        ("majority-ring", 3, "at least 4 nodes; this cluster has 3"),
        ("kill-minority", 2, "no minority"),
        ("halves", 1, "at least 2 nodes"),
        ("slow-links", 1, "at least 2 nodes"),
        ("kill-follower", 1, "no follower"),
    ],
)
def test_a_fault_says_why_it_is_not_available(name: str, nodes: int, why: str):
    target = FakeTarget(nodes)
    names = target.topology.node_names()
    reason = fault_kind(name, names).unavailable(name, make_fault(name, {}, names), target)
    assert reason is not None
    assert why in reason


def test_all_but_one_spares_one_node_by_chance():
    spared = set()
    for seed in range(20):
        target = FakeTarget()
        fault = make_fault("pause-all-but-one", {}, ("n1", "n2", "n3"))
        hit = set(fault.start(target, Random(seed)).nodes)
        spared |= {"n1", "n2", "n3"} - hit
        assert len(hit) == 2
        fault.stop(target)
    assert spared == {"n1", "n2", "n3"}


@pytest.mark.parametrize("name", list(catalogue(NODES)))
@pytest.mark.parametrize("node", ["", "n1", "leader"])
def test_a_kind_says_whether_its_fault_looks_for_the_leader(
    name: str, node: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("raftmon.driver.run.faults.disks.REFUSAL_S", 0.0)
    monkeypatch.setattr("raftmon.driver.run.faults.base.ELECTION_S", 0.0)
    monkeypatch.setattr("raftmon.driver.run.faults.membership.CHANGE_S", 0.0)
    kind = catalogue(NODES)[name]
    options = _needed(name)
    if node and "node" in kind.options:
        options["node"] = node
    target = FakeTarget(5, leader=None)
    target.with_system(tmp_path)
    fault = make_fault(name, options, NODES)
    try:
        said = fault.start(target, Random(1)).sentence
    except Unavailable as why:
        said = str(why)
    finally:
        fault.stop(target)
    assert kind.asks_for_leader(options) is ("no leader was found" in said)


def test_links_that_name_a_role_ask_for_the_leader():
    kind = catalogue(NODES)["cut"]
    assert kind.asks_for_leader({"links": "leader->n2"})
    assert not kind.asks_for_leader({"links": "n1->n2"})


def test_a_pause_leaves_out_the_nodes_that_are_dead():
    target = FakeTarget(5)
    target.kill("n2")
    assert make_fault("pause-all", {}, NODES).start(target, Random(1)).nodes == ("n1", "n3", "n4", "n5")
    with pytest.raises(Unavailable, match="n2 had none"):
        make_fault("pause-n2", {}, NODES).start(target, Random(1))
