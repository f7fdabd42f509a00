"""A bug that was reported once is not reported again as new."""

from __future__ import annotations

from pathlib import Path
from random import Random
from types import SimpleNamespace

from raftmon.driver.testing.server_features.api_findings import Failure, FindingKind
from raftmon.driver.tools.search.api.causes import KnownFault
from raftmon.driver.tools.search.api.config import ApiSearchConfig
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep
from raftmon.driver.tools.search.api.runner import FindingWriter, SearchListener
from tests.driver.tools.search.api.lossy import LossyApi, LossyCluster, Ticks
from tests.driver.tools.search.api.sessions import Triager

PUT = RequestStep("put", {"key": "a", "size": 0})
DELETE = RequestStep("delete", {"key": "a"})
CRASH = FaultStep("restart-all")
LOSS = Failure(FindingKind.LOST, "gone", 0)


def list_verdicts(folder: Path, fails, programs: list[Program], known=()) -> list[str]:
    """Triage programs in turn, on a server that loses data if ``fails(program)``. Return the verdicts."""

    def play(program: Program, *_, **_options) -> ProgramResult:
        return ProgramResult([LOSS] if fails(program) else [], objects=1, made=1)

    def publish(finding) -> None:
        verdicts.append(writer.write(finding, "").verdict)

    verdicts: list[str] = []
    api = LossyApi(LossyCluster(folder))
    api.separate = False
    triager = Triager(api, SimpleNamespace(clusters=1, play=play), Random(1), print, publish, 600, known, Ticks())
    config = ApiSearchConfig(system="lossy", store=folder, output=folder / "found.py")
    writer = FindingWriter(config, triager.known_bugs, folder / "found.jsonl", SearchListener())

    for program in programs:
        triager.confirm(1, program, LOSS, 1.0, folder)
    return verdicts


def test_a_cause_that_no_program_can_avoid_is_new_only_once(tmp_path: Path) -> None:
    def fails(program: Program) -> bool:
        return DELETE in program.steps or (PUT in program.steps and CRASH in program.steps)

    programs = [Program((PUT, CRASH)), Program((PUT, PUT, CRASH)), Program((DELETE,))]
    assert list_verdicts(tmp_path, fails, programs) == ["new", f"known as {tmp_path / 'found.py'}", "new"]


def test_a_known_race_names_later_findings_although_its_own_program_passes_by_then(tmp_path: Path) -> None:
    race = KnownFault("old", FindingKind.LOST, Program((PUT, FaultStep("flap"))), None, "")
    outcomes_of_race = iter([True])

    def fails(program: Program) -> bool:
        if program == race.program:
            return next(outcomes_of_race, False)
        return program.steps == (PUT, CRASH)

    assert list_verdicts(tmp_path, fails, [Program((PUT, CRASH))], [race]) == ["known as old"] * 2
    # The control: a bug that has never shown on this server names nothing.
    assert list_verdicts(tmp_path, fails, [Program((PUT, CRASH))], [race]) == ["new"]
