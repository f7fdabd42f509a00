"""Searches for a schedule that breaks a system, then repeats and shortens it."""

from __future__ import annotations

import contextlib
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from raftmon.adapters.declarations import SearchedSystem
from raftmon.driver.analysis.results.wire import RuleViolation
from raftmon.driver.search.corpus import Corpus, Guide
from raftmon.driver.search.messages.executor import Player, Recorded, ScheduleResult, held_to_wire
from raftmon.driver.search.messages.generator import Draw, Drawn, OrderDrawer
from raftmon.driver.search.messages.steps import DO
from raftmon.driver.trials.ddmin import minimise
from raftmon.driver.trials.repeats import shows_again
from raftmon.setup.errors import RaftmonError

_TELL_S = 10.0
_LATELY = 5000  # schedules of which one may have broken a rule


@dataclass(slots=True)
class FoundSchedule:
    """A schedule that showed the violation ``sentence``, and showed it again in ``again`` of ``of`` repeats.

    It was found after ``schedules`` schedules. Of its ``length`` steps, ``steps`` are left after shortening, and
    ``trace`` has their effects. ``beyond_tcp`` describes what they do to messages that TCP never does, or is empty.
    """

    sentence: str
    steps: list[str]
    trace: list[str]
    length: int
    schedules: int
    seconds: float
    again: int = 0
    of: int = 0
    shrunk_s: float = 0.0
    beyond_tcp: str = ""


@dataclass(slots=True)
class Searched:
    """The result of a search. ``seconds`` counts the time for new schedules, ``new`` the new states.

    ``stopped`` is the reason if it ended early, or None. ``broke`` is whether a rule of Raft was broken on the wire.
    """

    schedules: int = 0
    steps: int = 0
    seconds: float = 0.0
    reset_s: float = 0.0
    orders: int = 0
    new: int = 0
    found: list[FoundSchedule] = field(default_factory=list)
    stopped: str | None = None
    broke: bool = False

    @property
    def repeatable(self) -> bool:
        """Whether most repeats of a finding showed it again. The search ends then."""
        return any(shows_again(one.again, one.of) for one in self.found)


@dataclass(slots=True)
class Enough:
    """Tells parallel searches that one of them has a finding. ``file`` exists then."""

    file: Path | None = None

    @classmethod
    def of(cls, order: Mapping[str, Any]) -> Enough:
        """Return the ``Enough`` of an order. If the order has none, other searches cannot end this one."""
        return cls(Path(order["enough"]) if "enough" in order else None)

    @property
    def found(self) -> bool:
        """Whether a search has a finding, so that all may end."""
        return self.file is not None and self.file.exists()

    @property
    def at_once(self) -> bool:
        """Whether the search must end immediately, without shortening its finding. ``file`` is not empty then."""
        return self.found and self.file is not None and self.file.stat().st_size > 0

    def say(self, *, at_once: bool = False) -> None:
        """Report a finding to the other searches. With ``at_once``, make them return their results immediately."""
        if self.file is not None:
            self.file.touch()
            if at_once:
                self.file.write_text("at once")


@dataclass(slots=True)
class Searcher:
    """Searches until the time is over or a violation was found. ``shrink_s`` limits the time for shortening it.

    If ``learns``, it changes schedules that reached new states, including those in the folder ``corpus``. Otherwise
    every schedule is new.
    """

    player: Player
    nodes: Sequence[str]
    system: SearchedSystem
    random: Random
    say: Callable[[str], None]
    copies: float = 0.0
    losses: float = 0.0
    late: float = 0.0
    never: Sequence[str] = ()
    shrink_s: float = 60.0
    clock: Callable[[], float] = time.monotonic
    broken: Callable[[], list[RuleViolation]] = list
    enough: Enough = field(default_factory=Enough)
    corpus: Path | None = None
    learns: bool = False
    _asks: bool = False  # about the wire after each schedule
    _drawer: OrderDrawer = field(init=False)
    _guide: Guide[Drawn] = field(init=False)

    def __post_init__(self) -> None:
        row = self.system
        never = (*row.never, *self.never)
        draw = Draw(0, self.copies, self.losses, never, self.late, row.timers, row.crashes)
        self._drawer = OrderDrawer(row, self.nodes, self.random, draw)
        corpus = (
            Corpus[Drawn]()
            if self.corpus is None
            else Corpus.open(self.corpus, self._drawer.read if self.learns else None)
        )
        self._guide = Guide(corpus, self.random)

    def search(self, seconds: float) -> Searched:
        """Run schedules for ``seconds``, or until a finding is repeatable or the cluster cannot be used any more."""
        result = Searched()
        began = self.clock()
        try:
            self._search(seconds, result)
        except RaftmonError as error:
            result.stopped = str(error)
            result.seconds = self.clock() - began
            for violation in self.broken()[:1]:  # it may be the cause
                self.say(str(violation))
                result.broke = True
        return result

    def _search(self, seconds: float, result: Searched) -> None:
        began = reported = self.clock()
        orders = set()
        lately: deque[ScheduleResult] = deque(maxlen=_LATELY)
        while not (result.repeatable or self.enough.found) and self.clock() - began < seconds:
            drawer = self._drawer
            drawn = self._guide.next(drawer.fresh, drawer.changed) if self.learns else drawer.fresh()
            played = self.player.play(drawn.priorities(self.nodes))
            lately.append(played)
            result.schedules += 1
            result.steps += len(played.steps)
            result.reset_s += played.reset_s
            orders.add(hash(tuple(played.steps)))
            result.seconds, result.orders = self.clock() - began, len(orders)
            failing = "register" if played.wrong else ""
            result.new += self._guide.learn(drawn, played.states, result.seconds, failing, cost_s=played.seconds)
            if played.wrong is not None:
                where = f"schedule {result.schedules}, after {result.seconds:.1f} s, {len(played.steps)} steps"
                self.say(f"{where}: {played.wrong}")
                self.confirm_schedule(played, result)
            elif self.clock() - reported > _TELL_S:
                reported = self.clock()
                self.say(f"{result.schedules} schedules, {result.schedules / result.seconds * 60:.0f} a minute")
                self._ask_wire(lately, result)
        if not result.repeatable:
            self._ask_wire(lately, result)

    def _ask_wire(self, lately: Sequence[ScheduleResult], result: Searched) -> None:
        """Find the schedule that broke a rule of Raft on the wire since the last call, and confirm it."""
        for violation in self.broken()[:1]:
            played = next((one for one in reversed(lately) if one.began_ns <= violation.time_ns), None)
            self.say(str(violation))
            result.broke = True
            if played is not None:
                played.wrong, played.on_wire = str(violation), True
                self.confirm_schedule(played, result)

    def _again(self, steps: Sequence[str], *, alike: bool = False) -> ScheduleResult:
        played = self.player.play(Recorded(steps, alike=alike))
        return held_to_wire(played, self.broken) if self._asks else played

    def confirm_schedule(self, played: ScheduleResult, result: Searched) -> None:
        """Repeat a schedule that showed a violation. Shorten it if most repeats show the violation again."""
        assert played.wrong is not None
        self._asks = played.on_wire
        found = FoundSchedule(
            played.wrong,
            played.steps,
            played.trace,
            len(played.steps),
            result.schedules,
            round(result.seconds, 1),
            beyond_tcp=played.beyond_tcp,
        )
        result.found.append(found)
        self._count(found)
        self.say(f"the same steps again: {found.again} of {found.of}")
        if shows_again(found.again, found.of):
            self.enough.say()
            self._shrink(found)

    def _count(self, found: FoundSchedule) -> None:
        shown = 0
        for of in range(1, self.system.again + 1):
            shown += self._again(found.steps).wrong is not None
            found.again, found.of = shown, of

    def _shrink(self, found: FoundSchedule) -> None:
        """Remove steps that the finding does not need, until the time is over."""
        began = self.clock()

        def played(steps: list[str]) -> list[str] | None:
            if self.clock() - began > self.shrink_s or self.enough.at_once:
                raise _Over
            once = self._again(steps)
            if once.wrong is None and _requests(steps) < _requests(found.steps):
                once = self._again(steps, alike=True)
            if once.wrong is None:
                return None
            if len(once.steps) < len(found.steps):
                found.steps, found.trace, found.sentence = once.steps, once.trace, once.wrong
                found.beyond_tcp = once.beyond_tcp
            return once.steps

        with contextlib.suppress(_Over):
            minimise(found.steps, played)
        self._count(found)
        found.shrunk_s = round(self.clock() - began, 1)
        self.say(f"{found.length} steps, of which {len(found.steps)} are enough: {found.again} of {found.of}")


def _requests(steps: Sequence[str]) -> int:
    return sum(step.startswith(DO) for step in steps)


class _Over(Exception):
    """The time for shortening is over. The shortest schedule so far is the result."""
