"""A secret option reaches its adapter, and nothing that is recorded or printed."""

import base64
import json
import os
import shlex
from types import SimpleNamespace
from unittest import mock
from urllib.parse import quote

import pytest

from raftmon.adapters import secret_options
from raftmon.adapters.hooks import record_options
from raftmon.adapters.registry import hide_in_command, system
from raftmon.adapters.secret_options import hide_secrets, reveal_secrets
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import options_of
from raftmon.driver.search.engine.subject import Subject
from raftmon.driver.trials.matrix import Matrix
from raftmon.setup.errors import InputError
from raftmon.setup.util.secret_variables import list_secrets, reveal_in_argument
from raftmon.setup.util.shell_commands import format_command

ADAPTER = SimpleNamespace(secret_options=("user:password", "api-key"))
HIDDEN = "root:$RAFTMON_PASSWORD"


@pytest.fixture(autouse=True)
def no_secrets():
    with mock.patch.dict(os.environ):
        for variable in list_secrets():
            del os.environ[variable]
        yield


@pytest.mark.parametrize("password", ["MARKER", "a:b=c $HOME 'ü\"", "1", ""])
@pytest.mark.parametrize("key", ["MARKER", 123, "123", ["a"]])
def test_only_the_adapter_gets_the_secrets(password, key):
    given = {"user": f"root:{password}", "api-key": key, "tls": "all"}
    hidden = hide_secrets(ADAPTER, given)
    assert hidden == {"user": HIDDEN, "api-key": "$RAFTMON_SECRET_API_KEY", "tls": "all"}
    assert hide_secrets(ADAPTER, hidden) == hidden
    assert reveal_secrets(ADAPTER, hidden) == given


def test_two_passwords_of_one_process_stay_apart():
    given = [{"user": "root:one"}, {"user": "root:two"}]
    hidden = [hide_secrets(ADAPTER, options) for options in given]
    assert [reveal_secrets(ADAPTER, options) for options in hidden] == given


@pytest.mark.parametrize("user", ["root", HIDDEN])
def test_a_missing_password_comes_from_the_environment(user):
    with pytest.raises(InputError, match=r"password of 'root'.*set the environment variable RAFTMON_PASSWORD"):
        system("etcd", {"user": user})
    os.environ["RAFTMON_PASSWORD"] = "MARKER"
    assert reveal_secrets(ADAPTER, {"user": user}) == {"user": "root:MARKER"}


def test_a_terminal_is_asked_once(monkeypatch):
    terminal = SimpleNamespace(isatty=lambda: True)
    monkeypatch.setattr(secret_options, "sys", SimpleNamespace(stdin=terminal, stderr=terminal))
    monkeypatch.setattr("getpass.getpass", mock.Mock(side_effect=["typed"]))
    for _ in range(2):
        assert reveal_secrets(ADAPTER, {"user": HIDDEN}) == {"user": "root:typed"}


def test_a_recorded_option_cannot_read_other_variables():
    assert reveal_secrets(ADAPTER, {"user": "root:$PATH", "name": "$PATH"}) == {"user": "root:$PATH", "name": "$PATH"}


@pytest.mark.parametrize("user", ["root:MARKER\0", ["root", "MARKER"]])
def test_a_refusal_does_not_quote_the_secret(user):
    with pytest.raises(InputError, match="must be a text") as refusal:
        system("etcd", {"user": user})
    assert "MARKER" not in str(refusal.value)


@pytest.mark.parametrize("flag", ["--system-option ", "--system-option=", "--raftmon-system-option="])
def test_commands_have_the_reference(flag):
    words = f"test -k root:1 {flag}election_ms=1 {flag}user=root:1".split()
    expected = f"test -k root:1 {flag}election_ms=1 {flag}user={HIDDEN}".split()
    assert hide_in_command(words) == expected
    assert shlex.split(format_command(*words)) == expected


@pytest.mark.parametrize(
    "record",
    [
        lambda options: make_plan(RunConfig(options=options, faults="none")).to_json(),
        lambda options: record_options(system("etcd", options), options),
        lambda options: options_of(RunConfig(options=options)),
        lambda options: Subject("etcd", options=options),
        lambda options: Matrix(systems=(f"etcd(user={options['user']})",)),
        lambda options: Matrix(options=("--system-option", f"user={options['user']}")),
    ],
)
def test_runs_tests_searches_and_sweeps_record_the_reference(record):
    recorded = str(record({"user": "root:MARKER"}))
    assert HIDDEN in recorded
    assert "MARKER" not in recorded


@pytest.mark.parametrize("password", ["get", "a long $ecret"])
def test_the_command_of_a_program_is_recorded_without_the_password_and_can_be_replayed(password):
    words = ["etcdctl", f"--user=root:{password}", "get", "k"]
    config = RunConfig(options={"user": f"root:{password}"}, faults="none", programs=(shlex.join(words),))
    recorded = shlex.split(*make_plan(config).config.programs)
    assert recorded == ["etcdctl", f"--user={HIDDEN}", "get", "k"]
    assert list(map(reveal_in_argument, recorded)) == words


@pytest.mark.parametrize("password", ["tiger", "Tiger7", "tiger @/$'\"é"])
@pytest.mark.parametrize(
    "spell",
    [
        lambda password: [f"etcd://root:{password}@n1:2379,etcd://root:{password}@n2:2379"],
        lambda password: [f"etcd://root:{quote(password, safe='')}@n1"],
        lambda password: [f"-p{password}"],
        lambda password: ["--password", password],
        lambda password: [json.dumps({"password": password})],
        lambda password: [f"user=root password={password} db=1"],
        lambda password: ["-c", f'app --pass {shlex.quote(password)} "${{RAFTMON_PASSWORD}}" | cat'],
    ],
)
def test_a_password_is_hidden_anywhere_in_an_argument_and_comes_back_exactly(password, spell):
    words = ["app", *spell(password)]
    config = RunConfig(options={"user": f"root:{password}"}, faults="none", programs=(shlex.join(words),))
    (recorded,) = make_plan(make_plan(config).config).config.programs
    assert list(map(reveal_in_argument, shlex.split(recorded))) == words

    sweep = Matrix(options=("--client", shlex.join(words), "--system-option", f"user=root:{password}"))
    assert "iger" not in f"{recorded} {sweep} {format_command('--client', shlex.join(words))}"


def encode(text):
    return base64.b64encode(text.encode()).decode()


@pytest.mark.parametrize("password", ["tiger", "Tiger7", "tiger @/$'\"é"])
@pytest.mark.parametrize("text", ["{}", "root:{}", "<{0}>, {0} 100%"])
@pytest.mark.parametrize("argument", ["{}", "Authorization: Basic {}", "--token={}", '{{"password": "{}"}}'])
def test_a_password_in_base64_is_hidden_and_comes_back_exactly(password, text, argument):
    encoded = encode(text.format(password))
    words = ["app", argument.format(encoded), encode("root:another")]
    config = RunConfig(options={"user": f"root:{password}"}, faults="none", programs=(shlex.join(words),))
    recorded = shlex.split(*make_plan(make_plan(config).config).config.programs)

    assert encoded not in recorded[1]
    assert "iger" not in recorded[1]
    assert recorded[2] == words[2]
    assert list(map(reveal_in_argument, recorded)) == words


def test_the_recorded_form_of_a_basic_login_stays_readable(monkeypatch):
    monkeypatch.setenv("RAFTMON_PASSWORD", "tiger")
    assert reveal_in_argument("Basic $<RAFTMON_PASSWORD:base64,root:,>") == "Basic cm9vdDp0aWdlcg=="
