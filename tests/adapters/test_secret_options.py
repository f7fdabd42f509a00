"""A secret option reaches its adapter, and nothing that is recorded or printed."""

import base64
import html
import json
import os
import random
import re
import shlex
import string
from types import SimpleNamespace
from unittest import mock
from urllib.parse import quote, quote_plus

import msgspec
import pytest

from raftmon.adapters import secret_options
from raftmon.adapters.contract_results import CheckResult
from raftmon.adapters.hooks import record_options
from raftmon.adapters.registry import hide_in_command, system
from raftmon.adapters.secret_options import hide_secrets, reveal_secrets
from raftmon.driver.run.applications.commands import parse_command
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import options_of
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.trials.matrix import Matrix
from raftmon.monitor.rules.script_options import ScriptOptions, parse_rule_options
from raftmon.setup.errors import InputError
from raftmon.setup.redaction import _compile_spellings, list_secrets, redact
from raftmon.setup.util.secret_rule import find_secrets
from raftmon.setup.util.secret_variables import name_program, reveal_in_argument
from raftmon.setup.util.shell_commands import describe_command, format_command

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


@pytest.mark.parametrize("password", ["tiger", "Tiger7", "tiger @/$'\"é", "app", "PASS"])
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
def test_a_plan_records_only_the_name_of_a_program_and_keeps_its_exact_arguments(password, spell):
    words = ["app", *spell(password)]
    config = RunConfig(options={"user": f"root:{password}"}, faults="none", programs=(shlex.join(words),))
    plan = make_plan(make_plan(config).config)
    assert plan.to_json()["config"]["programs"] == ["app"]
    assert list(map(reveal_in_argument, shlex.split(*plan.config.programs))) == words


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("./app --password MARKER", "./app"),
        ("'my app' 'an open MARKER", "my app"),
        ("/usr/bin/env A=MARKER 'a.b=x MARKER' app MARKER", "app"),
        ("env -S 'app MARKER'", "env"),
        ("A=MARKER app", "A"),
        ("'app MARKER", "a program"),
    ],
)
def test_the_name_of_a_program_has_no_argument_and_no_variable(command, name):
    assert name_program(command) == name


@pytest.mark.parametrize("command", ["A=MARKER app", "app 'MARKER"])
def test_a_refused_command_is_not_quoted(command):
    with pytest.raises(InputError) as refusal:
        parse_command(command, "--client")
    assert "MARKER" not in str(refusal.value)


@pytest.mark.parametrize(
    ("recorded", "argument"),
    [
        ("--user=root:$RAFTMON_PASSWORD", "--user=root:a/b+ c"),
        ("$<RAFTMON_PASSWORD:url>&$<RAFTMON_PASSWORD:form>", "a%2Fb%2B%20c&a%2Fb%2B+c"),
        ("Basic $<RAFTMON_PASSWORD:base64,root:,>", "Basic cm9vdDphL2IrIGM="),
    ],
)
def test_the_references_of_earlier_releases_stay_readable(monkeypatch, recorded, argument):
    monkeypatch.setenv("RAFTMON_PASSWORD", "a/b+ c")
    assert reveal_in_argument(recorded) == argument


@pytest.mark.parametrize("secret", ["Zq81-made/up+pw", "Zq81 'a'<b>&\"c\"\\d%41", "Zq81-ü€😀\n?>>>???", '"Zq8112"'])
@pytest.mark.parametrize(
    "spell",
    [
        *(str, quote, quote_plus, json.dumps, repr, html.escape, shlex.quote, str.encode),
        lambda secret: quote(quote(secret, safe="")),
        lambda secret: json.dumps(secret).replace("/", "\\/").replace("<", "\\u003C"),
    ],
)
def test_an_error_loses_a_secret_however_it_is_escaped(monkeypatch, secret, spell):
    monkeypatch.setenv("RAFTMON_SECRET_TOKEN", secret)
    text = redact(f"502 for {spell(secret.strip(chr(34)))} from n1")
    assert re.fullmatch(r"""502 for b?['"]?\$RAFTMON_SECRET_TOKEN['"]? from n1""", text)


@pytest.mark.parametrize("encode", [base64.b64encode, base64.urlsafe_b64encode])
@pytest.mark.parametrize("user", ["", "root:", "user1:", "user12:"])
def test_an_error_loses_a_secret_in_base64(monkeypatch, encode, user):
    monkeypatch.setenv("RAFTMON_PASSWORD", "Zq81?>>>???pw")
    before, after = redact(encode(f"{user}Zq81?>>>???pw".encode()).decode()).split("$RAFTMON_PASSWORD")
    assert len(before) <= len(user) * 4 / 3 + 1
    assert len(after.rstrip("=")) <= 1


@pytest.mark.parametrize("secret", ["PASSWORD", "RAFTMON", "RAFTMON_PASSWORD1", "Zq81madeUP"])
def test_a_second_redaction_changes_nothing(monkeypatch, secret):
    monkeypatch.setenv("RAFTMON_PASSWORD", secret)
    assert redact(redact(f"root:{secret}@n1")) == "root:$RAFTMON_PASSWORD@n1"


def test_a_refused_run_stays_if_its_error_names_it_and_a_secret_is_in_its_title(monkeypatch, tmp_path):
    monkeypatch.setenv("RAFTMON_PASSWORD", "my_system")
    folder = RunFolder.create(tmp_path, "my_system-register")
    folder.remove_unless_named(InputError(f"see {folder.path}/nodes"))
    assert folder.path.exists()

    folder.remove_unless_named(InputError("no such option"))
    assert not folder.path.exists()


@pytest.mark.parametrize("word", ["key", "etcd", "provided", "A1"])
def test_an_ordinary_word_is_replaced_only_as_a_value(monkeypatch, word):
    monkeypatch.setenv("RAFTMON_PASSWORD", word)
    monkeypatch.setenv("RAFTMON_SECRET_EMPTY", "")
    sentence = 'etcdserver: key is not provided by etcd A1: {"key": 1}'
    assert redact(sentence) == sentence
    quoted = "root:{0}@n1?p={0}&l=root%3A{0} '{0}' wrong password {0}"
    assert redact(quoted.format(word)) == quoted.format("$RAFTMON_PASSWORD")


@pytest.mark.parametrize("spell", [str, quote_plus, json.dumps])
def test_a_long_secret_is_matched_by_a_pattern_of_the_same_size_as_a_short_one(monkeypatch, spell):
    secret = "".join(random.Random(1).choices(string.ascii_letters + "+/=&", k=20_000))
    monkeypatch.setenv("RAFTMON_SECRET_TOKEN", secret)
    assert redact(f"bad {spell(secret)} from n1").replace('"', "") == "bad $RAFTMON_SECRET_TOKEN from n1"
    assert redact(f"bad {secret[:100]}... from n1") == "bad $RAFTMON_SECRET_TOKEN from n1"
    assert len(_compile_spellings(secret).pattern) < 3000


SECRET_SETTINGS = [
    {"options": {"token": "Zq81madeUP"}},
    {"options": {"auth": "Zq81madeUP"}},
    {"options": {"apiKey": "/Zq81madeUP+a/b="}},
    {"options": {"login": "ann:Zq81madeUP"}},
    {"options": {"url": "http://ann:Zq81madeUP@n1:80/a,http://n2:80"}},
    {"options": {"dsn": "host=n1 password='Zq81madeUP x' db=1"}},
    {"options": {"headers": {"Authorization": "Bearer Zq81madeUP"}}},
    {"options": {"tokens": ["Zq81madeUP", "Zq81madeUP2"]}},
    {"options": {"environment": ["X_ROOT_PASSWORD=a Zq81madeUP"]}},
    {"options": {"node_flags": "--password=a,Zq81madeUP,--pre-vote=false"}},
    {"server_flags": ("--pre-vote=false", "--password=Zq81madeUP")},
    {"server_flags": ("--secret", "-Zq81madeUP", "--pre-vote", "false")},
    {"server_flags": ("requirepass Zq81madeUP", "-Dssl.keyStore.password=Zq81madeUP")},
    {"server": "./kv --token Zq81madeUP --id 1"},
    {"server_flags": ("--api-token=/Zq81madeUP", "--db-password", "./Zq81.key")},
]


@pytest.mark.parametrize("settings", SECRET_SETTINGS)
def test_an_undeclared_secret_reaches_only_the_adapter_and_a_replay_needs_it(settings):
    config = RunConfig(system="memory", faults="none", **settings)
    printed = format_command(*options_of(config))
    adapter = system("memory")
    plan = make_plan(config, adapter)
    assert "Zq81" not in str([plan.to_json(), printed, hide_in_command(options_of(config))])
    assert ("pre-vote" in str(settings)) == ("pre-vote" in str(plan.to_json()))

    recorded = msgspec.convert(json.loads(plan.to_bytes())["config"], RunConfig).adapter_options()
    assert reveal_secrets(adapter, recorded) == config.adapter_options()
    variable, *_ = list_secrets()
    del os.environ[variable]
    with pytest.raises(InputError, match=f"set the environment variable {variable}"):
        reveal_secrets(adapter, recorded)


@pytest.mark.parametrize(
    "value",
    [
        {
            "api_key": 5,
            "password": True,
            "token": {"ttl": 5},
            "auth": "off",
            "secret": "",
            "key": "/etc/ssl/a b.pem",
            "keys": "abc",
        },
        {"token_file": "abc", "key": "certs/server.key", "secret": "./abc", "passes": "abc", "bypass": "abc"},
        ["--token-ttl=300", "--token-ttl", "abc", "--password-file=/run/pw", "--password-file", "pw"],
        ["--pre-vote=false", "--auth-token-ttl=300", "--token-expiry", "30s", "--client-cert-auth", "--name=abc"],
        ["--auth-token=simple", "--auth-token=jwt,priv-key=/tmp/a/jwt.key,ttl=1h", "--password=(set aside)"],
        ["--no-auth", "abc", "--user", "1000:1000", "--user=root:secret", "--peers=http://token-server:80/a@b"],
        ["sh", "-c", 'app --token "$API_TOKEN" --password=${PASSWORD} --key=$d/a.key token=$(cat a)'],
    ],
)
def test_numbers_booleans_paths_and_other_settings_are_not_secret(value):
    assert find_secrets(value) == []


@pytest.mark.parametrize(
    "command",
    [
        "app --token Zq81madeUP",
        "app Zq81madeUP",
        "app --dsn=root:Zq81madeUP@tcp(n1:4000)/db",
        "app nats://Zq81madeUP@n1:4222",
        "env API_TOKEN=Zq81madeUP app",
        "app --user=ann:Zq81madeUP",
        "app 'http://n1/?a=1&token=Zq81madeUP&b=2'",
        """app '{"password": "Zq81madeUP"}'""",
        "sh -c 'app --password=Zq81madeUP | cat'",
    ],
)
def test_a_program_is_recorded_by_its_name_and_runs_as_it_was_given(command):
    assert format_command("run", "--client", command).endswith((" 'app ARGUMENTS'", " 'sh ARGUMENTS'"))
    plan = make_plan(RunConfig(system="memory", faults="none", programs=(command,)))
    assert "Zq81" not in str(plan.to_json())
    assert plan.config.programs == (command,)


def test_a_program_needs_the_variable_of_its_reference():
    with pytest.raises(InputError, match="set the environment variable RAFTMON_SECRET_TOKEN"):
        make_plan(RunConfig(system="memory", faults="none", programs=("app '$<RAFTMON_SECRET_TOKEN>'",)))


@pytest.mark.parametrize("name", ["password", "db_password", "rootPassword", "token", "api-token"])
@pytest.mark.parametrize("value", ["48291377", "-4829.5s", "/planted", "./a/b", "~", "a.json"])
def test_a_name_that_ends_in_password_or_token_makes_any_value_secret(name, value):
    for setting in ({name: value}, [f"--{name}={value}"], [f"{name}={value}"], f"./kv --{name}={value} --id 1"):
        assert [secret.text for secret in find_secrets(setting)] == [value]
    for suffix in ("-ttl", "_file"):
        assert find_secrets({name + suffix: value}) == []


def test_a_secret_number_reaches_the_adapter_as_a_number():
    hidden = hide_secrets(ADAPTER, {"password": 48291377})
    assert hidden == {"password": "$RAFTMON_SECRET_PASSWORD"}
    assert reveal_secrets(ADAPTER, hidden) == {"password": 48291377}


def test_only_the_rules_get_the_secret_of_their_option():
    words = ["--rule-option", "api_token=MARKER", "--rule-option=batch=5"]
    assert "MARKER" not in format_command(*words)
    hidden = hide_in_command(words)
    assert hidden == ["--rule-option", "api_token=$<RAFTMON_SECRET_API_TOKEN>", "--rule-option=batch=5"]

    options = parse_rule_options(hidden[1:2], ["rules.py"])
    assert ScriptOptions(options)["api_token"] == "MARKER"
    del os.environ["RAFTMON_SECRET_API_TOKEN"]
    with pytest.raises(InputError, match="set the environment variable RAFTMON_SECRET_API_TOKEN"):
        ScriptOptions(options)


@pytest.mark.parametrize(
    ("lines", "is_secret"),
    [
        ('node = "true $API_TOKEN"', True),
        ('node = "true --token $T"', True),
        ('node = "TOKEN=Zq81madeUP true {data}"', True),
        ('node = "true"\njoin = "before: true --password=${T}"', True),
        ('node = "true"\nlocal_get = "GET http://{host}:80/{key}?auth=$T"', True),
        ('node = "true"\nheaders.Authorization = "Zq81madeUP"', True),
        ('node = "true --level $T --key {data}/k --token={name}"', False),
    ],
)
def test_the_secrets_of_a_toml_file_are_kept(tmp_path, lines, is_secret):
    os.environ.update(API_TOKEN="Zq81madeUP", T="Zq81madeUP")
    requests = 'put = "PUT http://{host}:80/?key={key} {value}"\nget = "GET http://{host}:80/?key={key}"\n'
    (tmp_path / "kv.toml").write_text(requests + lines)
    assert system(str(tmp_path / "kv.toml")).has_secrets == is_secret
    assert ("Zq81" in redact("refused Zq81madeUP") + describe_command(["kv", "Zq81madeUP"])) != is_secret


def test_a_printed_command_lacks_the_arguments_of_a_program():
    words = ("run", "--client", "app x", "--client=other y", "--client=alone")
    assert format_command(*words) == "run --client 'app ARGUMENTS' '--client=other ARGUMENTS' --client=alone"


def test_a_broken_promise_quotes_an_error_in_one_line_and_without_its_secret(monkeypatch):
    monkeypatch.setenv("RAFTMON_PASSWORD", "MARKER")
    result = CheckResult("moves", "The leader hands over.", False, "no write was served: 502\nhttp://n1/?p=MARKER")
    assert result.sentence == "no write was served: 502 http://n1/?p=$RAFTMON_PASSWORD"


@pytest.mark.parametrize(("name", "secrets"), [("password", ["4829.1377"]), ("token_ttl", [])])
def test_a_decimal_number_is_secret_like_a_whole_one(name, secrets):
    assert [secret.text for secret in find_secrets({name: 4829.1377})] == secrets
