"""Faults of a session: by the cluster's own clock, or at a message; what would go on meanwhile is refused."""

from __future__ import annotations

from functools import partial

import pytest

from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.run.faults.schedule import PlannedFault, plan_faults
from raftmon.driver.tools.step.faults import check_faults
from raftmon.setup.errors import InputError
from tests.driver.tools.step.fake import Stepped

NODES = ("n1", "n2", "n3")


def planned(text: str) -> list[PlannedFault]:
    return plan_faults(text, partial(fault_kind, nodes=NODES), 60.0)


@pytest.mark.slow
def test_a_fault_comes_and_goes_by_the_clusters_clock() -> None:
    stepped = Stepped("go 1s", "go 1500ms", "go 2s", faults=planned("kill-leader@2s..4s"))
    assert stepped.after("go 1s") == ["stopped"]
    assert stepped.after("go 1500ms") == ["fault  killed n1 (leader)", "stopped"]
    assert stepped.target.log == ["kill n1", "start n1"]


@pytest.mark.slow
def test_go_stops_where_a_fault_begins_and_the_end_heals_it() -> None:
    stepped = Stepped("break fault", "go", "back to 0", "go", faults=planned("cut(links=n1->n2)@1s..9s"))
    assert stepped.after("break fault") == ["go stops at the start of a fault"]
    assert stepped.after("go") == ["fault  cut n1->n2", "stopped"]
    assert [line.split()[0] for line in stepped.target.log] == ["add", "remove"] * 2  # again after the way back


def test_a_fault_waits_for_a_message_which_comes_after_it() -> None:
    stepped = Stepped("write 5 through n1", "go 2s", faults=planned("pause-follower@when(MsgAppResp)..1s"))
    went = stepped.after("go 2s")
    assert went[0].startswith("fault  paused n")
    assert "answer    n1 acknowledges 5" in went
    assert [line.split()[0] for line in stepped.target.log] == ["pause", "resume"]


@pytest.mark.parametrize("name", ["slow-links", "stutter", "clock-jump", "compact", "client-from-node", "jam"])
def test_what_would_go_on_while_all_stand_still_is_refused(name: str) -> None:
    with pytest.raises(InputError, match=f"{name}: it would go on while the cluster stands still"):
        check_faults(planned(name), NODES)
    check_faults(planned("partial-partition,kill-leader,pause-one,restart-one,hold-messages(kind=MsgApp)"), NODES)


def test_there_is_no_break_at_a_fault_without_faults() -> None:
    stepped = Stepped("break fault")
    assert stepped.after("break fault") == ["there are no faults to stop at: give them as raftmon step --fault"]
