"""The loop of every search: generate a case, execute it, and send a failure to triage, until the time is over."""

from __future__ import annotations

import itertools
import math
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import FIRST_COMPLETED, CancelledError, ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from typing import Generic

from raftmon.driver.tools.search.engine.backlog import Backlog
from raftmon.driver.tools.search.engine.budget import Budget, Turn
from raftmon.driver.tools.search.engine.records import (
    Candidate,
    Case,
    Dismissal,
    Finding,
    Result,
    SearchResult,
    Slot,
    Trial,
)
from raftmon.driver.tools.search.engine.search import Search, TrialSkipped
from raftmon.driver.tools.search.engine.triage import Dismissed, Postponed, Triage
from raftmon.driver.tools.trials.scheduling import MAX_THREADS
from raftmon.setup.errors import RaftmonError

_SIGNAL_POLL_S = 1.0
_MIN_SHARE_TO_BEGIN = 0.3
"""An unconfirmed candidate is only listed if less than this share of ``shrink_s`` is left."""
_SHARE_FOR_SHRINKING = 0.6
"""The share of the remaining time in which a candidate is shrunk. The rest is for its repeats."""


@dataclass
class Engine(Generic[Case, Result]):
    """Runs a search once, within a budget. A *lane* executes one new case after another."""

    search: Search[Case, Result]
    budget: Budget
    triage: Callable[[Candidate[Case, Result], Turn], Triage[Case, Result]] | None = None
    """Creates the triage of a candidate, if the search overrides steps of it."""
    lanes: int = 1
    triage_jobs: int = 1
    """The number of trials that one triage runs at a time. As many lanes pause meanwhile."""
    background_triage: bool = False
    """If true, separate threads triage on about half of the workers, until ``shrink_s`` after the search's end.
    Otherwise a lane triages its own failures, and a single lane runs in the calling thread."""
    say: Callable[[str], None] = lambda _text: None
    on_finding: Callable[[Finding[Case, Result]], None] = lambda _finding: None
    cancel_trials: Callable[[], None] = lambda: None
    """Ends the trials for which other threads wait, after an interruption or an error."""
    progress_s: float = 10.0
    count_workers: Callable[[], int] | None = None
    """Returns the current number of workers, at least 1, if they join and leave. ``lanes`` then follows it."""

    def __post_init__(self) -> None:
        self.result: SearchResult[Case, Result] = SearchResult()
        self.backlog = Backlog(self.search.is_explained)
        self.began_at = 0.0
        self.cancelled = False
        self._cause_of_last_skip: BaseException | None = None
        self._ends_at = 0.0
        self._last_progress_at = 0.0
        self._active_lanes = set(range(self.lanes))
        self._trial_numbers = itertools.count(1)
        self._changed = threading.Condition()  # guards the result, the backlog and the active lanes
        self._report_lock = threading.Lock()

    def run(self, candidates: Iterable[Candidate[Case, Result]] = ()) -> SearchResult[Case, Result]:
        """Search, and return the result. After an exception, the attribute ``result`` has what was found until then.

        ``candidates`` are failures that are already known. With a budget of 0 seconds, they are only triaged.
        """
        self.began_at = self.budget.clock()
        self._last_progress_at = self.began_at
        self._ends_at = self.began_at + self.budget.seconds
        self.backlog.waiting.extend(candidates)

        try:
            if self.lanes == 1 and not self.background_triage and self.count_workers is None:
                self._run_lane(0)
            else:
                self._run_threads()
        except KeyboardInterrupt:
            self.result.interrupted = True
            raise
        finally:
            for candidate in self.backlog.waiting:
                self.result.dismiss(candidate, Dismissal.TIMED_OUT)

        # If every trial was skipped, as when no cluster starts, the reason is the search's error.
        if not self.result.trials and self._cause_of_last_skip is not None:
            raise self._cause_of_last_skip
        return self.result

    def report(self, finding: Finding[Case, Result]) -> None:
        """Add a finding to the result, and pass it to ``on_finding``. Any thread may call this."""
        with self._report_lock:
            self.result.findings.append(finding)
            self.on_finding(finding)

    @property
    def _triage_threads(self) -> int:
        if not self.background_triage:
            return 0
        return math.ceil(self.lanes / self.triage_jobs / 2)

    def _run_threads(self) -> None:
        """Run the lanes and the triage in threads. The first exception ends them all, and is raised here."""
        with ThreadPoolExecutor(MAX_THREADS) as threads:
            try:
                running = {threads.submit(self._run_lane, lane) for lane in range(self.lanes)}
                running |= {threads.submit(self._triage_in_background) for _ in range(self._triage_threads)}
                while running:
                    # If another thread gets a signal, Python's handler only runs when this thread wakes up.
                    finished, running = wait(running, _SIGNAL_POLL_S, FIRST_COMPLETED)
                    for future in finished:
                        future.result()
                    running |= {threads.submit(self._run_lane, lane) for lane in self._adjust_lanes()}
            except BaseException:
                with self._changed:
                    self.cancelled = True
                    self._changed.notify_all()
                self.cancel_trials()
                raise

    def _adjust_lanes(self) -> set[int]:
        """Set the number of lanes to that of the workers. Return the lanes to start. Surplus ones end by themselves."""
        if self.count_workers is None or self._is_over():
            return set()

        workers = self.count_workers()
        with self._changed:
            self.lanes = workers
            new_lanes = set(range(workers)) - self._active_lanes
            self._active_lanes |= new_lanes
            self._changed.notify_all()
        return new_lanes

    def _run_lane(self, lane: int) -> None:
        """Execute new cases until the search is over, or the lane's worker has left."""
        try:
            for index in itertools.count():
                self._triage_in_lane()
                # Before a new case, rerun the failures that an earlier finding may explain.
                while (candidate := self._wait_for_worker(lane)) is not None:
                    self._rerun(candidate)
                if self._is_over() or lane >= self.lanes:
                    break

                self._run_trial(self._next_slot(lane, index))
                self._triage_in_lane()
                self._report_progress()

            self._collect_late_candidates()
            self._triage_in_lane()
        finally:
            with self._changed:
                self._active_lanes.remove(lane)
                self._changed.notify_all()

    def _next_slot(self, lane: int, index: int) -> Slot:
        if self.count_workers is None:
            return Slot(1 + lane + index * self.lanes, lane, index)
        # With a changing number of lanes, that formula would give two trials the same number.
        with self._changed:
            return Slot(next(self._trial_numbers), lane, index)

    def _is_stopped(self) -> bool:
        return self.cancelled or self.budget.stop()

    def _is_over(self) -> bool:
        return self._is_stopped() or self.search.is_finished(self.result) or self.budget.clock() >= self._ends_at

    def _wait_for_worker(self, lane: int) -> Candidate[Case, Result] | None:
        """Wait until no triage needs the lane's worker. Return a candidate that the lane shall rerun first, or None."""

        def has_worker() -> bool:
            workers_in_triage = len(self.backlog.in_triage) * self.triage_jobs
            # Triage borrows the workers of the lanes with the highest numbers.
            return lane < self.lanes - workers_in_triage

        with self._changed:
            self._changed.wait_for(lambda: self.cancelled or lane >= self.lanes or has_worker())
            return None if self.cancelled else self.backlog.take_for_rerun()

    def _run_trial(self, slot: Slot) -> None:
        """Generate and execute a case, and queue its failure for triage."""
        with self._changed:
            case = self.search.generate(slot)

        try:
            outcome = self.search.execute(case)
        except TrialSkipped as skip:
            self._cause_of_last_skip = skip.__cause__
            return

        with self._changed:
            self.result.trials += 1
            self.result.seconds = self.budget.clock() - self.began_at
            candidate = self.search.observe(Trial(slot.number, case, outcome, self.result.seconds))
            if candidate is not None:
                self._enqueue(candidate)

    def _rerun(self, original: Candidate[Case, Result]) -> None:
        """Execute a candidate without the causes of earlier findings. If it then passes, it was a duplicate."""
        case = self.search.without_known_causes(original)
        outcome = self.search.execute(case)

        with self._changed:
            candidate = self.search.observe(Trial(original.number, case, outcome, original.after_s, is_rerun=True))
            if candidate is None:
                self.result.dismiss(original, Dismissal.DUPLICATE)
            else:
                self._enqueue(candidate)

    def _enqueue(self, candidate: Candidate[Case, Result]) -> None:
        """Let a candidate wait for triage, unless it is a duplicate. The caller holds the lock."""
        if self.backlog.is_duplicate(candidate):
            self.result.dismiss(candidate, Dismissal.DUPLICATE)
        else:
            self.backlog.waiting.append(candidate)
            self._changed.notify_all()

    def _report_progress(self) -> None:
        """Say how far the search is, and ask it for late failures, at most once in ``progress_s``."""
        with self._changed:
            last_trial_at = self.began_at + self.result.seconds
            if last_trial_at - self._last_progress_at <= self.progress_s:
                return
            self._last_progress_at = last_trial_at

        message = self.search.describe_progress(self.result)
        if message is not None:
            self.say(message)
        self._collect_late_candidates()

    def _collect_late_candidates(self) -> None:
        for candidate in self.search.late_candidates():
            with self._changed:
                self._enqueue(candidate)

    def _triage_in_lane(self) -> None:
        """Triage the waiting candidates in this thread, unless background threads do that."""
        while not self.background_triage and not self.cancelled:
            with self._changed:
                candidate = self.backlog.take_for_triage(searching=True)
            if candidate is None:
                return
            self._give_turn(candidate)

    def _triage_in_background(self) -> None:
        while (candidate := self._wait_for_candidate()) is not None:
            self._give_turn(candidate)

    def _wait_for_candidate(self) -> Candidate[Case, Result] | None:
        """Wait for a candidate that is ready for triage. Return None if no more will come."""
        with self._changed:
            while not self.cancelled and (self._active_lanes or self.backlog.waiting):
                candidate = self.backlog.take_for_triage(searching=bool(self._active_lanes))
                if candidate is not None:
                    return candidate
                self._changed.wait()
        return None

    def _give_turn(self, candidate: Candidate[Case, Result]) -> None:
        """Triage a candidate that was taken from the backlog. It is then reported, dismissed or queued again."""
        try:
            self._run_triage(candidate)
        except Dismissed as dismissal:
            with self._changed:
                self.result.dismiss(candidate, dismissal.reason)
        except (KeyboardInterrupt, CancelledError):
            self.result.dismiss(candidate, Dismissal.TIMED_OUT)
            raise
        finally:
            with self._changed:
                self.backlog.in_triage.remove(candidate)
                self._changed.notify_all()

    def _run_triage(self, candidate: Candidate[Case, Result]) -> None:
        """Confirm and shrink a failure, and report it. If it is postponed, queue it again. Raises Dismissed."""
        turn = self._plan_turn(candidate)
        if self.triage is None:
            triage = Triage(self.search, candidate, turn)
        else:
            triage = self.triage(candidate, turn)

        is_unconfirmed = candidate.confirmed_at == math.inf
        min_time_s = self.budget.shrink_s * _MIN_SHARE_TO_BEGIN
        if is_unconfirmed and turn.deadline - turn.clock() < min_time_s:
            raise Dismissed(Dismissal.TIMED_OUT)

        try:
            finding = triage.run()
        except Postponed as postponement:
            with self._changed:
                self.backlog.waiting.append(replace(triage.candidate, case=postponement.case, postponed=True))
        except RaftmonError:
            self.report(triage.finding)  # the cluster broke during triage, but the failure was seen
            raise
        else:
            self.report(finding)

    def _plan_turn(self, candidate: Candidate[Case, Result]) -> Turn:
        """Return the time and the workers that a candidate gets. In the background, all share one deadline."""
        budget = self.budget
        turn = Turn(budget.shrink_s, self.triage_jobs, budget.clock, self._is_stopped, search_ends_at=self._ends_at)
        if not self.background_triage:
            return turn

        deadline = self._ends_at + budget.shrink_s
        left_s = max(0.0, deadline - budget.clock())
        return replace(
            turn,
            shrink_s=min(budget.shrink_s, left_s * _SHARE_FOR_SHRINKING),
            deadline=deadline,
            # A second turn gets the full effort, and so does every turn once no new trials run.
            patient=candidate.postponed or not self._active_lanes,
            others_wait=self._others_wait,
        )

    def _others_wait(self) -> bool:
        """Whether an untried candidate waits, and no other thread could take it."""
        with self._changed:
            return self._triage_threads == 1 and self.backlog.has_untried()
