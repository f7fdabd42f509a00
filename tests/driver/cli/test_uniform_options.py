"""All commands spell one idea alike, and understand or answer what users guess."""

import importlib
import inspect
import json
import re
from collections import defaultdict

import pytest

from raftmon.driver.cli import main
from raftmon.driver.cli.commands import COMMANDS, command_module
from raftmon.driver.cli.guesses import SCRIPT_NAMES
from raftmon.driver.testing.command.launch import SCRIPTS
from tests.driver.cli.test_bad_input import refused
from tests.support.command_line import raftmon

pytestmark = pytest.mark.slow  # every command is imported


def get_module(name):
    return importlib.import_module(command_module(name))


def parse(name, *words):
    parser = get_module(name).parser()
    return (parser.parse_intermixed_args if parser.intermixed else parser.parse_args)(words)


@pytest.mark.parametrize("name", COMMANDS)
def test_a_command_that_prints_json_has_the_option_json(name):
    prints_json = re.search(r"print_json|orjson\.dumps|\"json\"", inspect.getsource(get_module(name)))
    options = get_module(name).parser()._option_string_actions
    assert not prints_json or (options.get("--json") is not None and options["--json"].nargs == 0)


@pytest.mark.parametrize("name", COMMANDS)
def test_a_command_that_takes_a_run_has_the_option_run(name):
    parser = get_module(name).parser()
    for action in parser._get_positional_actions():
        if "RUN" in str(action.metavar).split("|"):
            assert getattr(parse(name, "--run", "x"), action.dest) == getattr(parse(name, "x"), action.dest)
    if "--run" in parser._option_string_actions:
        assert "--store" in parser._option_string_actions


def test_an_option_takes_a_value_in_every_command_or_in_none():
    counts = defaultdict(lambda: defaultdict(list))
    for name in COMMANDS:
        for option, action in get_module(name).parser()._option_string_actions.items():
            counts[option][action.nargs == 0].append(name)
    assert {option: dict(by_count) for option, by_count in counts.items() if len(by_count) > 1} == {}


def test_a_run_that_is_named_twice_is_refused(capsys):
    assert "the run is named twice" in refused(capsys, "timeline", "a", "--run", "b")


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("run --time-limit 5", {"duration": "5", "given_options": ["--duration"]}),
        ("run --time-limit=5", {"duration": "5"}),
        ("test sanity --test-count 3", {"repeat": 3}),
        ("run --rule slow_link.py", {"rule": [], "rules": ["slow_link.py"]}),
        ("test sanity --rule rules/slow.py", {"rule": [], "rules": ["rules/slow.py"]}),
        ("run --rules n1->n2\tdrop", {"rule": ["n1->n2\tdrop"], "rules": []}),
        ("run --rules missing", {"rule": [], "rules": ["missing"]}),
        ("run --system valkey", {"system": "redis", "server": "valkey"}),
        ("test sanity --system nats@2.10.27", {"system": "nats", "server": "nats@2.10.27"}),
        ("run --system mine@2.py", {"system": "mine@2.py", "server": None}),
        ("messages --json", {"format": "json"}),
        ("exec n1 tool --time-limit 5", {"argv": ["tool", "--time-limit", "5"]}),
    ],
)
def test_a_guess_with_a_certain_meaning_is_carried_out(words, expected):
    arguments = vars(parse(*words.split(" ")))
    assert {name: arguments[name] for name in expected} == expected


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        ("report", "store/latest/report.html"),
        ("completion", "raftmon --completion bash"),
        ("sanity", "raftmon test sanity"),
        ("run sanity", "raftmon test sanity"),
        ("test test_mine.py", "`pytest test_mine.py`"),
        ("run --nemesis partition", "here it is --fault"),
        ("run --concurrency 5", "here it is --clients"),
        ("compare --systems etcd,ovsdb --fault kill-leader", "options of raftmon run go after --"),
        ("sweep --systems etcd --link-latency 5", "options of raftmon run go after --"),
        ("compare --repaet 3", "--repeat"),
        ("timeline --json", "no result as JSON"),
        ("--completion powershell", "bash, zsh, fish"),
    ],
)
def test_another_guess_gets_the_right_command(capsys, words, hint):
    assert hint in refused(capsys, *words.split())


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        ("run --user root:hunter2", "--system-option user=NAME"),
        ("run --password=hunter2", "RAFTMON_PASSWORD"),
        ("test --user root:hunter2 sanity", "--system-option user=NAME"),
        ("timeline --user=root:hunter2", "leave it out"),
    ],
)
def test_a_login_as_for_etcdctl_is_refused_without_its_password(capsys, words, hint):
    error = refused(capsys, *words.split())

    assert hint in error
    assert "hunter2" not in error


def test_the_hints_know_every_script():
    assert set(SCRIPT_NAMES) == {*SCRIPTS, "all"}


def test_help_with_a_command_prints_that_commands_help(capsys):
    with pytest.raises(SystemExit):
        main(["help", "run"])
    assert capsys.readouterr().out.startswith("usage: raftmon run")


@pytest.mark.servers
@pytest.mark.sandbox
def test_the_results_of_tests_are_printed_as_json(tmp_path):
    listed = json.loads(raftmon("test", "sanity", "--list", "--json").stdout)["tests"]
    assert {test["outcome"] for test in listed} == {None}

    done = raftmon("test", "sanity", "-k", listed[0]["name"], "--json", "--store", tmp_path)
    result = json.loads(done.stdout)
    assert result["exit_status"] == done.returncode == 0
    assert [(test["round"], test["title"], test["outcome"]) for test in result["tests"]] == [
        (1, listed[0]["title"], "ok")
    ]
    assert "1 passed" in done.stderr
