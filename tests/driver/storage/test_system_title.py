"""Headings and lists name a run's system with the user's settings, and never show what may be a secret."""

import pytest

from raftmon.driver.analysis.report.report import render_report
from raftmon.driver.cli import main
from raftmon.driver.storage.config import Config, StoredSettings
from raftmon.driver.storage.index import select_runs
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from raftmon.driver.storage.system_title import format_system_title, read_system
from raftmon.driver.testing.lifecycle.start import create_run
from raftmon.driver.tools.serve.pages import render_run_list
from tests.support.terminal import on_terminal
from tests.tools.soak_verdicts.recorded import unpack

ETCD = {"system": "etcd", "server": "/cache/etcd@3.5.30/etcd"}
NODES = dict.fromkeys(["n1", "n2", "n3"], ("10.77.1.2", None))


def format_title(settings):
    return format_system_title(Config(settings=StoredSettings(**ETCD | settings), nodes=NODES))


@pytest.mark.parametrize(
    ("config", "title"),
    [
        ({}, "etcd 3.5.30"),
        ({"options": {"serializable": True, "election_ms": 500}}, "etcd 3.5.30 (serializable=true, election_ms=500)"),
        ({"servers": {"n2": "etcd@3.4.23"}, "options": {"tls": "all"}}, "etcd 3.5.30 (n2: etcd 3.4.23; tls=all)"),
        ({"options": {"environment": [], "lie_seed": "7", "tls": "off"}}, "etcd 3.5.30"),
        ({"options": {"server_flags": "--pre-vote=false"}}, "etcd 3.5.30 (server_flags=--pre-vote=false)"),
        ({"options": {"config": ["--a=1"] * 9}}, "etcd 3.5.30 (config=[9 items])"),
        ({"system": "etcd-no-pre-vote"}, "etcd-no-pre-vote 3.5.30"),
        ({"server": "/home/a@b/etcd"}, "etcd at /home/a@b/etcd"),
        ({"system": "/home/kv.toml", "server": "./kv --password hush"}, "kv"),
    ],
)
def test_the_title_has_the_servers_and_the_given_options(config, title):
    assert format_title(config) == title


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("user", "root:$RAFTMON_PASSWORD"),
        ("user", "root:hush"),  # as 1.0.0 recorded it
        ("pin", "$RAFTMON_SECRET_PIN"),
        ("auth", "hush"),
        ("api_key", "hush"),
    ],
)
def test_a_secret_option_has_no_value(name, value):
    shown = "root:…" if name == "user" else "…"
    assert format_title({"options": {name: value}}) == f"etcd 3.5.30 ({name}={shown})"


@pytest.mark.parametrize(
    ("flags", "shown"),
    [
        (["--pre-vote=false", "--b 1", "--c"], "--pre-vote=false, --b 1, --c"),
        (["--token", "hush", "--password=$<RAFTMON_SECRET_PASSWORD>", "--d"], "--token, …, --password=…, --d"),
        (["-encrypt=hush", "requirepass hush", "--key=/etc/a"], "-encrypt=…, requirepass …, --key=/etc/a"),
        (["--url=http://root:hush@host"], "--url=http://root:…@host"),
        (["--a=" + "x" * 100], "--a=" + "x" * 76 + "[24 more]"),
    ],
)
def test_flags_have_their_values_unless_they_are_secret(flags, shown):
    assert format_title({"server_flags": flags}) == f"etcd 3.5.30 ({shown})"


def test_a_title_lacks_only_what_is_damaged(tmp_path):
    folder = RunFolder.create(tmp_path, "battered")
    assert read_system(folder.path) == ""
    folder.save(CONFIG, {"config": ETCD | {"options": 5}})
    with pytest.warns(RuntimeWarning, match=r"left out \$\.config\.options of config\.json"):
        assert read_system(folder.path) == "etcd 3.5.30"


@pytest.mark.slow
def test_the_lists_tell_runs_apart_and_keep_markup_as_text(tmp_path):
    for election_ms in (500, 1000):
        folder = RunFolder.create(tmp_path, "etcd-register")
        options = {"election_ms": election_ms, "heartbeat_ms": 50, "mode": "<i>[red]x"}
        folder.save("config.json", {"config": ETCD | {"options": options, "server_flags": ["--quota-backend-bytes=9"]}})
        folder.save(RESULTS, {"valid": "valid", "faults": [{"name": "kill-of-a-test"}]})

    lines = on_terminal("runs", "--store", tmp_path).lines
    assert max(map(len, lines)) <= 80
    for election_ms in (500, 1000):
        title = f"etcd 3.5.30 (election_ms={election_ms}, heartbeat_ms=50, mode=<i>[red]x, --quota-backend-bytes=9)"
        assert title in " ".join(" ".join(lines).split())

    page = render_run_list(select_runs(tmp_path), "", None)
    assert "(election_ms=500, heartbeat_ms=50, mode=&lt;i&gt;[red]x," in page
    assert "kill-of-a-test" in page


@pytest.mark.slow
def test_report_check_and_explain_name_the_options(tmp_path, capsys):
    folder = RunFolder(tmp_path / "etcd-register" / "20270101T000000.000000Z")
    unpack("logged-deaf-leader", folder.path)
    plan = folder.read(CONFIG)
    plan["config"] |= {**ETCD, "server_flags": [], "options": {"mode": "<i>"}}
    folder.save(CONFIG, plan)

    assert "<h1>etcd 3.5.30 (mode=&lt;i&gt;), " in render_report(Recording(folder))
    main(["export", str(folder.path), "--zip", str(tmp_path / "run.zip")])
    for command, source in (("check", folder.path), ("check", tmp_path / "run.zip"), ("explain", folder.path)):
        main([command, str(source)])
        assert "system: etcd 3.5.30 (mode=<i>)\n" in capsys.readouterr().out


@pytest.mark.servers
@pytest.mark.net
def test_a_tests_title_lacks_the_settings_that_steer_its_cluster(tmp_path):
    options = {"system": "etcd", "nodes": 3, "client_hosts": 1, "seed": 1, "rules": (), "store": tmp_path}
    given = {"steered": True, "serializable": True, "server_flags": ["--max-wals=7"]}
    folder = create_run(options | given, "title").folder
    assert "election_ms" in Recording(folder).settings.options
    assert read_system(folder.path).endswith(" (serializable=true, --max-wals=7)")
