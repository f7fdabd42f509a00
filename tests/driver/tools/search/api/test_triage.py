"""A finding is repeated, made short and named, or left for later."""

from __future__ import annotations

import math
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from raftmon.driver.testing.server_features.api_findings import Failure, FindingKind
from raftmon.driver.tools.search.api.causes import KnownFault, cause_of
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep, program_of
from raftmon.driver.tools.search.api.records import FoundProgram
from raftmon.driver.tools.search.engine.records import Dismissal
from tests.driver.tools.search.api.lossy import LossyApi, LossyCluster, LossyPlayers, NeedsMany, Ticks
from tests.driver.tools.search.api.sessions import REPORTED, Triager

pytestmark = pytest.mark.extended


class FaultyAfterDelete(LossyPlayers):
    """The servers have their fault only in programs that delete something, of whatever object."""

    def __init__(self, folder: Path, fault: str) -> None:
        super().__init__(folder, fault)
        self._of_deletes = fault

    def play(self, program, patience_s=None, keep=None):
        deletes = any(getattr(one, "request", "") == "delete" for one in program.steps)
        self._fault = self._of_deletes if deletes else ""
        return super().play(program, patience_s, keep)


def test_where_objects_are_not_separate_any_of_them_may_have_caused_a_finding(tmp_path: Path) -> None:
    (tmp_path / "findings").mkdir()
    api, keep = LossyApi(LossyCluster(tmp_path)), tmp_path / "findings"
    api.separate = False
    reported: list[FoundProgram] = []
    triager = Triager(
        api, FaultyAfterDelete(tmp_path, "forget"), Random(1), lambda _: None, reported.append, 60, clock=Ticks()
    )
    put, delete = RequestStep("put", {"key": "a", "size": 0}), RequestStep("delete", {"key": "b"}, object=1)
    program = Program((put, delete, FaultStep("restart")), ({"colour": "red"}, {"colour": "red"}))
    assert triager.confirm(1, program, Failure(FindingKind.LOST, "gone", 0), 1.0, keep) is REPORTED
    assert {step.request for step in reported[0].program.steps if isinstance(step, RequestStep)} == {"put", "delete"}
    assert reported[0].without == "delete key=b"


def test_a_node_that_ends_is_no_earlier_loss_though_it_needs_the_same_requests(tmp_path: Path) -> None:
    (tmp_path / "findings").mkdir()
    api, found = LossyApi(LossyCluster(tmp_path)), list[FoundProgram]()
    triager = Triager(
        api, FaultyAfterDelete(tmp_path, "end"), Random(1), lambda _: None, found.append, 60, clock=Ticks()
    )
    put, delete = RequestStep("put", {"key": "a", "size": 0}), RequestStep("delete", {"key": "a"})
    program = Program((put, delete, FaultStep("restart")), ({"colour": "red"},))
    triager.found_causes = [cause_of(api, program, FindingKind.LOST)]
    wrong = Failure(FindingKind.ENDED, "n1 ended by itself")
    assert triager.confirm(1, program, wrong, 1.0, tmp_path / "findings") is REPORTED
    assert found[0].kind is FindingKind.ENDED


def test_the_object_that_ends_a_node_is_found_by_bisection(tmp_path: Path) -> None:
    players, api = FaultyAfterDelete(tmp_path, "end"), LossyApi(LossyCluster(tmp_path))
    players.clusters, confirmed_after, found = 1, [], []
    triager = Triager(
        api,
        players,
        Random(1),
        lambda text: text.startswith("confirmed") and confirmed_after.append(len(players.programs)),
        found.append,
        60,
        clock=Ticks(),
    )
    asks = [RequestStep("delete" if number == 6 else "put", {"key": "a"}, object=number) for number in range(8)]
    program = Program((*asks, FaultStep("restart")), ({"colour": "red"},) * 8)
    assert triager.confirm(1, program, Failure(FindingKind.ENDED, "n1"), 1.0, tmp_path) is REPORTED
    assert confirmed_after[0] <= 6  # one object after another takes 13 runs
    assert found[0].without == "delete key=a"


def test_if_the_plain_program_does_not_show_a_finding_again_the_short_one_is_reported(tmp_path: Path) -> None:
    class NeedsTime:
        """Large values show the finding. Small ones do only while other objects keep the cluster busy."""

        clusters = 1

        def play(self, program, patience_s=None, keep=None):
            sizes = [(one.object, one.arguments["size"]) for one in program.steps if isinstance(one, RequestStep)]
            shown = {number for number, size in sizes if program.faults and (size or len(program.objects) > 1)}
            return ProgramResult([Failure(FindingKind.LOST, "gone", number) for number in shown], objects=8, made=8)

    api, found = LossyApi(LossyCluster(tmp_path)), list[FoundProgram]()
    triager = Triager(api, NeedsTime(), Random(1), print, found.append, 600, clock=Ticks())
    put = RequestStep("put", {"key": "a", "size": 10})
    program = Program((*[put] * 20, FaultStep("restart-all")), ({"colour": "blue"},))
    assert triager.confirm(1, program, Failure(FindingKind.LOST, "", 0), 1, tmp_path) is REPORTED
    assert found[0].program.steps == (put, FaultStep("restart-all"))


def test_of_a_long_finding_only_what_its_control_lacks_is_avoided(tmp_path: Path) -> None:
    """With no time to make it short, it still has requests that it does not need."""
    players, api = LossyPlayers(tmp_path, "forget", after_delete=True), LossyApi(LossyCluster(tmp_path))
    triager = Triager(api, players, Random(1), lambda _: None, lambda _: None, 0, clock=Ticks())
    put, get, delete = (RequestStep(name, {"key": "a"}) for name in ("put", "get", "delete"))
    program = Program((put, get, get, delete, put, get, FaultStep("restart")), ({"colour": "red"},))
    assert triager.confirm(1, program, Failure(FindingKind.LOST, "", 0), 1, tmp_path) is REPORTED
    assert [one.requests for one in triager.found_causes] == [{"delete"}]


@pytest.mark.slow
def test_a_finding_that_hardly_shows_again_waits_for_the_others(tmp_path: Path) -> None:
    class Racing(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            self._fault = "forget" if len(self.programs) % 6 == 5 else ""
            return super().play(program, patience_s, keep)

    players, api = Racing(tmp_path), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    triager = Triager(api, players, Random(1), lambda _: None, lambda _: None, 60, clock=Ticks(), patient=False)
    program = Program((RequestStep("put", {"key": "a", "size": 0}), FaultStep("restart")), ({"colour": "red"},))
    wrong = Failure(FindingKind.LOST, "gone", 0)
    assert triager.confirm(1, program, wrong, 1.0, tmp_path).confirmed_at < math.inf
    assert replace(triager, patient=True).confirm(1, program, wrong, 1.0, tmp_path) is REPORTED


def test_after_the_end_nothing_is_repeated(tmp_path: Path) -> None:
    players, api = LossyPlayers(tmp_path), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    triager = Triager(api, players, Random(1), lambda _: None, lambda _: None, 60, clock=Ticks(), deadline=0)
    program = Program((RequestStep("put", {"key": "a", "size": 0}), FaultStep("restart")), ({"colour": "red"},))
    wrong = Failure(FindingKind.LOST, "gone", 0)
    assert triager.confirm(1, program, wrong, 1.0, tmp_path) is Dismissal.TIMED_OUT
    assert len(players.programs) <= 2  # the second one may have begun
    assert replace(triager, deadline=math.inf).confirm(1, program, wrong, 1.0, tmp_path) is Dismissal.NOT_REPRODUCED


def test_a_finding_that_came_another_way_is_known_by_its_kind(tmp_path: Path) -> None:
    def steps(*requests: str) -> Program:
        asked = [{"request": one, "arguments": {"key": key, "size": 0}} for key in "ab" for one in requests]
        return program_of({"steps": [*asked, {"fault": "restart"}], "copies": 8})

    fault = KnownFault("old", FindingKind.LOST, steps("delete", "put"), steps("put"), "delete")
    reported: list[FoundProgram] = []
    api = LossyApi(LossyCluster(tmp_path))
    triager = Triager(api, FaultyAfterDelete(tmp_path, "forget"), Random(1), print, reported.append, 60, [fault])
    found = triager.confirm(1, steps("put"), Failure(FindingKind.LOST, "gone", 0), 1.0, tmp_path)
    assert (found, [one.known for one in reported]) == (Dismissal.KNOWN_BUG, ["old"])


def test_a_known_fault_with_variants_of_two_kinds_is_reported_once(tmp_path: Path) -> None:
    kinds = (FindingKind.RESPONSE, FindingKind.HISTORY)
    program = Program((RequestStep("delete", {"key": "a"}),), ({"colour": "red"},))

    def play(one, *_):
        return ProgramResult([Failure(kind, "wrong") for kind in kinds if one.steps], objects=1, made=1)

    api, found = LossyApi(LossyCluster(tmp_path)), list[FoundProgram]()
    known = [KnownFault("old", kind, program, None, "") for kind in kinds]
    triager = Triager(api, SimpleNamespace(clusters=1, play=play), Random(1), print, found.append, 60, known)
    for kind in kinds:
        assert triager.confirm(1, program, Failure(kind, "wrong"), 1.0, tmp_path) is Dismissal.KNOWN_BUG
    assert [one.known for one in found] == ["old"]


@pytest.mark.slow
def test_an_argument_without_which_a_finding_comes_again_does_not_avoid_it(tmp_path: Path) -> None:
    (tmp_path / "findings").mkdir()
    api, players = LossyApi(LossyCluster(tmp_path)), LossyPlayers(tmp_path, "forget", after_delete=True)
    put, delete = RequestStep("put", {"key": "c", "size": 0}), RequestStep("delete", {"key": "b"})
    program = Program((put, delete, FaultStep("restart")), ({"colour": "red"},))
    triager = Triager(api, players, Random(1), lambda _: None, lambda _: None, 60, clock=Ticks())
    triager.found_causes = [cause_of(api, program, FindingKind.LOST)]
    assert triager.found_causes[0].unusual_arguments == {("put", "key"), ("delete", "key")}
    wrong = Failure(FindingKind.LOST, "gone", 0)
    assert triager.confirm(1, program, wrong, 1.0, tmp_path / "findings") is Dismissal.DUPLICATE
    assert triager.found_causes[0].requests == {"delete"}
    assert (
        len(triager.found_causes[0].unusual_arguments) == 1
    )  # one of both keys must differ, or the delete leaves nothing to lose


@pytest.mark.parametrize(
    ("earlier", "kind", "needs_fault"),
    [
        (FindingKind.ALARM, FindingKind.HISTORY, True),
        (FindingKind.ALARM, FindingKind.DIFFER, True),
        (FindingKind.ENDED, FindingKind.LOST, True),
        (FindingKind.DIFFER, FindingKind.HISTORY, False),
    ],
)
def test_an_earlier_cause_does_not_hide_another_fault_with_the_same_requests(tmp_path, earlier, kind, needs_fault):
    class AfterDelete:
        clusters = 1

        def play(self, program, patience_s=None, keep=None):
            shows = delete in program.steps and bool(program.faults or not needs_fault)
            return ProgramResult([Failure(kind, "other")] * shows, objects=1, made=1)

    api, found = LossyApi(LossyCluster(tmp_path)), list[FoundProgram]()
    api.separate = False
    put, delete = RequestStep("put", {"key": "a", "size": 0}), RequestStep("delete", {"key": "a"})
    program = Program((put, delete, FaultStep("restart-all")), ({"colour": "red"},))
    triager = Triager(api, AfterDelete(), Random(1), print, found.append, 60, clock=Ticks())
    triager.found_causes = [cause_of(api, program, earlier)]
    assert triager.confirm(1, program, Failure(kind, "other"), 1.0, tmp_path) is REPORTED
    assert [(one.kind, bool(one.program.faults)) for one in found] == [(kind, needs_fault)]


@pytest.mark.slow
def test_the_first_repeat_has_a_single_crash_after_all_requests(tmp_path: Path) -> None:
    players, api = LossyPlayers(tmp_path, "forget"), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    put = RequestStep("put", {"key": "a", "size": 0})
    program = Program((FaultStep("roll"), put, FaultStep("cut"), FaultStep("flap"), put), ({"colour": "red"},))
    triager = Triager(api, players, Random(1), lambda _: None, lambda _: None, 60, clock=Ticks())
    assert triager.confirm(1, program, Failure(FindingKind.LOST, "", 0), 1, tmp_path) is REPORTED
    assert players.programs[0].steps == (put, put, FaultStep("restart-all"))


def test_a_program_that_stays_long_waits_for_the_others_with_what_is_left_of_it(tmp_path: Path) -> None:
    api, found = LossyApi(LossyCluster(tmp_path)), list[FoundProgram]()
    api.separate = False
    program = Program(tuple(RequestStep(name, {"key": "a"}) for name in ("put", "get") * 10), ({"colour": "red"},))
    triager = Triager(api, NeedsMany(tmp_path), Random(1), print, found.append, 900, clock=Ticks(), patient=False)
    wrong = Failure(FindingKind.LOST, "gone", 0)
    left = triager.confirm(1, program, wrong, 1.0, tmp_path)
    assert 7 <= len(left.case.program.steps) < 20
    first_turn_s = triager.clock()
    triager.patient = True
    assert triager.confirm(1, left.case.program, wrong, 1.0, tmp_path, left.confirmed_at) is REPORTED
    assert [len(one.program.steps) for one in found] == [7]
    assert found[0].confirmed_s < first_turn_s
