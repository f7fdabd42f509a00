"""A search on clusters in memory finds what is wrong, makes it short, and goes on behind it."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from raftmon.driver.reproduce.loading import load_scenario
from raftmon.driver.trials.programs.causes import KnownFault, cause_of, earlier_faults, known_as, known_faults, remember
from raftmon.driver.trials.programs.confirming import Confirmation, Confirmer, FoundProgram
from raftmon.driver.trials.programs.declared import declared_api
from raftmon.driver.trials.programs.drawing import ProgramDrawer
from raftmon.driver.trials.programs.findings import FindingKind, Sign, Wrong
from raftmon.driver.trials.programs.playing import PlayedProgram
from raftmon.driver.trials.programs.program import FaultStep, Program, RequestStep, program_of
from raftmon.driver.trials.programs.report import write_scenario
from raftmon.driver.trials.programs.searching import ProgramSearcher
from raftmon.setup.waiting import until
from tests.driver.trials.programs.lossy import LossyApi, LossyCluster, LossyPlayers, Ticks


def searched(
    folder: Path, seconds: float, fault: str = "", *, after_delete: bool = False, known: Sequence[KnownFault] = ()
) -> ProgramSearcher:
    (folder / "findings").mkdir()
    players = LossyPlayers(folder, fault, after_delete=after_delete)
    reported: list[FoundProgram] = []
    api = LossyApi(LossyCluster(folder))
    keep = folder / "findings"
    searcher = ProgramSearcher(api, players, 1, lambda _: None, reported.append, 60, keep, known, clock=Ticks())
    searcher.search(seconds)
    assert reported == searcher.result.found
    return searcher


def test_a_right_cluster_gives_no_finding(tmp_path: Path) -> None:
    result = searched(tmp_path, 60).result
    assert (result.found, result.vanished, result.failed) == ([], [], [])
    assert result.programs > 5
    assert result.judged == result.objects


def test_a_loss_is_found_made_short_and_has_a_control(tmp_path: Path) -> None:
    searcher = searched(tmp_path, 20, "forget", after_delete=True)
    first = searcher.result.found[0]
    assert first.kind is FindingKind.LOST
    assert (first.shown, first.control_shown) == (first.of, 0)
    assert len(first.program.steps) <= 5  # of some hundred; how short it gets depends on threads
    assert first.without.startswith("delete")
    assert len(searcher.result.found) == 1  # the others have the same cause
    assert first.steps_before > 3


def test_a_found_program_is_made_shorter_later(tmp_path: Path) -> None:
    steps = [{"request": name, "arguments": {"key": key}} for name in ("put", "delete", "put") for key in "ab"]
    long = program_of({"steps": [{"fault": "settle"}, *steps, {"fault": "restart-all"}]})
    (tmp_path / "findings").mkdir()
    players, found = LossyPlayers(tmp_path, "forget", after_delete=True), list[FoundProgram]()
    api = LossyApi(LossyCluster(tmp_path))
    searcher = ProgramSearcher(api, players, 1, lambda _: None, found.append, 150, tmp_path / "findings", clock=Ticks())
    assert searcher.shorten(long, Wrong(FindingKind.LOST, "a key")).programs == 0
    assert [one.kind for one in found] == [FindingKind.LOST]
    assert len(found[0].program.steps) < len(long.steps)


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
    searcher = ProgramSearcher(api, players, 1, lambda _: None, pytest.fail, 60, tmp_path / "findings", clock=Ticks())
    result = searcher.search(10)
    assert result.found == []
    assert [FindingKind.LOST in one for one in result.vanished] == [True]


def test_a_program_from_before_a_cause_was_known_is_not_confirmed_for_it(tmp_path, monkeypatch) -> None:
    players, api = LossyPlayers(tmp_path, "forget", after_delete=True), LossyApi(LossyCluster(tmp_path))
    players.clusters = 4
    confirmed: list[int] = []

    def confirm(self: Confirmer, number: int, *_: object) -> Confirmation:
        confirmed.append(number)
        if len(confirmed) == 1:
            until(lambda: len(players.programs) >= 4, 2)
            self.aside += [cause_of(api, program_of({"steps": [{"request": "delete"}]}), FindingKind.LOST)]
        return Confirmation.REPORTED

    monkeypatch.setattr(Confirmer, "confirm", confirm)
    (tmp_path / "findings").mkdir()
    searcher = ProgramSearcher(api, players, 1, lambda _: None, print, 60, tmp_path / "findings", clock=Ticks())
    assert searcher.search(100).again > 0


def test_a_wrong_response_in_every_program_does_not_hide_the_other_findings(tmp_path, monkeypatch) -> None:
    wrong = [Wrong(kind, "get returned 1") for kind in (FindingKind.RESPONSE, FindingKind.HISTORY, FindingKind.ENDED)]
    players, confirmed = LossyPlayers(tmp_path), set[Wrong]()

    def confirm(_self: Confirmer, _number: int, _program: Program, one: Wrong, *_: object) -> Confirmation:
        confirmed.add(one)
        return Confirmation.REPORTED

    def play(*_: object) -> PlayedProgram:
        until(lambda: not (searcher._waiting or searcher._busy), 10, 0.001)
        return PlayedProgram(list(wrong))

    monkeypatch.setattr(Confirmer, "confirm", confirm)
    monkeypatch.setattr(players, "play", play)
    api = LossyApi(LossyCluster(tmp_path))
    searcher = ProgramSearcher(api, players, 1, lambda _: None, print, 600, tmp_path / "findings", clock=Ticks())
    searcher.search(60)
    assert confirmed == set(wrong)


def test_new_programs_run_while_a_finding_is_confirmed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    players, api = LossyPlayers(tmp_path, "forget"), LossyApi(LossyCluster(tmp_path))
    players.clusters = 4
    went_on: list[bool] = []

    def confirm(*_: object) -> Confirmation:
        before = len(players.programs)
        if not went_on:
            went_on.append(bool(until(lambda: len(players.programs) > before, 20)))
        return Confirmation.VANISHED

    monkeypatch.setattr(Confirmer, "confirm", confirm)
    (tmp_path / "findings").mkdir()
    searcher = ProgramSearcher(api, players, 1, lambda _: None, print, 60, tmp_path / "findings", clock=Ticks())
    assert len(searcher.search(100).vanished) > 1
    assert went_on == [True]


def test_a_cause_is_avoided_by_the_value_that_it_needs_or_by_its_request(tmp_path: Path) -> None:
    api = declared_api("etcd")
    lease = next(one for one in known_faults("etcd") if one.name == "etcd-12535")
    cause = cause_of(api, lease.program, lease.kind)
    grant = RequestStep("grant", {"slot": 1, "ttl_s": 60, "negative": True})
    drawn = Program((grant, RequestStep("put", {"key": "a", "size": 0, "lease": 1}), FaultStep("restart")))
    left = [cause.avoided(api, drawn, Random(seed)).steps[:-1] for seed in range(20)]
    put = drawn.steps[1]
    positive = replace(grant, arguments={**grant.arguments, "negative": False})
    without_lease = replace(put, arguments={**put.arguments, "lease": None})
    assert set(map(str, left)) == {str((put,)), str((positive, put)), str((grant, without_lease))}


def test_a_known_bug_is_known_by_what_it_needs(tmp_path: Path) -> None:
    api = LossyApi(LossyCluster(tmp_path))

    def cause(*requests: str, colour: str = "red"):
        steps = [{"request": name, "arguments": {"key": "a"}} for name in requests]
        program = program_of({"steps": [*steps, {"fault": "kill"}], "objects": [{"colour": colour}]})
        return cause_of(api, program, FindingKind.LOST)

    known = {"plain": cause("put"), "deleted": cause("put", "delete"), "blue": cause("put", colour="blue")}
    assert known_as(cause("put", "delete", "get"), known.items()) == "deleted"
    assert known_as(cause("put", "get", colour="blue"), known.items()) == "blue"
    assert known_as(cause("put"), [("deleted", known["deleted"])]) is None
    large = replace(known["blue"], odd=frozenset({("put", "size")}))
    assert not large.covers(known["blue"])
    assert large.covers(replace(large, requests=frozenset({"get"})))


def test_each_object_lacks_one_thing_that_a_finding_needs(tmp_path: Path) -> None:
    api = LossyApi(LossyCluster(tmp_path))
    put, delete, kill = RequestStep("put", {"key": "a"}), RequestStep("delete", {"key": "a"}), FaultStep("kill")
    cause = cause_of(api, Program((put, delete, kill), ({"colour": "blue"},)), FindingKind.LOST)
    steps = [replace(step, object=index) for index in range(8) for step in (put, delete)]
    program = Program((*steps, kill), ({"colour": "blue"},) * 7 + ({"colour": "red"},))
    left = cause.avoided(api, program, Random(1))
    assert not any(cause.covers(cause_of(api, left.alone(index, 1), FindingKind.LOST)) for index in range(8))
    deleting = {step.object for step in left.steps if isinstance(step, RequestStep) and step.request == "delete"}
    blue = {index for index, shape in enumerate(left.objects) if shape["colour"] == "blue"}
    assert (7 in deleting, deleting & blue, deleting | blue) == (True, set(), set(range(8)))


def test_a_cause_is_avoided_inside_transactions_too() -> None:
    api, random = declared_api("etcd"), Random(1)
    fault = next(one for one in known_faults("etcd") if one.name == "etcd-22209")  # a read of names alone
    cause, had = cause_of(api, fault.program, fault.kind), 0

    def has(program: Program) -> bool:
        causes = [cause_of(api, program.alone(index, 1), fault.kind) for index in range(len(program.objects))]
        return any(cause.covers(one) and cause.odd <= one.odd for one in causes)

    for _ in range(100):
        program = ProgramDrawer(api, random).program({})
        had += has(program)
        assert not has(cause.avoided(api, program, random))
    assert had > 30


def test_a_finding_that_shows_without_an_earlier_cause_is_confirmed(tmp_path: Path, monkeypatch) -> None:
    """The first finding has a cause that most programs have, so those that wait are tried without it."""
    api, confirmed = LossyApi(LossyCluster(tmp_path)), list[Program]()
    cause = cause_of(api, program_of({"steps": [{"request": "delete"}]}), FindingKind.RESPONSE)

    class Wrongs(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            self.programs.append(program)
            if len(self.programs) > 4:  # the search must not end before the cause is known
                until(lambda: confirmed, 10)
            return PlayedProgram(wrong=[Wrong(FindingKind.RESPONSE, "get a returned 1", 0)])

    def confirm(self: Confirmer, _number: int, program: Program, *_: object) -> Confirmation:
        until(lambda: len(players.programs) >= 4, 2)
        self.aside[:] = [cause]
        confirmed.append(program)
        return Confirmation.REPORTED

    monkeypatch.setattr(Confirmer, "confirm", confirm)
    (tmp_path / "findings").mkdir()
    players = Wrongs(tmp_path)
    players.clusters = 4
    searcher = ProgramSearcher(api, players, 1, lambda _: None, print, 60, tmp_path / "findings", clock=Ticks())
    searcher.search(100)
    _, *others = confirmed
    assert others
    for program in others:
        assert not any(cause.shows_in(cause_of(api, program.alone(index, 1), cause.kind)) for index in range(8))


def _known(folder: Path) -> list[KnownFault]:
    put, delete = RequestStep("put", {"key": "a"}), RequestStep("delete", {"key": "b"})
    program = Program((put, delete, FaultStep("restart")))
    control = replace(program, steps=(program.steps[0], program.steps[2]))
    remember(folder / "found.jsonl", KnownFault("old.py", FindingKind.LOST, program, control, "delete key=b"))
    (folder / "found.jsonl").open("a").write('{"name": "half a l')
    return list(earlier_faults(folder / "found.jsonl", LossyApi.requests))


def test_a_known_fault_is_reported_at_once_and_the_search_goes_on_behind_it(tmp_path: Path) -> None:
    known = _known(tmp_path)
    searcher = searched(tmp_path, 20, "forget", after_delete=True, known=known)
    first, *others = searcher.result.found
    assert (first.known, first.shown, first.of, first.control_shown, first.control_of) == ("old.py", 8, 8, 0, 8)
    assert (first.program.steps, others) == (known[0].program.steps, [])
    assert searcher.result.programs > 3


def test_a_search_finds_a_hidden_fault_by_itself_and_names_it(tmp_path: Path) -> None:
    known = [replace(one, hidden=True) for one in _known(tmp_path)]
    searcher = searched(tmp_path, 20, "forget", after_delete=True, known=known)
    first = searcher.result.found[0]
    assert first.known == "old.py"
    played = [replace(one, copies=1) for one in searcher.players.programs]
    assert played.index(replace(first.program, copies=1)) < played.index(known[0].program)


def test_every_known_program_names_what_its_control_lacks() -> None:
    for system in ("etcd", "nats", "kafka"):
        known = list(known_faults(system))
        assert known
        for fault in known:
            program_of(fault.program.to_json(), declared_api(system).requests)
            assert fault.without or fault.program.other, fault.name  # else the control is another release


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
    confirmer = Confirmer(
        api, FaultyAfterDelete(tmp_path, "forget"), Random(1), lambda _: None, reported.append, 60, clock=Ticks()
    )
    put, delete = RequestStep("put", {"key": "a", "size": 0}), RequestStep("delete", {"key": "b"}, object=1)
    program = Program((put, delete, FaultStep("restart")), ({"colour": "red"}, {"colour": "red"}))
    assert confirmer.confirm(1, program, Wrong(FindingKind.LOST, "gone", 0), 1.0, keep) is Confirmation.REPORTED
    assert {step.request for step in reported[0].program.steps if isinstance(step, RequestStep)} == {"put", "delete"}
    assert reported[0].without == "delete key=b"


def test_a_node_that_ends_is_no_earlier_loss_though_it_needs_the_same_requests(tmp_path: Path) -> None:
    (tmp_path / "findings").mkdir()
    api, found = LossyApi(LossyCluster(tmp_path)), list[FoundProgram]()
    confirmer = Confirmer(
        api, FaultyAfterDelete(tmp_path, "end"), Random(1), lambda _: None, found.append, 60, clock=Ticks()
    )
    put, delete = RequestStep("put", {"key": "a", "size": 0}), RequestStep("delete", {"key": "a"})
    program = Program((put, delete, FaultStep("restart")), ({"colour": "red"},))
    confirmer.aside = [cause_of(api, program, FindingKind.LOST)]
    wrong = Wrong(FindingKind.ENDED, "n1 ended by itself")
    assert confirmer.confirm(1, program, wrong, 1.0, tmp_path / "findings") is Confirmation.REPORTED
    assert found[0].kind is FindingKind.ENDED


def test_of_a_long_finding_only_what_its_control_lacks_is_avoided(tmp_path: Path) -> None:
    """With no time to make it short, it still has requests that it does not need."""
    players, api = LossyPlayers(tmp_path, "forget", after_delete=True), LossyApi(LossyCluster(tmp_path))
    confirmer = Confirmer(api, players, Random(1), lambda _: None, lambda _: None, 0, clock=Ticks())
    put, get, delete = (RequestStep(name, {"key": "a"}) for name in ("put", "get", "delete"))
    program = Program((put, get, get, delete, put, get, FaultStep("restart")), ({"colour": "red"},))
    assert confirmer.confirm(1, program, Wrong(FindingKind.LOST, "", 0), 1, tmp_path) is Confirmation.REPORTED
    assert [one.requests for one in confirmer.aside] == [{"delete"}]


def test_a_race_that_shows_in_one_of_three_plays_is_confirmed(tmp_path: Path) -> None:
    class Racing(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            self._fault = "forget" if len(self.programs) % 3 == 0 else ""
            return super().play(program, patience_s, keep)

    (tmp_path / "findings").mkdir()
    players, api = Racing(tmp_path), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    keep = tmp_path / "findings"
    result = ProgramSearcher(api, players, 1, lambda _: None, lambda _: None, 60, keep, clock=Ticks()).search(10)
    assert result.vanished == []
    assert 0 < result.found[0].shown < result.found[0].of


def test_a_finding_that_hardly_shows_again_waits_for_the_others(tmp_path: Path) -> None:
    class Racing(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            self._fault = "forget" if len(self.programs) % 6 == 5 else ""
            return super().play(program, patience_s, keep)

    players, api = Racing(tmp_path), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    confirmer = Confirmer(api, players, Random(1), lambda _: None, lambda _: None, 60, clock=Ticks(), patient=False)
    program = Program((RequestStep("put", {"key": "a", "size": 0}), FaultStep("restart")), ({"colour": "red"},))
    wrong = Wrong(FindingKind.LOST, "gone", 0)
    assert confirmer.confirm(1, program, wrong, 1.0, tmp_path) is Confirmation.RARE
    assert replace(confirmer, patient=True).confirm(1, program, wrong, 1.0, tmp_path) is Confirmation.REPORTED


def test_after_the_end_nothing_is_repeated(tmp_path: Path) -> None:
    players, api = LossyPlayers(tmp_path), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    confirmer = Confirmer(api, players, Random(1), lambda _: None, lambda _: None, 60, clock=Ticks(), until=0)
    program = Program((RequestStep("put", {"key": "a", "size": 0}), FaultStep("restart")), ({"colour": "red"},))
    wrong = Wrong(FindingKind.LOST, "gone", 0)
    assert confirmer.confirm(1, program, wrong, 1.0, tmp_path) is Confirmation.LATE
    assert len(players.programs) <= 2  # the second one may have begun
    assert replace(confirmer, until=math.inf).confirm(1, program, wrong, 1.0, tmp_path) is Confirmation.VANISHED


def test_another_wrong_response_is_another_finding() -> None:
    def response(text: str) -> Wrong:
        return Wrong(FindingKind.RESPONSE, f"put {{'key': 'a'}} returned {text}; documented is []", 0)

    lease = response("['no', 'requested lease not found']")
    old, older = response("[223, [['a', '3.']]]"), response("[7, []]")
    assert old.sign.fits(older)
    assert not old.sign.fits(lease)
    assert Sign(FindingKind.RESPONSE).fits(lease)
    one, lost = Wrong(FindingKind.DIFFER, "1 cells differ on n1 and n2"), Wrong(FindingKind.LOST, "1 of 2 cells")
    several = Wrong(FindingKind.DIFFER, "3 cells differ on n1 and n2")
    assert (several.sign.fits(lost), several.sign.fits(one)) == (True, True)
    assert (one.sign.fits(lost), one.sign.fits(several)) == (False, False)


def test_a_finding_is_a_scenario_file(tmp_path: Path) -> None:
    program = program_of({"steps": [{"request": "put", "arguments": {"key": "a"}}, {"fault": "kill"}], "copies": 8})
    control = program_of({"steps": [{"fault": "kill"}]})
    found = FoundProgram(program, FindingKind.LOST, "it is gone", 8, 8, control, "put key=a", 0, 8, None, 3, 1.5, 40)
    target = tmp_path / "found-etcd.py"
    write_scenario(found, "Found.", {"system": "etcd", "affected": ("etcd@3.5.1",)}, target)
    loaded = load_scenario(str(target))
    assert (loaded.scenario.affected, loaded.scenario.control_without) == (("etcd@3.5.1",), "put key=a")
    assert program_of(loaded.data["PROGRAM"]) == program
    assert program_of(loaded.data["CONTROL"]) == control


def test_the_same_seed_draws_the_same_program(tmp_path: Path) -> None:
    api = LossyApi(LossyCluster(tmp_path))
    one, same, other = (ProgramDrawer(api, Random(seed)).program({}) for seed in (1, 1, 2))
    assert one == same != other
    assert program_of(one.to_json(), api.requests) == one


def test_a_finding_that_the_end_kept_from_being_tried_again_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(Confirmer, "_again", interrupted)
    (tmp_path / "findings").mkdir()
    players, api = LossyPlayers(tmp_path, "forget", after_delete=True), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1  # no other finding waits
    searcher = ProgramSearcher(api, players, 1, lambda _: None, print, 60, tmp_path / "findings", clock=Ticks())
    with pytest.raises(KeyboardInterrupt):
        searcher.search(20)
    assert len(searcher.result.unconfirmed) == 1


def test_an_interruption_between_findings_ends_the_programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(_searcher: ProgramSearcher) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(ProgramSearcher, "_next", interrupted)
    players, api = LossyPlayers(tmp_path), LossyApi(LossyCluster(tmp_path))
    searcher = ProgramSearcher(api, players, 1, lambda _: None, print, 60, tmp_path, clock=Ticks())
    with pytest.raises(KeyboardInterrupt):
        searcher.search(1e9)


def test_a_finding_that_came_another_way_is_known_by_its_kind(tmp_path: Path) -> None:
    class AfterDelete(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            asked = {one.request for one in program.steps if isinstance(one, RequestStep)}
            self._fault = "forget" if "delete" in asked else ""
            return super().play(program, patience_s, keep)

    def steps(*requests: str) -> Program:
        asked = [{"request": one, "arguments": {"key": key, "size": 0}} for key in "ab" for one in requests]
        return program_of({"steps": [*asked, {"fault": "restart"}], "copies": 8})

    fault = KnownFault("old", FindingKind.LOST, steps("delete", "put"), steps("put"), "delete")
    reported: list[FoundProgram] = []
    api = LossyApi(LossyCluster(tmp_path))
    confirmer = Confirmer(api, AfterDelete(tmp_path), Random(1), print, reported.append, 60, [fault])
    found = confirmer.confirm(1, steps("put"), Wrong(FindingKind.LOST, "gone", 0), 1.0, tmp_path)
    assert (found, [one.known for one in reported]) == (Confirmation.REPORTED, ["old"])


def test_an_argument_without_which_a_finding_comes_again_does_not_avoid_it(tmp_path: Path) -> None:
    (tmp_path / "findings").mkdir()
    api, players = LossyApi(LossyCluster(tmp_path)), LossyPlayers(tmp_path, "forget", after_delete=True)
    put, delete = RequestStep("put", {"key": "c", "size": 0}), RequestStep("delete", {"key": "b"})
    program = Program((put, delete, FaultStep("restart")), ({"colour": "red"},))
    confirmer = Confirmer(api, players, Random(1), lambda _: None, lambda _: None, 60, clock=Ticks())
    confirmer.aside = [cause_of(api, program, FindingKind.LOST)]
    assert confirmer.aside[0].odd == {("put", "key"), ("delete", "key")}
    wrong = Wrong(FindingKind.LOST, "gone", 0)
    assert confirmer.confirm(1, program, wrong, 1.0, tmp_path / "findings") is Confirmation.BEFORE
    assert confirmer.aside[0].requests == {"delete"}
    assert len(confirmer.aside[0].odd) == 1  # one of both keys must differ, or the delete leaves nothing to lose


def test_a_finding_is_repeated_without_the_steps_that_were_skipped(tmp_path: Path, monkeypatch) -> None:
    class Hurried(LossyPlayers):
        def play(self, program, patience_s=None, keep=None):
            self.programs.append(program)
            return PlayedProgram([Wrong(FindingKind.LOST, "gone", 0)], skipped=[*range(2, len(program.steps))])

    confirmed: list[Program] = []
    monkeypatch.setattr(Confirmer, "confirm", lambda _self, _number, program, *_: confirmed.append(program))
    players, api = Hurried(tmp_path), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    ProgramSearcher(api, players, 1, lambda _: None, print, 600, tmp_path, clock=Ticks()).search(3)
    assert confirmed[0].steps == players.programs[0].steps[:2]


def test_the_first_repeat_has_a_single_crash_after_all_requests(tmp_path: Path) -> None:
    players, api = LossyPlayers(tmp_path, "forget"), LossyApi(LossyCluster(tmp_path))
    players.clusters = 1
    put = RequestStep("put", {"key": "a", "size": 0})
    program = Program((FaultStep("roll"), put, FaultStep("cut"), FaultStep("flap"), put), ({"colour": "red"},))
    confirmer = Confirmer(api, players, Random(1), lambda _: None, lambda _: None, 60, clock=Ticks())
    assert confirmer.confirm(1, program, Wrong(FindingKind.LOST, "", 0), 1, tmp_path) is Confirmation.REPORTED
    assert players.programs[0].steps == (put, put, FaultStep("restart-all"))


def test_any_setting_that_a_new_topic_inherits_is_the_known_bug() -> None:
    api = declared_api("kafka")
    known = [(one.name, cause_of(api, one.program, one.kind)) for one in known_faults("kafka")]

    def name(*steps: RequestStep) -> str | None:
        program = Program((*steps, FaultStep("restart-all")), ({"index_interval_bytes": 0},))
        return known_as(cause_of(api, program, FindingKind.OTHER), known)

    assert name(RequestStep("recreate", {"index_interval_bytes": None})) == "kafka-old-retention"
    assert name(RequestStep("send")) is None


class NeedsMany(LossyPlayers):
    def play(self, program, patience_s=None, keep=None):
        shows = sum(getattr(step, "request", "") == "put" for step in program.steps) >= 7
        return PlayedProgram([Wrong(FindingKind.LOST, "gone", 0)] * shows, objects=1, made=1)


@pytest.mark.parametrize("over_s", [99.0, 1e6], ids=["its turn is late", "the time is over"])
def test_a_confirmed_finding_that_stays_long_is_reported_when_no_time_is_left(tmp_path, monkeypatch, over_s) -> None:
    api, found, now = LossyApi(LossyCluster(tmp_path)), list[FoundProgram](), [0.0]
    api.separate = False
    shortest, confirm = Confirmer._shortest, Confirmer.confirm

    def slowly(*arguments):
        short = shortest(*arguments)
        now[0] = max(now[0], over_s)
        return short

    def then_late(*arguments):
        result = confirm(*arguments)
        now[0] = 1e6
        return result

    monkeypatch.setattr(Confirmer, "_shortest", slowly)
    monkeypatch.setattr(Confirmer, "confirm", then_late)
    searcher = ProgramSearcher(api, NeedsMany(tmp_path), 1, print, found.append, 60, tmp_path, clock=lambda: now[0])
    searcher.search(100)
    assert [(one.kind, one.confirmed_s) for one in found] == [(FindingKind.LOST, 0.0)]


def test_a_program_that_stays_long_waits_for_the_others_with_what_is_left_of_it(tmp_path: Path) -> None:
    api, found = LossyApi(LossyCluster(tmp_path)), list[FoundProgram]()
    api.separate = False
    program = Program(tuple(RequestStep(name, {"key": "a"}) for name in ("put", "get") * 10), ({"colour": "red"},))
    confirmer = Confirmer(api, NeedsMany(tmp_path), Random(1), print, found.append, 900, clock=Ticks(), patient=False)
    wrong = Wrong(FindingKind.LOST, "gone", 0)
    assert confirmer.confirm(1, program, wrong, 1.0, tmp_path) is Confirmation.RARE
    assert 7 <= len(confirmer.shorter.steps) < 20
    first_turn_s = confirmer.clock()
    assert replace(confirmer, patient=True).confirm(1, confirmer.shorter, wrong, 1.0, tmp_path) is Confirmation.REPORTED
    assert [len(one.program.steps) for one in found] == [7]
    assert found[0].confirmed_s < first_turn_s


def test_a_node_that_is_far_behind_often_comes_back_to_restarted_ones() -> None:
    drawer = ProgramDrawer(declared_api("etcd"), Random(1))
    triples = [
        one
        for steps in (drawer.program({}).steps for _ in range(300))
        for one in zip(steps, steps[1:], steps[2:], strict=False)
    ]
    settle = FaultStep("settle")
    after = [last for first, many, last in triples if first == settle and getattr(many, "times", 1) == 60]
    assert after.count(FaultStep("restart-rest")) > len(after) / 2 > 5
