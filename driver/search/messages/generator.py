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

AWAIT, DEAF, HEAL, PAUSE = "await", "deaf", "heal", "pause"
"""Instructions besides the steps. ``AWAIT``: wait for responses while messages are in flight. ``DEAF``: deliver
messages to this node last. ``HEAL``: end that. ``PAUSE``: let time pass, so that a node retries a read."""

_PAUSES = 0.1  # a pause takes longer than a schedule
_CRASHES, _MEMBERS = 0.1, 0.1  # shares of the schedules with either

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
        program.append(("write", leader if random.random() < 0.7 else random.choice(nodes)))
        if random.random() < 0.8:
            program.append((AWAIT, leader))
        program += [("read", node) for node in random.sample(nodes, len(nodes)) if random.random() < 0.6]
        if number == rounds:
            break
        if random.random() < _PAUSES:
            program.append((PAUSE, leader))
        if random.random() < 0.7:
            program.append((AWAIT, leader))
        if random.random() < 0.6:
            program.append((DEAF, leader))
        leader = random.choice([node for node in nodes if node != leader])
        program.append(("stand", leader))
        if random.random() < 0.2:
            program.append((HEAL, leader))
    for share, begin, end in ((_CRASHES, KILL, START), (_MEMBERS, ADD, REMOVE)):
        if random.random() < share:
            node = random.choice(nodes)
            at = random.randrange(len(program))
            program.insert(at, (begin, node))
            program.insert(random.randint(at + 1, len(program)), (end, node))
    return program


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
    for step in drawn_writes(random, nodes, leader):
        program.append(step)
        if step[0] == AWAIT and random.random() < 0.6:
            program += [("read", node) for node in random.sample(nodes, len(nodes)) if random.random() < 0.6]
    return program


_STEPS = 100
"""Priorities change only within this number of steps."""
_BEATS = 2
"""Rounds of heartbeats per schedule. They are sent if nothing else can cause a response."""
_WAITS = 4  # where heartbeats come by themselves
_LATE = 0.25
_PROGRAM, _COPIES = "program", "copies"


@dataclass(frozen=True, slots=True)
class Draw:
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


class Priorities:
    """Chooses steps by priority. Equal programs, draws and seeds lead to equal choices if the same messages arrive."""

    def __init__(self, program: Program, nodes: Sequence[str], draw: Draw, random: Random) -> None:
        self._program, self._copies = deque(program), deque[str]()
        self._nodes, self._draw, self._random = nodes, draw, random
        links = [f"{source}->{target}" for source in nodes for target in nodes if source != target]
        self._threads = [name for link in links for name in (link, f"{link}*")]
        self._ranks = {name: random.random() for name in (*self._threads, _PROGRAM, _COPIES)}
        self._ranks[_COPIES] -= random.choice((0, 1))
        self._changes = {random.randrange(_STEPS) for _ in range(draw.changes)}
        self._lowest, self._step, self._rounds = -1.0, 0, 0
        self._beats: deque[str] = deque()
        self._aside: set[str] = set()
        self._crashed = False
        self._late = random.random() < _LATE  # copies come even when every client has its answer

    def next(self, now: Situation) -> str | None:
        """Return the next step. None if the program is over and no client can get another response."""
        while self._program and self._program[0][0] in (DEAF, HEAL):
            self._turn(*self._program.popleft())
        acknowledged = self._draw.crashes and not now.waiting
        if acknowledged and not self._crashed and now.flight.taken_back(len(self._nodes)):
            self._crashed = True
            self._program.clear()
            self._copies.clear()
            return f"{KILL} {max(now.flight.leaders, key=now.flight.leaders.__getitem__)}"
        if self._crashed:
            return None
        heads = now.flight.heads(self._aside)
        ready = list(heads)
        if self._program and not (self._program[0][0] == AWAIT and now.waiting and ready):
            ready.append(_PROGRAM)
        if self._copies:
            ready.append(_COPIES)
        if not (self._program or now.waiting or (self._copies and self._late)):
            return None  # whatever else is on its way is late, and lost
        if not ready:
            return self._beat(now)
        thread = self._chosen(ready)
        if thread == _PROGRAM:
            what, node = self._program.popleft()
            if what == PAUSE and self._asks_again(now):
                return WAIT
            if what in (KILL, START):
                return f"{what} {node}"
            return self.next(now) if what in (AWAIT, PAUSE) else f"{DO} {what} {node}"
        if thread == _COPIES:
            step = self._copies.popleft()
            self._aside.discard(step.partition(" ")[2])
            return step
        return self._delivery(heads[thread], now)

    def _asks_again(self, now: Situation) -> bool:
        """Whether waiting has an effect that no copy has: a node repeats its request for a read."""
        return not self._draw.copies and any(one.f == "read" and not one.ended for one in now.played.asked)

    def _chosen(self, ready: list[str]) -> str:
        thread = max(ready, key=self._ranks.__getitem__)
        if self._step in self._changes:
            self._lowest -= 1
            self._ranks[thread] = self._lowest
            thread = max(ready, key=self._ranks.__getitem__)
        self._step += 1
        return thread

    def _delivery(self, name: str, now: Situation) -> str | None:
        kind = name.split(" ", 3)[2]
        if self._draw.late and self._random.random() < self._draw.late:
            self._aside.add(name)
            self._copies.append(f"{GIVE} {name}")
            return self.next(now)
        if self._draw.losses and self._random.random() < self._draw.losses:
            return f"{LOSE} {name}"
        if self._draw.copies and kind not in self._draw.never and self._random.random() < self._draw.copies:
            self._copies.append(f"{AGAIN} {name}")
        return f"{GIVE} {name}"

    def _beat(self, now: Situation) -> str | None:
        """Return a step that lets time pass: a wait, or a leader's next heartbeat. None after a few rounds."""
        if self._draw.timers:
            self._rounds += 1
            return WAIT if self._rounds <= _WAITS else None
        if not self._beats:
            if self._rounds >= _BEATS:
                return None
            self._rounds += 1
            pairs = [(leader, node) for leader in now.flight.leaders for node in self._nodes if node != leader]
            pairs.sort(key=lambda pair: -self._ranks["->".join(pair)])
            self._beats.extend(f"{BEAT} {leader} {node}" for leader, node in pairs)
        return self._beats.popleft()

    def _turn(self, what: str, node: str) -> None:
        if what == HEAL:
            self._ranks.update({name: self._random.random() for name in (*self._threads, _PROGRAM)})
            return
        self._lowest -= 1
        to_it = [name for name in self._threads if name.rstrip("*").endswith(f">{node}")]
        self._ranks.update({name: self._lowest - self._random.random() / 2 for name in to_it})


_CHANGES = (1, 2, 3, 4)
_SEEDS = 1 << 30
_MOST = 24  # steps of a program
_LENT = 3  # at once


@dataclass(frozen=True, slots=True)
class Drawn:
    """A schedule: the program of clients and elections, and its priorities."""

    program: tuple[tuple[str, str], ...]
    draw: Draw
    seed: int
    mutated: bool = field(default=False, compare=False)

    @property
    def text(self) -> str:
        """Return the schedule as text for the user."""
        steps = ", ".join(" ".join(step) for step in self.program)
        return f"{steps}; changes {self.draw.changes}, copies {self.draw.copies:g}, seed {self.seed}"

    def to_json(self) -> dict[str, Any]:
        """Return the schedule as JSON for the corpus. ``OrderDrawer.read`` parses it."""
        return {
            "program": self.program,
            "changes": self.draw.changes,
            "copies": self.draw.copies,
            "seed": self.seed,
        }

    def priorities(self, nodes: Sequence[str]) -> Priorities:
        """Return the chooser of the schedule's steps."""
        return Priorities(list(self.program), nodes, self.draw, Random(self.seed))


@dataclass(slots=True)
class OrderDrawer:
    """Draws schedules for a system. ``draw`` has the common parameters, and the maximum share of copies."""

    system: SearchedSystem
    nodes: Sequence[str]
    random: Random
    draw: Draw

    def fresh(self) -> Drawn:
        """Return a new schedule."""
        random, most = self.random, self.draw.copies
        program = self._program()
        copies = random.choice((0.0, most, 1.0)) if most else 0.0
        draw = replace(self.draw, changes=random.choice(_CHANGES), copies=copies)
        return Drawn(tuple(program), draw, random.randrange(_SEEDS))

    def changed(self, parent: Drawn, other: Drawn | None) -> Drawn:
        """Return ``parent`` in another order, or with steps removed or added. ``other`` may provide the new steps."""
        random, program = self.random, list(parent.program)
        what = random.choice(("order", "order", "order", "leave out", "leave out", "put in", "lend"))
        if what == "order":
            draw = replace(parent.draw, changes=random.choice(_CHANGES))
            return replace(parent, draw=draw, seed=random.randrange(_SEEDS), mutated=True)
        at = random.randrange(len(program))
        if what == "leave out" and len(program) > _LENT:
            del program[at : at + random.randint(1, _LENT)]  # as much as others put in, or schedules would only grow
        else:
            source = list(other.program) if what == "lend" and other is not None else self._program()
            first = random.randrange(len(source))
            program[at:at] = source[first : first + random.randint(1, _LENT)]
        return replace(parent, program=tuple(program[:_MOST]), mutated=True)

    def read(self, value: Mapping[str, Any]) -> Drawn:
        """Parse a schedule of a corpus. Raises KeyError if it is of another kind."""
        program = tuple((str(what), str(node)) for what, node in value["program"])
        # An earlier search may have had copies, but the user may want none now.
        copies = float(value["copies"]) if self.draw.copies else 0.0
        return Drawn(program, replace(self.draw, changes=int(value["changes"]), copies=copies), int(value["seed"]))

    def _program(self) -> Program:
        program: Program = self.system.drawn(self.random, self.nodes, self.nodes[0])
        return program
