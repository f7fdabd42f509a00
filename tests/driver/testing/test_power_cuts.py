"""The seed draws a power cut from what the adapter promises to survive."""

from functools import partial
from random import Random
from types import SimpleNamespace

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.run.faults.registry import fault_kind, make_fault
from raftmon.driver.run.faults.schedule import fault_and_options
from raftmon.testing import draw_power_cut

NODES = ("n1", "n2", "n3")


def draw(seed, traits, **keywords):
    """Return the options of a drawn cut, which the fault must accept."""
    inner = SimpleNamespace(adapter=SimpleNamespace(raft_traits=traits))
    text = draw_power_cut(SimpleNamespace(inner=inner, make_random=partial(Random, seed)), "n2", **keywords)
    name, options = fault_and_options(text, partial(fault_kind, nodes=NODES))
    make_fault(name, options, NODES)
    return options


def test_a_system_that_promises_no_more_gets_the_plain_cut():
    assert all(draw(seed, RaftTraits()) == {"node": "n2"} for seed in range(20))


def test_the_seed_draws_each_kind_of_loss():
    traits = RaftTraits(repairs_torn_writes=True)
    cuts = [draw(seed, traits) for seed in range(20)]

    assert {cut.get("lose") for cut in cuts} == {None, "first", "tail"}
    assert len({cut.get("keep") for cut in cuts}) > 3
    assert cuts == [draw(seed, traits) for seed in range(20)]
    assert draw(0, traits, lose="tail", in_sync=False) == {"node": "n2", "lose": "tail"}


@pytest.mark.parametrize(("weakest", "disks"), [("renames", {None, "renames"}), ("posix", {None, "renames", "posix"})])
def test_no_disk_is_weaker_than_promised(weakest, disks):
    assert {draw(seed, RaftTraits(weakest_disk=weakest)).get("disk") for seed in range(20)} == disks
