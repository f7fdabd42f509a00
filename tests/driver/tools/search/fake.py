"""A network of three nodes without a cluster: the leader acknowledges a write once one follower has it.

``forgets``: a read through n1 finds what was there before the newest write, once a message came to n1 again.
"""

from __future__ import annotations

import time
from typing import Any

from raftmon.driver.histories.operation import Outcome
from raftmon.driver.testing.stepping.controlled_network import PendingOperation, Start
from raftmon.driver.testing.stepping.executor import ScheduleExecutor
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.messages.records import ClusterRequest, ClusterResult
from raftmon.driver.tools.search.messages.search import MessageSearch
from raftmon.monitor.control.client import TakenMessage
from raftmon.setup.errors import RaftmonError


class FakeOperation(PendingOperation):
    def __init__(self, f: str, node: str, key: str, value: Any) -> None:
        super().__init__(f, node, key, value, time.monotonic_ns())
        self.answered, self.closed = False, False

    def answer(self, value: Any) -> None:
        self.value, self.answered = value, True

    def poll(self) -> bool:
        if self.answered and not self.ended:
            self.return_ns, self.outcome = time.monotonic_ns(), Outcome.OK
        return self.ended

    def close(self) -> None:
        self.closed = True


class FakeNetwork:
    nodes = ("n1", "n2", "n3")
    beats = False
    naps_s = 0.0
    on_disk = True
    lasts_s = 60.0

    def __init__(self, *, forgets: bool = False) -> None:
        self.forgets, self.number, self.index, self.term = forgets, 0, 10, 3
        self.out: list[TakenMessage] = []
        self.writes: dict[int, FakeOperation] = {}
        self.values: dict[str, list[Any]] = {}
        self.given: list[int] = []
        self.stood: list[str] = []
        self.again = False
        self.dead: list[str] = []  # sentences on nodes that ended by themselves
        self.added = 0
        self.left = -1  # schedules after which nobody leads any more
        self.answers: list[int] = []  # when n3 answered an append

    def say(self, source: str, target: str, kind: str, index: int, entries: int = 0) -> None:
        self.number += 1
        one = TakenMessage(
            self.number,
            source,
            target,
            kind,
            self.term,
            0,
            index,
            entries,
            0,
            "",
            "message",
            "",
            b"",
        )
        self.out.append(one)

    def new(self) -> list[TakenMessage]:
        found, self.out = self.out, []
        return found

    def give(self, message: TakenMessage) -> None:
        self.again = self.again or message.message in self.given
        self.given.append(message.message)
        if message.kind == "MsgApp":
            self.say(message.target, message.source, "MsgAppResp", message.index + message.entries)
            if message.target == "n3":
                self.answers.append(time.monotonic_ns())
        elif message.index in self.writes:
            write = self.writes.pop(message.index)
            self.values.setdefault(write.key, []).append(write.value)
            write.answer(write.value)

    def stand(self, node: str) -> None:
        self.stood.append(node)

    def kill(self, node: str) -> None:
        self.stood.append(f"{node} dead")

    def revive(self, node: str) -> None:
        self.stood.append(f"{node} again")

    def deaths(self) -> list[str]:
        found, self.dead = self.dead, []
        return found

    def wait(self, timeout_s: float) -> None:
        time.sleep(timeout_s)

    def change(self, f: str, node: str) -> PendingOperation | None:
        if f == "remove" and not self.added:
            return None
        self.added += 1 if f == "add" else -1
        asked = FakeOperation(f, node, "", None)
        asked.answer(None)
        return asked

    def beat(self, leader: str, term: int, target: str) -> None:
        self.say(target, leader, "MsgHeartbeatResp", 0)

    def ask(self, f: str, node: str, key: str, value: Any) -> PendingOperation:
        asked = FakeOperation(f, node, key, value)
        if f == "write":
            for other in self.nodes[1:]:
                self.say("n1", other, "MsgApp", self.index, 1)
            self.index += 1
            self.writes[self.index] = asked
        else:
            there = self.values.get(key, [])
            old = self.forgets and self.again and node == "n1" and len(there) > 1
            asked.answer(there[-2 if old else -1] if there else None)
        return asked

    def converge(self) -> None:
        if self.left == 0:
            raise RaftmonError("nobody leads")
        self.left -= 1
        self.out, self.again = [], False
        self.writes.clear()
        self.start = Start("n1", self.term, self.index)

    def ends(self, key: str) -> list[PendingOperation]:
        found = [self.ask("read", node, key, None) for node in self.nodes]
        for one in found:
            one.poll()
        return found

    def pids(self) -> set[int]:
        return set()

    def close(self) -> None:
        pass


def search_fake(
    executor: ScheduleExecutor, seed: int, seconds: float, *, say=print, broken=list, **settings
) -> ClusterResult:
    """Search a fake etcd. The clock advances by 4 s for each executed schedule, however busy the machine is."""
    request = ClusterRequest(Subject("etcd"), seed, seconds, shrink_s=50_000, **settings)
    return MessageSearch(executor, request, say, broken).run(clock=lambda: 4.0 * executor._schedule_count)
