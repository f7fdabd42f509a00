"""A session on a cluster that the test has in its network: what was said, and when time stood still."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import cast

from raftmon.driver.run.faults.base import Target
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.testing.stepping.executor import ScheduleExecutor, ScheduleResult
from raftmon.driver.testing.stepping.steps import parse_steps
from raftmon.driver.tools.step.console import Console, Script
from raftmon.driver.tools.step.faults import SessionFaults
from raftmon.driver.tools.step.interpreter import carry_out
from raftmon.driver.tools.step.session import StepSession
from raftmon.driver.tools.step.view import NodeView
from raftmon.monitor.control.client import Stop, TakenMessage
from raftmon.setup.errors import InputError
from raftmon.setup.util.eventlog import open_event_log
from tests.driver.run.faults.fake_target import FakeTarget
from tests.driver.tools.search.fake import FakeNetwork


class FakeTime:
    """Stands still as it is told; an hour passes outside with every pause."""

    def __init__(self) -> None:
        self.ns, self.still, self.pauses = 0, False, 0

    def now_ns(self) -> int:
        self.ns += 0 if self.still else 1_000_000
        return self.ns

    def freeze(self) -> None:
        self.pauses += not self.still
        self.still = True

    def thaw(self) -> None:
        self.still = False


class SteppedFake(FakeNetwork):
    """Tells whether anything was asked of it while time stood still; ``go`` stops at a message of this kind.

    After the first schedule nobody sends anything to the node ``forgotten``.
    """

    def __init__(self, time: FakeTime, forgotten: str, why_not: str | None) -> None:
        super().__init__()
        self.why_not, self.stands = why_not, why_not is None
        self.forgotten, self.begun = forgotten, 0
        self.early: TakenMessage | None = None
        self.passed: list[str] = []
        self.time, self.armed, self.stopped = time, "", list[Stop]()
        self.told = 0

    def give(self, message: TakenMessage) -> None:
        assert not self.time.still
        assert self.early in (None, message)
        self.early = None
        super().give(message)

    def converge(self) -> None:
        self.begun += 1
        super().converge()

    def new(self) -> list[TakenMessage]:
        found = [one for one in super().new() if self.begun < 2 or one.target != self.forgotten]
        if self.why_not is not None:  # they pass, and a rule stops all at the first
            self.passed += [one.kind for one in found]
            self.stopped += [Stop("t1", 0, 1, 2) for _ in found[:1] if self.armed]
            return []
        at = next((one.message for one in found if self.armed and one.kind == self.armed), None)
        if at is not None:
            self.stopped.append(Stop("t1", at, 1, 2))
        return found

    def give_all(self, messages: Iterable[TakenMessage]) -> None:
        for one in messages:
            self.give(one)

    def give_early(self, message: TakenMessage) -> None:
        assert self.time.still
        self.early = message

    def arrives(self, message: TakenMessage) -> bool:
        return True

    def stops(self) -> list[Stop]:
        found, self.stopped = self.stopped, []
        return found

    def wait(self, timeout_s: float) -> None:
        """It answers at once."""


class FakeWorld:
    def __init__(self, network: SteppedFake) -> None:
        self.network, self.kept = network, dict[str, list[str]]()

    def alive(self) -> list[str]:
        return [node for node in self.network.nodes if f"{node} dead" not in self.network.stood]

    def nodes(self) -> list[NodeView]:
        return [NodeView("n1", True, "leader", 3, "n1", self.network.index, self.network.index)]

    def draw_divergence(self) -> list[str]:
        return []

    def arm(self, trigger: str) -> str:
        if not trigger.startswith(("Msg", "not (Msg")):
            raise InputError(f"the trigger {trigger!r} cannot be read")
        self.network.armed = trigger
        return "t1"

    def disarm(self, name: str) -> str:
        assert name == "t1"
        self.network.armed = ""
        return self.network.passed.pop(0) if self.network.passed else ""

    def debug(self, node: str, command: str) -> str:
        assert self.network.time.still
        return f"{command} of {node}"

    def keep(self, steps: list[tuple[str, str]], file: str) -> None:
        self.kept[file] = parse_steps([step for step, _ in steps], self.network.nodes)


class Stepped:
    """What came of a session with these commands: ``said`` are its lines, ``played`` its schedules."""

    def __init__(
        self,
        *commands: str,
        plan: Iterable[str] = (),
        forgotten: str = "",
        faults: Sequence[PlannedFault] = (),
        why_not: str | None = None,
        console: Console | None = None,
    ) -> None:
        self.time = FakeTime()
        self.network = SteppedFake(self.time, forgotten, why_not)
        self.world = FakeWorld(self.network)
        self.said: list[str] = []
        session = StepSession(
            self.network, self.time, self.world, console or Script(commands, self.said.append), carry_out, plan
        )
        self.target = FakeTarget()
        if faults:
            log = open_event_log(Path(os.devnull), "test")
            session.faults = SessionFaults(cast(Target, self.target), faults, "1", session.living_leader)
            session.faults.log = log
        player = ScheduleExecutor(self.network)
        self.played: list[ScheduleResult] = []
        while not session.over:
            self.played.append(player.play(session))

    def after(self, command: str) -> list[str]:
        """The lines between a command and the next one, without times."""
        begin = self.said.index(f"(cluster) {command}") + 1
        found = []
        for line in self.said[begin:]:
            if line.startswith("(cluster) "):
                break
            found.append(line.partition(" s  ")[2] or line.strip())
        return found
