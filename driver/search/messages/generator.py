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
from raftmon.driver.search.messages.executor import Situation
from raftmon.driver.search.messages.steps import ADD, AGAIN, BEAT, DO, GIVE, KILL, LOSE, REMOVE, START, WAIT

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

        leader = random.choice([node for node in nodes if node != leader])
        program.append(("stand", leader))
        if random.random() < _HEAL_AFTER_ELECTION:
            program.append((HEAL, leader))

    for share, begin, end in ((_CRASHES, KILL, START), (_MEMBERS, ADD, REMOVE)):
        if random.random() < share:
            node = random.choice(nodes)
            begin_index = random.randrange(len(program))
            program.insert(begin_index, (begin, node))
            program.insert(random.randint(begin_index + 1, len(program)), (end, node))
    return program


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
        self._program = deque(program)
        self._copies = deque[str]()
        self._nodes = nodes
        self._draw = draw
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
        self._beats: deque[str] = deque()
        self._overtaken: set[str] = set()
        self._crashed = False
        self._copies_outlast_clients = random.random() < _LATE  # copies come even when every client has its answer

    def next(self, now: Situation) -> str | None:
        """Return the next step. None if the program is over and no client can get another response."""
        while self._next_instruction() in (DEAF, HEAL):
            self._change_priorities(*self._program.popleft())

        if self._crashed:
            return None
        if self._draw.crashes and not now.waiting and now.flight.majority_lost_entry(len(self._nodes)):
            return self._crash_leader(now)

        has_late_copies = self._copies and self._copies_outlast_clients
        if not (self._program or now.waiting or has_late_copies):
            return None  # whatever else is on its way is late, and lost

        next_messages = now.flight.next_messages(self._overtaken)
        ready = list(next_messages)
        awaits_response = self._next_instruction() == AWAIT and now.waiting and bool(next_messages)
        if self._program and not awaits_response:
            ready.append(_PROGRAM)
        if self._copies:
            ready.append(_COPIES)
        if not ready:
            return self._let_time_pass(now)

        thread = self._choose_thread(ready)
        if thread == _PROGRAM:
            return self._continue_program(now)
        if thread == _COPIES:
            step = self._copies.popleft()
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
        return not self._draw.copies and any(request.f == "read" and not request.ended for request in now.played.asked)

    def _choose_thread(self, ready: list[str]) -> str:
        """Return the ready thread with the highest priority. At a change point, that thread first gets the lowest."""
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
        if self._draw.late and self._random.random() < self._draw.late:
            self._overtaken.add(name)
            self._copies.append(f"{GIVE} {name}")
            return self.next(now)
        if self._draw.losses and self._random.random() < self._draw.losses:
            return f"{LOSE} {name}"
        if self._draw.copies and kind not in self._draw.never and self._random.random() < self._draw.copies:
            self._copies.append(f"{AGAIN} {name}")
        return f"{GIVE} {name}"

    def _let_time_pass(self, now: Situation) -> str | None:
        """Return a step that lets time pass: a wait, or a leader's next heartbeat. None after a few rounds."""
        if self._draw.timers:
            self._idle_rounds += 1
            return WAIT if self._idle_rounds <= _WAITS else None

        if not self._beats:
            if self._idle_rounds >= _BEATS:
                return None
            self._idle_rounds += 1
            pairs = [(leader, node) for leader in now.flight.leaders for node in self._nodes if node != leader]
            pairs.sort(key=lambda pair: -self._priorities["->".join(pair)])
            self._beats.extend(f"{BEAT} {leader} {node}" for leader, node in pairs)
        return self._beats.popleft()

    def _change_priorities(self, instruction: str, node: str) -> None:
        """Draw new priorities for HEAL. For DEAF, give the channels to ``node`` the lowest ones."""
        if instruction == HEAL:
            self._priorities.update({name: self._random.random() for name in (*self._threads, _PROGRAM)})
            return

        self._lowest_priority -= 1
        incoming = [name for name in self._threads if name.rstrip("*").endswith(f">{node}")]
        self._priorities.update({name: self._lowest_priority - self._random.random() / 2 for name in incoming})


_CHANGES = (1, 2, 3, 4)
_SEEDS = 1 << 30
_MOST_INSTRUCTIONS = 24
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
        """Return a new schedule."""
        random = self.random
        copies_share = self.draw.copies
        program = self._program()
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
            source = list(other.program) if mutation == "lend" and other is not None else self._program()
            first = random.randrange(len(source))
            program[index:index] = source[first : first + random.randint(1, _LONGEST_PIECE)]
        return replace(parent, program=tuple(program[:_MOST_INSTRUCTIONS]), mutated=True)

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
