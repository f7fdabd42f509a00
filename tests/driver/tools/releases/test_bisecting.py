"""``raftmon bisect`` without clusters: lines, releases that cannot be had, going on where a call stopped, words."""

import json
from collections import Counter

import pytest

from raftmon.driver.cli import main
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.releases import bisect, tables
from raftmon.driver.tools.releases.bayesian_search import RowStep, RowVerdict
from raftmon.driver.tools.releases.bisect import BisectResult, describe_fixes
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import RaftmonError
from tests.support.fake_trials import attempt_row, fake_attempts

pytestmark = pytest.mark.extended

SHOWN, NOT, BROKEN = "shown", "not shown", "could not be set up"
RELEASES = ["2.11.0", "2.11.1", *(f"2.12.{number}" for number in range(9)), "2.14.0", "2.14.1"]
SCENARIO = """
from raftmon.scenario import Scenario

SCENARIO = Scenario("late", "nats", "a title", "seen", "needs", affected=("nats@2.12.1",),
                    control=("nats@2.12.7",), fixed_in=("2.12.6", "2.14.0"), fixed_source="https://example.org/fix")


def play(stage):
    return None
"""


@pytest.fixture
def played(tmp_path, monkeypatch):
    """nats-server, affected up to 2.12.5; 2.12.6 cannot be set up, 2.12.4 not be had. Counts the attempts."""
    made = Counter()

    def play_once(one, store):
        version = one.request.version.partition("@")[2]
        made[version] += 1
        if version == "2.12.6":
            return attempt_row(BROKEN, "no leader")
        has = tables.ordered([version, "2.12.5"])[1] == "2.12.5"
        folder = RunFolder.create(store, f"reproduce-{one.cell.workload}")
        return attempt_row(SHOWN if has else NOT, "it was seen" if has else None, folder.path)

    def with_server(system, spec, options):
        if spec == "nats@2.12.4":
            raise RaftmonError("cannot build it")

    fake_attempts(monkeypatch, play_once)
    monkeypatch.setattr(bisect, "with_server", with_server)
    monkeypatch.setattr(tables, "releases", lambda system: RELEASES)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "late.py").write_text(SCENARIO)
    return made


@pytest.mark.slow
def test_each_line_has_its_answer_and_what_cannot_be_asked_is_named(played, capfd):
    assert main(["bisect", "late.py", "--json"]) == 0
    found = json.loads(capfd.readouterr().out)
    assert (found["mended"], found["began"]) == (["nats@2.12.7", "nats@2.14.0"], [])
    changed = [row for row in found["rows"] if row["answer"] == "mended"]
    assert [(row["before"], row["after"]) for row in changed] == [("nats@2.12.5", "nats@2.12.7")]
    assert changed[0]["gone_round"]["nats@2.12.6"] == "no leader"
    assert all(one["run"] for one in changed[0]["versions"] if one["of"])
    assert played["2.12.4"] == 0
    free = [row for row in found["rows"] if row["answer"] == "all are free of it"]
    assert free
    assert all(0.1 < row["detects"] < 0.8 for row in free)


def test_a_line_is_called_free_with_how_rare_a_bug_would_have_been_seen(played, capfd):
    assert main(["bisect", "late.py", "--releases", "2.14.0,2.14.1"]) == 0
    assert "(shown 0 of 48; a bug that shows in 17% of attempts or more would have been seen)" in capfd.readouterr().out


def test_a_second_call_makes_no_attempt_and_says_the_same(played, capfd):
    command = ["bisect", "late.py", "--from", "2.12.5", "--to", "2.12.7"]
    assert main(command) == 0
    first, made = capfd.readouterr().out, played.total()
    assert "nats@2.12.7 is the first that is fixed; nats@2.12.5 has the bug" in first
    assert "gone round: nats@2.12.6: no leader" in first
    assert "fixed in nats@2.12.7\nthe project says: fixed in 2.12.6, 2.14.0 (https://example.org/fix)" in first
    assert main(command) == 0
    assert (capfd.readouterr().out, played.total()) == (first, made)


def test_an_interrupted_call_goes_on_where_it_stopped(played, monkeypatch):
    command = ["bisect", "late.py", "--releases", "2.12.0,2.12.1,2.12.7,2.12.8", "--jobs", "1"]
    kept, count = bisect.ScenarioAnswers._keep, []

    def interrupted(*arguments):
        kept(*arguments)
        count.append(1)
        if len(count) == 5:
            raise KeyboardInterrupt

    monkeypatch.setattr(bisect.ScenarioAnswers, "_keep", interrupted)
    assert main(command) == 130
    assert played.total() == 5
    assert main(command) == 0
    whole = played.total()
    assert main(command) == 0
    assert played.total() == whole


def test_a_binary_that_was_built_anew_is_asked_anew(tmp_path, monkeypatch):
    monkeypatch.setattr(bisect, "with_server", lambda *given: None)
    loaded, binary = load_scenario("nats-cas"), tmp_path / "nats-server"

    fake_attempts(monkeypatch, lambda *_: attempt_row(SHOWN, "seen"))

    def shown_of(text):
        binary.write_text(text)
        made = bisect.ScenarioAnswers(loaded, TrialPool(tmp_path), lambda said: None)
        made.ask([str(binary)])
        made.close()
        return made[str(binary)].shown

    assert [shown_of("one"), shown_of("one"), shown_of("other")] == [1, 2, 1]


def test_one_run_stays_of_the_attempts_that_came_to_the_same(played, tmp_path):
    assert main(["bisect", "late.py", "--releases", "2.12.5,2.12.7"]) == 0
    assert played.total() >= 6
    assert len(list((tmp_path / "store" / "reproduce-late").iterdir())) == 2


def test_a_run_that_played_a_scenario_is_bisected_with_it(played, tmp_path, capfd):
    folder = RunFolder.create(tmp_path / "store", "reproduce-late")
    folder.save("config.json", {"where": str(tmp_path / "late.py")})
    assert main(["bisect", "--run", "latest", "--trust", "--releases", "2.12.5,2.12.7"]) == 0
    assert "nats@2.12.7 is the first that is fixed" in capfd.readouterr().out


def test_without_a_list_from_a_registry_the_releases_known_by_name_are_asked(played, monkeypatch, capfd):
    monkeypatch.setattr(tables, "releases", lambda system: (_ for _ in ()).throw(RaftmonError("no network")))
    monkeypatch.setattr(tables, "available", list)
    assert main(["bisect", "late.py"]) == 0
    said = capfd.readouterr()
    assert "no registry lists the releases of nats" in said.err
    assert "fixed in nats@2.12.7, nats@2.15.1\n" in said.out


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--from", "3.1"], "--from 3.1: there is no such release"),
        (["--releases", "2.12.5,,2.12.6"], "give each release once"),
        (["--releases", "2.12.5", "--to", "2.12"], "leave out --from and --to"),
        (["--attempts", "0"], "--attempts is 0: give 1 or more"),
    ],
)
def test_what_cannot_be_asked_is_refused_in_words(played, capfd, words, said):
    assert main(["bisect", "late.py", *words]) == 64
    assert said in capfd.readouterr().err


@pytest.mark.parametrize(
    ("step", "words"),
    [
        (RowStep(RowVerdict.OPEN), "it is not known whether"),
        (RowStep(RowVerdict.SAME, has_after=True), "no fix was found"),
        (RowStep(RowVerdict.SAME, has_after=False), "none of these releases showed"),
    ],
)
def test_a_fix_is_denied_only_of_releases_with_the_bug(step, words):
    assert describe_fixes([BisectResult(("nats@2.9.1", "nats@2.9.2"), step)]).startswith(words)
