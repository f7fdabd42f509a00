"""On real nodes of a system whose reads are entries of its log: the same steps lead to the same, from the first on."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from raftmon.driver.testing.stepping import executor
from raftmon.driver.testing.stepping.executor import RecordedSteps, ScheduleExecutor
from raftmon.driver.testing.stepping.spliced_network import SplicedNetwork
from raftmon.driver.tools.search.messages.systems import SEARCHED

OPTIONS = SEARCHED["pysyncobj"].options
pytestmark = [pytest.mark.net, pytest.mark.cluster(system="pysyncobj", **OPTIONS)]

WRITE = ["do write n1", "give n1 n2 MsgApp t0 i0 e1", "give n2 n1 MsgAppResp i1", "wait"]
"""The answer may come while the last step waits: on a busy machine the nodes are late."""


def test_a_write_is_acknowledged_once_a_follower_has_it(cluster: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executor, "_SETTLED_S", 3.0)  # a search would go on without a message that is late
    with (
        contextlib.closing(SplicedNetwork(cluster.inner)) as network,
        contextlib.closing(ScheduleExecutor(network)) as player,
    ):
        for _ in range(3):
            played = player.play(RecordedSteps(WRITE))
            assert (played.steps, played.wrong) == (WRITE, None)
            assert "acknowledges" not in "; ".join(played.trace[:2])
            assert "n1 acknowledges 1" in "; ".join(played.trace[2:])
            assert [one.value for one in played.ends] == [1, 1, 1]
    cluster.client("n1").write("after", 1)  # messages pass again
