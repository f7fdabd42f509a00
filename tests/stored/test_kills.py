"""What was stored while kills were silent by default goes on with silent kills. What is stored today names its kill."""

import contextlib
import json
import shutil
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import options_of, replayed
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.storage.run_folder import CONFIG, RunFolder, find_run
from raftmon.driver.tools.compare.reckon import COMPARED, FAILURES
from raftmon.driver.tools.compare.side_by_side import locate_comparison
from raftmon.driver.tools.search.faults.scenario_file import scenario_text
from raftmon.driver.tools.search.messages.replay import steps_of
from raftmon.driver.tools.trials.matrix import Matrix
from raftmon.driver.tools.trials.sweep import open_sweep
from raftmon.setup.errors import InputError
from tests.stored.samples import unpacked

HERE = Path(__file__).parent
SHRUNK = HERE / "scenarios" / "shrunk_by_c6a31c0a.py"
COMPARISON = HERE / "formats" / "compare-matrix.json"
OLD_SETTINGS = {name: value for name, value in RunConfig().to_json().items() if name != "peers"}


def save_run(store, saved):
    run = RunFolder.create(store, "run")
    run.save(CONFIG, saved)
    return run


def test_an_old_run_is_replayed_with_silence(tmp_path):
    config = replayed(find_run("etcd-kill", unpacked("0340026", tmp_path)), trusted=True)
    assert "--peers silence" in " ".join(options_of(config))
    assert make_plan(replace(config, system="memory", server=None, faults="none")).cluster_spec.peers == "silence"


@pytest.mark.parametrize("peers", ["resets", "silence"])
def test_a_new_run_is_replayed_with_its_own_kill(tmp_path, peers):
    run = save_run(tmp_path, {"config": RunConfig(peers=peers).to_json()})
    assert replayed(run, trusted=False).peers == peers


@pytest.mark.parametrize(("release", "peers"), [("1.2.0", "resets"), ("1.3.0", "silence")])
def test_the_kill_of_an_old_rule_is_that_of_its_release(tmp_path, release, peers):
    run = save_run(tmp_path, {"config": {**OLD_SETTINGS, "rules": ["kill n1"]}, "raftmon_version": release})
    act = {"node": "n1", "what": "killed", "rule": "r1", "packet_ns": 1, "done_ns": 2}
    run.events.write_text(json.dumps({"event": "node-killed-by-rule", "time_ns": 2, **act}) + "\n")
    assert replayed(run, trusted=False).peers == peers


def test_an_unknown_kill_is_refused(tmp_path):
    with pytest.raises(InputError, match=r"'loud'.*config\.peers"):
        replayed(save_run(tmp_path, {"config": {"peers": "loud"}}), trusted=False)


def test_a_saved_scenario_keeps_silence_and_a_users_own_does_not(tmp_path):
    assert load_scenario(str(SHRUNK)).peers == "silence"
    assert steps_of(str(HERE / "scenarios" / "found_by_0340026.py")).subject.peers == "silence"

    own = tmp_path / "own.py"
    own.write_text(SHRUNK.read_text().replace("Shrunk from", "My scenario for"))
    assert load_scenario(str(own)).peers == "resets"


@pytest.mark.parametrize("peers", ["resets", "silence"])
def test_a_scenario_that_is_saved_today_has_the_kill_of_its_run(tmp_path, peers):
    saved = tmp_path / f"saved_with_{peers}.py"
    saved.write_text(scenario_text(RunConfig(peers=peers), [], ["register"], "a stale read", "a run"))
    assert load_scenario(str(saved)).peers == peers


def test_a_sweep_goes_on_with_the_kill_that_it_began_with(tmp_path):
    (tmp_path / "old").mkdir()
    shutil.copy(COMPARISON, tmp_path / "old" / "matrix.json")
    matrix = msgspec.json.decode(COMPARISON.read_bytes(), type=Matrix)
    open_sweep(tmp_path, "new", matrix, resume=False).close()

    for name, is_silent in (("old", True), ("new", False)):
        with contextlib.closing(open_sweep(tmp_path, name, matrix, resume=True)) as sweep:
            assert ["--peers silence" in " ".join(cell.options) for cell in sweep.list_cells()] == [is_silent] * 3


def test_a_comparison_finds_the_ledger_that_spelled_out_its_kill(tmp_path):
    stored = msgspec.json.decode(COMPARISON.read_bytes(), type=Matrix)
    todays = stored.change(faults=tuple(FAILURES[name] for name in COMPARED))
    assert locate_comparison(todays, tmp_path).list_stored() == []

    (tmp_path / "compare-ef7cf07e").mkdir()
    assert locate_comparison(todays, tmp_path).list_stored() == [tmp_path / "compare-ef7cf07e" / "ledger.sqlite"]
