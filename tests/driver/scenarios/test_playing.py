"""Attempts side by side: which, in what order, which alone, how long is left; going on after an interruption."""

import re
import threading

import pytest
from rich.console import Console

from raftmon.driver.cli import main
from raftmon.driver.scenarios.loader import AFFECTED, CONTROL, LoadedScenario, load_scenario
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.storage.run_folder import RunFolder, find_run
from raftmon.driver.tools.reproduce.reproduction import estimate_left_s
from raftmon.driver.tools.reproduce.tables import page, results, time_taken
from raftmon.driver.tools.trials.scenario_runner import name_call, plan_attempts, read_recorded_results, to_reproduce
from raftmon.driver.tools.trials.trial_pool import TrialPool
from tests.support.fake_trials import attempt_row, fake_attempts

SHOWN, NOT, BROKEN = "shown", "not shown", "could not be set up"


def _loaded(name, control=("etcd@2",), **options):
    return LoadedScenario(
        Scenario(name, "etcd", "t", "s", "n", ("etcd@1",), control, **options), lambda stage: None, name
    )


def _outcome(outcome, sentence="said"):
    return attempt_row(outcome, sentence, "r")


def _save_attempt(store, name, outcome, *, seed="1", **config):
    """Save the run of an attempt, and return its folder."""
    folder = RunFolder.create(store, f"reproduce-{name}")
    folder.save("config.json", {"config": {"seed": seed}, "scenario": name, **config})
    folder.save("results.json", {"scenario": {"outcome": outcome, "sentence": "said", "title": "writers win"}})
    return folder


@pytest.fixture
def play_all(tmp_path, monkeypatch):
    def map_on_pool(wanted, jobs, play, say):
        fake_attempts(monkeypatch, lambda one, _store: play(one))
        with TrialPool(tmp_path, say, jobs=jobs) as pool:
            return list(pool.map(wanted))

    return map_on_pool


def _found(*loaded):
    return [(one, to_reproduce(one)) for one in loaded]


def test_attempts_come_in_rounds_over_all_scenarios_and_both_versions():
    made = plan_attempts(_found(_loaded("a"), _loaded("b", control=())), repeat=2, seed=5)
    assert [(one.cell.workload, one.cell.fault, one.request.version, int(one.request.seed)) for one in made] == [
        ("a", AFFECTED, "etcd@1", 5),
        ("a", CONTROL, "etcd@2", 5),
        ("b", AFFECTED, "etcd@1", 5),
        ("a", AFFECTED, "etcd@1", 6),
        ("a", CONTROL, "etcd@2", 6),
        ("b", AFFECTED, "etcd@1", 6),
    ]
    assert {one.cell.fault for one in plan_attempts(_found(_loaded("a")), 2, 1, only=CONTROL)} == {CONTROL}


def test_as_many_as_asked_for_are_made_at_once_and_those_that_want_to_be_alone_are_alone(play_all):
    wanted = plan_attempts(_found(_loaded("a"), _loaded("quiet", alone=True), _loaded("b")), repeat=2, seed=1)
    on, most, lock = set(), {}, threading.Lock()
    both = threading.Barrier(2, timeout=20.0)

    def play(one):
        with lock:
            on.add(one.cell.key)
            most[one.cell.workload] = max(most.get(one.cell.workload, 0), len(on))
        if one.cell.workload != "quiet":
            both.wait()  # passes only if another is on at the same time
            both.wait()
        with lock:
            on.discard(one.cell.key)
        return _outcome(SHOWN)

    ended = [one for one, _ in play_all(wanted, 2, play, pytest.fail)]
    assert sorted(ended, key=wanted.index) == wanted
    assert [one.cell.workload for one in ended[-4:]] == ["quiet"] * 4
    assert most == {"a": 2, "b": 2, "quiet": 1}


def test_what_could_not_be_set_up_beside_others_is_made_again_alone(play_all):
    wanted = plan_attempts(_found(_loaded("a")), repeat=1, seed=1)
    answers = {AFFECTED: [BROKEN, SHOWN], CONTROL: [BROKEN, BROKEN]}
    said = []
    ended = list(play_all(wanted, 2, lambda one: _outcome(answers[one.cell.fault].pop(0)), said.append))
    assert {(one.cell.fault, outcome.verdict) for one, outcome in ended} == {(AFFECTED, SHOWN), (CONTROL, BROKEN)}
    assert not any(answers.values())
    assert "could not be set up beside other runs, and will be repeated alone" in said[0]


def test_a_version_on_which_it_cannot_be_set_up_alone_either_is_not_tried_again_and_again(play_all):
    wanted = plan_attempts(_found(_loaded("a", control=())), repeat=6, seed=1)
    played = []
    ended = list(play_all(wanted, 6, lambda one: played.append(one) or _outcome(BROKEN), lambda _: None))
    assert [outcome.verdict for _, outcome in ended] == [BROKEN] * 6
    assert len(played) <= 8  # each once, one of them again, and perhaps the last one, which had nobody beside it


def test_what_is_left_is_estimated_by_what_the_same_scenario_took():
    wanted = plan_attempts(_found(_loaded("a"), _loaded("quiet", control=(), alone=True)), repeat=1, seed=1)
    assert estimate_left_s(wanted, {}, 2) is None
    took = {wanted[0].cell.combination: [10.0, 20.0], wanted[2].cell.combination: [5.0]}
    assert estimate_left_s(wanted, took, 2) == pytest.approx(
        5.0 + (15.0 + 10.0) / 2
    )  # a's control: the mean of 15 and 5


def test_the_page_has_the_counts_the_time_and_the_machine():
    found = _found(_loaded("a"))
    for outcome in (_outcome(BROKEN, "no leader"), _outcome(SHOWN, "seen"), _outcome(NOT)):
        found[0][1].affected.add(outcome)
    found[0][1].control.add(_outcome(NOT, ""))
    assert time_taken(found) == "4 attempts, 4 s in all"
    text = page(found, "Linux 6, 2 processors")
    assert "| etcd@1 | 1 of 3 (1 not set up) | etcd@2 | 0 of 1 |" in text
    assert "Measured on 2 processors." in text


def test_a_narrow_table_cuts_no_name_and_no_count():
    name = "a-scenario-with-a-rather-long-name"
    found = _found(_loaded(name))
    for outcome in (_outcome(BROKEN, "no leader"), _outcome(SHOWN, "seen")):
        found[0][1].affected.add(outcome)
    console = Console(width=70)

    with console.capture() as printed:
        console.print(results(found))

    assert name in printed.get()
    assert "…" not in printed.get()


def test_a_page_keeps_the_rows_of_scenarios_that_were_not_played():
    first, second = _found(_loaded("a"), _loaded("b")), _found(_loaded("a"))
    for one in first:
        one[1].affected.add(_outcome(SHOWN))
    for _ in range(2):
        second[0][1].affected.add(_outcome(SHOWN))
    text = page(second, "Linux 6", page(first, "Linux 5"))
    assert [line[:6] for line in text.splitlines() if line.startswith("| ")] == ["| name", "| a | ", "| b | "]
    assert [re.findall(r"\d of \d", line)[0] for line in text.splitlines()[-2:]] == ["2 of 2", "1 of 1"]
    assert "Measured on Linux 5; and on Linux 6.\n" in page(second, "Linux 6", text)
    assert "Measured on Linux 7.\n" in page(first, "Linux 7", text)


def test_a_page_links_a_fix_and_keeps_the_rows_of_an_earlier_format():
    fixed = _loaded("a", fixed_in=("2.1",), fixed_source="https://example.org/fix")
    old = "Measured on Linux 6.\n| old | x | y | etcd@1 | 1 of 1 | etcd@7 | 0 of 1 | 3.5 |\n"
    new_row, old_row = page(_found(fixed), "Linux 6", old).splitlines()[-2:]
    assert new_row.endswith("| [fixed in 2.1](https://example.org/fix) | [the fix](https://example.org/fix) | – |")
    assert old_row == "| old | x | y | etcd@1 | 1 of 1 | etcd@7 | 0 of 1 | 3.5 | – | – |"


def test_a_bug_found_with_raftmon_stays_in_its_own_table_when_another_one_is_measured():
    first_page = page(_found(_loaded("ours", found_with_raftmon=True)), "Linux 6")
    theirs = _loaded("theirs", report="https://github.com/etcd-io/etcd/issues/7", newest_tried="3.7.4")

    _, own_table, others_table = page(_found(theirs), "Linux 6", first_page).split("\n## ")

    assert own_table.startswith("Found with raftmon")
    assert "| ours |" in own_table
    assert "| not reported yet |" in own_table
    assert "| ours |" not in others_table
    assert others_table.endswith("| [etcd-io/etcd 7](https://github.com/etcd-io/etcd/issues/7) | 3.7.4 |\n")


def test_rows_of_earlier_pages_are_read():
    for older, needs in (
        ("| b | seen | needs | etcd@1 | 1 of 1 | etcd@2 | 0 of 1 | 5.0 | 3.5 |\n", "needs"),
        ("| b | seen | etcd@1 | 1 of 1 | etcd@2 | 0 of 1 | 3.5 |\n", "–"),
    ):
        assert page(_found(_loaded("a")), "Linux 6", older).endswith(
            f"\n| b | seen | {needs} | etcd@1 | 1 of 1 | etcd@2 | 0 of 1 | 3.5 | – | – |\n"
        )


def test_a_call_is_gone_on_with_where_it_was_interrupted(tmp_path, monkeypatch, capfd):
    played = []

    def play_once(one, _store):
        played.append(one.cell.key)
        if len(played) == 3:
            raise KeyboardInterrupt
        return attempt_row(SHOWN if one.cell.fault == AFFECTED else NOT, "said")  # without a run, as after a clean

    fake_attempts(monkeypatch, play_once)
    asked = ["reproduce", "etcd-18089", "nats-cas", "--repeat", "2", "--jobs", "1", "--store", str(tmp_path)]
    assert main(asked) == 130
    assert "--resume continues" in capfd.readouterr().err
    assert main([*asked, "--resume"]) == 0
    assert (len(played), len(set(played))) == (9, 8)
    assert "8 attempts, 2 of them there already" in capfd.readouterr().err
    assert main(asked) == 0  # without --resume it begins anew
    assert "promised: An update of a key is a compare-and-set, and atomic. https://" in capfd.readouterr().err
    assert len(played) == 17


def test_after_a_scenario_commands_take_the_run_that_shows_the_bug(tmp_path, monkeypatch, capfd):
    runs = {}

    def play_once(one, store):
        request = one.request
        outcome = NOT if request.is_control else SHOWN
        config = {"server": request.version, "call": request.call, "control": request.is_control}
        folder = runs[one.cell.fault] = _save_attempt(store, one.cell.workload, outcome, **config)
        return attempt_row(outcome, "said", folder.path)

    fake_attempts(monkeypatch, play_once)
    assert main(["reproduce", "nats-cas", "--jobs", "1", "--store", str(tmp_path)]) == 0
    shown = runs[AFFECTED].path
    assert f"raftmon explain {shown}" in capfd.readouterr().out
    assert find_run(None, tmp_path).path == shown
    assert main(["explain", "--store", str(tmp_path)]) == 1
    assert capfd.readouterr().out == "writers win\nshown: said\nsystem: nats 2.9.10\n"
    assert main(["explain", str(runs[CONTROL].path)]) == 0
    printed = capfd.readouterr().out.splitlines()
    assert printed[0] == "this is the control of nats-cas, on nats@2.10.27, which should not have the bug"
    assert printed[1] == f"the run that shows the bug: raftmon explain {shown}"


def test_a_call_that_an_earlier_release_began_is_resumed_from_its_runs_with_their_kill(tmp_path, monkeypatch):
    played = []
    fake_attempts(monkeypatch, lambda one, _store: played.append(one.request) or _outcome(SHOWN))
    call = "20261201T101010.000000Z-" + name_call(_found(load_scenario("nats-cas")))
    for outcome, seed, its_call in ((SHOWN, "1", call), (BROKEN, "2", call), (SHOWN, "3", f"{call}0")):
        _save_attempt(tmp_path, "nats-cas", outcome, seed=seed, server="nats@2.9.10", call=its_call)

    asked = ["reproduce", "nats-cas", "--only=affected", "--jobs=1", f"--store={tmp_path}", "--resume"]
    assert main([*asked, "--repeat=3"]) == 0
    assert [(request.seed, request.peers) for request in played] == [("2", "silence"), ("3", "silence")]


def test_attempts_under_a_scenario_s_former_name_count(tmp_path):
    folder = RunFolder.create(tmp_path, "reproduce-etcd-20418")
    config = {"config": {"seed": "1"}, "scenario": "etcd-20418", "control": False, "server": "etcd@3.5.30"}
    folder.save("config.json", config)
    folder.save("results.json", {"scenario": {"outcome": SHOWN}})
    ((loaded, found),) = read_recorded_results(tmp_path, [load_scenario("etcd-20418")])
    assert (loaded.scenario.name, found.affected.shown) == ("etcd-copied-read", 1)


def test_options_alone_make_a_control_of_the_same_server():
    found = to_reproduce(_loaded("a", control=(), control_options={"locks": 0}))
    assert (found.affected.version, found.control.label) == ("etcd@1", "etcd@1 (locks=0)")
    assert to_reproduce(_loaded("a", control=(), control_options={"locks": 0}), control="none").control is None
