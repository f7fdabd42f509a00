"""A schedule whose steps the user chooses. The cluster is stopped while the player waits for the next step."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict
from typing import Any, NamedTuple

from raftmon.driver.search.debugger.console import Desk
from raftmon.driver.search.debugger.faults import OwnFaults
from raftmon.driver.search.debugger.target import LiveWorld, SteppedNetwork
from raftmon.driver.search.debugger.view import (
    Repeatable,
    comes_anyway,
    difference,
    drawn,
    is_beat,
    repeatable,
    with_leader,
    words_of,
)
from raftmon.driver.search.messages.executor import ScheduleResult, Situation
from raftmon.driver.search.messages.steps import AGAIN, GIVE, LOSE
from raftmon.monitor.control.client import Stop, TakenMessage
from raftmon.setup.errors import InputError
from raftmon.setup.process.freezer.freezer import Freezer

FAULT = "fault"
"""The breakpoint at the start of a fault."""
_ANYTHING = "not (MsgHeartbeat or MsgHeartbeatResp)"
_PASSES_NS = 10_000_000_000
"""Timeout for the next message if single messages cannot be delivered."""
_FIRST = "n1"
"""The leader at the beginning of a file's steps."""
_LOOK_S = 0.005
_HAPPENED = {GIVE: "delivered", AGAIN: "delivered once more", LOSE: "lost"}


class InFlight(NamedTuple):
    """A message in flight, with its number in the session and its name in steps."""

    number: int
    name: str
    message: TakenMessage


class _Moment(NamedTuple):
    """The messages and responses after a step, and the number of steps ``left`` in the file."""

    there: tuple[str, ...]
    left: int


class StepSession:
    """Chooses the steps of one schedule after another, until it is ``over``. See ``Chooser``.

    ``carry_out(session, line)`` executes a command, and returns a step or None. It sets ``leaving`` to end the
    schedule. ``plan`` has the steps of a file, which ``step`` executes first. ``breaks`` has the triggers at which
    ``go`` stops, and may have ``FAULT``.
    """

    def __init__(
        self,
        network: SteppedNetwork,
        time: Freezer,
        world: LiveWorld,
        desk: Desk,
        carry_out: Callable[[StepSession, str], str | None],
        plan: Iterable[str] = (),
    ) -> None:
        self.network, self.time, self.world, self.desk = network, time, world, desk
        self._file = tuple(plan)
        if network.why_not is not None:
            own = tuple(step for step in self._file if not step.startswith((GIVE, AGAIN, LOSE)))
            if left := len(self._file) - len(own):
                desk.say(f"{left} of the file's {len(self._file)} steps deliver messages, which pass by themselves")
            self._file = own
        self.plan = deque(self._file)
        self.breaks: list[str] = []
        self.faults: OwnFaults | None = None
        self.over = self.leaving = False
        self.now: Situation
        self._carry_out = carry_out
        self.began_ns = time.now_ns()
        self._led = _FIRST  # at the beginning of the schedule
        self._ahead: deque[str] = deque()  # steps to be repeated without a prompt
        self._then: tuple[str, ...] | None = None  # messages and responses after these steps
        self._walking = False  # executing the file's steps without a prompt
        self._begin()

    def _begin(self) -> None:
        self._played: ScheduleResult | None = None
        self._numbers: dict[int, int] = {}
        self._names: dict[int, str] = {}
        self._told: set[int] = set()  # messages, by number
        self._answered: set[int] = set()
        self._last = ""
        self._more = 0  # messages to be delivered without a prompt
        self._steps_told = 0
        self._passing = ""  # trigger for the next message, if single ones cannot be delivered
        self._moments: dict[int, _Moment] = {}  # by the number of steps before it
        self._came_at: list[int] = []  # how many steps there were when each message came

    def next(self, now: Situation) -> str | None:
        begins = now.played is not self._played
        if self._take_in(now, begins=begins):
            return self._chosen((self._ahead or self.plan).popleft())
        if begins:
            self.say(f"{self._led} leads, everybody's log is alike, and time stands still")
        if self._passing and (where := self.world.disarm(self._passing)):
            self.say(f"stopped at {where}")
        self._passing = ""
        self.print_new()
        if self._then is not None and (other := difference(self._then, self._there())) is not None:
            self.more(f"not as it was: {other}")
        self._then = None
        self._walking = self.leaving = False
        step = self._next_message() if self._more else None
        while step is None and not self.leaving:
            self.desk.show(self.scene)
            line = self.desk.ask()
            if line is None:
                self.quit()
                break
            try:
                step = self._carry_out(self, line)
            except InputError as error:
                self.desk.say(str(error))
        if step is not None and self.network.why_not is not None:
            self._passing = self.world.arm(_ANYTHING)
        elif step is not None and (one := self._named(step.removeprefix(f"{GIVE} "))) is not None:
            self.network.give_early(one.message)
        self.time.thaw()
        if step is None and self.faults is not None:
            self.faults.heal()
        return None if step is None else self._chosen(step)

    def _take_in(self, now: Situation, *, begins: bool) -> bool:
        """Record the effects of the last step. Return whether the next step is known. If not, stop the cluster."""
        if begins:
            self._begin()
            self._played, self.now = now.played, now
            before, self._led = self._led, self.leader()
            if self._led != before:
                self._ahead = deque(with_leader(self._ahead, before, self._led))
                self._then = None if self._then is None else tuple(with_leader(self._then, before, self._led))
            self.plan = deque(with_leader(self.plan, _FIRST, self._led))
            if self.faults is not None:
                self.faults.begin(self.time.now_ns())
        self.now = now
        self._note_arrivals()
        if self._last and len(now.played.steps) == self._steps_told:
            self.say(f"left out, as its message never came: {self._last}")
        elif self._last:
            self.say(f"step {len(now.played.steps)}  {self._last}")
        self._last, self._steps_told = "", len(now.played.steps)
        self._act()
        known = bool(self._ahead or (self._walking and self.plan))
        if not known:
            self.time.freeze()  # commands take no time of the cluster
        self._moments[len(now.played.steps)] = _Moment(self._there(), len(self.plan))
        if begins and self._ahead:
            steps = "1 step is" if len(self._ahead) == 1 else f"{len(self._ahead)} steps are"
            self.say(f"{self._led} leads, everybody's log is alike, and {steps} played again")
        return known

    def steps(self, times: int) -> str | None:
        """Deliver ``times`` messages. Return the first step. None if there is none, or messages pass by themselves."""
        if self.network.why_not is not None:
            if self.plan:
                return self.plan.popleft()
            while times and self.go(_PASSES_NS, at=(_ANYTHING,)):
                times -= 1
            return None
        self._more = times
        step = self._next_message()
        if step is None:
            self.desk.say("nothing is in flight: write, read, stand or go")
        return step

    def _next_message(self) -> str | None:
        if self.plan:
            self._more -= 1
            return self.plan.popleft()
        alive = self.world.alive()
        there = [one for one in self.in_flight() if one.message.target in alive]
        name = next((one.name for one in sorted(there, key=lambda one: is_beat(one.message))), None)
        self._more = 0 if name is None else self._more - 1
        return None if name is None else f"{GIVE} {name}"

    def _chosen(self, step: str) -> str:
        verb, _, name = step.partition(" ")
        one = self._named(name)
        message = None if one is None else one.message
        if one is None and verb == AGAIN:
            message = self.now.flight.delivered(name)
        self._last = step
        if message is not None and verb in _HAPPENED:
            happened = GIVE if verb == AGAIN and not self.played.has_delivered(name) else verb
            self._last = f"{words_of(message)} {_HAPPENED[happened]}"
        return step

    def leader(self) -> str:
        """Return the node that was the leader last, even if it is down now."""
        leaders = dict(self.now.flight.leaders)
        if self.network.why_not is not None:
            leaders |= {node.name: node.term for node in self.world.nodes() if node.role == "leader"}
        return max(leaders, key=leaders.__getitem__)

    def living_leader(self) -> str | None:
        """Return the node that was the leader last. None if it is down."""
        leader = self.leader()
        return leader if leader in self.world.alive() else None

    def _seconds(self) -> float:
        return (self.time.now_ns() - self.began_ns) / 1e9

    def quit(self) -> None:
        """End the schedule and the session."""
        self.over = self.leaving = True

    @property
    def played(self) -> ScheduleResult:
        """Return the steps of the current schedule and their effects."""
        return self.now.played

    def say(self, text: str) -> None:
        """Display one line, with the cluster's time before it."""
        self.desk.say(f"{self._seconds():8.3f} s  {text}")

    def more(self, text: str) -> None:
        """Display a continuation line, without a time."""
        self.desk.say(f"            {text}")

    def in_flight(self) -> list[InFlight]:
        """Return the messages in flight, the oldest first."""
        found = []
        for name, message in self.now.flight.waiting():
            if not self.network.arrives(message):
                continue
            number = self._numbers.setdefault(message.message, len(self._numbers) + 1)
            self._names[number] = name
            found.append(InFlight(number, name, message))
        return found

    def _named(self, name: str) -> InFlight | None:
        return next((one for one in self.in_flight() if one.name == name), None)

    def name_of(self, number: int) -> str | None:
        """Return the name of the message with this number, even if it was delivered. None if there is none."""
        return self._names.get(number)

    def print_new(self) -> None:
        """Display the messages and responses that are new since the last call."""
        for one in self.in_flight():
            if one.number not in self._told and not is_beat(one.message):
                self._told.add(one.number)
                self.more(f"sent {one.number:>3}  {words_of(one.message)}")
        for asked in self.played.asked:
            if asked.poll() and id(asked) not in self._answered:
                self._answered.add(id(asked))
                self.more(f"answer    {asked}")

    def scene(self) -> dict[str, Any]:
        """Return the state of the cluster for a web page, as JSON."""
        self._note_arrivals()
        return {
            "at_s": round(self._seconds(), 3),
            "nodes": [asdict(node) for node in self.world.nodes()],
            "flight": [{"number": one.number, "text": words_of(one.message)} for one in self.in_flight()],
            "next": self.plan[0] if self.plan else None,
            **drawn(self.now.flight.came, self._came_at, self.played.steps),
        }

    def _note_arrivals(self) -> None:
        new = len(self.now.flight.came) - len(self._came_at)
        self._came_at += [len(self.played.steps)] * new

    def walk(self) -> str | None:
        """Execute all remaining steps of the file. Return the first one, or None if there is none."""
        self._walking = True
        return self.plan.popleft() if self.plan else None

    def save(self, file: str) -> None:
        """Write the steps so far as a scenario file. Raises InputError if that is impossible."""
        found = self._repeatable(self.played.steps, self.played.trace, self._there()).steps
        steps = with_leader((step for step, _ in found), self._led, _FIRST)
        trace = with_leader((led for _, led in found), self._led, _FIRST)
        self.world.keep(list(zip(steps, trace, strict=True)), file)
        self.desk.say(f"{len(found)} steps are in {file}: raftmon step {file} walks them again")

    def back(self, number: int) -> None:
        """Reset the cluster, and repeat the first ``number`` steps. Raises InputError if there were fewer."""
        steps, trace = self.played.steps, self.played.trace
        if number > len(steps):
            raise InputError(f"there were {len(steps)} steps so far; back to 0 is the beginning")
        moment = self._moments.get(number)  # there is none in the middle of what go delivered
        again = self._repeatable(steps[:number], trace[:number], () if moment is None else moment.there)
        self._ahead = deque(step for step, _ in again.steps)
        self._then = None if moment is None else tuple(again.there)
        left = min(one.left for at, one in self._moments.items() if at <= number)
        self.plan = deque(self._file[len(self._file) - left :])
        self.leaving = True

    def _repeatable(self, steps: Sequence[str], trace: Sequence[str], there: Sequence[str]) -> Repeatable:
        """Return the steps that a player can repeat."""
        if self.network.stands:
            return repeatable(steps, trace, there)
        return Repeatable(list(zip(steps, trace, strict=True)), list(there))

    def _there(self) -> tuple[str, ...]:
        names = [one.name for one in self.in_flight() if not comes_anyway(one.name)]
        return (*names, *(str(asked) for asked in self.played.asked if asked.poll()))

    def go(self, lasting_ns: int | None = None, at: Sequence[str] = ()) -> bool:
        """Deliver all messages until a breakpoint, a trigger in ``at`` or a timeout. Return whether a trigger fired."""
        armed = [self.world.arm(trigger) for trigger in (*self.breaks, *at) if trigger != FAULT]
        waited = {self.world.arm(trigger): trigger for trigger in (self.faults.triggers if self.faults else ())}
        until_ns = None if lasting_ns is None else self.time.now_ns() + lasting_ns
        self.network.stops()  # of before
        self.time.thaw()
        try:
            stop = self._deliver(until_ns, waited)
        finally:
            self.time.freeze()
            seen = {name: self.world.disarm(name) for name in (*armed, *waited)}
        self._steps_told = len(self.played.steps)
        self.now.flight.add(self.network.new())
        there = next((one for one in self.in_flight() if stop is not None and one.message.message == stop.at), None)
        where = seen.get(stop.stopped, "") if stop is not None else ""
        if there is not None:
            where = words_of(there.message)
        self._moments[len(self.played.steps)] = _Moment(self._there(), len(self.plan))
        self.say(f"stopped at {where}" if where else "stopped")
        self.print_new()
        return stop is not None

    def _act(self, fired: str | None = None) -> bool:
        """Begin and end the faults that are due. Return whether one began."""
        begun = [] if self.faults is None else self.faults.act(self.time.now_ns(), fired)
        for sentence in begun:
            self.say(f"fault  {sentence}")
        return bool(begun)

    def _deliver(self, until_ns: int | None, waited: dict[str, str]) -> Stop | None:
        """Deliver all messages. Return the rule that stopped the nodes, or None. ``waited`` are triggers of faults."""
        flight = self.now.flight
        while True:
            flight.add(self.network.new())
            self._note_arrivals()
            fired = None
            for stop in self.network.stops():
                if stop.stopped not in waited:
                    return stop
                fired = waited.pop(stop.stopped)
                self.world.disarm(stop.stopped)
                self.time.freeze()  # the rule stopped them, and this lets them go on as if it had not
                self.time.thaw()
            if self._act(fired) and FAULT in self.breaks:
                return None
            if self.desk.stop_asked() or (until_ns is not None and self.time.now_ns() >= until_ns):
                return None
            there = flight.waiting()
            self.network.give_all([message for _, message in there])
            for name, message in there:
                flight.take(name)
                if not is_beat(message):
                    self.played.steps.append(f"{GIVE} {name}")
                    self.played.trace.append("")
            self.network.wait(_LOOK_S)
