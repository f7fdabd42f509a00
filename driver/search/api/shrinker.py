"""Shortens a program that shows a finding, with many attempts in parallel.

The objects of a cluster share its faults and do not disturb each other. So each object executes another part of the
steps, and one run tries as many programs as there are objects. Each cluster tries other faults. The steps to remove are
drawn by their probability of being needed, as in probabilistic delta debugging. Many findings are races, so one attempt
without the finding proves little. If objects are not separate, a run tries one program with one object.
"""

from __future__ import annotations

import itertools
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from random import Random

from raftmon.adapters.api_spec import Api
from raftmon.driver.search.api.executor import PlayedProgram
from raftmon.driver.search.api.findings import FindingKind, Sign
from raftmon.driver.search.api.program import FaultStep, Program, RequestStep, Step
from raftmon.driver.search.api.shrink_passes import PLAINER, change, combined, shorter, simpler

SHORT = 5
"""A program with more steps probably has some that its finding does not need."""
_SURE = 0.9
_REQUEST, _FAULT = 0.1, 0.25  # maximum initial probability that a step is needed
_NEEDED = 3  # steps that a finding mostly needs
_TRIES, _COPIES = 12, 6
"""Number of programs per run, and number of objects with the same program if the finding names no object."""
_MOST_DRY, _MANY = 3, 12
_PLAIN, _LESS_PLAIN = 0.6, 0.7
"""The share of runs with simpler faults, and its factor after each of them that does not show the finding."""
_PLAINER_TRIES, _RACE_TRIES = 2, 8
"""Number of runs without the finding after which a simplification is given up, and the shortest program."""
_HOPELESS, _LEAST_PLAYS = 0.25, 24
"""If no shorter program has shown the finding after this share of the time and so many runs, it is a rare race: other
findings wait."""

Play = Callable[[Program], PlayedProgram]


@dataclass(slots=True)
class Needed:
    """The probability that each step is needed. ``shown`` of ``tried`` complete programs showed the finding."""

    random: Random
    chances: dict[int, float]
    shown: float = 0.0
    tried: float = 0.0

    def whole(self, hits: Sequence[bool]) -> None:
        """Count runs of the complete program."""
        self.shown += sum(hits)
        self.tried += len(hits)

    def omitted(self, numbers: Set[int]) -> frozenset[int]:
        """Draw the steps to remove, preferably those that are probably not needed."""
        order = sorted(numbers, key=lambda number: self.chances[number] * self.random.lognormvariate(0, 0.7))
        best, most, chance = 0, 0.0, 1.0
        for count, number in enumerate(order, 1):
            chance *= 1 - self.chances[number]
            if chance * count > most:
                best, most = count, chance * count
        return frozenset(order[:best])

    def missed(self, omitted: Set[int]) -> None:
        """Record that the finding did not show without these steps. One of them is needed, or it was chance."""
        rate = (self.shown + 1.4) / (self.tried + 2)
        chance = 1.0
        for number in omitted:
            chance *= 1 - self.chances[number]
        for number in omitted:
            self.chances[number] = min(0.97, self.chances[number] / (1 - rate * chance))

    def unneeded(self, omitted: Set[int], factor: float = 0.4) -> None:
        """Record that the finding showed without these steps."""
        for number in omitted:
            self.chances[number] *= factor


@dataclass(frozen=True, slots=True)
class _Short:
    """A short program: the requests and the faults that are left, by their numbers."""

    asks: Mapping[int, RequestStep]
    faults: Mapping[int, FaultStep]

    @property
    def cost(self) -> tuple[int, int]:
        return len(self.asks) + len(self.faults), sum(one.kind in PLAINER for one in self.faults.values())

    @property
    def numbers(self) -> set[int]:
        return {*self.asks, *self.faults}


@dataclass(slots=True)
class Shrinker:
    """Shortens programs of one object. ``plays`` counts the runs.

    ``clusters`` threads call ``play`` in parallel. Each leaves out other faults. All go on with the shortest program.
    """

    api: Api
    random: Random
    play: Play
    clusters: int = 1
    clock: Callable[[], float] = time.monotonic
    plays: int = 0
    _program: Program = field(init=False)
    _sign: Sign = field(init=False)
    _best: _Short = field(init=False)
    _needed: Needed = field(init=False)
    _before: list[_Short] = field(default_factory=list)
    _dry: int = 0
    _plain: float = _PLAIN
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def shrink(self, program: Program, sign: Sign, seconds: float, most_plays: float = math.inf) -> Program:
        """Return the shortest program of one object that still shows the finding, after at most ``seconds``.

        A program that is still long after ``most_plays`` runs is returned as it is.
        """
        began = self.clock()
        self._program, self._sign = program, sign
        steps = dict(enumerate(program.steps))
        self._best = _Short(
            {number: step for number, step in steps.items() if isinstance(step, RequestStep)},
            {number: step for number, step in steps.items() if isinstance(step, FaultStep)},
        )
        likely = min(_REQUEST, _NEEDED / max(len(steps), 1))
        chances = {n: _FAULT if n in self._best.faults and not self.together else likely for n in steps}
        reads = {name for name, one in self.api.requests.items() if one.reads and sign.kind is not FindingKind.RESPONSE}
        chances |= {number: likely / 10 for number, one in self._best.asks.items() if one.request in reads}
        self._needed = Needed(self.random, chances)
        ends = began + seconds * _HOPELESS, began + seconds * 0.75
        with ThreadPoolExecutor(self.clusters) as pool:
            for work in [pool.submit(self._leave_out, *ends, most_plays) for _ in range(self.clusters)]:
                work.result()
        hopeless = not self._before and self.clock() >= ends[0]
        self._program = self._shown_again()
        hopeless = hopeless or (self.plays >= most_plays and len(self._program.steps) > SHORT)
        # Later programs lack something of this one. An unneeded part costs more than the time to leave it out.
        return self._program if hopeless else self._plainer(max(began, self.clock() - seconds / 2) + seconds)

    @property
    def longer(self) -> list[Program]:
        """Return the result before it was made plain, and the longer programs that were the shortest one earlier."""
        return [self._program, *(one for one in self._earlier() if len(one.steps) > len(self._program.steps))]

    def _earlier(self) -> list[Program]:
        """Return all programs that became the shortest one at some time, the shortest first."""
        return [self._of(one) for one in (self._best, *reversed(self._before))]

    def _shown_again(self) -> Program:
        """Return the shortest program that shows the finding once more. Others may have shown it by chance."""
        *tries, whole = self._earlier()
        if self.together:  # a race hardly shows in one run, and the shortest program is worth more of them
            tries = tries[:1] * _RACE_TRIES + tries[1:]
        copies = 1 if not self.api.separate else _COPIES
        with ThreadPoolExecutor(self.clusters) as pool:
            for first in range(0, len(tries), self.clusters):
                some = tries[first : first + self.clusters]
                played = pool.map(lambda one: self.play(replace(one, copies=copies)), some)
                for one, result in zip(some, played, strict=True):
                    if result.hit(self._sign):
                        return one
        return whole

    def hits(self, programs: Sequence[Program]) -> list[bool]:
        """Return for each program with one object whether it shows the finding. All get the faults of the first."""
        self.plays += 1
        if self.together:
            (one,) = programs
            return [bool(self.play(replace(one, copies=_COPIES if self.api.separate else 1)).hit(self._sign))]
        hit = self.play(merged(programs)).hit(self._sign)
        return [number in hit for number in range(len(programs))]

    @property
    def together(self) -> bool:
        """Whether all objects must try the same program, because the finding does not name its object."""
        return not self.api.separate or not self._sign.kind.of_object

    def _leave_out(self, first: float, until: float, most_plays: float) -> None:
        """Try shorter programs until each remaining step is probably needed, or none has shown it until ``first``."""
        while self.plays < most_plays and self.clock() < (
            until if self._before or self.plays < _LEAST_PLAYS else first
        ):
            with self._lock:
                sure = min((self._needed.chances[one] for one in self._best.numbers), default=1.0) >= _SURE
                if sure or (self._before and len(self._best.numbers) <= _NEEDED):  # ``_plainer`` tries without each
                    return
                base, omissions = self._best, self._omissions()
                faults = self._some_faults(omissions)
            tries = [_Short({n: one for n, one in base.asks.items() if n not in out}, faults) for out in omissions]
            hits = self.hits([self._of(one) for one in tries])
            with self._lock:
                self._learn(base, tries, omissions, hits)

    def _learn(
        self, base: _Short, tries: Sequence[_Short], omissions: Sequence[frozenset[int]], hits: Sequence[bool]
    ) -> None:
        needed, gone = self._needed, frozenset(base.faults) - frozenset(tries[0].faults)
        if not tries[0].faults.items() <= base.faults.items():
            self._plain = _PLAIN if any(hits) else self._plain * _LESS_PLAIN
        elif not gone:
            needed.whole([hit for out, hit in zip(omissions, hits, strict=True) if not out])
        if sum(hits) < 1 + (bool(gone) and len(tries) > 1):  # one of many may be chance
            needed.missed(gone | omissions[0] if len(tries) == 1 else gone)
            self._dry = 0 if gone or len(tries) == 1 else self._dry + 1
            if self._dry >= _MOST_DRY and self._before:  # the shortest program showed the finding by chance
                self._best, self._dry = self._before.pop(), 0
            return
        self._dry = 0
        needed.unneeded(gone, 0.3)
        for out, hit in zip(omissions, hits, strict=True):
            (needed.unneeded if hit else needed.missed)(out)
        shortest = min((one for one, hit in zip(tries, hits, strict=True) if hit), key=lambda one: one.cost)
        if shortest.cost < self._best.cost:
            self._before.append(self._best)
            self._best = shortest

    def _some_faults(self, omissions: Sequence[frozenset[int]]) -> dict[int, FaultStep]:
        """Draw the faults of the next run. Few and simple faults are preferred, because they are fast."""
        random, kept = self.random, dict(self._best.faults)
        if self.together:
            kept = {number: step for number, step in kept.items() if number not in omissions[0]}
        elif len(kept) > 1 and random.random() < 0.6:
            (one,) = random.choices(list(kept), [self._needed.chances[number] for number in kept])
            kept = {one: kept[one]}
        elif kept and random.random() < (0.7 if len(kept) > 1 else 0.25):  # the only one is probably needed
            omitted = self._needed.omitted(kept.keys())
            kept = {number: step for number, step in kept.items() if number not in omitted}
        if random.random() < self._plain:
            kept = {number: replace(one, kind=PLAINER.get(one.kind, one.kind)) for number, one in kept.items()}
        return kept

    def _omissions(self) -> list[frozenset[int]]:
        """Draw the steps that each object leaves out. Two leave out none, to show that the faults suffice.

        If all objects try the same program, the cheapest way is to leave out faults with the requests.
        """
        asks = self._best.asks
        if self.together:
            order = sorted(self._best.numbers)
            if len(order) > _MANY and self.random.random() < 0.5:  # cut off what comes after the finding
                return [frozenset(order[self.random.randrange(len(order) // 4, len(order)) :])]
            return [self._needed.omitted(self._best.numbers) if self.random.random() < 0.9 else frozenset()]
        single = [frozenset({number}) for number in asks] if len(asks) <= _TRIES - 2 else []
        drawn = [self._needed.omitted(asks.keys()) for _ in range(_TRIES)]
        return [frozenset(), frozenset(), *single, *drawn][:_TRIES]

    def _of(self, short: _Short) -> Program:
        steps: dict[int, Step] = {**short.asks, **short.faults}
        return replace(self._program, steps=tuple(steps[number] for number in sorted(steps)))

    def _plainer(self, until: float) -> Program:
        """Return the program with simpler arguments, settings and faults that still shows the finding.

        Steps that turn out to be unneeded are removed, too. A change that failed waits for all others, and is then
        tried again. Changes that succeeded in the same round are tried in combination in the next one.
        """
        found, tried, both = self._program, Counter[frozenset[str]](), list[Program]()
        while self.clock() < until:
            variants = (*both, *shorter(found), *simpler(self.api, found))
            changes = {change(found, one): one for one in variants if one != found}
            most = _PLAINER_TRIES if len(found.steps) <= SHORT else _RACE_TRIES // 2
            order = sorted((one for one in changes if tried[one] < most), key=tried.__getitem__)
            if not order:
                break
            cluster = None if self.together else (found.faults, found.settings)
            shared = [one for one in order if (changes[one].faults, changes[one].settings) == cluster]
            runs = [shared[:_TRIES], *([one] for one in order if one not in shared), shared[:_TRIES]]
            runs = [run for run in runs if run][: self.clusters]
            with ThreadPoolExecutor(len(runs)) as pool:
                results = pool.map(self.hits, [[changes[one] for one in run] for run in runs])
                hits = list(zip(itertools.chain(*runs), itertools.chain(*results), strict=True))
            shown, missed = {one for one, hit in hits if hit}, [one for one, hit in hits if not hit]
            tried.update(missed)
            best = shown.difference(missed) or shown  # a change that never missed is less likely to be chance
            if better := [changes[one] for one in order if one in best]:
                found, both = better[0], [combined(found, better)]
        return found


def merged(programs: Sequence[Program]) -> Program:
    """Return one program in which each object executes one of ``programs``, with the faults of the first."""
    first = programs[0]
    sections = [_sections(one) for one in programs]
    steps: list[Step] = []
    for index, fault in enumerate([*first.faults, None]):
        for number, of_one in enumerate(sections):
            steps += [replace(step, object=number) for step in of_one[index]]
        if fault is not None:
            steps.append(fault)
    return replace(first, steps=tuple(steps), objects=tuple(one.objects[0] for one in programs), copies=1)


def _sections(program: Program) -> list[list[RequestStep]]:
    """Return the requests before each fault, and those after the last one."""
    found: list[list[RequestStep]] = [[]]
    for step in program.steps:
        if isinstance(step, RequestStep):
            found[-1].append(step)
        else:
            found.append([])
    return found
