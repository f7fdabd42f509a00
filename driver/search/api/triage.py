"""Confirms a program's finding: repeats it, recognizes known faults, shortens the program, and finds a control."""

from __future__ import annotations

import enum
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence, Set
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice, product
from pathlib import Path
from random import Random
from typing import Any, Protocol

from raftmon.adapters.api_spec import Api
from raftmon.driver.search.api.causes import Cause, KnownFault, avoiding, cause_of, is_private, known_as
from raftmon.driver.search.api.executor import PlayedProgram
from raftmon.driver.search.api.findings import FindingKind, Sign, Wrong, worst
from raftmon.driver.search.api.findings import short as in_short
from raftmon.driver.search.api.program import Program, RequestStep, Step
from raftmon.driver.search.api.shrink_passes import with_plain_faults, without_faults
from raftmon.driver.search.api.shrinker import SHORT, Shrinker

_COPIES = 8
_PLAYS = 4
"""Runs of a program and of its control per attempt, if they have one object."""
_ATTEMPTS = 3  # a finding is confirmed if one of them shows it
_CHANCE = 0.05  # maximum probability that a control shows nothing by chance
_LEAN = 4  # maximum number of unneeded parts that are removed while a control is searched
_AGAIN, _AGAIN_EACH, _PATIENCE = 8, 4, 3
"""Number of repeats of the affected object's steps, half of them with simpler faults, and how many times as many there
are for a rare race."""
_LEAST_AGAIN = 2  # repeats after which a finding lets waiting ones go first
_RARE = 4  # a finding that needs more repeats than this to show again waits for the others
_FIRST_TURN = 70  # runs after which a program that is still long waits for the others
_LONGER = 2  # longer programs that are tried if the shortest one no longer shows the finding
_OF_BUSY_MACHINES = (FindingKind.SILENT, FindingKind.FAILED)  # these must show more than once again


class PlaysPrograms(Protocol):
    """The interface of ``Players``. ``clusters`` is the number of programs that can run in parallel."""

    clusters: int

    def play(self, program: Program, patience_s: float | None = None, keep: Path | None = None) -> PlayedProgram:
        """Run a program, and check the nodes."""


@dataclass(frozen=True, slots=True)
class FoundProgram:
    """A short program, and how many of its equal objects showed the finding.

    ``control`` is the program without one thing that it needs, and ``without`` is this thing. ``known`` is the name of
    a known fault with the same cause, or None. The search saw the finding in program ``number`` after ``after_s``. It
    was confirmed after ``confirmed_s``, before the program was shortened.
    """

    program: Program
    kind: FindingKind
    text: str
    shown: int
    of: int
    control: Program | None
    without: str
    control_shown: int
    control_of: int
    known: str | None
    number: int
    after_s: float
    steps_before: int
    report_privately: bool = False
    confirmed_s: float = 0.0

    def to_json(self) -> dict[str, Any]:
        """Return the finding for ``--json``."""
        values = {name: getattr(self, name) for name in self.__slots__}
        control = None if self.control is None else self.control.to_json()
        return {**values, "program": self.program.to_json(), "control": control}


class Confirmation(enum.Enum):
    """The result of confirming a finding."""

    REPORTED = "it was reported"
    BEFORE = "it has the cause of an earlier one"
    VANISHED = "it did not show again"
    LATE = "no time was left to repeat it"


@dataclass(frozen=True, slots=True)
class Postponed:
    """A finding that waits for the others, because it hardly showed again, or because its program is still long."""

    program: Program
    confirmed_s: float = math.inf  # when it first showed again


@dataclass(slots=True)
class ObjectCount:
    """Counts the objects that showed a finding in several runs of a program. ``of`` counts all created objects."""

    sign: Sign
    shown: int = 0
    of: int = 0
    wrong: list[Wrong] = field(default_factory=list)

    def add(self, played: PlayedProgram) -> None:
        """Count the objects of a run."""
        hit = played.hit(self.sign)
        # All objects count if the finding concerns the whole cluster.
        count = played.objects if None in hit else len(hit)
        self.shown += count
        self.of += max(played.made, count)
        self.wrong += [one for one in played.wrong if self.sign.fits(one)]

    def rarer(self, other: ObjectCount) -> bool:
        """Whether a control shows the finding at most half as often as ``other``, and hardly by chance."""
        rate = other.shown / max(other.of, 1)
        return self.shown <= rate * self.of / 2 and (1 - rate) ** self.of < _CHANCE


@dataclass(slots=True)
class Confirmer:
    """Confirms the findings of one search. ``known`` are the faults of the library and of earlier searches.

    ``tell`` is called with each confirmed finding. ``aside`` has the causes that later programs avoid. If not
    ``patient``, a rare race is postponed. So is a finding that has not shown again while ``others_wait``. After
    ``until``, nothing is repeated any more.
    """

    api: Api
    players: PlaysPrograms
    random: Random
    say: Callable[[str], None]
    tell: Callable[[FoundProgram], None]
    shrink_s: float
    known: Sequence[KnownFault] = ()
    clock: Callable[[], float] = time.monotonic
    patient: bool = True
    later_until: float = math.inf  # after this, a confirmed finding is reported as long as it is
    until: float = math.inf
    aside: list[Cause] = field(default_factory=list)
    others_wait: Callable[[], bool] = bool
    _tried: Counter[int] = field(default_factory=Counter)
    _here: set[int] = field(default_factory=set)  # known faults that this server has
    _recognized: set[str] = field(default_factory=set)
    _recognizing: threading.Lock = field(default_factory=threading.Lock)
    _first: tuple[int, float, int] = (0, 0.0, 0)  # ``number``, ``after_s`` and ``steps_before`` of ``FoundProgram``

    def confirm(
        self, number: int, program: Program, wrong: Wrong, after_s: float, keep: Path, confirmed_s: float = math.inf
    ) -> Confirmation | Postponed:
        """Repeat a program's finding, shorten it, and report it. Known faults that may explain it are tried first.

        ``confirmed_s`` is that of an earlier turn.
        """
        self._first = (number, after_s, len(program.steps))
        parts = self._parts(program, wrong)
        with self._recognizing:
            recognized = self._recognize(wrong.kind)
        # An earlier cause may show as another kind. Without it, this finding may be gone.
        before = any(self._before(cause_of(self.api, part, one.kind)) for part in parts for one in self.aside)
        part, tally = self._again(parts, wrong.sign)
        if part is None:
            if not recognized and (not self.patient or self.others_wait()) and not (before and wrong.kind.harmless):
                return Postponed(program, confirmed_s)
            late = Confirmation.LATE if self.clock() > self.until else Confirmation.VANISHED
            return Confirmation.REPORTED if recognized else Confirmation.BEFORE if before else late
        confirmed_s = min(confirmed_s, self.clock())
        if not self.patient and tally.of > (_RARE + 1) * self._copies:
            return Postponed(part, confirmed_s)
        self.say(f"confirmed: program {number} shows it again ({tally.shown} of {tally.of} objects); making it short")
        short, shown = self._shortest(part, tally)
        if not self.patient and len(short.steps) > SHORT and self.clock() < self.later_until:
            return Postponed(short, confirmed_s)
        cause = cause_of(self.api, short, worst(shown.wrong).kind)
        if self._before(cause):
            self._learn(cause)
            other, shown = self._again([short], wrong.sign)
            if other is None:
                return Confirmation.BEFORE
            short = other
        if shown is tally and wrong.kind in _OF_BUSY_MACHINES:
            return Confirmation.VANISHED
        leaner, control, without = self._with_control(short, wrong.sign)
        leaner_shown, against = self._tallied(leaner, control, wrong.sign, keep)
        if leaner_shown.shown:
            short, shown = leaner, leaner_shown
        if control is None or not leaner_shown.shown or not against.rarer(shown):  # a race, without a certain cause
            control, without, against = None, "", ObjectCount(wrong.sign)
        cause = cause_of(self.api, short, worst(shown.wrong).kind)
        lacking = frozenset[str]()
        if control is not None:
            lacking = cause.requests - cause_of(self.api, control, cause.kind).requests
        long = len(short.steps) > SHORT
        known = self._name(cause, lacking, long=long)
        needed = [cause]
        if long:  # further programs avoid what the known fault needs, or only what the control lacks
            needed = [need for one, need in zip(self.known, self._needs(), strict=True) if one.name == known]
        self.aside += needed or [replace(cause, requests=lacking or cause.requests, settings=frozenset())]
        self._found(short, shown, control, without, against, known, confirmed_s)
        return Confirmation.REPORTED

    def _parts(self, program: Program, wrong: Wrong) -> list[Program]:
        """Return programs of one object that may show the finding. If objects are not separate, one has all steps."""
        own = range(len(program.objects)) if wrong.object is None else [wrong.object % len(program.objects)]
        if not self.api.separate and len(program.objects) > 1:
            return [program.joined(), *(program.alone(index, 1) for index in own if wrong.object is not None)]
        suspects = self._suspects(program, wrong.sign) if len(own) > 2 * self.players.clusters else own
        return [program.alone(index, self._copies) for index in dict.fromkeys([*suspects, *own])]

    def _suspects(self, program: Program, sign: Sign) -> Sequence[int]:
        """Return the objects that probably caused a finding of the whole cluster. They are found by bisection."""

        def shows(one: Program) -> bool:
            return self.clock() <= self.until and bool(self.players.play(one).hit(sign))

        indexes = range(len(program.objects))
        whole = next(filter(shows, [with_plain_faults(self.api, program, once=True), program]), None)
        while whole is not None and (half := len(indexes) // 2):
            indexes = indexes[:half] if shows(whole.only(indexes[:half])) else indexes[half:]
        return indexes

    def _needs(self) -> list[Cause]:
        return [cause_of(self.api, one.program, one.kind) for one in self.known]

    def _name(self, cause: Cause, lacking: Set[str], *, long: bool) -> str | None:
        """Return the name of a known fault that this server has. It needs something that the control is ``lacking``.

        The control of a long program may lack what hardly matters. Then the fault's unusual arguments decide.
        """
        needs = self._needs()
        fitting = [
            n
            for n, one in enumerate(needs)
            if one.covers(cause) and (not lacking or lacking & one.requests or (long and set() < one.odd <= cause.odd))
        ]

        def shows(number: int) -> bool:
            fault = self.known[number]
            return number in self._here or bool(self._tallied(fault.program, None, Sign(fault.kind), None)[0].shown)

        with ThreadPoolExecutor(max(1, len(fitting))) as pool:
            self._here.update(number for number, here in zip(fitting, pool.map(shows, fitting), strict=True) if here)
        return known_as(cause, ((self.known[number].name, needs[number]) for number in self._here & {*fitting}))

    @property
    def _copies(self) -> int:
        """Return the number of equal objects per program. It is 1 if objects could disturb each other."""
        return _COPIES if self.api.separate else 1

    def _many(self, program: Program) -> Program:
        return replace(program, copies=self._copies)

    def _before(self, cause: Cause) -> bool:
        return any(one.kind.may_show_as(cause.kind) and one.covers(cause) for one in self.aside)

    def _learn(self, again: Cause) -> None:
        """Drop from the earlier causes the arguments and settings without which the same finding came again."""
        self.aside[:] = [
            replace(one, odd=one.odd & again.odd, settings=one.settings & again.settings) if one.covers(again) else one
            for one in self.aside
        ]

    def _found(
        self,
        program: Program,
        shown: ObjectCount,
        control: Program | None,
        without: str,
        against: ObjectCount,
        known: str | None,
        confirmed_s: float,
    ) -> None:
        least = worst(shown.wrong)
        self.tell(
            FoundProgram(
                self._many(program),
                least.kind,
                least.text,
                shown.shown,
                shown.of,
                control and self._many(control),
                without,
                against.shown,
                against.of,
                known,
                *self._first,
                is_private(self.api, least.kind, program),
                confirmed_s,
            )
        )

    def _play_all(self, programs: Sequence[Program], keep: Path | None = None) -> list[PlayedProgram]:
        with ThreadPoolExecutor(self.players.clusters) as pool:
            return list(pool.map(lambda one: self.players.play(self._many(one), None, keep), programs))

    def _recognize(self, kind: FindingKind) -> bool:
        """Run the known faults of this kind, and report those that this server has. Each may come in several ways."""
        needs = self._needs()
        numbers = [
            at
            for at, one in enumerate(self.known)
            if not one.hidden and self._tried[at] < _ATTEMPTS and one.kind.same(kind)
        ]
        self._tried.update(numbers)
        faults = [self.known[number] for number in numbers]
        with ThreadPoolExecutor(max(1, len(faults))) as pool:
            tallies = list(pool.map(self._known_tallied, faults))
        known = [
            (number, shown, against)
            for number, (shown, against) in zip(numbers, tallies, strict=True)
            if any(one.kind is shown.sign.kind for one in shown.wrong) and (not against.of or against.rarer(shown))
        ]
        for number, shown, against in known:
            fault, self._tried[number] = self.known[number], _ATTEMPTS
            self.aside.append(needs[number])
            if fault.name not in self._recognized:  # else it is a variant of a fault that was reported
                self._recognized.add(fault.name)
                self._found(fault.program, shown, fault.control, fault.without, against, fault.name, self.clock())
        return bool(known)

    def _known_tallied(self, fault: KnownFault) -> tuple[ObjectCount, ObjectCount]:
        """Run a known fault once, and its control if it shows."""
        shown, against = self._tallied(fault.program, None, Sign(fault.kind), None, 1)
        if shown.shown and fault.control is not None:
            against, _ = self._tallied(fault.control, None, Sign(fault.kind), None, 1)
        return shown, against

    def _repeats(self, parts: Sequence[Program], kind: FindingKind) -> Iterator[Program]:
        """Yield the variants of the parts that may show a finding again, without the causes in ``aside``.

        Only the last third may lack just an argument, with which an earlier finding could show again. A wrong response
        is tried without faults first. That is fast, and it keeps the requests of all causes that need a fault.
        """
        causes = [one for one in self.aside if one.kind.may_show_as(kind)]
        if kind.harmless and (quiet := without_faults(self.api, parts[0])) != parts[0]:
            yield avoiding(self.api, quiet, causes, self.random, 1.0)
        count = _AGAIN if len(parts) == 1 else _AGAIN_EACH
        if self.patient and not self.api.separate:  # one object is in one place when a fault comes
            count *= _PATIENCE
        for number, whole in product(range(count), parts):
            part = avoiding(self.api, whole, causes, self.random, float(number < count * 2 // 3))
            part = replace(part, calm=number % 3 < 2)  # requests without a response would weaken the model
            if not number:
                yield with_plain_faults(self.api, part, once=True)
            yield with_plain_faults(self.api, part) if number % 2 else part

    def _again(self, parts: Sequence[Program], sign: Sign) -> tuple[Program | None, ObjectCount]:
        """Return a variant of a part that shows the finding again. None if no variant does."""
        tally = ObjectCount(sign)
        pool = ThreadPoolExecutor(self.players.clusters)
        try:
            plays = {pool.submit(self.players.play, one): one for one in self._repeats(parts, sign.kind)}
            for done, play in enumerate(as_completed(plays), 1):
                tally.add(play.result())
                if tally.shown:
                    return replace(plays[play], copies=1), tally
                if self.clock() > self.until or (done >= _LEAST_AGAIN and self.others_wait()):
                    break
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
        return None, tally

    def _shortest(self, part: Program, again: ObjectCount) -> tuple[Program, ObjectCount]:
        """Return the shortest program that still shows the finding, and its count. Else return the part itself."""
        play = partial(self.players.play, patience_s=self.api.patience_s / 2)  # the shortest one is run again
        shrinker = Shrinker(self.api, self.random, play, self.players.clusters, self.clock)
        found = shrinker.shrink(part, again.sign, self.shrink_s, math.inf if self.patient else _FIRST_TURN)
        tried = [] if again.sign.kind in _OF_BUSY_MACHINES else [part]
        self.say(f"{len(part.steps)} steps, of which {len(found.steps)} are enough, after {shrinker.plays} plays")
        longer = [one for one in shrinker.longer if one != found]
        for candidate in (found, *longer[:_LONGER], part):
            if candidate not in tried:
                tried.append(candidate)
                shown, _ = self._tallied(candidate, None, again.sign, None)
                if shown.shown:
                    return candidate, shown
        return part, again

    def _tallied(
        self, program: Program, control: Program | None, sign: Sign, keep: Path | None, attempts: int = _ATTEMPTS
    ) -> tuple[ObjectCount, ObjectCount]:
        """Run a program and its control until the finding has shown and the control is conclusive."""
        shown, against = ObjectCount(sign), ObjectCount(sign)
        plays = 1 if self.api.separate else _PLAYS
        programs = [program] * plays + ([] if control is None else [control] * plays)
        for _ in range(attempts):
            for number, played in enumerate(self._play_all(programs, keep)):
                (shown if number < plays else against).add(played)
            conclusive = shown.shown and (control is None or against.shown or against.rarer(shown))
            if conclusive or self.clock() > self.until:
                break
        return shown, against

    def _with_control(self, program: Program, sign: Sign) -> tuple[Program, Program | None, str]:
        """Return a program, its control, and what the control lacks. Unneeded parts are removed from both."""
        for _ in range(_LEAN):
            options = list(islice(controls_of(self.api, program), self.players.clusters))
            hits = [bool(played.hit(sign)) for played in self._play_all([one for one, _ in options])]
            if False in hits:
                return program, *options[hits.index(False)]
            if not options or self.clock() > self.until:
                break
            program = options[0][0]
        return program, None, ""


def controls_of(api: Api, program: Program) -> Iterator[tuple[Program, str]]:
    """Yield (variant, missing part) for each part of a short program. Rare requests are left out first."""
    weights, usual = {name: kind.weight for name, kind in api.requests.items()}, api.usual
    asks = [step for step in program.steps if isinstance(step, RequestStep)]
    rare = sorted((step for step in asks if step.request != usual), key=lambda step: weights.get(step.request, 0.0))

    def without(left_out: Step) -> tuple[Program, str]:
        steps = tuple(step for step in program.steps if step is not left_out)
        return replace(program, steps=steps), in_short(left_out, 50)

    yield from map(without, rare)
    (shape,) = program.objects
    for name, value in shape.items():
        values = api.shape.get(name)
        if values is not None and not callable(values) and value != values[0]:
            yield replace(program, objects=({**shape, name: values[0]},)), f"{name}={value}"
    yield from map(without, reversed(program.faults))
    yield from map(without, [step for step in asks if step.request == usual])
