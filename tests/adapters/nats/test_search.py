"""On a real nats-server: messages are spliced out of its routes one by one, and n1 is who leads."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from raftmon.adapters.nats.network import NatsNetwork
from raftmon.driver.testing.stepping.executor import RecordedSteps, ScheduleExecutor

pytestmark = [pytest.mark.servers, pytest.mark.cluster(system="nats")]

PLAIN = ["do write n2", "give n1 n3 MsgApp t0 i0 e1", "give n3 n1 MsgAppResp t0 i1"]


def test_a_write_is_acknowledged_once_a_follower_has_it(cluster: Any) -> None:
    with (
        contextlib.closing(NatsNetwork(cluster.inner)) as network,
        contextlib.closing(ScheduleExecutor(network)) as player,
    ):
        for _ in range(2):
            played = player.play(RecordedSteps(PLAIN))
            assert (played.steps, played.wrong) == (PLAIN, None)
            assert "n2 acknowledges 1" not in "; ".join(played.trace[:2])
            assert [one.value for one in played.ends] == [1, 1, 1]
    cluster.client("n1").write("after", 1)  # messages pass again
