"""Tells the shrinker how programs are shortened, with many attempts in each run.

The objects of a cluster share its faults and do not disturb each other. So each object executes another part of the
requests, and one run tries as many programs as there are objects. Each cluster tries other faults. If objects are not
separate, or if the failure names no object, a run tries a single program.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import compress
from random import Random
from typing import TypeVar

from raftmon.adapters.api_spec import Api
from raftmon.driver.testing.server_features.api_findings import FailureSignature, FindingKind
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep, Step
from raftmon.driver.tools.search.api.shrink_passes import PLAINER, change, combined, shorter_or_simpler
from raftmon.driver.tools.trials.removal import TYPICALLY_NEEDED, Removal, StepOdds, initial_probability
from raftmon.driver.tools.trials.shrinker import Shrinker, Simplification

SHORT = 5
"""A program with more steps probably has some that its finding does not need."""

_PROGRAMS_PER_RUN = 12
_COMPLETE_PER_RUN = 2  # programs with all requests, which show that the faults suffice
_COPIES = 6  # objects of a run with a single program
_MANY_STEPS = 12

_FAULT_IS_NEEDED = 0.25  # initial probability
_READ_FACTOR = 0.1  # a read is less likely to be needed than a write
_UNNEEDED_FAULT_FACTOR = 0.3

# Probabilities for drawing an attempt
_P_TRUNCATE = 0.5
_P_OMIT_STEPS = 0.9
_P_SINGLE_FAULT = 0.6
_P_OMIT_FAULTS = 0.7
_P_OMIT_ONLY_FAULT = 0.25
_P_PLAIN_FAULTS = 0.6
_PLAIN_FAULTS_DECAY = 0.7  # after each miss with them

# Runs without the failure, after which something is given up
_MAX_MISSES_WITH_ALL_FAULTS = 3
_MAX_MISSES_IF_SHORT = 2
_MAX_MISSES_IF_LONG = 4
_MAX_MISSES_OF_SHORTEST = 8

_REMOVAL_SHARE = 0.75  # of the time
# If no shorter program has failed after this share of the time and so many runs, the failure is a rare race.
_HOPELESS_SHARE = 0.25
_HOPELESS_RUNS = 24


@dataclass(frozen=True, slots=True)
class _Oracle:
    """Decides whether programs of one object show a failure."""

    api: Api
    play: Callable[[Program], ProgramResult]
    signature: FailureSignature

    @property
    def shares_runs(self) -> bool:
        """Whether different programs can share a run, because the failure names an independent object."""
        return self.api.separate and self.signature.kind.concerns_one_object

    def fails_alone(self, program: Program) -> bool:
        copies = _COPIES if self.api.separate else 1
        return bool(self.play(replace(program, copies=copies)).failed_objects(self.signature))

    def run_batch(self, programs: Sequence[Program]) -> list[bool]:
        """Return for each program whether it fails. All have the same faults."""
        if not self.shares_runs:
            return [self.fails_alone(program) for program in programs]
        failed_objects = self.play(merged(programs)).failed_objects(self.signature)
        return [index in failed_objects for index in range(len(programs))]


@dataclass(frozen=True, slots=True)
class _Subprogram:
    """The requests and the faults that are left of a program, by their original positions."""

    requests: Mapping[int, RequestStep]
    faults: Mapping[int, FaultStep]

    @property
    def positions(self) -> set[int]:
        return {*self.requests, *self.faults}

    @property
    def cost(self) -> tuple[int, int]:
        """Return the number of steps, and the number of faults that could be simpler."""
        return len(self.positions), sum(fault.kind in PLAINER for fault in self.faults.values())


@dataclass(frozen=True, slots=True)
class _Batch:
    """One run with ``faults``. Each object has the requests of ``base`` without one of the ``omissions``."""

    base: _Subprogram
    faults: Mapping[int, FaultStep]
    omissions: Sequence[frozenset[int]]

    @property
    def subprograms(self) -> list[_Subprogram]:
        return [_Subprogram(_omit(self.base.requests, omitted), self.faults) for omitted in self.omissions]

    @property
    def omitted_faults(self) -> frozenset[int]:
        return frozenset(self.base.faults.keys() - self.faults.keys())

    @property
    def has_simpler_faults(self) -> bool:
        return any(fault != self.base.faults[position] for position, fault in self.faults.items())


_Step = TypeVar("_Step")


def _omit(steps: Mapping[int, _Step], omitted: Set[int]) -> dict[int, _Step]:
    return {position: step for position, step in steps.items() if position not in omitted}


class _ProgramRemoval(Removal[_Batch, list[bool]]):
    """Removes requests and faults from a program."""

    def __init__(self, program: Program, oracle: _Oracle, random: Random) -> None:
        self._program = program
        self._oracle = oracle
        self._random = random

        steps = dict(enumerate(program.steps))
        self._shortest = _Subprogram(
            requests={position: step for position, step in steps.items() if isinstance(step, RequestStep)},
            faults={position: step for position, step in steps.items() if isinstance(step, FaultStep)},
        )
        self._predecessors: list[_Subprogram] = []  # the earlier shortest ones, to fall back on

        probabilities_of_need = {position: self._estimate_need(step) for position, step in steps.items()}
        self._odds = StepOdds(probabilities_of_need, random)
        self._misses_with_all_faults = 0  # consecutive runs that omitted no fault, and yet did not fail
        self._p_plain_faults = _P_PLAIN_FAULTS  # the probability of trying simpler kinds of faults

    @property
    def has_progressed(self) -> bool:
        return bool(self._predecessors)

    @property
    def history(self) -> list[Program]:
        """Return all programs that were the shortest one at some time, from the shortest to the original."""
        return [self._assemble(subprogram) for subprogram in (self._shortest, *reversed(self._predecessors))]

    def propose(self) -> _Batch | None:
        """Return the next run, which omits random steps of the shortest failing program. None if shrinking is done."""
        positions = self._shortest.positions
        # Of so few steps, the later simplification omits each one anyway.
        is_short_enough = self.has_progressed and len(positions) <= TYPICALLY_NEEDED
        if is_short_enough or self._odds.are_settled(positions):
            return None

        if self._oracle.shares_runs:
            # Each object of the run tries other requests, under the same faults.
            omissions = self._draw_request_omissions()
            faults = self._draw_faults()
        else:
            omissions = [self._draw_step_omission()]
            faults = _omit(self._shortest.faults, omissions[0])

        # Sometimes also replace each fault by a simpler kind.
        if self._random.random() < self._p_plain_faults:
            for position, fault in faults.items():
                faults[position] = replace(fault, kind=PLAINER.get(fault.kind, fault.kind))
        return _Batch(self._shortest, faults, omissions)

    def execute(self, attempt: _Batch) -> list[bool]:
        return self._oracle.run_batch([self._assemble(subprogram) for subprogram in attempt.subprograms])

    def learn(self, attempt: _Batch, outcome: list[bool]) -> None:
        """Learn from a run. ``outcome`` has for each of its programs whether it failed."""
        if attempt.has_simpler_faults:
            # Try simpler faults less often while they do not reproduce the failure.
            if any(outcome):
                self._p_plain_faults = _P_PLAIN_FAULTS
            else:
                self._p_plain_faults *= _PLAIN_FAULTS_DECAY
        elif not attempt.omitted_faults:
            # The programs that omit nothing measure how reliably the failure shows.
            results = zip(attempt.omissions, outcome, strict=True)
            self._odds.record_complete_runs([failed for omitted, failed in results if not omitted])

        # One failure among many objects may be chance, and does not prove that a fault is unneeded.
        required_failures = 2 if attempt.omitted_faults and self._oracle.shares_runs else 1
        if sum(outcome) >= required_failures:
            self._learn_from_failures(attempt, outcome)
        else:
            self._learn_from_miss(attempt)

    def _learn_from_failures(self, batch: _Batch, outcome: Sequence[bool]) -> None:
        """Learn from a run that reproduced the failure, and continue with its shortest program that failed.

        If a program failed without some steps (a hit), these are less likely to be needed. If it passed (a miss), they
        are more likely to be.
        """
        self._misses_with_all_faults = 0
        self._odds.record_hit(batch.omitted_faults, _UNNEEDED_FAULT_FACTOR)
        for omitted, failed in zip(batch.omissions, outcome, strict=True):
            if failed:
                self._odds.record_hit(omitted)
            else:
                self._odds.record_miss(omitted)

        failing = compress(batch.subprograms, outcome)
        cheapest = min(failing, key=lambda subprogram: subprogram.cost)
        if cheapest.cost < self._shortest.cost:
            self._predecessors.append(self._shortest)
            self._shortest = cheapest

    def _learn_from_miss(self, batch: _Batch) -> None:
        """Learn from a run without the failure: the steps that all its programs omitted may be needed."""
        if not self._oracle.shares_runs:
            self._odds.record_miss(batch.omissions[0])
        elif batch.omitted_faults:
            self._odds.record_miss(batch.omitted_faults)
            self._misses_with_all_faults = 0
        else:
            self._misses_with_all_faults += 1

        # If even the complete shortest program keeps passing, it had failed by chance.
        if self._misses_with_all_faults >= _MAX_MISSES_WITH_ALL_FAULTS and self._predecessors:
            self._shortest = self._predecessors.pop()
            self._misses_with_all_faults = 0

    def _estimate_need(self, step: Step) -> float:
        """Return the initial probability that a step is needed. Reads rarely are, unless a response is wrong."""
        probability = initial_probability(len(self._program.steps))
        if isinstance(step, FaultStep):
            return _FAULT_IS_NEEDED if self._oracle.shares_runs else probability

        request = self._oracle.api.requests.get(step.request)
        if request is not None and request.reads and self._oracle.signature.kind is not FindingKind.RESPONSE:
            return probability * _READ_FACTOR
        return probability

    def _draw_request_omissions(self) -> list[frozenset[int]]:
        """Return for each program of the next run the positions of the requests that it omits.

        The first programs omit nothing. If there is room, one program per request omits just that request. The rest
        omit random sets.
        """
        requests = self._shortest.requests
        omissions = [frozenset[int]()] * _COMPLETE_PER_RUN
        if len(omissions) + len(requests) <= _PROGRAMS_PER_RUN:
            omissions += [frozenset({position}) for position in requests]
        omissions += [self._odds.choose_omission(requests) for _ in range(_PROGRAMS_PER_RUN)]
        return omissions[:_PROGRAMS_PER_RUN]

    def _draw_faults(self) -> dict[int, FaultStep]:
        """Draw the faults that all objects of a run share. Few faults are preferred, because they are fast."""
        faults = dict(self._shortest.faults)
        if len(faults) > 1 and self._random.random() < _P_SINGLE_FAULT:
            weights = [self._odds.needed[position] for position in faults]
            (position,) = self._random.choices(list(faults), weights)
            return {position: faults[position]}

        p_omit = _P_OMIT_FAULTS if len(faults) > 1 else _P_OMIT_ONLY_FAULT
        if faults and self._random.random() < p_omit:
            return _omit(faults, self._odds.choose_omission(faults))
        return faults

    def _draw_step_omission(self) -> frozenset[int]:
        """Draw the requests and faults that a run with a single program omits."""
        positions = self._shortest.positions
        if len(positions) > _MANY_STEPS and self._random.random() < _P_TRUNCATE:
            # Steps after the failure are unneeded. Keep at least the first quarter.
            cut = self._random.randrange(len(positions) // 4, len(positions))
            return frozenset(sorted(positions)[cut:])
        if self._random.random() < _P_OMIT_STEPS:
            return self._odds.choose_omission(positions)
        return frozenset()  # measures the rate of the failure

    def _assemble(self, subprogram: _Subprogram) -> Program:
        steps: dict[int, Step] = {**subprogram.requests, **subprogram.faults}
        return replace(self._program, steps=tuple(steps[position] for position in sorted(steps)))


@dataclass(frozen=True)
class _ProgramSimplification(Simplification[Program]):
    """Simplifies the arguments, settings and faults of a program."""

    oracle: _Oracle
    list_variants: Callable[[Program], Iterable[Program]]

    def variants(self, case: Program) -> Iterable[Program]:
        return self.list_variants(case)

    def execute(self, batch: Sequence[Program]) -> list[Program | None]:
        outcome = self.oracle.run_batch(batch)
        return [program if failed else None for program, failed in zip(batch, outcome, strict=True)]

    def identify_change(self, case: Program, variant: Program) -> Hashable:
        return change(case, variant)

    def max_misses(self, case: Program) -> int:
        return _MAX_MISSES_IF_SHORT if len(case.steps) <= SHORT else _MAX_MISSES_IF_LONG

    def batches(self, case: Program, variants: Mapping[Hashable, Program]) -> list[list[Hashable]]:
        """Group the keys of the variants into runs.

        Variants with the faults and server settings of ``case`` can share a run. Each other variant needs its own. The
        shared run is listed again at the end, so that a spare cluster repeats it.
        """
        shared: list[Hashable] = []
        single_runs: list[list[Hashable]] = []
        for key, variant in variants.items():
            if self.oracle.shares_runs and variant.faults == case.faults and variant.settings == case.settings:
                shared.append(key)
            else:
                single_runs.append([key])

        shared_run = shared[:_PROGRAMS_PER_RUN]
        return [shared_run, *single_runs, shared_run] if shared_run else single_runs

    def combine(self, case: Program, variants: Sequence[Program]) -> list[Program]:
        return [combined(case, variants)]


@dataclass(slots=True)
class ProgramShrinker:
    """Shortens a program of one object on ``clusters`` clusters, and divides the time between removing and simplifying.

    ``variants`` yields the simpler variants of a program. ``plays`` counts the runs. ``fallbacks`` are the intermediate
    results, the shortest first.
    """

    api: Api
    random: Random
    play: Callable[[Program], ProgramResult]
    clusters: int = 1
    clock: Callable[[], float] = time.monotonic
    variants: Callable[[Program], Iterable[Program]] | None = None
    plays: int = 0
    fallbacks: list[Program] = field(default_factory=list)

    def shrink(
        self, program: Program, signature: FailureSignature, seconds: float, max_runs: float = math.inf
    ) -> Program:
        """Return the simplest program that still fails, after about ``seconds``.

        A program that is still long after ``max_runs`` runs is not simplified.
        """
        began = self.clock()
        oracle = _Oracle(self.api, self.play, signature)
        removal = _ProgramRemoval(program, oracle, self.random)

        def must_stop() -> bool:
            looks_hopeless = not removal.has_progressed and shrinker.runs >= _HOPELESS_RUNS
            share = _HOPELESS_SHARE if looks_hopeless else _REMOVAL_SHARE
            return shrinker.runs >= max_runs or self.clock() >= began + seconds * share

        # First remove steps, for a share of the time.
        shrinker = Shrinker(self.clusters, must_stop)
        shrinker.run_removal(removal)
        self.plays += shrinker.runs
        is_hopeless = not removal.has_progressed and self.clock() >= began + seconds * _HOPELESS_SHARE

        # The shortest program may have failed by chance, so confirm it, and keep the longer ones in reserve.
        shortest = self._select_failing(removal.history, oracle)
        self.fallbacks = [shortest, *(longer for longer in removal.history if len(longer.steps) > len(shortest.steps))]
        is_long_and_out_of_runs = self.plays >= max_runs and len(shortest.steps) > SHORT
        if is_hopeless or is_long_and_out_of_runs:
            return shortest

        # Then simplify the remaining steps, for at least half of the time: the search will avoid whatever is left.
        return self.simplify(shortest, signature, deadline=max(began + seconds, self.clock() + seconds / 2))

    def simplify(self, program: Program, signature: FailureSignature, deadline: float) -> Program:
        """Return the program with the simplest arguments, settings and faults with which it still fails."""
        variants = self.variants or partial(shorter_or_simpler, self.api)
        simplification = _ProgramSimplification(_Oracle(self.api, self.play, signature), variants)

        shrinker = Shrinker(self.clusters, stop=lambda: self.clock() >= deadline)
        simplest = shrinker.run_simplification(program, simplification)
        self.plays += shrinker.runs
        return simplest

    def _select_failing(self, shortest_first: Sequence[Program], oracle: _Oracle) -> Program:
        """Return the first program that fails once more, or else the last. The others may have failed by chance."""
        *attempts, original = shortest_first
        if not oracle.shares_runs:
            # A run is then a single try, in which a race hardly shows. So the shortest program gets several runs.
            repeats_of_shortest = attempts[:1] * _MAX_MISSES_OF_SHORTEST
            attempts = repeats_of_shortest + attempts[1:]

        with ThreadPoolExecutor(self.clusters) as threads:
            for start in range(0, len(attempts), self.clusters):
                programs = attempts[start : start + self.clusters]
                for program, failed in zip(programs, threads.map(oracle.fails_alone, programs), strict=True):
                    if failed:
                        return program
        return original


def merged(programs: Sequence[Program]) -> Program:
    """Return one program in which each object executes one of ``programs``, with the faults of the first."""
    faults = programs[0].faults
    sections_by_object = [_split_at_faults(program) for program in programs]

    # A section has the requests between two faults. All objects finish a section before the next fault.
    steps: list[Step] = []
    for section in range(len(faults) + 1):
        for object_index, sections in enumerate(sections_by_object):
            steps += [replace(request, object=object_index) for request in sections[section]]
        if section < len(faults):
            steps.append(faults[section])

    objects = tuple(program.objects[0] for program in programs)
    return replace(programs[0], steps=tuple(steps), objects=objects, copies=1)


def _split_at_faults(program: Program) -> list[list[RequestStep]]:
    """Return the requests before each fault, and those after the last one."""
    sections: list[list[RequestStep]] = [[]]
    for step in program.steps:
        if isinstance(step, RequestStep):
            sections[-1].append(step)
        else:
            sections.append([])
    return sections
