"""A schedule whose steps the user chooses. The cluster is stopped while the executor waits for the next step."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict
from typing import Any, NamedTuple

from raftmon.driver.quantities import counted
from raftmon.driver.testing.stepping.executor import ScheduleResult, Situation
from raftmon.driver.testing.stepping.stepped_network import SteppedNetwork, is_idle_heartbeat
from raftmon.driver.testing.stepping.steps import AGAIN, GIVE, LOSE
from raftmon.driver.tools.step.console import Console
from raftmon.driver.tools.step.faults import SessionFaults
from raftmon.driver.tools.step.target import DebugTarget
from raftmon.driver.tools.step.view import (
    RepeatableSteps,
    comes_anyway,
    describe_message,
    difference,
    draw_diagram,
    make_repeatable,
    swap_leader,
)
from raftmon.monitor.control.client import Stop, TakenMessage
from raftmon.monitor.message_rules.triggers import Occasion, parse_trigger
from raftmon.monitor.raft.message import MessageHead
from raftmon.setup.errors import InputError
from raftmon.setup.process.freezer.freezer import Freezer
from raftmon.setup.topology import Link
from raftmon.setup.util.shell_commands import format_command

FAULT = "fault"
"""The breakpoint at the start of a fault."""
_ANYTHING = "not (MsgHeartbeat or MsgHeartbeatResp)"
_PASSES_NS = 10_000_000_000
"""Timeout for the next message if single messages cannot be delivered."""
_FIRST = "n1"
"""The leader at the beginning of a file's steps."""
_LOOK_S = 0.005
_HEAD_FIELDS = ("kind", "carrier", "term", "log_term", "index", "entries", "commit", "group", "reject")
_HAPPENED = {GIVE: "delivered", AGAIN: "delivered once more", LOSE: "lost"}


class NumberedMessage(NamedTuple):
    """A message in flight, with its number in the session and its name in steps."""

    number: int
    name: str
    message: TakenMessage


class _Checkpoint(NamedTuple):
    """The messages and responses after a step, and the number of steps that were left in the file."""

    state: tuple[str, ...]
    steps_left: int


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
        world: DebugTarget,
        console: Console,
        carry_out: Callable[[StepSession, str], str | None],
        plan: Iterable[str] = (),
    ) -> None:
        self.network = network
        self.time = time
        self.world = world
        self.console = console

        self._file_steps = tuple(plan)
        if network.why_not is not None:
            # Single messages of this system cannot be controlled, so drop the file's steps that do that.
            possible = tuple(step for step in self._file_steps if not step.startswith((GIVE, AGAIN, LOSE)))
            if omitted := len(self._file_steps) - len(possible):
                console.say(
                    f"{omitted} of the file's {len(self._file_steps)} steps deliver messages, which pass by themselves"
                )
            self._file_steps = possible
        self.plan = deque(self._file_steps)

        self.breaks: list[str] = []
        self.faults: SessionFaults | None = None
        self.over = False
        self.leaving = False
        self.now: Situation
        self._carry_out = carry_out
        self.began_ns = time.now_ns()
        self._first_leader = _FIRST  # at the beginning of the schedule

        self._steps_to_repeat: deque[str] = deque()  # steps to be repeated without a prompt
        self._expected_state: tuple[str, ...] | None = None  # messages and responses after these steps
        self._is_running_file = False  # executing the file's steps without a prompt
        self._reset()

    def _reset(self) -> None:
        """Forget the last schedule."""
        self._played: ScheduleResult | None = None
        self._display_numbers: dict[int, int] = {}
        self._names_by_number: dict[int, str] = {}
        self._shown_messages: set[int] = set()  # messages, by number
        self._passed_breaks: set[int] = set()  # the messages that were in flight at the last breakpoint
        self._shown_responses: set[int] = set()
        self._last_step = ""
        self._deliveries_left = 0  # messages to be delivered without a prompt
        self._shown_steps = 0
        self._next_message_trigger = ""  # trigger for the next message, if single ones cannot be delivered
        self._checkpoints: dict[int, _Checkpoint] = {}  # by the number of steps before it
        self._came_at: list[int] = []  # how many steps there were when each message came

    def next(self, now: Situation) -> str | None:
        """Return the schedule's next step, or None to end it.

        Steps that are repeated or come from a running file follow at once. Otherwise the cluster is frozen while the
        user chooses.
        """
        is_new_schedule = now.played is not self._played
        self.now = now
        if is_new_schedule:
            self._begin_schedule()
        self._record_last_step()
        self._update_faults()

        next_is_known = bool(self._steps_to_repeat or (self._is_running_file and self.plan))
        if not next_is_known:
            self.time.freeze()  # commands take no time of the cluster
        self._add_checkpoint()

        if is_new_schedule:
            self._announce_schedule(is_frozen=not next_is_known)
        if next_is_known:
            known_steps = self._steps_to_repeat or self.plan
            return self._remember_step(known_steps.popleft())

        self._show_stop()
        step = self._prompt_for_step()
        if step is None:
            self.time.thaw()
            if self.faults is not None:
                self.faults.heal()
            return None

        self._prepare_step(step)
        self.time.thaw()
        return self._remember_step(step)

    def _begin_schedule(self) -> None:
        """Start a new schedule. Known steps are rewritten for its leader, which may be another node each time."""
        self._reset()
        self._played = self.now.played

        old_leader = self._first_leader
        leader = self.leader()
        self._first_leader = leader
        self._steps_to_repeat = deque(swap_leader(self._steps_to_repeat, old_leader, leader))
        if self._expected_state is not None:
            self._expected_state = tuple(swap_leader(self._expected_state, old_leader, leader))
        self.plan = deque(swap_leader(self.plan, _FIRST, leader))

        if self.faults is not None:
            self.faults.begin(self.time.now_ns())

    def _announce_schedule(self, *, is_frozen: bool) -> None:
        """Tell the user which node is the leader, and whether steps are repeated or the cluster is stopped."""
        start = f"{self._first_leader} leads, all logs are equal"
        if count := len(self._steps_to_repeat):
            steps = "1 step is" if count == 1 else f"{count} steps are"
            self.say(f"{start}, and {steps} played again")
        elif is_frozen:
            self.say(f"{start}, and time stands still")

    def _record_last_step(self) -> None:
        """Display whether the last step was executed."""
        self._note_arrivals()
        executed = len(self.played.steps)
        was_skipped = executed == self._shown_steps
        if self._last_step and was_skipped:
            self.say(f"left out, as its message never came: {self._last_step}")
        elif self._last_step:
            self.say(f"step {executed}  {self._last_step}")

        self._last_step = ""
        self._shown_steps = executed

    def _add_checkpoint(self) -> None:
        self._checkpoints[len(self.played.steps)] = _Checkpoint(self._visible_state(), len(self.plan))

    def _show_stop(self) -> None:
        """Display where the cluster has stopped, what is new, and whether ``back`` led to another state."""
        if self._next_message_trigger:
            stopping_message = self.world.disarm(self._next_message_trigger)
            if stopping_message:
                self.say(f"stopped at {stopping_message}")
        self._next_message_trigger = ""
        self.print_new()

        if self._expected_state is not None:
            change = difference(self._expected_state, self._visible_state())
            if change:
                self.more(f"not as it was: {change}")
        self._expected_state = None

    def _prompt_for_step(self) -> str | None:
        """Execute the user's commands until one gives a step. Return None if the schedule ends."""
        self._is_running_file = False
        self.leaving = False

        # An earlier ``step N`` may have deliveries left, which need no prompt.
        step = self._next_message() if self._deliveries_left else None
        while step is None and not self.leaving:
            self.console.show(self.scene)
            line = self.console.ask()
            if line is None:
                self.quit()
                break
            try:
                step = self._carry_out(self, line)
            except InputError as error:
                self.console.say(str(error))
        return step

    def _prepare_step(self, step: str) -> None:
        """Before the nodes continue, deliver the step's message. If that is impossible, stop at the next message."""
        if not self._controls_single_messages:
            self._next_message_trigger = self.world.arm(_ANYTHING)
            return

        pending = self._find_in_flight(step.removeprefix(f"{GIVE} "))
        if pending is not None:
            self.network.give_early(pending.message)

    @property
    def _controls_single_messages(self) -> bool:
        """Whether messages are held until a step delivers them. Otherwise they pass by themselves."""
        return self.network.why_not is None

    def steps(self, times: int) -> str | None:
        """Deliver ``times`` messages. Return the first step. None if there is none, or messages pass by themselves."""
        if not self._controls_single_messages:
            if self.plan:
                return self.plan.popleft()
            # Let the cluster run, and stop it at each message that is not a heartbeat.
            while times and self.go(_PASSES_NS, at=(_ANYTHING,)):
                times -= 1
            return None

        self._deliveries_left = times
        step = self._next_message()
        if step is None:
            self.console.say("nothing is in flight: write, read, stand or go")
        return step

    def _next_message(self) -> str | None:
        """Return the file's next step, or the delivery of the oldest message. Heartbeats come last."""
        if self.plan:
            self._deliveries_left -= 1
            return self.plan.popleft()

        alive = self.world.alive()
        deliverable = [pending for pending in self.in_flight() if pending.message.target in alive]
        if not deliverable:
            self._deliveries_left = 0
            return None

        self._deliveries_left -= 1
        interesting = [pending for pending in deliverable if not is_idle_heartbeat(pending.message)]
        oldest = (interesting or deliverable)[0]
        return f"{GIVE} {oldest.name}"

    def _remember_step(self, step: str) -> str:
        """Keep a description of a step, to be displayed after its execution. Return the step."""
        verb, _, name = step.partition(" ")
        pending = self._find_in_flight(name)
        message = None if pending is None else pending.message
        if pending is None and verb == AGAIN:
            message = self.now.flight.delivered(name)

        self._last_step = step
        if message is not None and verb in _HAPPENED:
            # The copy of a lost message is its first delivery.
            happened = GIVE if verb == AGAIN and not self.played.has_delivered(name) else verb
            self._last_step = f"{describe_message(message)} {_HAPPENED[happened]}"
        return step

    def leader(self) -> str:
        """Return the node that was the leader last, even if it is down now."""
        term_by_leader = dict(self.now.flight.leaders)
        if not self._controls_single_messages:  # no messages are held, so use the recorded ones
            term_by_leader |= {node.name: node.term for node in self.world.nodes() if node.role == "leader"}
        return max(term_by_leader, key=lambda node: term_by_leader[node])

    def living_leader(self) -> str | None:
        """Return the node that was the leader last. None if it is down."""
        leader = self.leader()
        return leader if leader in self.world.alive() else None

    def _seconds(self) -> float:
        return (self.time.now_ns() - self.began_ns) / 1e9

    def quit(self) -> None:
        """End the schedule and the session."""
        self.over = True
        self.leaving = True

    @property
    def played(self) -> ScheduleResult:
        """Return the steps of the current schedule and their effects."""
        return self.now.played

    def say(self, text: str) -> None:
        """Display one line, with the cluster's time before it."""
        self.console.say(f"{self._seconds():8.3f} s  {text}")

    def more(self, text: str) -> None:
        """Display a continuation line, without a time."""
        self.console.say(f"            {text}")

    def in_flight(self) -> list[NumberedMessage]:
        """Return the messages in flight, the oldest first."""
        messages = []
        for name, message in self.now.flight.waiting():
            if not self.network.arrives(message):
                continue
            # The user sees small numbers, from 1, instead of the monitor's.
            number = self._display_numbers.setdefault(message.message, len(self._display_numbers) + 1)
            self._names_by_number[number] = name
            messages.append(NumberedMessage(number, name, message))
        return messages

    def _find_in_flight(self, name: str) -> NumberedMessage | None:
        return next((pending for pending in self.in_flight() if pending.name == name), None)

    def name_of(self, number: int) -> str | None:
        """Return the name of the message with this number, even if it was delivered. None if there is none."""
        return self._names_by_number.get(number)

    def print_new(self) -> None:
        """Display the messages and responses that are new since the last call."""
        for pending in self.in_flight():
            if pending.number not in self._shown_messages and not is_idle_heartbeat(pending.message):
                self._shown_messages.add(pending.number)
                self.more(f"sent {pending.number:>3}  {describe_message(pending.message)}")
        for operation in self.played.asked:
            if operation.poll() and id(operation) not in self._shown_responses:
                self._shown_responses.add(id(operation))
                self.more(f"answer    {operation}")

    def scene(self) -> dict[str, Any]:
        """Return the state of the cluster for a web page, as JSON."""
        self._note_arrivals()
        return {
            "at_s": round(self._seconds(), 3),
            "nodes": [asdict(node) for node in self.world.nodes()],
            "flight": [
                {"number": pending.number, "text": describe_message(pending.message)} for pending in self.in_flight()
            ],
            "next": self.plan[0] if self.plan else None,
            **draw_diagram(self.now.flight.came, self._came_at, self.played.steps),
        }

    def _note_arrivals(self) -> None:
        new = len(self.now.flight.came) - len(self._came_at)
        self._came_at += [len(self.played.steps)] * new

    def walk(self) -> str | None:
        """Execute all remaining steps of the file. Return the first one, or None if there is none."""
        self._is_running_file = True
        return self.plan.popleft() if self.plan else None

    def save(self, file: str, *, as_test: bool = False) -> None:
        """Write the steps so far as a scenario file or as a test. Raises InputError if that is impossible."""
        if as_test and not self.network.stands:
            raise InputError("this system's own timers have chosen the steps, so no test could repeat them")
        steps_with_effects = self._make_repeatable(self.played.steps, self.played.trace, self._visible_state()).steps
        # A file assumes that n1 is the first leader, so rename the nodes.
        steps = swap_leader((step for step, _ in steps_with_effects), self._first_leader, _FIRST)
        trace = swap_leader((effect for _, effect in steps_with_effects), self._first_leader, _FIRST)
        if as_test:
            from raftmon.driver.testing import options

            self.world.keep_test(steps, file)
            replay = format_command("pytest", file, options.REWRITE_OPTION)
        else:
            self.world.keep(list(zip(steps, trace, strict=True)), file)
            replay = format_command("raftmon", "step", file)
        self.console.say(f"saved {counted(len(steps_with_effects), 'step')} in {file}; to replay: {replay}")

    def back(self, number: int) -> None:
        """Reset the cluster, and repeat the first ``number`` steps. Raises InputError if there were fewer."""
        steps = self.played.steps
        trace = self.played.trace
        if number > len(steps):
            raise InputError(f"there were {len(steps)} steps so far; back to 0 is the beginning")

        # The state at that step is kept to compare the repetition with. Steps in the middle of a ``go`` have none.
        moment = self._checkpoints.get(number)
        state = () if moment is None else moment.state
        repetition = self._make_repeatable(steps[:number], trace[:number], state)
        self._steps_to_repeat = deque(step for step, _effect in repetition.steps)
        self._expected_state = None if moment is None else tuple(repetition.there)

        # The file continues from where it was after that step.
        steps_left = min(checkpoint.steps_left for step, checkpoint in self._checkpoints.items() if step <= number)
        self.plan = deque(self._file_steps[len(self._file_steps) - steps_left :])

        self.leaving = True  # ends this schedule; the next one begins with the repeated steps

    def _make_repeatable(self, steps: Sequence[str], trace: Sequence[str], there: Sequence[str]) -> RepeatableSteps:
        """Return the steps that an executor can repeat."""
        if self.network.stands:
            return make_repeatable(steps, trace, there)
        return RepeatableSteps(list(zip(steps, trace, strict=True)), list(there))

    def _visible_state(self) -> tuple[str, ...]:
        """Return the messages in flight and the responses, by which two executions of the same steps are compared."""
        names = [pending.name for pending in self.in_flight() if not comes_anyway(pending.name)]
        return (*names, *(str(operation) for operation in self.played.asked if operation.poll()))

    def go(self, lasting_ns: int | None = None, at: Sequence[str] = ()) -> bool:
        """Deliver all messages until a breakpoint, a trigger in ``at`` or a timeout. Return whether a trigger fired."""
        if waiting := self._find_waiting_break():
            self._announce_stop(describe_message(waiting))
            return True

        # Each armed trigger is a rule of the monitor that freezes the nodes. ``arm`` returns the rule's name.
        breakpoints = [self.world.arm(trigger) for trigger in (*self.breaks, *at) if trigger != FAULT]
        pending_triggers = self.faults.triggers if self.faults else []
        fault_triggers = {self.world.arm(trigger): trigger for trigger in pending_triggers}
        until_ns = None if lasting_ns is None else self.time.now_ns() + lasting_ns

        self.network.stops()  # discards earlier stops
        self.time.thaw()
        try:
            stop = self._deliver(until_ns, fault_triggers)
        finally:
            self.time.freeze()
            fired_at = {name: self.world.disarm(name) for name in (*breakpoints, *fault_triggers)}

        self._shown_steps = len(self.played.steps)
        self.now.flight.add(self.network.new())
        where = "" if stop is None else self._describe_stop(stop, fired_at)
        self._add_checkpoint()
        self._announce_stop(where)
        return stop is not None

    def _announce_stop(self, where: str) -> None:
        self.say(f"stopped at {where}" if where else "stopped")
        self.print_new()
        if where:
            self._passed_breaks = {pending.number for pending in self.in_flight()}

    def _find_waiting_break(self) -> TakenMessage | None:
        """Return a message that a step has put in flight, if a breakpoint selects it. The monitor saw it unarmed."""
        triggers = [parse_trigger(text, self.network.nodes) for text in self.breaks if text != FAULT]
        conditions = [trigger.happens for trigger in triggers if trigger.kind == "message" and trigger.nth == 1]
        for number, _, message in self.in_flight():
            head = MessageHead(**{name: getattr(message, name) for name in _HEAD_FIELDS})
            occasion = Occasion(Link(message.source, message.target), head)
            if number not in self._passed_breaks and any(happens(occasion, True) for happens in conditions):
                return message
        return None

    def _describe_stop(self, stop: Stop, fired_at: dict[str, str]) -> str:
        """Describe the message that stopped the nodes. ``fired_at`` has the monitor's description, by trigger."""
        for pending in self.in_flight():
            if pending.message.message == stop.at:
                return describe_message(pending.message)
        return fired_at.get(stop.stopped, "")

    def _update_faults(self, fired: str | None = None) -> bool:
        """Begin and end the faults that are due. Return whether one began."""
        begun = [] if self.faults is None else self.faults.act(self.time.now_ns(), fired)
        for sentence in begun:
            self.say(f"fault  {sentence}")
        return bool(begun)

    def _deliver(self, until_ns: int | None, fault_triggers: dict[str, str]) -> Stop | None:
        """Deliver all messages until a breakpoint fires, and return that stop. None if anything else ends the run.

        ``fault_triggers`` maps names of rules to triggers. Such a rule begins a fault, and is not a breakpoint.
        """
        flight = self.now.flight
        while True:
            flight.add(self.network.new())
            self._note_arrivals()

            fired = None
            for stop in self.network.stops():
                if stop.stopped not in fault_triggers:
                    return stop
                fired = fault_triggers.pop(stop.stopped)
                self.world.disarm(stop.stopped)
                # The rule has stopped the nodes. Let the freezer take over that stop, and resume them.
                self.time.freeze()
                self.time.thaw()

            if self._update_faults(fired) and FAULT in self.breaks:
                return None
            if self.console.stop_asked() or (until_ns is not None and self.time.now_ns() >= until_ns):
                return None

            self._deliver_waiting_messages()
            self.network.wait(_LOOK_S)

    def _deliver_waiting_messages(self) -> None:
        """Deliver all messages in flight, and record each as a step, except idle heartbeats."""
        flight = self.now.flight
        waiting = flight.waiting()
        self.network.give_all([message for _, message in waiting])
        for name, message in waiting:
            flight.take(name)
            if not is_idle_heartbeat(message):
                self.played.steps.append(f"{GIVE} {name}")
                self.played.trace.append("")  # its effect is unknown
