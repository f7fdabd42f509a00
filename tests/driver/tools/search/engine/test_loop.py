"""The engine keeps to its budget, applies a search's policy, and loses no failure when it ends early."""

import itertools
import threading
import time
from functools import partial

import pytest

from raftmon.driver.analysis.anomalies.known_bugs import KnownBug, Signature, Symptoms
from raftmon.driver.tools.search.engine.budget import Budget
from raftmon.driver.tools.search.engine.loop import Engine
from raftmon.driver.tools.search.engine.records import Candidate, Dismissal
from raftmon.driver.tools.search.engine.search import Search, TrialSkipped
from raftmon.driver.tools.search.engine.triage import Postponed, Triage
from raftmon.driver.tools.trials.repeats import Policy
from raftmon.setup.errors import RaftmonError


class ScriptedSearch(Search[int, str | None]):
    """Returns or raises ``outcomes`` in turn, and passes afterwards. Each execution takes a second."""

    def __init__(self, *outcomes):
        self.outcomes = itertools.chain(outcomes, itertools.repeat(None))
        self.executed = []

    def generate(self, slot):
        return 100 * slot.number

    def execute(self, case):
        self.executed.append(case)
        outcome = next(self.outcomes)
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    def simplify(self, case):
        return [case - 1]

    def to_scenario(self, finding):
        return str(finding.case)


def create_engine(search, seconds=10, shrink_s=3, **options):
    return Engine(search, Budget(seconds, shrink_s, clock=lambda: len(search.executed)), **options)


def test_a_search_without_failures_uses_its_time():
    result = create_engine(ScriptedSearch()).run()
    assert (result.trials, result.seconds, result.findings) == (10, 10, [])


@pytest.mark.parametrize(("policy", "trials"), [(Policy.AT_LEAST_ONCE, 1), (Policy.MAJORITY, 5)])
def test_the_policy_decides_whether_a_rare_failure_ends_the_search(policy, trials):
    two_of_five = ("lost", None, "lost", None, None)
    search = ScriptedSearch("lost", *two_of_five)
    search.policy = policy

    class WithoutShrinking(Triage):
        shrinks = False

    result = create_engine(search, triage=partial(WithoutShrinking, search)).run()
    (finding,) = result.findings
    assert str(finding.repeats) == "2 of 5"
    assert finding.repeatable == (policy is Policy.AT_LEAST_ONCE)
    assert result.trials == trials


def test_shrinking_ends_with_its_time():
    (finding,) = create_engine(ScriptedSearch(*["lost"] * 50)).run().findings
    assert finding.case == 96


@pytest.mark.parametrize(("version", "bug"), [("1.5", "toy-1"), ("2.0", None)])
def test_a_known_bug_is_recognized_by_the_shrunk_case_on_affected_versions(version, bug):
    class Recognizing(Triage):
        def symptoms(self):
            return [Symptoms("toy", [version], case=self.finding.case)]

        def suspects(self, symptoms):
            return [KnownBug("", name="toy-1", fixed_in=["2"], signature=Signature(needs=lambda case: case < 100))]

    search = ScriptedSearch(*["lost"] * 50)
    (finding,) = create_engine(search, triage=partial(Recognizing, search)).run().findings
    assert finding.known_as == bug


def test_a_failure_is_listed_if_its_triage_is_interrupted():
    engine = create_engine(ScriptedSearch("lost", KeyboardInterrupt()))
    with pytest.raises(KeyboardInterrupt):
        engine.run()
    assert engine.result.interrupted
    assert [candidate.sentence for candidate in engine.result.dismissed_as(Dismissal.TIMED_OUT)] == ["lost"]


def test_a_failure_is_reported_if_the_cluster_breaks_in_its_triage():
    engine = create_engine(ScriptedSearch("lost", RaftmonError("no leader")))
    with pytest.raises(RaftmonError, match="no leader"):
        engine.run()
    assert [finding.sentence for finding in engine.result.findings] == ["lost"]


def test_skipped_trials_do_not_count_and_a_search_of_only_such_fails():
    skip = TrialSkipped()
    skip.__cause__ = RaftmonError("no server")
    assert create_engine(ScriptedSearch(skip, skip)).run().trials == 8
    with pytest.raises(RaftmonError, match="no server"):
        create_engine(ScriptedSearch(*[skip] * 10)).run()


def test_a_postponed_candidate_waits_for_the_others():
    class PostponingTheFirst(Triage):
        def confirm(self):
            if self.candidate.number == 1 and not self.candidate.postponed:
                raise Postponed(7)

    search = ScriptedSearch()
    candidates = [Candidate(number, number, "lost", 0.0, "lost") for number in (1, 2)]
    engine = create_engine(search, seconds=0, triage=partial(PostponingTheFirst, search), background_triage=True)
    assert [finding.case for finding in engine.run(candidates).findings] == [2, 7]


def test_an_error_in_one_lane_cancels_the_trials_of_the_others():
    both_run = threading.Barrier(2)
    cancelled = threading.Event()

    class Blocking(ScriptedSearch):
        def execute(self, case):
            if both_run.wait(60) == 0:
                raise RaftmonError("no leader")
            cancelled.wait(60)

    with pytest.raises(RaftmonError, match="no leader"):
        create_engine(Blocking(), lanes=2, cancel_trials=cancelled.set).run()
    assert cancelled.is_set()


@pytest.mark.slow
def test_lanes_follow_workers_that_join_leave_and_return():
    slots = []
    has_left = threading.Event()

    class Recording(ScriptedSearch):
        def generate(self, slot):
            slots.append(slot)
            return slot.number

        def execute(self, case):
            time.sleep(0.01)

        def is_finished(self, result):
            return starts_of_second_lane() == 2

    def starts_of_second_lane():
        return sum((slot.lane, slot.index) == (1, 0) for slot in slots)

    def count_workers():
        """Return 2, except from the second lane's first trial until that lane has ended."""
        if starts_of_second_lane() == 1 and not has_left.is_set():
            if 1 in engine._active_lanes:
                return 1
            has_left.set()
        return 2

    engine = Engine(Recording(), Budget(120), count_workers=count_workers)
    engine.run()
    assert starts_of_second_lane() == 2
    assert sorted(slot.number for slot in slots) == list(range(1, len(slots) + 1))
