"""On a real etcd: an order of messages that is known to break it does so, and a plain one does not."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator
from typing import Any

import pytest

from raftmon.adapters.etcd.network import EtcdNetwork
from raftmon.driver.testing.stepping import executor
from raftmon.driver.testing.stepping.executor import RecordedSteps, ScheduleExecutor, ScheduleResult
from raftmon.driver.tools.search.messages.systems import SEARCHED
from tests.support.retries import attempts

pytestmark = [pytest.mark.servers, pytest.mark.cluster(server="etcd@3.4.23", **SEARCHED["etcd"].options)]

PLAIN = ["do write n1", "give n1 n2 MsgApp t0 i0 e1", "give n2 n1 MsgAppResp t0 i1", "do read n1"]
STALE = [  # etcd issue 20418
    "do write n3",
    "give n3 n1 MsgProp e1",
    "give n1 n2 MsgApp t0 i0 e1",
    "give n1 n3 MsgApp t0 i0 e1",
    "do read n3",
    "give n3 n1 MsgReadIndex e1 r1",
    "give n1 n2 MsgHeartbeat t0 r1",
    "give n2 n1 MsgHeartbeatResp t0 r1",
    "do stand n2",
    "do write n2",
    "give n2 n3 MsgVote t2 i1",
    "give n3 n2 MsgVoteResp t2",
    "give n2 n3 MsgApp t2 i1 e1",
    "give n3 n2 MsgAppResp t2 i2",
    "give n2 n3 MsgApp t2 i2 e1",
    "do read n1",
    "again n3 n1 MsgReadIndex e1 r1",
    "again n2 n1 MsgHeartbeatResp t0 r1",
]


@pytest.fixture(autouse=True)
def patient_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """A search goes on if a node is slow, but these tests expect each message in the step that causes it."""
    monkeypatch.setattr(executor, "_SETTLED_S", 3.0)


def undisturbed(player: ScheduleExecutor, steps: list[str]) -> ScheduleResult:
    """Play a schedule until no message was late, as one is if the machine's disk is busy."""
    for _ in attempts(5, "a message was late"):
        played = player.play(RecordedSteps(steps))
        if not played.missed:
            break
    return played


def test_a_copied_read_is_answered_with_an_old_value(cluster: Any) -> None:
    with (
        contextlib.closing(EtcdNetwork(cluster.inner)) as network,
        contextlib.closing(ScheduleExecutor(network)) as player,
    ):
        plain = undisturbed(player, PLAIN)
        assert (plain.steps, plain.wrong) == (PLAIN, None)
        assert plain.trace[2].endswith("n1 acknowledges 1")
        stale_reads = (player.play(RecordedSteps(STALE)).wrong for _ in attempts(5, "the read was not stale"))
        assert any(stale_reads), "none of five"
        crashed = player.play(RecordedSteps([*PLAIN, "kill n1"]))
        assert (crashed.steps[-1], crashed.wrong) == ("kill n1", None)
        assert undisturbed(player, PLAIN).trace == plain.trace
        for delivered in (False, True):  # the log grows between schedules
            with contextlib.closing(network.ask("write", "n1", "other", 1)):
                if delivered:
                    network.ends("other")
                again = undisturbed(player, PLAIN)
            assert (again.steps, again.trace, again.wrong) == (PLAIN, plain.trace, None)
    cluster.client("n1").write("after", 1)  # messages pass again


CRASHED = {  # and what each step leads to
    "do write n1": "n1 n2 MsgApp t0 i0 e1; n1 n3 MsgApp t0 i0 e1",
    "give n1 n2 MsgApp t0 i0 e1": "n2 n1 MsgAppResp t0 i1",
    "kill n2": "",
    "do stand n3": "n3 n1 MsgVote t2 i0",
    "give n3 n1 MsgVote t2 i0": "n1 n3 MsgVoteResp t2",
    "start n2": "",
    "do stand n2": "n2 n1 MsgVote t4 i1; n2 n3 MsgVote t4 i1",
}
WIDENED = {
    "do add n1": "n1 n2 MsgApp t0 i0 e1; n1 n3 MsgApp t0 i0 e1",
    "give n1 n2 MsgApp t0 i0 e1": "n2 n1 MsgAppResp t0 i1",
    "give n2 n1 MsgAppResp t0 i1": "n1 n2 MsgApp t0 i1; n1 n3 MsgApp t0 i1; n1 adds a member",
    "do write n1": "n1 n2 MsgApp t0 i1 e1; n1 n3 MsgApp t0 i1 e1",
    "give n1 n2 MsgApp t0 i1 e1": "n2 n1 MsgAppResp t0 i2",
    "give n2 n1 MsgAppResp t0 i2": "",  # two of four are no majority
    "do remove n1": "n1 n2 MsgApp t0 i2 e1; n1 n3 MsgApp t0 i2 e1",
}

NAMELESS = ["kill n2", "start n2", "do stand n1", "give n1 n3 MsgVote t2 i0", "give n3 n1 MsgVoteResp t2"]
NAMELESS += ["give n1 n2 MsgApp t2 i0 e1"]  # n2 follows, and asks to have its name entered


def test_a_node_crashes_and_starts_again_and_a_member_comes_and_leaves(cluster: Any) -> None:
    with (
        contextlib.closing(EtcdNetwork(cluster.inner)) as network,
        contextlib.closing(ScheduleExecutor(network)) as player,
    ):
        for steps in (CRASHED, WIDENED, WIDENED):
            played = player.play(RecordedSteps(steps))
            assert (dict(zip(played.steps, played.trace, strict=True)), played.wrong) == (steps, None)
        (pid, *_) = cluster.inner.processes("n2")

        def dies(steps: Iterator[str]) -> Iterator[str]:
            yield next(steps)
            os.kill(pid, signal.SIGABRT)
            yield from steps

        wrong = player.play(RecordedSteps(dies(iter(PLAIN)))).wrong
        assert wrong == "n2 ended by itself, with exit code 2; its last log line: SIGABRT: abort"
        assert player.play(RecordedSteps(PLAIN)).wrong is None


def test_a_node_whose_name_got_lost_starts_once_more(cluster: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftmon.adapters.etcd.network.enters_name", lambda _proposal: False)
    started = []

    def noted(steps: list[str]) -> Iterator[str]:
        yield from steps
        started.extend(cluster.inner.processes("n2"))

    with (
        contextlib.closing(EtcdNetwork(cluster.inner)) as network,
        contextlib.closing(ScheduleExecutor(network)) as player,
    ):
        played = player.play(RecordedSteps(noted(NAMELESS)))
        assert (played.steps, played.wrong) == (NAMELESS, None)
        assert "n2 n1 MsgProp e1" in played.trace[-1]
        assert set(started).isdisjoint(cluster.inner.processes("n2"))
        assert player.play(RecordedSteps(PLAIN)).steps == PLAIN
