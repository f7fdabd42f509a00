"""Draws schedules of messages, and chooses the order of their steps by priorities that change a few times.

See Burckhardt, Kothari, Musuvathi and Nagarakatte, "A Randomized Scheduler with Probabilistic Guarantees of Finding
Bugs", ASPLOS 2010. The threads are the channels between the nodes, the program, and late copies. Of the threads that
are ready, the one with the highest priority continues. At a few random steps, the running thread gets the lowest
priority.

The program of a schedule has a few rounds of operations and elections.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from raftmon.adapters.declarations import SearchedSystem
from raftmon.driver.testing.stepping.executor import Situation
from raftmon.driver.testing.stepping.steps import ADD, AGAIN, BEAT, DO, GIVE, KILL, LOSE, REMOVE, START, WAIT

AWAIT = "await"
DEAF = "deaf"
HEAL = "heal"
PAUSE = "pause"
"""Instructions besides the steps. ``AWAIT``: wait for responses while messages are in flight. ``DEAF``: deliver
messages to this node last. ``HEAL``: end that. ``PAUSE``: let time pass, so that a node retries a read."""

# The probabilities of the parts of a round.
_WRITE_TO_LEADER = 0.7
_AWAIT_WRITE = 0.8
_READS_AFTER_WRITE = 0.6
_READ_FROM_NODE = 0.6
_PAUSE_AFTER_READS = 0.1  # a pause takes longer than a schedule
_AWAIT_READS = 0.7
_DEAF_LEADER = 0.6
_HEAL_AFTER_ELECTION = 0.2

# The shares of the schedules with a crash, and with a change of the members.
_CRASHES = 0.1
_MEMBERS = 0.1

Program = list[tuple[str, str]]
"""(instruction, node), in order."""


def drawn_program(random: Random, nodes: Sequence[str], leader: str) -> Program:
    """Return a random program: rounds of a write, and of reads through several nodes at once.

    Between two rounds another node starts an election, and messages to the old leader may be delayed. A node may crash
    and restart. A member that never starts may be added, which changes the size of a majority.
    """
    program: Program = []
    rounds = random.choice((1, 2, 2, 2, 3))
    for number in range(1, rounds + 1):
        program.append(("write", leader if random.random() < _WRITE_TO_LEADER else random.choice(nodes)))
        if random.random() < _AWAIT_WRITE:
            program.append((AWAIT, leader))
        program += _draw_reads(random, nodes)
        if number == rounds:
            break

        for probability, instruction in ((_PAUSE_AFTER_READS, PAUSE), (_AWAIT_READS, AWAIT), (_DEAF_LEADER, DEAF)):
            if random.random() < probability:
                program.append((instruction, leader))

        # Another node starts an election, and is the presumed leader of the next round.
        leader = random.choice([node for node in nodes if node != leader])
        program.append(("stand", leader))
        if random.random() < _HEAL_AFTER_ELECTION:
            program.append((HEAL, leader))

    if random.random() < _CRASHES:
        _insert_pair(program, KILL, START, random, nodes)
    if random.random() < _MEMBERS:
        _insert_pair(program, ADD, REMOVE, random, nodes)
    return program


def _insert_pair(program: Program, begin: str, end: str, random: Random, nodes: Sequence[str]) -> None:
    """Insert two instructions for one random node at random positions, ``begin`` before ``end``."""
    node = random.choice(nodes)
    begin_index = random.randrange(len(program))
    program.insert(begin_index, (begin, node))
    end_index = random.randint(begin_index + 1, len(program))
    program.insert(end_index, (end, node))


def _draw_reads(random: Random, nodes: Sequence[str]) -> Program:
    shuffled = random.sample(nodes, len(nodes))
    return [("read", node) for node in shuffled if random.random() < _READ_FROM_NODE]


def drawn_writes(random: Random, nodes: Sequence[str], _leader: str) -> Program:
    """Return writes, one after another, for systems whose elections cannot be forced and whose reads may be stale."""
    program: Program = []
    for _ in range(random.randint(2, 4)):
        node = random.choice(nodes)
        program += [("write", node), (AWAIT, node)]
    return program


def drawn_operations(random: Random, nodes: Sequence[str], leader: str) -> Program:
    """Return writes, some followed by reads through several nodes, for systems whose elections cannot be forced."""
    program: Program = []
    for instruction, node in drawn_writes(random, nodes, leader):
        program.append((instruction, node))
        if instruction == AWAIT and random.random() < _READS_AFTER_WRITE:
            program += _draw_reads(random, nodes)
    return program


def draw_operations_at_leader(random: Random, nodes: Sequence[str], leader: str) -> Program:
    """Return ``drawn_operations`` with most writes at the leader, for clients that do not look for it."""
    program: Program = []
    writer = leader
    for instruction, node in drawn_operations(random, nodes, leader):
        if instruction == "write":
            writer = leader if random.random() < _WRITE_TO_LEADER else node
        program.append((instruction, node if instruction == "read" else writer))
    return program


_STEPS = 100
"""Priorities change only within this number of steps."""
_BEATS = 2
"""Rounds of heartbeats per schedule. They are sent if nothing else can cause a response."""
_WAITS = 4  # where heartbeats come by themselves
_LATE = 0.25
_PROGRAM = "program"
_COPIES = "copies"


@dataclass(frozen=True, slots=True)
class ScheduleParameters:
    """The parameters of a schedule: ``changes`` of priorities, and the shares of messages that are copied and lost.

    Messages of the kinds ``never`` are not copied. Later messages of the channel overtake a share ``late``. With
    ``timers``, nodes send heartbeats by themselves. With ``crashes``, the leader crashes if all clients have a response
    and a majority has lost an entry that it had acknowledged.
    """

    changes: int = 2
    copies: float = 0.0
    losses: float = 0.0
    never: Collection[str] = ()
    late: float = 0.0
    timers: bool = False
    crashes: bool = False


class PctScheduler:
    """Chooses steps by priority. Equal programs, draws and seeds lead to equal choices if the same messages arrive."""

    def __init__(self, program: Program, nodes: Sequence[str], draw: ScheduleParameters, random: Random) -> None:
        """Draw a priority for each source of steps ("thread"), and the steps at which a priority drops.

        The threads are the channels between nodes, the clients' program, and the copied or delayed messages.
        """
        self._program = deque(program)
        self._deferred_steps = deque[str]()
        self._nodes = nodes
        self._parameters = draw
        self._random = random

        # Each link has two channels. The one with a star carries etcd's appends.
        links = [f"{source}->{target}" for source in nodes for target in nodes if source != target]
        self._threads = [name for link in links for name in (link, f"{link}*")]
        self._priorities = {name: random.random() for name in (*self._threads, _PROGRAM, _COPIES)}
        self._priorities[_COPIES] -= random.choice((0, 1))  # in half of the schedules, copies come last
        self._change_points = {random.randrange(_STEPS) for _ in range(draw.changes)}

        self._lowest_priority = -1.0
        self._step = 0
        self._idle_rounds = 0
        self._pending_heartbeats: deque[str] = deque()
        self._overtaken: set[str] = set()
        self._crashed = False
        self._copies_outlast_clients = random.random() < _LATE  # copies come even when every client has its answer

    def next(self, now: Situation) -> str | None:
        """Return the next step, from the ready thread with the highest priority. None if the schedule is over.

        A thread is a source of steps: a channel with messages, the clients' program, or copied and delayed messages.
        """
        # These two instructions only change priorities, and are not steps.
        while self._next_instruction() in (DEAF, HEAL):
            self._change_priorities(*self._program.popleft())

        if self._crashed:
            return None
        # If a majority no longer has a committed entry, a crash of the leader exposes the loss.
        if self._parameters.crashes and not now.waiting and now.flight.majority_lost_entry(len(self._nodes)):
            return self._crash_leader(now)

        has_late_copies = self._deferred_steps and self._copies_outlast_clients
        if not (self._program or now.waiting or has_late_copies):
            return None  # whatever else is on its way is late, and lost

        next_messages = now.flight.next_messages(self._overtaken)
        ready = list(next_messages)
        awaits_response = self._next_instruction() == AWAIT and now.waiting and bool(next_messages)
        if self._program and not awaits_response:
            ready.append(_PROGRAM)
        if self._deferred_steps:
            ready.append(_COPIES)
        if not ready:
            return self._let_time_pass(now)

        thread = self._choose_thread(ready)
        if thread == _PROGRAM:
            return self._continue_program(now)
        if thread == _COPIES:
            step = self._deferred_steps.popleft()
            _verb, _, message = step.partition(" ")
            self._overtaken.discard(message)
            return step
        return self._draw_delivery(next_messages[thread], now)

    def _next_instruction(self) -> str | None:
        return self._program[0][0] if self._program else None

    def _crash_leader(self, now: Situation) -> str:
        """Return the schedule's last step, which kills the leader of the newest term."""
        self._crashed = True
        terms = now.flight.leaders
        leader = max(terms, key=lambda node: terms[node])
        return f"{KILL} {leader}"

    def _continue_program(self, now: Situation) -> str | None:
        """Return the step for the program's next instruction. If that needs no step, choose again."""
        instruction, node = self._program.popleft()
        if instruction == PAUSE and self._read_would_be_retried(now):
            return WAIT
        if instruction in (AWAIT, PAUSE):
            return self.next(now)
        if instruction in (KILL, START):
            return f"{instruction} {node}"
        return f"{DO} {instruction} {node}"

    def _read_would_be_retried(self, now: Situation) -> bool:
        """Whether waiting has an effect that no copy has: a node repeats its request for a read."""
        return not self._parameters.copies and any(
            request.f == "read" and not request.ended for request in now.played.asked
        )

    def _choose_thread(self, ready: list[str]) -> str:
        """Return the ready thread with the highest priority.

        At a few steps that were drawn in advance, that thread drops to the lowest priority, and the next one is chosen.
        """
        thread = max(ready, key=self._priorities.__getitem__)
        if self._step in self._change_points:
            self._lowest_priority -= 1
            self._priorities[thread] = self._lowest_priority
            thread = max(ready, key=self._priorities.__getitem__)
        self._step += 1
        return thread

    def _draw_delivery(self, name: str, now: Situation) -> str | None:
        """Return the step that delivers or loses a message. The message may also be put off, or come again later."""
        _source, _target, kind, *_numbers = name.split(" ")
        if self._chance(self._parameters.late):
            # Put the message aside, so that later ones overtake it, and choose another step.
            self._overtaken.add(name)
            self._deferred_steps.append(f"{GIVE} {name}")
            return self.next(now)
        if self._chance(self._parameters.losses):
            return f"{LOSE} {name}"

        may_be_copied = kind not in self._parameters.never
        if may_be_copied and self._chance(self._parameters.copies):
            self._deferred_steps.append(f"{AGAIN} {name}")
        return f"{GIVE} {name}"

    def _chance(self, probability: float) -> bool:
        """Return True with this probability. If it is 0, no random number is used up."""
        return probability > 0 and self._random.random() < probability

    def _let_time_pass(self, now: Situation) -> str | None:
        """Return a step that lets time pass: a wait, or a leader's next heartbeat. None after a few rounds."""
        if self._parameters.timers:  # the nodes send heartbeats by themselves
            self._idle_rounds += 1
            return WAIT if self._idle_rounds <= _WAITS else None

        if not self._pending_heartbeats:
            if self._idle_rounds >= _BEATS:
                return None
            self._idle_rounds += 1
            # Queue a heartbeat from each leader to each other node, the link with the highest priority first.
            pairs = [(leader, node) for leader in now.flight.leaders for node in self._nodes if node != leader]
            pairs.sort(key=lambda pair: -self._priorities["->".join(pair)])
            self._pending_heartbeats.extend(f"{BEAT} {leader} {node}" for leader, node in pairs)
        return self._pending_heartbeats.popleft()

    def _change_priorities(self, instruction: str, node: str) -> None:
        """Draw new priorities for HEAL. For DEAF, give the channels to ``node`` the lowest ones."""
        if instruction == HEAL:
            self._priorities.update({name: self._random.random() for name in (*self._threads, _PROGRAM)})
            return

        self._lowest_priority -= 1
        for channel in self._threads:  # such as "n1->n2" or "n1->n2*"
            if channel.rstrip("*").endswith(f">{node}"):
                # The random part orders these channels among themselves.
                self._priorities[channel] = self._lowest_priority - self._random.random() / 2


_CHANGES = (1, 2, 3, 4)
_SEEDS = 1 << 30
_MAX_INSTRUCTIONS = 24
_LONGEST_PIECE = 3  # of a program that a mutation inserts or removes


@dataclass(frozen=True, slots=True)
class GeneratedSchedule:
    """A schedule: the program of clients and elections, and its priorities."""

    program: tuple[tuple[str, str], ...]
    draw: ScheduleParameters
    seed: int
    mutated: bool = field(default=False, compare=False)

    @property
    def text(self) -> str:
        """Return the schedule as text for the user."""
        steps = ", ".join(" ".join(step) for step in self.program)
        return f"{steps}; changes {self.draw.changes}, copies {self.draw.copies:g}, seed {self.seed}"

    def to_json(self) -> dict[str, Any]:
        """Return the schedule as JSON for the corpus. ``ScheduleGenerator.read`` parses it."""
        return {
            "program": self.program,
            "changes": self.draw.changes,
            "copies": self.draw.copies,
            "seed": self.seed,
        }

    def priorities(self, nodes: Sequence[str]) -> PctScheduler:
        """Return the chooser of the schedule's steps."""
        return PctScheduler(list(self.program), nodes, self.draw, Random(self.seed))


@dataclass(slots=True)
class ScheduleGenerator:
    """Draws schedules for a system. ``draw`` has the common parameters, and the maximum share of copies."""

    system: SearchedSystem
    nodes: Sequence[str]
    random: Random
    draw: ScheduleParameters

    def fresh(self) -> GeneratedSchedule:
        """Return a new schedule: a random program, with random parameters for the order of its messages."""
        random = self.random
        copies_share = self.draw.copies
        program = self._program()
        # If copies are enabled, a schedule copies no message, the configured share, or all.
        copies = random.choice((0.0, copies_share, 1.0)) if copies_share else 0.0
        draw = replace(self.draw, changes=random.choice(_CHANGES), copies=copies)
        return GeneratedSchedule(tuple(program), draw, random.randrange(_SEEDS))

    def changed(self, parent: GeneratedSchedule, other: GeneratedSchedule | None) -> GeneratedSchedule:
        """Return ``parent`` in another order, or with steps removed or added. ``other`` may provide the new steps."""
        random = self.random
        program = list(parent.program)
        mutation = random.choice(("order", "order", "order", "leave out", "leave out", "put in", "lend"))
        if mutation == "order":
            draw = replace(parent.draw, changes=random.choice(_CHANGES))
            return replace(parent, draw=draw, seed=random.randrange(_SEEDS), mutated=True)

        index = random.randrange(len(program))
        if mutation == "leave out" and len(program) > _LONGEST_PIECE:
            # Remove as much as other mutations insert, or schedules would only grow.
            del program[index : index + random.randint(1, _LONGEST_PIECE)]
        else:
            # Insert a piece of the other schedule, or of a new random program.
            source = list(other.program) if mutation == "lend" and other is not None else self._program()
            first = random.randrange(len(source))
            program[index:index] = source[first : first + random.randint(1, _LONGEST_PIECE)]
        return replace(parent, program=tuple(program[:_MAX_INSTRUCTIONS]), mutated=True)

    def read(self, value: Mapping[str, Any]) -> GeneratedSchedule:
        """Parse a schedule of a corpus. Raises KeyError if it is of another kind."""
        program = tuple((str(instruction), str(node)) for instruction, node in value["program"])
        # An earlier search may have had copies, but the user may want none now.
        copies = float(value["copies"]) if self.draw.copies else 0.0
        return GeneratedSchedule(
            program, replace(self.draw, changes=int(value["changes"]), copies=copies), int(value["seed"])
        )

    def _program(self) -> Program:
        program: Program = self.system.drawn(self.random, self.nodes, self.nodes[0])
        return program
