"""On nodes whose connections count on every answer: messages are delivered in the order in which they came."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from raftmon.driver.testing.stepping.executor import ScheduleExecutor, Situation
from raftmon.driver.testing.stepping.spliced_network import InOrderNetwork, SplicedNetwork
from raftmon.driver.tools.search.messages.systems import SEARCHED

OPTIONS = SEARCHED["hashicorp-raft"].options
pytestmark = [pytest.mark.net, pytest.mark.cluster(system="hashicorp-raft", **OPTIONS)]


class OldestFirst:
    """A write, and then the oldest message each time, until it is answered."""

    def next(self, now: Situation) -> str | None:
        if not now.played.asked:
            return "do write n1"
        waiting = now.flight.waiting()
        return f"give {waiting[0][0]}" if now.waiting and waiting else "wait" if now.waiting else None


def acknowledged(network: SplicedNetwork, times: int) -> None:
    """Play that until the write was acknowledged so often; every node has the same each time.

    Where the machine stood still a while, a node may start an election, and the answer is missing.
    """
    network.lasts_s = 10.0  # no message is withheld, so the schedule need not end within an election timeout
    with contextlib.closing(network), contextlib.closing(ScheduleExecutor(network)) as player:
        for _ in range(3 * times):
            played = player.play(OldestFirst())
            assert played.wrong is None
            assert played.missed == 0
            assert len({one.value for one in played.ends}) == 1
            if played.trace and "n1 acknowledges 1" in played.trace[-1]:
                assert any(" MsgApp " in step for step in played.steps)
                assert [one.value for one in played.ends] == [1, 1, 1]
                times -= 1
                if not times:
                    return
    pytest.fail(f"{times} more writes were to be acknowledged; the last: {played.steps} led to {played.trace}")


def test_a_write_is_acknowledged_message_by_message(cluster: Any) -> None:
    acknowledged(InOrderNetwork(cluster.inner), 3)
    cluster.client("n1").write("after", 1)  # messages pass again
