"""A search on clusters in memory finds what is wrong, makes it short, and goes on behind it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.testing.server_features.api_findings import Failure, FindingKind
from raftmon.driver.tools.search.api.causes import KnownFault, cause_of, earlier_faults, remember
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep, program_of
from raftmon.driver.tools.search.api.records import FoundProgram
from raftmon.driver.tools.search.api.scenario_file import scenario_text
from raftmon.driver.tools.search.api.session import ApiSession
from raftmon.driver.tools.search.api.triage import ProgramTriage
from raftmon.driver.tools.search.engine.loop import Engine
from raftmon.driver.tools.search.engine.records import Dismissal
from raftmon.driver.tools.search.engine.triage import Dismissed
from raftmon.setup.util.waiting import until
from tests.driver.tools.search.api.lossy import LossyApi, LossyCluster, LossyPlayers, NeedsMany
from tests.driver.tools.search.api.sessions import new_session

pytestmark = pytest.mark.extended


def searched(
    folder: Path, seconds: float, fault: str = "", *, after_delete: bool = False, known: Sequence[KnownFault] = ()
) -> ApiSession:
    (folder / "findings").mkdir()
    players = LossyPlayers(folder, fault, after_delete=after_delete)
    reported: list[FoundProgram] = []
    api = LossyApi(LossyCluster(folder))
    keep = folder / "findings"
    session = new_session(api, players, seconds, keep, known=known, on_finding=reported.append)
    session.run()
    assert reported == session.result.findings
    return session


@pytest.mark.slow
def test_a_right_cluster_gives_no_finding(tmp_path: Path) -> None:
    result = searched(tmp_path, 20).result
    assert (result.findings, result.vanished, result.failed) == ([], [], [])
    assert result.programs > 5
    assert result.judged == result.objects


@pytest.mark.slow
def test_a_loss_is_found_made_short_and_has_a_control(tmp_path: Path) -> None:
    session = searched(tmp_path, 20, "forget", after_delete=True)
    first = session.result.findings[0]
    assert first.kind is FindingKind.LOST
    assert (first.shown, first.control_shown) == (first.of, 0)
    assert len(first.program.steps) <= 5  # of some hundred; how short it gets depends on threads
    assert first.without.startswith("delete")
    assert len(session.result.findings) == 1  # the others have the same cause
    assert first.steps_before > 3


@pytest.mark.slow
def test_a_found_program_is_made_shorter_later(tmp_path: Path) -> None:
    steps = [{"request": name, "arguments": {"key": key}} for name in ("put", "delete", "put") for key in "ab"]
    long = program_of({"steps": [{"fault": "settle"}, *steps, {"fault": "restart-all"}]})
    (tmp_path / "findings").mkdir()
    players, found = LossyPlayers(tmp_path, "forget", after_delete=True), list[FoundProgram]()
    api = LossyApi(LossyCluster(tmp_path))
    session = new_session(api, players, 0, tmp_path / "findings", shrink_s=150, on_finding=found.append)
    assert session.shrink(long, Failure(FindingKind.LOST, "a key")).programs == 0
    assert [one.kind for one in found] == [FindingKind.LOST]
    assert len(found[0].program.steps) < len(long.steps)


@pytest.mark.slow
def test_what_did_not_show_again_is_no_finding(tmp_path: Path) -> None:
    class Once(LossyPlayers):
        """The first program alone is played on a wrong cluster."""

        def play(self, program, patience_s=None, keep=None):
            self._fault = "" if self.programs else "forget"
            return super().play(program, patience_s, keep)

    (tmp_path / "findings").mkdir()
    players = Once(tmp_path)
    players.clusters = 1
    api = LossyApi(LossyCluster(tmp_path))
    session = new_session(api, players, 10, tmp_path / "findings", on_finding=pytest.fail)
    result = session.run()
    assert result.findings == []
    assert [one.kind is FindingKind.LOST for one in result.vanished] == [True]


@pytest.mark.slow
def test_a_program_from_before_a_cause_was_known_is_not_confirmed_for_it(tmp_path, monkeypatch) -> None:
    players, api = LossyPlayers(tmp_path, "forget", after_delete=True), LossyApi(LossyCluster(tmp_path))
    players.clusters = 4
    confirmed: list[int] = []

    def confirm(self: ProgramTriage) -> None:
        confirmed.append(self.candidate.number)
        if len(confirmed) == 1:
            assert until(lambda: session.engine.backlog.waiting, 60)
            self.search.found_causes += [
                cause_of(api, program_of({"steps": [{"request": "delete"}]}), FindingKind.LOST)
            ]
        raise Dismissed(Dismissal.KNOWN_BUG)

    monkeypatch.setattr(ProgramTriage, "confirm", confirm)
    (tmp_path / "findings").mkdir()

    def clock() -> float:
        result = session.engine.result
        return 100 if result.duplicates else result.trials

    session = new_session(api, players, 100, tmp_path / "findings", clock=clock)
    assert session.run().duplicates > 0


@pytest.mark.parametrize(
    ("kinds", "chosen"), [("RESPONSE HISTORY ALARM", 3), ("ENDED RESPONSE SILENT LOGGED", 1), ("LOST ENDED", 1)]
)
def test_a_wrong_response_hides_no_other_finding_but_an_end_does(tmp_path, monkeypatch, kinds, chosen) -> None:
    wrong = [Failure(FindingKind[kind], "get returned 1") for kind in kinds.split()]
    players, confirmed = LossyPlayers(tmp_path), set[Failure]()

    def confirm(self: ProgramTriage) -> None:
        confirmed.update(self.candidate.result.failures)
        raise Dismissed(Dismissal.KNOWN_BUG)

    def play(*_: object) -> ProgramResult:
        assert until(lambda: not (session.engine.backlog.waiting or session.engine.backlog.in_triage), 10, 0.001)
        return ProgramResult(list(wrong))

    monkeypatch.setattr(ProgramTriage, "confirm", confirm)
    monkeypatch.setattr(players, "play", play)
    api = LossyApi(LossyCluster(tmp_path))
    session = new_session(api, players, 60, tmp_path / "findings", shrink_s=600)
    session.run()
    assert confirmed == set(wrong[:chosen])


def test_with_two_clusters_a_finding_that_does_not_show_again_lets_the_next_one_go_first(tmp_path) -> None:
    repeats, repeats_before = [], []

    class OneByChance(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            if keep is None:
                assert until(lambda: repeats_before or (len(repeats) < 2 and session.engine.backlog.waiting), 10, 0.001)
                repeats.append(program)
            elif keep.name == "program-1":
                assert until(lambda: session.engine.backlog.in_triage, 10, 0.001)
                return ProgramResult([Failure(FindingKind.DIFFER, "the next one", 0)])
            elif keep.name == "program-2":
                return ProgramResult([Failure(FindingKind.LOST, "by chance", 0)])
            return ProgramResult()

    def say(text):
        if "the next one" in text:
            repeats_before.append(len(repeats))
            now[0] = 2.0

    players, now = OneByChance(tmp_path), [0.5]
    players.clusters = 2
    api = LossyApi(LossyCluster(tmp_path))
    session = new_session(api, players, 1, tmp_path, clock=lambda: now[0], say=say)
    assert len(session.run().vanished) == 2
    assert repeats_before[0] == 2


@pytest.mark.slow
def test_new_programs_run_while_a_finding_is_confirmed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    players, api = LossyPlayers(tmp_path, "forget"), LossyApi(LossyCluster(tmp_path))
    players.clusters = 4
    went_on: list[bool] = []

    def confirm(self: ProgramTriage) -> None:
        before = len(players.programs)
        if not went_on:
            went_on.append(bool(until(lambda: len(players.programs) > before, 20)))
        raise Dismissed(Dismissal.NOT_REPRODUCED)

    monkeypatch.setattr(ProgramTriage, "confirm", confirm)
    (tmp_path / "findings").mkdir()
    session = new_session(api, players, 2, tmp_path / "findings", clock=lambda: len(session.engine.result.dismissed))
    assert len(session.run().vanished) > 1
    assert went_on == [True]


@pytest.mark.slow
def test_a_finding_that_shows_without_an_earlier_cause_is_confirmed(tmp_path: Path, monkeypatch) -> None:
    """The first finding has a cause that most programs have, so those that wait are tried without it."""
    api, confirmed = LossyApi(LossyCluster(tmp_path)), list[Program]()
    cause = cause_of(api, program_of({"steps": [{"request": "delete"}]}), FindingKind.RESPONSE)

    class Wrongs(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            self.programs.append(program)
            if len(self.programs) > 4:  # the search must not end before the cause is known
                assert until(lambda: confirmed, 10)
            return ProgramResult(failures=[Failure(FindingKind.RESPONSE, "get a returned 1", 0)])

    def confirm(self: ProgramTriage) -> None:
        assert until(lambda: len(players.programs) >= 4, 30)
        self.search.found_causes[:] = [cause]
        confirmed.append(self.candidate.case.program)
        raise Dismissed(Dismissal.KNOWN_BUG)

    monkeypatch.setattr(ProgramTriage, "confirm", confirm)
    (tmp_path / "findings").mkdir()
    players = Wrongs(tmp_path)
    players.clusters = 4
    session = new_session(api, players, 30, tmp_path / "findings")
    session.run()
    _, *others = confirmed
    assert others
    for program in others:
        assert not any(
            cause.shows_in(cause_of(api, program.with_single_object(index, 1), cause.kind)) for index in range(8)
        )


def _known(folder: Path) -> list[KnownFault]:
    put, delete = RequestStep("put", {"key": "a"}), RequestStep("delete", {"key": "b"})
    program = Program((put, delete, FaultStep("restart")))
    control = replace(program, steps=(program.steps[0], program.steps[2]))
    remember(folder / "found.jsonl", KnownFault("old.py", FindingKind.LOST, program, control, "delete key=b"))
    (folder / "found.jsonl").open("a").write('{"name": "half a l')
    return list(earlier_faults(folder / "found.jsonl", LossyApi.requests))


@pytest.mark.slow
def test_a_known_fault_is_reported_at_once_and_the_search_goes_on_behind_it(tmp_path: Path) -> None:
    known = _known(tmp_path)
    session = searched(tmp_path, 20, "forget", after_delete=True, known=known)
    first, *others = session.result.findings
    assert (first.known, first.shown, first.of, first.control_shown, first.control_of) == ("old.py", 8, 8, 0, 8)
    assert (first.program.steps, others) == (known[0].program.steps, [])
    assert session.result.programs > 3


@pytest.mark.slow
def test_a_search_finds_a_hidden_fault_by_itself_and_names_it(tmp_path: Path) -> None:
    known = [replace(one, hidden=True) for one in _known(tmp_path)]
    session = searched(tmp_path, 20, "forget", after_delete=True, known=known)
    first = session.result.findings[0]
    assert first.known == "old.py"
    played = [replace(one, copies=1) for one in session.search.runner.programs]
    assert played.index(replace(first.program, copies=1)) < played.index(known[0].program)


@pytest.mark.slow
def test_a_race_that_shows_in_one_of_three_plays_is_confirmed(tmp_path: Path) -> None:
    class Racing(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            self._fault = "forget" if len(self.programs) % 3 == 0 else ""
            return super().play(program, patience_s, keep)

    (tmp_path / "findings").mkdir()
    players, api = Racing(tmp_path), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    keep = tmp_path / "findings"
    result = new_session(api, players, 2, keep).run()
    assert result.vanished == []
    assert 0 < result.findings[0].shown < result.findings[0].of


def test_a_finding_that_the_end_kept_from_being_tried_again_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(ProgramTriage, "confirm", interrupted)
    (tmp_path / "findings").mkdir()
    players, api = LossyPlayers(tmp_path, "forget", after_delete=True), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1  # no other finding waits
    session = new_session(api, players, 1, tmp_path / "findings")
    with pytest.raises(KeyboardInterrupt):
        session.run()
    assert len(session.result.unconfirmed) == 1


def test_an_interruption_between_findings_ends_the_programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(_engine: Engine) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(Engine, "_wait_for_candidate", interrupted)
    players, api = LossyPlayers(tmp_path), LossyApi(LossyCluster(tmp_path))
    session = new_session(api, players, 1e9, tmp_path)
    with pytest.raises(KeyboardInterrupt):
        session.run()


def test_a_finding_is_repeated_without_the_steps_that_were_skipped(tmp_path: Path, monkeypatch) -> None:
    class Hurried(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            self.programs.append(program)
            return ProgramResult([Failure(FindingKind.LOST, "gone", 0)], skipped=[*range(2, len(program.steps))])

    confirmed: list[Program] = []
    monkeypatch.setattr(ProgramTriage, "confirm", lambda self: confirmed.append(self.candidate.case.program))
    players, api = Hurried(tmp_path), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    new_session(api, players, 3, tmp_path, shrink_s=600).run()
    assert confirmed[0].steps == players.programs[0].steps[:2]


@pytest.mark.parametrize("over_s", [99.0, 1e6], ids=["its turn is late", "the time is over"])
def test_a_confirmed_finding_that_stays_long_is_reported_when_no_time_is_left(tmp_path, monkeypatch, over_s) -> None:
    api, found, now = LossyApi(LossyCluster(tmp_path)), list[FoundProgram](), [0.0]
    api.separate = False
    shortest, confirm = ProgramTriage._adopt_first_that_fails, ProgramTriage.run

    def slowly(*arguments):
        short = shortest(*arguments)
        now[0] = max(now[0], over_s)
        return short

    def then_late(*arguments):
        try:
            return confirm(*arguments)
        finally:
            now[0] = 1e6

    monkeypatch.setattr(ProgramTriage, "_adopt_first_that_fails", slowly)
    monkeypatch.setattr(ProgramTriage, "run", then_late)
    players = NeedsMany(tmp_path)
    session = new_session(api, players, 100, tmp_path, clock=lambda: now[0], on_finding=found.append)
    session.run()
    assert [(one.kind, one.confirmed_s) for one in found] == [(FindingKind.LOST, 0.0)]


def test_a_finding_is_a_scenario_file(tmp_path: Path) -> None:
    program = program_of({"steps": [{"request": "put", "arguments": {"key": "a"}}, {"fault": "kill"}], "copies": 8})
    control = program_of({"steps": [{"fault": "kill"}]})
    found = FoundProgram(program, FindingKind.LOST, "it is gone", 8, 8, control, "put key=a", 0, 8, None, 3, 1.5, 40)
    target = tmp_path / "found-etcd.py"
    target.write_text(scenario_text(found, "Found.", {"system": "etcd", "affected": ("etcd@3.5.1",)}, target))
    loaded = load_scenario(str(target))
    assert (loaded.scenario.affected, loaded.scenario.control_without) == (("etcd@3.5.1",), "put key=a")
    assert program_of(loaded.data["PROGRAM"]) == program
    assert program_of(loaded.data["CONTROL"]) == control
