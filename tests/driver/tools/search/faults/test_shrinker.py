"""A whole shrink with runs whose outcome is known: what is left, what the file does, what is said where it fails."""

import functools
import sys
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest

from raftmon.driver.cli.run import parser
from raftmon.driver.cli.run_options import config_of
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.scenarios import stage as stages
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.driver.tools.search.faults import shrinker as module
from raftmon.driver.tools.search.faults.recorded import recorded_faults
from raftmon.driver.tools.search.faults.scenario_file import scenario_text
from raftmon.driver.tools.search.faults.shrinker import shrink
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.oracle import Oracle
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.scenario_runner import VersionResult
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import InputError
from tests.support.fake_trials import fake_runs
from tests.support.results import make_results

FAULT = """
class Mine:
    def __init__(self, name): self.name = name
    def available(self, target): ...
    def start(self, target, random): ...
    def stop(self, target): ...
"""
INVALID = {"set": {"checker": "set", "valid": "invalid", "sentence": "invalid: 3 elements are lost"}}


def fault(name: str, start_s: float, nodes: list[str], **options: str) -> dict[str, Any]:
    return {
        "name": name,
        "options": options,
        "start_ns": round(start_s * 1e9),
        "stop_ns": round((start_s + 1) * 1e9),
        "did": "done",
        "nodes": nodes,
        "when": None,
    }


FAULTS = [
    fault("halves", 2, ["n1", "n2", "n3"]),
    fault("kill-one", 5, ["n2"]),
    fault("power-cut", 9, ["n3"], node="one"),
]
PLANNED = "halves@2s..3s,kill-n2@5s..6s,power-cut(node=one)@9s..10s"


@pytest.fixture
def folder(tmp_path: Path) -> RunFolder:
    made = RunFolder.create(tmp_path / "store", "x")
    made.save(RESULTS, {"valid": "invalid", "checkers": INVALID, "faults": FAULTS, "began_ns": 0})
    return made


class Runs:
    """A system that fails where ``needs`` are all in the schedule."""

    def __init__(self, *needs: str) -> None:
        self.needs, self.seen = needs, []

    def __call__(self, cell: Cell, store: Path) -> RunRow:
        config = config_of(parser().parse_args(list(cell.options)))
        self.seen.append(config)
        failed = all(word in config.faults for word in self.needs)
        return RunRow(verdict="invalid" if failed else "valid", violations={"set": "lost"} if failed else {})


def shrunk(folder: RunFolder, runs: Runs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, **config: Any) -> Any:
    def played(version, loaded, repeat, *_: object) -> VersionResult:
        return VersionResult(version, shown=repeat - 1, of=repeat)

    monkeypatch.setattr(module, "play_on", played)
    fake_runs(monkeypatch, runs)
    oracle = Oracle(frozenset({"set"}), TrialPool(tmp_path), lambda _text: None)
    given = {"workload": "set", "duration_s": 12.0, "seed": "7", "server": sys.executable, "faults": PLANNED, **config}
    return shrink(folder, RunConfig(**given), target=tmp_path / "s.py", minutes=5, trials=5, oracle=oracle)


@pytest.mark.slow
def test_only_the_fault_that_is_needed_is_left_and_the_file_does_it(folder, tmp_path, monkeypatch) -> None:
    found = shrunk(folder, Runs("power-cut"), tmp_path, monkeypatch)
    assert (found.fails, found.of) == (4, 5)
    assert found.steps == ["1 clients do set for 2.5 s", "power-cut(node=n3)@0.5s..1.5s"]
    loaded = load_scenario(str(tmp_path / "s.py"))
    assert (loaded.scenario.system, loaded.scenario.workload, loaded.scenario.disks) == ("etcd", "set", True)
    calls: list[Any] = []

    class Stage:
        def work_under(self, *arguments: Any, **options: Any) -> None:
            calls.append((arguments, options))

        def broken(self, *checkers: str) -> str:
            return f"broken: {checkers}"

    assert loaded.play(Stage()) == "broken: ('set',)"
    ((schedule, seconds), options) = calls[0]
    assert (schedule, seconds) == ("power-cut(node=n3)@0.5s..1.5s", 2.5)
    assert options["clients"] == 1
    assert [(what, of) for what, _, of in found.curve] == [("no fault", 5), ("power-cut", 5)]


@pytest.mark.slow
def test_two_faults_that_are_needed_together_both_stay(folder, tmp_path, monkeypatch) -> None:
    found = shrunk(folder, Runs("halves", "kill-n2"), tmp_path, monkeypatch)
    assert [step.split("@")[0] for step in found.steps[1:]] == ["halves", "kill-n2"]


def test_a_run_that_does_not_fail_again_gives_no_scenario(folder, tmp_path, monkeypatch) -> None:
    found = shrunk(folder, Runs("never"), tmp_path, monkeypatch)
    assert found.path is None
    assert "does not fail again" in found.why_not
    assert not (tmp_path / "s.py").exists()


def test_what_a_scenario_has_no_word_for_is_said() -> None:
    with pytest.raises(InputError, match="a topology"):
        scenario_text(RunConfig(link_latency_ms=20.0), [], ["set"], "seen", "run")


def test_a_scenario_of_a_users_files_plays_from_any_folder(tmp_path: Path, monkeypatch) -> None:
    mine = tmp_path / "mine"
    mine.mkdir()
    for name in ("system.py", "codec.py", "rule.py"):
        (mine / name).write_text("")
    (mine / "fault.py").write_text(FAULT)
    config = RunConfig(
        system=str(mine / "system.py"),
        codecs=(str(mine / "codec.py"),),
        scripts=(str(mine / "rule.py"),),
        client_hosts=2,
        start_timeout_s=90.0,
        faults="none",
    )
    faults = [PlannedFault(str(mine / "fault.py"), 1.0, 2.0)]
    folder = tmp_path / "scenarios"
    folder.mkdir()
    (folder / "shrunk.py").write_text(scenario_text(config, faults, ["set"], "seen", "run", folder))
    assert "system='../mine/system.py'" in (folder / "shrunk.py").read_text()
    monkeypatch.chdir("/")
    loaded = load_scenario(str(folder / "shrunk.py"))
    scenario = loaded.scenario
    assert (scenario.system, scenario.codecs, scenario.rules) == (config.system, config.codecs, config.scripts)
    assert (scenario.client_hosts, scenario.start_timeout_s) == (2, 90.0)
    assert loaded.server(loaded.affected) is None, "its adapter is given no option 'server'"
    played = []
    monkeypatch.setattr(stages, "plan_schedule", lambda faults, *_: played.append(faults))
    stage = MagicMock(scenario=scenario, _run=MagicMock(), _scenario_folder=loaded.folder)
    stage.work_under = functools.partial(stages.Stage.work_under, stage)
    stage.broken = lambda *_checkers: None
    loaded.play(stage)
    assert played == [f"{mine / 'fault.py'}@1s..2s"]


def test_a_valid_run_is_refused(folder, tmp_path, monkeypatch) -> None:
    folder.save(RESULTS, {"valid": "valid", "checkers": {}})
    with pytest.raises(InputError, match="only a run that is invalid"):
        shrunk(folder, Runs(), tmp_path, monkeypatch)


def test_faults_are_taken_as_they_were_done() -> None:
    config = RunConfig(duration_s=12.0)
    found = [one for one, _ in recorded_faults(config, make_results({"began_ns": 0, "faults": FAULTS}))]
    assert [(one.name, one.start_s, dict(one.options)) for one in found] == [
        ("halves", 2.0, {}),
        ("kill-n2", 5.0, {}),
        ("power-cut", 9.0, {"node": "n3"}),
    ]
