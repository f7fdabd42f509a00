"""Scenarios: loading them, what attempts come to, and that what they do enters the history."""

import dataclasses
import inspect
import itertools
import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec import structs

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.etcd.api import EtcdApi
from raftmon.adapters.registry import system
from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.cli import main
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.cluster.options import RULES, first_rules
from raftmon.driver.scenarios.execution import call_play
from raftmon.driver.scenarios.loader import AttemptOutcome, load_scenario, scenarios
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.fixtures.recorded_client import RecordedClient
from raftmon.driver.tools.reproduce.templates import KINDS, new_scenario
from raftmon.driver.tools.trials.scenario_runner import (
    ScenarioResult,
    VersionResult,
    read_recorded_results,
    to_reproduce,
)
from raftmon.monitor.rules.language import parse_rule
from raftmon.setup.errors import InputError
from tests.support.command_line import raftmon
from tests.support.fake_trials import attempt_row

EXAMPLES = Path(__file__).parents[3] / "examples" / "systems"


def _side(version, *outcomes):
    side = VersionResult(version)
    for outcome in outcomes:
        row = attempt_row(outcome, "seen" if outcome == AttemptOutcome.SHOWN else None, "r")
        side.add(structs.replace(row, seconds=2.0))
    return side


SHOWN, NOT, NO_SET_UP = AttemptOutcome.SHOWN, AttemptOutcome.NOT_SHOWN, AttemptOutcome.NOT_SET_UP
PLAIN = Scenario("x", "etcd", "a bug", "it is seen", "nothing")


@pytest.mark.parametrize(
    ("affected", "control", "status"),
    [
        ([SHOWN, NOT], [NOT, NOT], 0),
        ([SHOWN], None, 0),
        ([SHOWN], [SHOWN], 1),
        ([NOT, NOT], [NOT], 1),
        ([NOT], None, 1),
        ([NO_SET_UP, NO_SET_UP], [NOT], 2),
        ([SHOWN], [NO_SET_UP], 2),
        ([NO_SET_UP, NOT], [NOT], 1),
        ([], [NOT], 0),
        ([], [SHOWN], 1),
        ([], [NO_SET_UP], 2),
    ],
)
def test_the_exit_status_says_what_came_of_it(affected, control, status):
    found = ScenarioResult(PLAIN, _side("a", *affected), _side("b", *control) if control else None)
    assert found.exit_status == status


def test_json_names_both_versions_with_counts_and_the_mean_time():
    value = ScenarioResult(PLAIN, _side("a", SHOWN, NOT), _side("b", NOT)).to_json()
    assert {name: value["affected"][name] for name in ("version", "shown", "of", "seconds")} == {
        "version": "a",
        "shown": 1,
        "of": 2,
        "seconds": 2.0,
    }
    assert value["control"]["shown"] == 0
    told = to_reproduce(scenarios()["nats-cas"]).to_json()
    assert told["promise"] == "An update of a key is a compare-and-set, and atomic."
    assert told["promise_source"].startswith("https://docs.nats.io/")


def test_every_scenario_of_ours_says_what_it_needs_and_where_it_is_known_from():
    found = scenarios()
    assert len(found) >= 5
    for loaded in found.values():
        scenario = loaded.scenario
        assert scenario.affected
        assert scenario.control or scenario.control_options or scenario.control_without or scenario.why_no_control
        assert scenario.title
        assert scenario.needs
        assert scenario.seen
        assert scenario.sources or scenario.fixed_source or scenario.found_with_raftmon
        assert bool(scenario.fixed_in) == scenario.fixed_source.startswith("https://")
        assert scenario.promise
        assert scenario.promise_source.startswith("https://")
        assert loaded.play.__doc__


def test_a_scenario_without_play_plays_its_program_and_on_the_control_the_other_steps(tmp_path, monkeypatch):
    played = []
    monkeypatch.setattr(
        "raftmon.scenario.play_program", lambda _stage, program, control: played.append((program, control))
    )
    for number, without in enumerate(("", "a step")):
        path = tmp_path / f"mine{number}.py"
        path.write_text(
            "from raftmon.scenario import Scenario\n"
            f"SCENARIO = Scenario('mine', 'etcd', 't', 's', 'n', control_without={without!r})\n"
            "PROGRAM, CONTROL = {'steps': [1]}, {}\n"
        )
        loaded = load_scenario(str(path))
        loaded.play(SimpleNamespace(scenario=loaded.scenario))
    assert played == [({"steps": [1]}, None), ({"steps": [1]}, {})]


def test_a_scenario_has_the_name_of_its_file(tmp_path):
    path = tmp_path / "lost_write.py"
    text = "from raftmon.scenario import Scenario\nSCENARIO = Scenario({})\ndef play(stage): return None\n"
    path.write_text(text.format("system='etcd', title='t'"))
    assert load_scenario(str(path)).scenario.name == "lost-write"
    path.write_text(text.format("title='t'"))
    with pytest.raises(InputError, match="names no system"):
        load_scenario(str(path))


def test_a_scenario_of_ones_own_is_loaded_by_its_path(tmp_path):
    path = tmp_path / "mine.py"
    path.write_text(
        "from raftmon.scenario import Scenario\n"
        "SCENARIO = Scenario('mine', 'etcd', 't', 's', 'n', ('etcd@3.4.23',))\n"
        "def play(stage):\n    return None\n"
    )
    assert load_scenario(str(path)).scenario.name == "mine"
    path.write_text("x = 1\n")
    with pytest.raises(InputError, match="is not a scenario"):
        load_scenario(str(path))
    with pytest.raises(InputError, match="unknown scenario 'nothing'"):
        load_scenario("nothing")
    with pytest.raises(InputError, match="there is no file"):
        load_scenario(str(tmp_path / "absent.py"))


def test_releases_with_a_fix_need_the_project_s_own_text(tmp_path):
    path = tmp_path / "mine.py"
    for given in ("fixed_in=('3.5.1',)", "fixed_source='https://example.org'", "fixed_in='3.5.1', fixed_source='x'"):
        path.write_text(
            f"from raftmon.scenario import Scenario\nSCENARIO = Scenario('mine', 'etcd', 't', 's', 'n', {given})\n"
            "def play(stage):\n    return None\n"
        )
        with pytest.raises(InputError, match="fixed_in is a tuple of releases, and fixed_source the address"):
            load_scenario(str(path))


@pytest.mark.slow
def test_the_list_has_every_scenario(capsys):
    assert main(["reproduce", "--list"]) == 0
    printed = capsys.readouterr().out
    lines = {line.split()[0]: line for line in printed.splitlines()}
    for name, loaded in scenarios().items():
        assert loaded.scenario.needs in lines[name]
        assert lines[name].rstrip().endswith(loaded.scenario.fix)
    assert main(["reproduce"]) == 64


class _Fake:
    """A register that answers from a script."""

    def __init__(self, answers):
        self.answers = answers

    def _next(self):
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def read(self, key):
        return self._next()

    def write(self, key, value):
        self._next()

    def cas(self, key, expected, new):
        self._next()

    def close(self):
        pass


def test_what_a_recorded_client_does_enters_the_history_and_is_judged(tmp_path):
    events = EventWriter(tmp_path / "history.jsonl")
    answers = [None, None, 1, Definite("was 2", seen=2, has_seen=True), Indefinite("time-out"), ValueError("odd")]
    client = RecordedClient(_Fake(answers), "n1", events, itertools.count())
    client.write("x", 1)
    client.write("x", 2)
    assert client.read("x") == 1  # stale
    with pytest.raises(Definite):
        client.cas("x", 1, 3)
    with pytest.raises(Indefinite):
        client.write("x", 4)
    with pytest.raises(ValueError, match="odd"):
        client.write("x", 5)
    events.close()
    history = read_history(tmp_path / "history.jsonl")
    assert [one.outcome.value for one in history] == ["ok", "ok", "ok", "fail", "info", "info"]
    assert len({one.process for one in history}) == 2  # retired after an indefinite one
    assert {one.node for one in history} == {"n1"}
    assert RegisterChecker().check(history).valid is Valid.NO


@pytest.mark.servers
def test_a_bug_shows_on_the_stock_binary_by_one_command(tmp_path):
    done = raftmon("reproduce", "etcd-18667", "--control=none", "--json", "--store", tmp_path, timeout=None)
    assert done.returncode == 0, done.stderr
    value = json.loads(done.stdout)
    assert (value["affected"]["shown"], value["affected"]["of"]) == (1, 1)
    assert "nodes differ: " in value["affected"]["sentences"][0]
    assert RunFolder(Path(value["affected"]["runs"][0])).size_bytes < 50e6  # etcd allocates 370 MB, mostly zeros


def test_attempts_in_a_store_are_counted_like_those_of_one_call(tmp_path):
    def attempt(scenario, server, outcome, control=False):
        folder = RunFolder.create(tmp_path, f"reproduce-{scenario}")
        folder.save("config.json", {"scenario": scenario, "server": server, "control": control})
        folder.save(
            "results.json",
            {"scenario": {"outcome": outcome, "sentence": "seen", "seconds": 4.0, "run": str(folder.path)}},
        )

    attempt("nats-cas", "nats@2.9.10", "shown")
    attempt("nats-cas", "nats@2.9.10", "not shown")
    attempt("nats-cas", "nats@2.10.27", "not shown", control=True)
    attempt("nats-cas", "nats@2.15.1", "shown")  # another version than the default one
    attempt("nats-lazy-fsync", "nats@2.10.27", "not shown", control=True)
    ((loaded, found),) = read_recorded_results(tmp_path, list(scenarios().values()))
    assert loaded.scenario.name == "nats-cas"
    assert (found.affected.shown, found.affected.of, found.control.shown, found.control.of) == (1, 2, 0, 1)


def test_a_control_that_is_a_setting_is_named_with_it():
    scenario = load_scenario("nats-lazy-fsync").scenario
    side = VersionResult(scenario.control[0], scenario.control_options)
    assert side.label == "nats@2.10.27 (sync_interval=always)"
    assert side.to_json()["options"] == {"sync_interval": "always"}


def test_who_leads_first_is_a_matter_of_rules_where_a_leader_cannot_hand_over():
    lines = first_rules("n2", 3, None)
    assert [parse_rule(line, ("n1", "n2", "n3")).name for line in lines] == list(RULES)
    assert "n1,n3->n1,n3 (MsgVote" in lines[0]  # n2 hears of every term
    assert "n2->n1,n3 (MsgVoteResp" in lines[1]
    assert first_rules("n2", 3, system("etcd")) == ()
    with pytest.raises(InputError, match="no such node"):
        first_rules("n4", 3, None)
    with pytest.raises(InputError, match="one node"):
        first_rules("n1", 1, None)


def test_a_mistake_in_a_scenario_is_told_with_its_line_and_fails_that_attempt_alone(tmp_path):
    def outcome(body):
        path = tmp_path / "mine.py"
        path.write_text(
            "from raftmon.scenario import CouldNotSetUp, Scenario\nSCENARIO = Scenario('mine', 'etcd', 't', 's', 'n')\n"
            f"def play(stage):\n    {body}\n"
        )
        found = call_play(load_scenario(str(path)).play, None)
        return found["outcome"], found["sentence"], found["mistake"]

    assert outcome("return None") == (NOT, None, False)
    assert outcome("return 'seen'") == (SHOWN, "seen", False)
    assert outcome("raise CouldNotSetUp('no leader')") == (NO_SET_UP, "no leader", False)
    what, sentence, mistake = outcome("return {}['n9']")
    assert (what, mistake) == (NO_SET_UP, True)
    assert sentence.startswith("KeyError: 'n9' (")
    assert "mine.py, line 4, in play" in sentence
    side = _side("a")
    side.add(attempt_row(NO_SET_UP, sentence, "r", mistake=True))
    assert ScenarioResult(PLAIN, side, None).exit_status == 64


def test_help_explains_every_field_and_method():
    shown = {**vars(Stage), **vars(EtcdApi)}
    assert [name for name, one in shown.items() if name[0] != "_" and not inspect.getdoc(one)] == []
    explained = inspect.getdoc(Scenario) or ""
    fields = [field.name for field in dataclasses.fields(Scenario)]
    assert [name for name in fields if f"``{name}``" not in explained] == []


def test_a_new_scenario_is_one_that_can_be_played(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main(["scenario", "new", "late_vote", "--system", "nats"]) == 0
    made = load_scenario("late_vote.py").scenario
    assert (made.name, made.system, made.affected) == ("late-vote", "nats", ("nats@2.15.1",))
    assert main(["scenario", "new", "late_vote"]) == 64  # it is there already
    new_scenario("own", "./my_system.py")
    own = load_scenario("own.py").scenario
    assert (own.system, own.affected) == (str(tmp_path / "my_system.py"), ())
    new_scenario("tree", "zookeeper")
    assert load_scenario("tree.py").scenario.affected == ("zookeeper@3.8.0",)
    with pytest.raises(InputError, match="rabbitmq"):
        new_scenario("queue", "rabbitmq")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("system", ["etcd", "nats", "galera", "zookeeper", "rabbitmq", "./my_system.py"])
def test_every_kind_of_scenario_is_short_and_can_be_loaded(tmp_path, monkeypatch, system, kind):
    monkeypatch.chdir(tmp_path)
    for name in ("my_system.py", "my_server.py"):
        (tmp_path / name).write_bytes((EXAMPLES / name).read_bytes())
    fitting = ("nats", "rabbitmq") if kind == "queue" else ("etcd", "nats", "galera", "zookeeper")
    if system not in (*fitting, "./my_system.py"):
        with pytest.raises(InputError, match="queue"):
            new_scenario("mine", system, kind)
        return
    if (system, kind) == ("galera", "join"):
        with pytest.raises(InputError, match="--kind join"):
            new_scenario("mine", system, kind)
        return
    path = new_scenario("mine", system, kind)
    assert len(path.read_text().splitlines()) <= 28
    found = load_scenario(str(path))
    assert found.scenario.name == "mine"
    assert found.scenario.affected or system.endswith(".py")
    assert ("server=" in path.read_text()) is (kind == "upgrade" and not system.endswith(".py"))


@pytest.mark.net
@pytest.mark.servers
@pytest.mark.parametrize("kind", KINDS)
def test_every_kind_of_scenario_runs_as_it_is(tmp_path, kind):
    assert raftmon("scenario", "new", "mine", "--kind", kind, cwd=tmp_path).returncode == 0
    played = raftmon("reproduce", "./mine.py", "--repeat", "1", "--json", cwd=tmp_path)
    found = json.loads(played.stdout)["affected"]
    assert (found["shown"], found["of"], found["could_not_be_set_up"]) == (0, 1, 0), played.stderr


def test_an_upgrade_goes_to_the_next_line_of_releases(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main(["scenario", "new", "up", "--kind", "upgrade", "--system", "nats"]) == 0
    text = (tmp_path / "up.py").read_text()
    assert "affected=('nats@2.9.10',)" in text
    assert 'server="nats@2.10.27"' in text
