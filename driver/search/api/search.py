"""Searches for findings: draws programs, runs them, and has their findings confirmed."""

from __future__ import annotations

import itertools
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, CancelledError, ThreadPoolExecutor, wait
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import Any

from raftmon.adapters.api_spec import Api
from raftmon.driver.search.api.causes import Cause, KnownFault, Recurrence, avoiding, cause_of
from raftmon.driver.search.api.executor import PlayedProgram
from raftmon.driver.search.api.findings import FindingKind, Sign, Wrong, severity, worst
from raftmon.driver.search.api.generator import ProgramDrawer
from raftmon.driver.search.api.program import Program
from raftmon.driver.search.api.triage import Confirmation, Confirmer, FoundProgram, PlaysPrograms, Postponed
from raftmon.setup.errors import is_full

_SAME_SETTINGS = 10
"""Number of programs with the same settings of the servers, because other settings need a new cluster."""
_PLAIN = 0.8
"""The share of earlier causes that a new program avoids by their requests and settings, whatever the arguments are."""
_BEYOND_HARMLESS = 0.5
"""The share of programs in which findings that leave the data right are not avoided, as damage may need the same."""
_TELL_S, _WAKES_S = 15.0, 1.0
_PER_FINDING = 4
"""Maximum number of clusters that make one finding short. With more, each would try less that is new."""
_LEAST_SHARE = 0.3
"""After the end, an unconfirmed finding for which less than this share of the time is left is only listed."""
_SHRINKING = 0.6
"""The share of the time left in which a finding is made short. The rest is for its repeats and its control."""
_MOST_ALIKE = 8
"""Number of findings with the same sign that wait at a time. Further ones hardly show anything else."""


@dataclass(frozen=True, slots=True, eq=False)
class _Seen:
    """A program with a finding that waits to be confirmed. The search saw it after ``after_s``."""

    number: int
    program: Program
    played: PlayedProgram
    wrong: Wrong
    after_s: float
    cause: Cause
    avoided: frozenset[Cause]
    rare: bool = False
    confirmed_s: float = math.inf

    def __str__(self) -> str:
        return f"program {self.number}, after {self.after_s:.0f} s, {len(self.program.steps)} steps: {self.wrong}"


@dataclass(slots=True)
class SearchedPrograms:
    """The result of a search.

    ``again`` counts the findings with the cause of an earlier one, or like several that wait. ``vanished`` are findings
    that did not show again, ``unconfirmed`` those for which no time was left, and ``failed`` failures of raftmon
    itself, as one line each. The model could check ``judged`` of ``objects`` to the end.
    """

    programs: int = 0
    seconds: float = 0.0
    objects: int = 0
    judged: int = 0
    again: int = 0
    found: list[FoundProgram] = field(default_factory=list)
    vanished: list[str] = field(default_factory=list)
    unconfirmed: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)
    interrupted: bool = False

    def to_json(self) -> dict[str, Any]:
        """Return the result as JSON."""
        values = {name: getattr(self, name) for name in self.__slots__}
        return {**values, "found": [one.to_json() for one in self.found]}


@dataclass(slots=True)
class _Share:
    """The clusters that one finding may use."""

    search: ProgramSearcher
    clusters: int

    def play(self, program: Program, patience_s: float | None = None, keep: Path | None = None) -> PlayedProgram:
        """Run a program. Raises CancelledError after an interruption."""
        if self.search.over:
            raise CancelledError
        return self.search.players.play(program, patience_s, keep)


@dataclass(slots=True)
class ProgramSearcher:
    """Searches until the time is over. ``tell`` gets each finding as soon as it is confirmed.

    ``keep`` is a folder for traces and logs of findings. ``known`` are the faults of the library and of earlier
    searches. ``other`` is a release for the fault ``upgrade``. A program depends on the seed, its number, the number of
    clusters and the earlier findings.

    New programs run in as many lanes as there are clusters. Several findings are confirmed meanwhile. Then at most half
    of the clusters belong to them.
    """

    api: Api
    players: PlaysPrograms
    seed: int
    say: Callable[[str], None]
    tell: Callable[[FoundProgram], None]
    shrink_s: float
    keep: Path
    known: Sequence[KnownFault] = ()
    other: str | None = None
    clock: Callable[[], float] = time.monotonic
    result: SearchedPrograms = field(default_factory=SearchedPrograms)
    _confirmer: Confirmer = field(init=False)
    _recurrence: Recurrence = field(init=False)
    _began: float = 0.0
    _end: float = 0.0
    _reported: float = 0.0
    _lanes: int = 0
    over: bool = False
    _waiting: list[_Seen] = field(default_factory=list)
    _busy: list[_Seen] = field(default_factory=list)
    _signs: Counter[Sign] = field(default_factory=Counter)
    _changed: threading.Condition = field(default_factory=threading.Condition)
    _telling: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        share = _Share(self, min(_PER_FINDING, -(-self.players.clusters // 2)))
        random = Random(f"{self.seed} again")
        self._recurrence = Recurrence(self.api)
        self._confirmer = Confirmer(
            self.api, share, random, self.say, self._found, self.shrink_s, self.known, self.clock
        )

    def _found(self, found: FoundProgram) -> None:
        found = replace(found, confirmed_s=round(found.confirmed_s - self._began, 1))
        with self._telling:
            self.result.found.append(found)
            self.tell(found)

    def search(self, seconds: float) -> SearchedPrograms:
        """Run new programs for ``seconds``. After that, findings are shortened for at most ``shrink_s``."""
        self._began = self._reported = self.clock()
        self._end, self._lanes = self._began + seconds, self.players.clusters
        at_once = -(-self._lanes // self._confirmer.players.clusters // 2)
        if at_once == 1:  # else a rare race leaves room for the others
            self._confirmer.others_wait = self._untried_wait
        with ThreadPoolExecutor(self._lanes + at_once) as pool:
            work = {pool.submit(self._play_lane, lane) for lane in range(self._lanes)}
            work |= {pool.submit(self._confirm_findings) for _ in range(at_once)}
            try:
                while work:  # if another thread gets a signal, Python's handler runs when this one wakes up
                    done, work = wait(work, _WAKES_S, FIRST_COMPLETED)
                    for one in done:
                        one.result()
            finally:
                with self._changed:  # after an interruption, no thread may start another program
                    self.over, self._end = True, self._began
                    self.result.unconfirmed += map(str, self._waiting)
                    self._waiting.clear()
                    self._changed.notify_all()
        return self.result

    def shorten(self, program: Program, wrong: Wrong) -> SearchedPrograms:
        """Only make a program with a known finding shorter, with all clusters, within ``shrink_s``."""
        self._confirmer.players.clusters = self.players.clusters
        cause = cause_of(self.api, program, wrong.kind)
        self._waiting.append(_Seen(0, program, PlayedProgram([wrong]), wrong, 0.0, cause, frozenset(), rare=True))
        return self.search(0.0)

    def _play_lane(self, lane: int) -> None:
        """Run every program of a lane: those whose number has the same remainder."""
        try:
            for place in itertools.count():
                while (seen := self._explained(lane)) is not None:
                    causes = tuple(self._confirmer.aside)
                    without = avoiding(self.api, seen.program, causes, Random(seen.number), 1.0)
                    self._play(seen.number, without, frozenset(causes), seen)
                if self.clock() >= self._end:
                    return
                self._play(1 + lane + place * self.players.clusters, *self._drawn(lane, place))
        finally:
            with self._changed:
                self._lanes -= 1
                self._changed.notify_all()

    def _explained(self, lane: int) -> _Seen | None:
        """Wait until a lane may go on. Return a finding that may have a cause that was confirmed meanwhile, if any."""
        share = self._confirmer.players.clusters
        with self._changed:
            self._changed.wait_for(lambda: self.over or lane < self.players.clusters - len(self._busy) * share)
            return self._taken(list(filter(self._explains, self._waiting)))

    def _untried_wait(self) -> bool:
        with self._changed:
            return any(not one.rare and not self._explains(one) for one in self._waiting)

    def _explains(self, seen: _Seen) -> bool:
        return any(one.plain.shows_in(seen.cause) for one in self._confirmer.aside if one not in seen.avoided)

    def _taken(self, some: Sequence[_Seen]) -> _Seen | None:
        """Remove the finding that is most probably new and severe. Short programs are preferred."""
        if not some:
            return None

        def rank(one: _Seen) -> tuple[int, ...]:
            return one.rare, self._signs[one.wrong.sign], severity(one.wrong), len(one.program.steps)

        seen = min(some, key=rank)
        self._waiting.remove(seen)
        return seen

    def _play(self, number: int, program: Program, avoided: frozenset[Cause], before: _Seen | None = None) -> None:
        """Run a new program, or one whose finding was seen ``before``."""
        played = self.players.play(program, None, self._kept(number))
        result, now = self.result, self.clock()
        with self._changed:
            if before is None:
                self._recurrence.add(program, [one.kind for one in played.wrong])
                result.programs += 1
                result.objects += played.objects
                result.judged += played.judged
                result.seconds = round(now - self._began, 1)
            if played.wrong:  # a repeat might have time for the skipped steps, and these could hide the finding
                begun = (step for at, step in enumerate(program.steps) if at not in played.skipped)
                program = replace(program, steps=tuple(begun))
                after_s = result.seconds if before is None else before.after_s
                wrong = self._chosen(played.wrong)
                cause = cause_of(self.api, program, wrong.kind)
                self._add(_Seen(number, program, played, wrong, after_s, cause, avoided))
            elif before is not None:
                result.again += 1
            report = now - self._reported > _TELL_S
            if report:
                self._reported = now
        if report:
            self.say(f"{result.programs} programs, {result.programs / result.seconds * 60:.0f} per minute")

    def _chosen(self, found: Sequence[Wrong]) -> Wrong:
        """Return the finding of a program to confirm: damaged data, or else one that was confirmed least often.

        A node's end explains its silence and its log. Wrong responses may come from what it lost.
        """
        if ended := [one for one in found if one.kind is FindingKind.ENDED]:
            found = [*ended, *(one for one in found if one.kind.of_object and not one.kind.harmless)]
        if not worst(found).kind.harmless:
            return worst(found)
        return min(found, key=lambda one: (self._signs[one.sign], severity(one)))

    def _add(self, seen: _Seen) -> None:
        """Let a finding wait for its confirmation, unless it probably repeats another one."""
        sign = seen.wrong.sign
        expected = sign.kind.harmless and self._signs[sign] and self._explains(seen)
        if expected or sum(one.wrong.sign == sign for one in self._waiting) >= _MOST_ALIKE:
            self.result.again += 1
        else:
            self._waiting.append(seen)
            self._changed.notify_all()

    def _kept(self, number: int) -> Path:
        return self.keep / f"program-{number}"

    def _drawn(self, lane: int, place: int) -> tuple[Program, frozenset[Cause]]:
        """Draw a program. Most programs avoid the causes of earlier findings."""
        settings: Mapping[str, Any] = {}
        turn = place // _SAME_SETTINGS if self.api.reused else place
        if turn or lane % 2:  # every other lane begins with the servers' own settings
            settings = ProgramDrawer(self.api, Random(f"{self.seed} {lane} {turn}")).settings()
        random = Random(f"{self.seed} {lane} of {self.players.clusters}, {place}")
        program = ProgramDrawer(self.api, random, other=self.other).program(settings)
        beyond_harmless = random.random() < _BEYOND_HARMLESS
        causes = [
            one
            for one in self._confirmer.aside
            if not (beyond_harmless if one.kind.harmless else random.random() < self._recurrence.tolerated(one))
        ]
        return avoiding(self.api, program, causes, random, _PLAIN), frozenset(causes)

    def _confirm_findings(self) -> None:
        """Confirm one finding after another, until no program runs any more."""
        while (seen := self._next()) is not None:
            try:
                self._confirm_finding(seen)
            finally:
                with self._changed:
                    self._busy.remove(seen)
                    self._changed.notify_all()

    def _next(self) -> _Seen | None:
        """Wait for a finding that may be confirmed next to the others. Return None after the last one.

        Those with the same sign take turns, and so do rare races, which would keep all others waiting for minutes.
        """

        def behind(one: _Seen, other: _Seen) -> bool:
            return one.rare == other.rare and (one.wrong.sign == other.wrong.sign or bool(one.rare and self._lanes))

        def fitting() -> list[_Seen]:
            return [
                one
                for one in self._waiting
                if not any(behind(one, other) for other in self._busy) and not (self._lanes and self._explains(one))
            ]

        with self._changed:
            self._changed.wait_for(lambda: fitting() or not (self._lanes or self._waiting))
            seen = self._taken(fitting())
            if seen is not None:
                self._busy.append(seen)
                self._signs[seen.wrong.sign] += 1
            return seen

    def _confirm_finding(self, seen: _Seen) -> None:
        """Repeat the finding of a program, shorten it, and report it."""
        number, wrong = seen.number, seen.wrong
        try:
            self._kept(number).mkdir(parents=True, exist_ok=True)
            (self._kept(number) / "trace.txt").write_text("\n".join(seen.played.trace))
        except OSError as error:
            if not is_full(error):  # the finding matters more than its trace
                raise
        if wrong.kind is FindingKind.FAILED:
            self.result.failed.append(str(seen))
            return
        until = self._end + self.shrink_s
        left_s = until - self.clock()
        if left_s < self.shrink_s * _LEAST_SHARE and seen.confirmed_s == math.inf:
            self.result.unconfirmed.append(str(seen))
            return
        self.say(str(seen))
        shrink_s, patient = min(self.shrink_s, max(0.0, left_s) * _SHRINKING), seen.rare or not self._lanes
        confirmer = replace(self._confirmer, shrink_s=shrink_s, patient=patient, later_until=self._end, until=until)
        try:
            result = confirmer.confirm(number, seen.program, wrong, seen.after_s, self._kept(number), seen.confirmed_s)
        except (KeyboardInterrupt, CancelledError):
            self.result.unconfirmed.append(str(seen))
            raise
        if result is Confirmation.VANISHED:
            self.result.vanished.append(str(seen))
            self.say(f"program {number} does not show it again")
        elif result is Confirmation.LATE:
            self.result.unconfirmed.append(str(seen))
        elif isinstance(result, Postponed):
            with self._changed:
                self._waiting.append(replace(seen, program=result.program, rare=True, confirmed_s=result.confirmed_s))
        elif result is Confirmation.BEFORE:
            self.result.again += 1
            self.say(f"program {number} shows a finding of before")
